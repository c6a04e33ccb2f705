/* Moves a VM's disk to another storage, also while the VM runs. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import type { ParametersOf } from "../api/operations";
import { useTasks } from "../app/tasksContext";
import { bytes } from "../logic/format";
import { Failure } from "../shared/Failure";
import { CheckField, ChoiceField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

const PATH = "/nodes/{node}/qemu/{vmid}/move_disk";

export function MoveDiskDialog({ node, vmid, disk, source, onClose }: { node: string; vmid: string; disk: string; source: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const found = usePolled("/nodes/{node}/storage", { node, enabled: true, content: "images" });
  const targets = (found.data ?? []).filter((row) => row.storage !== source && row.type !== "iscsi");
  const [chosen, setChosen] = useState<string>();
  const [remove, setRemove] = useState(false);
  const storage = chosen ?? targets[0]?.storage ?? "";
  return (
    <FormDialog
      title={`Move ${disk} of VM ${vmid}`}
      submitLabel="Move"
      canSubmit={storage !== ""}
      onSubmit={async () => {
        tasks.open(await change("POST", PATH, { node, vmid, disk: disk as ParametersOf<"POST", typeof PATH>["disk"], storage, delete: remove }));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <Failure failure={found.failure} title={`The storages of ${node} could not be read`} />
          <ChoiceField
            label="Target storage"
            value={storage}
            onChange={setChosen}
            choices={targets.map((row) => [row.storage, row.avail ? `${row.storage} (${bytes(row.avail)} free)` : row.storage] as const)}
            hint={found.data && targets.length === 0 ? "This node has no other storage for disks." : undefined}
          />
          <CheckField label="Delete the source" value={remove} onChange={setRemove} hint="Otherwise it stays as an unused disk." />
        </>
      )}
    </FormDialog>
  );
}
