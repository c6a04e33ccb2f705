/* Asks before a guest is destroyed, and whether its jobs go with it. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import type { Resource } from "../api/model";
import { useTasks } from "../app/tasksContext";
import { go } from "../app/useRoute";
import { kindOf } from "../logic/guest";
import { parseRoute, resourceId } from "../logic/route";
import { DeleteDialog } from "../shared/DeleteDialog";
import { CheckField } from "../shared/fields";

export function RemoveDialog({ guest, label, onClose }: { guest: Resource; label: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [purges, setPurges] = useState(false);
  // The server refuses to destroy an HA resource without purging it
  const isManaged = guest.hastate !== undefined;
  return (
    <DeleteDialog
      what={label}
      detail={`Its disks are removed as well${isManaged ? ", and so are its replicas and its place in HA, rules and jobs" : ""}. This cannot be undone.`}
      forceHint="Go on if a storage does not respond or another guest has one of its disks. Those disks stay."
      onDelete={async (isForced) => {
        const options = { purge: isManaged || purges || undefined, force: isForced || undefined };
        tasks.notify(await change("DELETE", `/nodes/{node}/${kindOf(guest)}/{vmid}`, { node: guest.node ?? "", vmid: String(guest.vmid), ...options }));
        if (resourceId(parseRoute(location.hash)) === guest.id) go({ place: "datacenter", tab: "summary" });
      }}
      onClose={onClose}
    >
      {!isManaged && <CheckField label="Purge from jobs" hint="Remove it from backup and replication jobs, and delete its replicas. Its backups are kept." value={purges} onChange={setPurges} />}
    </DeleteDialog>
  );
}
