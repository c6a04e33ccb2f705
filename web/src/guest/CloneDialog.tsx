/* A new guest like one that is there: with its own disks, or sharing those of a template. */

import { useEffect, useState, type ReactElement } from "react";

import { change, get } from "../api/client";
import { usePolled } from "../api/hooks";
import { useLive } from "../api/live";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { nounOf, type Kind } from "../logic/guest";
import { checkName, checkVmid } from "../logic/newVm";
import { CheckField, ChoiceField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

interface Props {
  kind: Kind;
  node: string;
  vmid: string;
  label: string;
  isTemplate: boolean;
  onClose: () => void;
}

export function CloneDialog({ kind, node, vmid, label, isTemplate, onClose }: Props): ReactElement {
  const tasks = useTasks();
  const storages = usePolled("/nodes/{node}/storage", { node, enabled: true, content: kind === "lxc" ? "rootdir" : "images" });
  const [newid, setId] = useState("");
  const [name, setName] = useState("");
  const [isLinked, setLinked] = useState(isTemplate);
  const [storage, setStorage] = useState("");
  const nameKey = kind === "lxc" ? "hostname" : "name";
  const snapshots = usePolled(isTemplate ? null : `/nodes/{node}/${kind}/{vmid}/snapshot`, { node, vmid }).data?.filter((row) => row.name !== "current") ?? [];
  const [snapshot, setSnapshot] = useState("");
  const rights = useRights();
  const pools = useLive().resources.flatMap(({ type, pool }) => (type === "pool" && pool && rights.on(`/pool/${pool}`, "VM.Allocate") ? [pool] : []));
  const needsPool = pools.length > 0 && !rights.on(`/vms/${newid.trim()}`, "VM.Allocate");
  const [chosenPool, setPool] = useState("");
  const pool = chosenPool || (needsPool ? pools[0] : undefined);
  useEffect(() => {
    get("/cluster/nextid", {}).then(
      (free) => setId((old) => old || free),
      () => undefined,
    );
  }, []);
  const faults = { vmid: newid === "" ? undefined : checkVmid(newid), name: checkName(name) };
  return (
    <FormDialog
      title={`Clone ${label}`}
      description={isTemplate ? undefined : kind === "lxc" ? "A running container can only be cloned from a snapshot." : "It may run while it is copied."}
      submitLabel="Clone"
      canSubmit={newid !== "" && !faults.vmid && !faults.name}
      onSubmit={async () => {
        const place = isLinked || storage === "" ? {} : { storage };
        const more = name.trim() === "" ? {} : { [nameKey]: name.trim() };
        const source = snapshot === "" ? {} : { snapname: snapshot };
        tasks.notify(await change("POST", `/nodes/{node}/${kind}/{vmid}/clone`, { node, vmid, newid: newid.trim(), full: !isLinked, pool, ...place, ...more, ...source }));
        return undefined;
      }}
      onClose={onClose}
      fields={["newid", nameKey, "storage", "snapname"]}
    >
      {(errors) => (
        <>
          <TextField label={`ID of the new ${nounOf(kind)}`} value={newid} onChange={setId} inputMode="numeric" isRequired fault={faults.vmid ?? errors["newid"]} />
          <TextField label="Name" value={name} onChange={setName} autoFocus fault={faults.name ?? errors[nameKey]} />
          {snapshots.length > 0 && (
            <ChoiceField
              label="State to copy"
              value={snapshot}
              onChange={setSnapshot}
              choices={[["", "Current"], ...snapshots.map((row) => [row.name, `Snapshot ${row.name}`] as const)]}
              fault={errors["snapname"]}
            />
          )}
          {pools.length > 0 && (
            <ChoiceField
              label="Pool"
              value={pool ?? ""}
              onChange={setPool}
              choices={[...(needsPool ? [] : [["", "None"] as const]), ...pools.map((name) => [name, name] as const)]}
            />
          )}
          {isTemplate && <CheckField label="Share the template's disks, and store only what changes" value={isLinked} onChange={setLinked} />}
          {!isLinked && (
            <ChoiceField
              label="Storage of its disks"
              value={storage}
              onChange={setStorage}
              choices={[["", "As before"], ...(storages.data ?? []).map((row) => [row.storage, row.storage] as const)]}
              fault={errors["storage"]}
            />
          )}
        </>
      )}
    </FormDialog>
  );
}
