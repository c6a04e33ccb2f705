/* The administrator's confirmation that a node is off, which replaces its fencing. */

import { Alert } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { CheckField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

export function ConfirmOffDialog({ node, onClose }: { node: string; onClose: () => void }): ReactElement {
  const [isChecked, setChecked] = useState(false);
  const [typed, setTyped] = useState("");
  return (
    <FormDialog
      title={`Confirm that ${node} is off`}
      description="Its managed guests are started on other nodes at once, without waiting for its watchdog."
      isDanger
      submitLabel="Confirm off"
      canSubmit={isChecked && typed === node}
      onSubmit={() => change("POST", "/cluster/ha/fencing/confirm-off", { node }).then(() => undefined)}
      onClose={onClose}
    >
      {() => (
        <>
          <Alert isInline variant="danger" component="p" title={`If ${node} is still running, its guests run twice and their disks are corrupted.`}>
            A node that does not answer may only be cut off from the network. Check its power at the machine or through its BMC.
          </Alert>
          <CheckField label={`I have verified that ${node} is powered off`} value={isChecked} onChange={setChecked} />
          <TextField label={`Type the node's name, ${node}, to confirm`} value={typed} onChange={setTyped} />
        </>
      )}
    </FormDialog>
  );
}
