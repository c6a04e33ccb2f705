/* Creates a thin pool, ZFS pool, volume group or file system on unused disks, and adds it as a storage. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { useTasks } from "../app/tasksContext";
import { ChoiceField, ManyField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

const KINDS = [
  ["lvmthin", "LVM-thin: guests' disks, with snapshots"],
  ["zfs", "ZFS: guests' disks, with snapshots, checksums and RAID"],
  ["ext4", "Directory on ext4: disks, ISO images and backups"],
  ["xfs", "Directory on XFS: disks, ISO images and backups"],
  ["lvm", "LVM: guests' disks, without snapshots"],
] as const;
const LEVELS = [
  ["single", "Single disk"],
  ["mirror", "Mirror (2 disks or more)"],
  ["raid10", "RAID 10 (4 disks or more)"],
  ["raidz", "RAIDZ (3 disks or more)"],
  ["raidz2", "RAIDZ2 (4 disks or more)"],
  ["raidz3", "RAIDZ3 (5 disks or more)"],
] as const;

export function DiskStorageDialog({ node, device, unused, onClose }: { node: string; device: string; unused: readonly string[]; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [name, setName] = useState("");
  const [kind, setKind] = useState<(typeof KINDS)[number][0]>("lvmthin");
  const [raidlevel, setLevel] = useState<(typeof LEVELS)[number][0]>("single");
  const [devices, setDevices] = useState<ReadonlySet<string>>(new Set([device]));
  const create = (): Promise<string> => {
    const common = { node, name: name.trim(), add_storage: true };
    if (kind === "zfs") return change("POST", "/nodes/{node}/disks/zfs", { ...common, raidlevel, devices: raidlevel === "single" ? device : [...devices].join(",") });
    if (kind === "lvmthin") return change("POST", "/nodes/{node}/disks/lvmthin", { ...common, device });
    if (kind === "lvm") return change("POST", "/nodes/{node}/disks/lvm", { ...common, device });
    return change("POST", "/nodes/{node}/disks/directory", { ...common, device, filesystem: kind });
  };
  return (
    <FormDialog
      title={`Create storage on ${device}`}
      submitLabel="Create"
      size="medium"
      canSubmit={name.trim() !== ""}
      fields={["name"]}
      onSubmit={async () => {
        tasks.open(await create());
        return undefined;
      }}
      onClose={onClose}
    >
      {(faults) => (
        <>
          <TextField label="Name" value={name} onChange={setName} isRequired autoFocus fault={faults["name"]} hint="Use the same name on every node, so that guests can migrate without choosing a storage." />
          <ChoiceField label="Type" value={kind} onChange={setKind} choices={KINDS} />
          {kind === "zfs" && <ChoiceField label="RAID level" value={raidlevel} onChange={setLevel} choices={LEVELS} />}
          {kind === "zfs" && raidlevel !== "single" && <ManyField label="Disks" value={devices} onChange={setDevices} choices={unused} />}
        </>
      )}
    </FormDialog>
  );
}
