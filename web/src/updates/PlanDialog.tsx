/* The options of a rolling update. It first makes a plan; the same options then start it. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import type { ResultOf } from "../api/operations";
import { useTasks } from "../app/tasksContext";
import { DEFAULT_MOVES, MoveFields, type MoveOptions } from "../node/Drain";
import { removalOptions, RemovalsField } from "../node/Removals";
import { ChoiceField, ManyField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

type Options = NonNullable<ResultOf<"GET", "/cluster/upgrade">["plan"]>["options"];

const REBOOTS = [["auto", "Nodes that need it"], ["always", "All nodes"], ["never", "None"]] as const;

export function PlanDialog({ members, last, onClose }: { members: readonly string[]; last: Options | undefined; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [nodes, setNodes] = useState<ReadonlySet<string>>(new Set(last?.nodes?.split(",") ?? members));
  const [reboot, setReboot] = useState(last?.reboot ?? "auto");
  const [moves, setMoves] = useState<MoveOptions>({ unmovable: last?.unmovable ?? DEFAULT_MOVES.unmovable, "with-local-disks": Boolean(last?.["with-local-disks"]) });
  const [removals, setRemovals] = useState(last?.["allow-remove"] ?? "");
  return (
    <FormDialog
      title="Plan an update"
      description="This refreshes the package lists, and changes nothing else."
      submitLabel="Plan"
      canSubmit={nodes.size > 0}
      onSubmit={async () => {
        const options = { ...moves, ...removalOptions(removals), reboot, nodes: members.filter((node) => nodes.has(node)).join(",") };
        tasks.notify(await change("POST", "/cluster/upgrade/plan", options));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <ManyField label="Nodes" choices={members} value={nodes} onChange={setNodes} />
          <ChoiceField label="Reboot" choices={REBOOTS} value={reboot} onChange={setReboot} />
          <MoveFields value={moves} onChange={setMoves} />
          <RemovalsField value={removals} onChange={setRemovals} />
        </>
      )}
    </FormDialog>
  );
}
