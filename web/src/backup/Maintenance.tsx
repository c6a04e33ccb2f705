/* What the verification of a repository has found, and starting its maintenance. */

import { Button } from "@patternfly/react-core";
import type { ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { Signed } from "../health/Sign";
import { time } from "../logic/format";
import { Failure } from "../shared/Failure";
import { Section } from "../shared/Section";
import { useSubmit } from "../shared/useSubmit";

const PATH = "/nodes/{node}/storage/{storage}/maintenance";

export function Maintenance({ node, storage }: { node: string; storage: string }): ReactElement | null {
  const rights = useRights();
  const tasks = useTasks();
  const submit = useSubmit();
  const mayMaintain = rights.on(`/storage/${storage}`, "Datastore.Allocate");
  const maySee = mayMaintain || rights.on(`/storage/${storage}`, "Datastore.Audit");
  const { data, failure } = usePolled(maySee ? PATH : null, { node, storage }, 30, ["tasks"]);
  if (!maySee) return null;
  const button = (label: string, verifyAll: boolean): ReactElement => (
    <Button variant="secondary" onClick={() => void submit.run(async () => tasks.open(await change("POST", PATH, { node, storage, "verify-all": verifyAll })))}>
      {label}
    </Button>
  );
  return (
    <Section title="Maintenance" buttons={mayMaintain && <>{button("Run now", false)}{button("Verify all data", true)}</>}>
      <Failure failure={submit.failure} title="The maintenance could not be started" />
      <Failure failure={failure} title="The state of the maintenance could not be read" />
      {data && !failure && (
        <Signed state={data.error ? "error" : data.verified ? "ok" : "none"}>
          {data.error || (data.verified ? `All data from before ${time(data.verified)} was read and found intact.` : "The verification has not read all data yet.")}
          {data.damaged.map((volid) => <div key={volid} className="q-subtle q-message">Damaged: {volid}</div>)}
        </Signed>
      )}
    </Section>
  );
}
