/* Emptying a node for planned work, and bringing its guests back. */

import { Button } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { CheckField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

const PATH = "/nodes/{node}/drain";

export interface MoveOptions {
  unmovable: "refuse" | "shutdown";
  "with-local-disks": boolean;
}

export const DEFAULT_MOVES: MoveOptions = { unmovable: "refuse", "with-local-disks": false };

export function useMayPlanWork(): boolean {
  const rights = useRights();
  return rights.on("/", "Sys.Modify") && rights.on("/", "Sys.PowerMgmt");
}

export function MoveFields({ value, onChange }: { value: MoveOptions; onChange: (value: MoveOptions) => void }): ReactElement {
  return (
    <>
      <CheckField
        label="Copy local disks"
        hint="Of running VMs that have no replica on another node."
        value={value["with-local-disks"]}
        onChange={(isOn) => onChange({ ...value, "with-local-disks": isOn })}
      />
      <CheckField
        label="Shut down guests that cannot move"
        hint="They are started again afterwards. Otherwise such a guest is a blocker."
        value={value.unmovable === "shutdown"}
        onChange={(isOn) => onChange({ ...value, unmovable: isOn ? "shutdown" : "refuse" })}
      />
    </>
  );
}

export function DrainButtons({ node }: { node: string }): ReactElement | null {
  const may = useMayPlanWork();
  const maySee = useRights().on(`/nodes/${node}`, "Sys.Audit");
  const { data } = usePolled(may && maySee ? PATH : null, { node }, 30, ["tasks"]);
  const [dialog, setDialog] = useState<"drain" | "undrain">();
  const close = (): void => setDialog(undefined);
  if (!may || data === undefined) return null;
  return (
    <>
      {data.phase !== "drained" && <Button variant="secondary" size="sm" onClick={() => setDialog("drain")}>Drain</Button>}
      {data.phase !== "none" && <Button variant="warning" size="sm" onClick={() => setDialog("undrain")}>End drain</Button>}
      {dialog === "drain" && <DrainDialog node={node} onClose={close} />}
      {dialog === "undrain" && <UndrainDialog node={node} guests={[...data.guests, ...data.stopped]} onClose={close} />}
    </>
  );
}

function DrainDialog({ node, onClose }: { node: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [moves, setMoves] = useState(DEFAULT_MOVES);
  const [withStopped, setWithStopped] = useState(false);
  const [isDryRun, setDryRun] = useState(false);
  return (
    <FormDialog
      title={`Drain ${node}?`}
      description="Its running guests move to other nodes: VMs live, containers with a restart. It takes no guests until you end the drain."
      submitLabel={isDryRun ? "Show plan" : "Drain"}
      onSubmit={async () => {
        tasks.open(await change("POST", PATH, { node, ...moves, "with-stopped": withStopped, "dry-run": isDryRun }));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <MoveFields value={moves} onChange={setMoves} />
          <CheckField label="Also move stopped guests" value={withStopped} onChange={setWithStopped} />
          <CheckField label="Only show where each guest would go" value={isDryRun} onChange={setDryRun} />
        </>
      )}
    </FormDialog>
  );
}

function UndrainDialog({ node, guests, onClose }: { node: string; guests: number[]; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [moveHome, setMoveHome] = useState(true);
  const count = new Set(guests).size;
  return (
    <FormDialog
      title={`End the drain of ${node}?`}
      description={`${count} ${count === 1 ? "guest belongs" : "guests belong"} there. Those that the drain has shut down are started.`}
      submitLabel="End drain"
      onSubmit={async () => {
        tasks.open(await change("DELETE", PATH, { node, "keep-guests": !moveHome }));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => <CheckField label="Move its guests back" value={moveHome} onChange={setMoveHome} />}
    </FormDialog>
  );
}
