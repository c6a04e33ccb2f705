/* Prunes a storage's backups, after showing which ones the rules would remove. */

import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { useTasks } from "../app/tasksContext";
import { retentionFaults, writeRetention, type Retention } from "../logic/backup";
import { checkVmid } from "../logic/newVm";
import { volumeName } from "../logic/storageFiles";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";
import { RetentionFields } from "./RetentionFields";

export function PruneDialog({ node, storage, onClose }: { node: string; storage: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const [retention, setRetention] = useState<Retention>({});
  const [vmid, setVmid] = useState("");
  const vmidFault = vmid.trim() === "" ? undefined : checkVmid(vmid);
  const rules = writeRetention(retention);
  const isValid = rules !== "" && !vmidFault && Object.keys(retentionFaults(retention)).length === 0;
  const parameters = { node, storage, "prune-backups": rules, vmid: vmid.trim() || undefined };
  const { data, failure } = usePolled(isValid ? "/nodes/{node}/storage/{storage}/prunebackups" : null, parameters);
  const removed = data?.filter((row) => row.mark === "remove");
  return (
    <FormDialog
      title={`Prune the backups on ${storage}`}
      submitLabel={removed?.length ? `Remove ${removed.length} of ${data?.length ?? 0}` : "Remove"}
      size="medium"
      isDanger
      canSubmit={Boolean(removed?.length)}
      onSubmit={async () => {
        tasks.notify(await change("DELETE", "/nodes/{node}/storage/{storage}/prunebackups", { ...parameters, digest: removed?.[0]?.digest }));
        return undefined;
      }}
      onClose={onClose}
    >
      {() => (
        <>
          <RetentionFields value={retention} onChange={setRetention} hint="Protected backups are always kept." />
          <TextField label="Only of this guest" value={vmid} onChange={setVmid} inputMode="numeric" placeholder="All guests" fault={vmidFault} />
          <Failure failure={failure} title="The preview could not be read" />
          {isValid && (
            <DataTable
              label="Backups to remove"
              rows={removed}
              hasFailed={failure !== undefined}
              rowKey={(row) => row.volid}
              empty="These rules keep all backups."
              columns={[{ label: "To be removed", show: (row) => volumeName(row.volid), isLong: true }]}
            />
          )}
        </>
      )}
    </FormDialog>
  );
}
