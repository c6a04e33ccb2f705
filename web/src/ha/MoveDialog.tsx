/* Asks the HA manager to migrate or relocate a resource. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { ApiFailure } from "../api/failure";
import { usePolled } from "../api/hooks";
import { guestLabel, ruleErrors, ruleForm } from "../logic/ha";
import { ChoiceField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";
import { Warnings } from "./HaState";
import { entriesOf, type HaView } from "./view";

interface Props {
  command: "migrate" | "relocate";
  sid: string;
  from: string;
  view: HaView;
  onClose: () => void;
}

export function MoveDialog({ command, sid, from, view, onClose }: Props): ReactElement {
  const nodes = (entriesOf(view, "lrm") ?? []).filter((row) => row.node !== from && row.node_state === "online" && !row.unavailable).map((row) => row.node);
  const [node, setNode] = useState(nodes[0] ?? "");
  const rules = usePolled("/cluster/ha/rules", { resource: sid });
  const partners = (rules.data ?? [])
    .filter((rule) => ruleErrors(rule).length === 0)
    .map(ruleForm)
    .flatMap((rule) => (rule.enabled && rule.kind === "positive" ? [...rule.resources].filter((other) => other !== sid) : []));
  const verb = command === "migrate" ? "Migrate" : "Relocate";
  return (
    <FormDialog
      title={`${verb} ${guestLabel(sid, view.names.get(sid))}`}
      description={command === "migrate" ? "A running VM keeps running while it moves." : "The guest is shut down, moved, and started again."}
      submitLabel={verb}
      canSubmit={node !== "" && (rules.data ?? rules.failure) !== undefined}
      fields={["node"]}
      onSubmit={async () => {
        const blocking = (await change("POST", `/cluster/ha/resources/{sid}/${command}`, { sid, node }))["blocking-resources"] ?? [];
        if (blocking.length > 0) throw new ApiFailure(409, `A rule keeps ${sid} apart from ${blocking.map((other) => other.sid).join(", ")} on ${node}.`);
        return undefined;
      }}
      onClose={onClose}
    >
      {(faults) => (
        <>
          {node === "" && <Warnings texts={["No other node can take guests."]} />}
          {node !== "" && <ChoiceField label="Target node" value={node} onChange={setNode} choices={nodes.map((name) => [name, name])} fault={faults["node"]} />}
          {partners.length > 0 && <Warnings texts={[`A rule keeps it together with ${partners.join(", ")}, which will move too.`]} />}
        </>
      )}
    </FormDialog>
  );
}
