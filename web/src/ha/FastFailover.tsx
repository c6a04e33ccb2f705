/* Fast failover: each node's failover time, and the switch with its price. */

import { Alert, Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import type { ResultOf } from "../api/operations";
import { useTasks } from "../app/tasksContext";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { CheckField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";
import { Section } from "../shared/Section";
import { Warnings } from "./HaState";
import type { HaView } from "./view";

const PATH = "/cluster/ha/fast-failover";
type Status = ResultOf<"GET", typeof PATH>;

export function FastFailover({ view }: { view: HaView }): ReactElement {
  const { data, failure, reload } = usePolled(PATH, {}, 5);
  const [isEditing, setEditing] = useState(false);
  const close = (): void => {
    setEditing(false);
    reload();
  };
  const mayEdit = view.mayChange && data !== undefined && (data.enabled === 1 || !data.blocker);
  return (
    <Section title="Fast failover" buttons={mayEdit && <Button variant="secondary" onClick={() => setEditing(true)}>Configure fast failover</Button>}>
      <Failure failure={failure} title="The state of fast failover could not be read" />
      {data && <p>{summary(data)}</p>}
      {data?.enabled === 1 && (
        <>
          <Warnings texts={data.warnings} />
          <DataTable
            label="Failover times"
            rows={data.nodes}
            rowKey={(row) => row.node}
            empty="This node is not part of a cluster."
            columns={[
              { label: "Node", show: (row) => row.node, by: (row) => row.node },
              { label: "Failover after", show: (row) => (row.state === "fast" || row.state === "standard" ? `${row["fence-wait"]} s` : "–") },
              { label: "Timers", show: (row) => (row.reason ? `${row.state}: ${row.reason}` : row.state), isLong: true },
            ]}
          />
        </>
      )}
      {isEditing && data && <FastFailoverDialog status={data} onClose={close} />}
    </Section>
  );
}

function summary(status: Status): string {
  const state = `Fast failover is ${status.enabled ? "on" : "off"}.`;
  if (status.blocker) return `${state} It cannot be used: ${status.blocker}.`;
  if (status.paused) return `${state} It is paused for ${status.paused}.`;
  return status.enabled ? state : `${state} With it, the guests of a lost node would be recovered after ${status["fence-wait"]} s instead of 120 s.`;
}

function FastFailoverDialog({ status, onClose }: { status: Status; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [enabled, setEnabled] = useState(status.enabled === 1);
  const [margin, setMargin] = useState(String(status["write-margin"]));
  const isValid = /^\d+$/.test(margin) && Number(margin) >= 5 && Number(margin) <= 60;
  const planned = usePolled(isValid ? PATH : null, { "write-margin": Number(margin) }).data;
  const save = async (): Promise<undefined> => {
    tasks.open(await change("PUT", PATH, { enabled, "write-margin": Number(margin) }));
    return undefined;
  };
  return (
    <FormDialog title="Configure fast failover" submitLabel="OK" failureTitle="Fast failover could not be changed" edited={[enabled, margin]} canSubmit={isValid} onSubmit={save} onClose={onClose}>
      {() => (
        <>
          <Alert isInline variant="warning" component="p" title={status.price} />
          <Warnings texts={status.warnings} />
          <CheckField label="Use fast failover" value={enabled} onChange={setEnabled} />
          <TextField
            label="Write margin (seconds)"
            value={margin}
            onChange={setMargin}
            fault={isValid ? undefined : "Enter a whole number from 5 to 60."}
            hint="Raise it if your storage can hold a write for longer before it applies it."
          />
          {enabled && isValid && planned?.timeout !== undefined && (
            <p>
              A node that cannot renew its lock for {planned.timeout} seconds is reset. Its guests are recovered after {planned["fence-wait"]} seconds.
            </p>
          )}
        </>
      )}
    </FormDialog>
  );
}
