/* Moving a VM to another node: which nodes can take it, and what stands against the others. */

import { Alert, Spinner } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { change } from "../api/client";
import { usePolled } from "../api/hooks";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { lackOf } from "../logic/guest";
import { CheckField, ChoiceField } from "../shared/fields";
import { Failure } from "../shared/Failure";
import { FormDialog } from "../shared/FormDialog";
import { StartCheck } from "./StartCheck";

export function MigrateDialog({ node, vmid, label, onClose }: { node: string; vmid: string; label: string; onClose: () => void }): ReactElement {
  const tasks = useTasks();
  const found = usePolled("/nodes/{node}/qemu/{vmid}/migrate", { node, vmid });
  const [chosen, setChosen] = useState<string>();
  const allowed = found.data?.allowed_nodes ?? [];
  const refused = Object.entries(found.data?.not_allowed_nodes ?? {});
  const byRestart = found.data?.["restart-nodes"] ?? [];
  const target = chosen ?? allowed.find((name) => !byRestart.includes(name)) ?? allowed[0] ?? "";
  const hindrances = [
    ...(found.data?.obstacles ?? []),
    ...(found.data?.local_resources ?? []).map((option) => `It uses a device of ${node} (${option}).`),
  ];
  const disks = (found.data?.local_disks ?? []).filter((disk) => disk.cdrom !== 1);
  const partners = found.data?.["dependent-ha-resources"] ?? [];
  const isRunning = found.data?.running === 1;
  const [isRestart, setRestart] = useState(false);
  const lacksRestart = isRunning && !isRestart && byRestart.includes(target);
  const mayRestart = useRights().on(`/vms/${vmid}`, "VM.PowerMgmt");
  const [wanted, setStorage] = useState("");
  const there = usePolled(disks.length > 0 && target !== "" ? "/nodes/{node}/storage" : null, { node: target, enabled: true, content: "images" });
  const offered = (there.data ?? []).map((row) => row.storage);
  const hasSame = there.data === undefined || disks.every((disk) => offered.includes(disk.volid.split(":")[0] ?? ""));
  const storage = offered.includes(wanted) || hasSame ? wanted : (offered[0] ?? "");
  return (
    <FormDialog
      title={`Migrate ${label}`}
      description={found.data && (isRunning ? (isRestart ? "It is shut down, moved and started." : "It goes on running while it moves.") : "It is stopped, and stays so.")}
      submitLabel="Migrate"
      canSubmit={target !== "" && (disks.length === 0 || (there.data ?? there.failure) !== undefined) && hindrances.length === 0 && !lacksRestart}
      onSubmit={async () => {
        const local = disks.length > 0 ? { "with-local-disks": true, ...(storage === "" ? {} : { targetstorage: storage }) } : {};
        tasks.open(await change("POST", "/nodes/{node}/qemu/{vmid}/migrate", { node, vmid, target, ...(isRestart ? { restart: true } : { online: isRunning }), ...local }));
        return undefined;
      }}
      onClose={onClose}
      fields={["target", "targetstorage"]}
    >
      {(errors) => (
        <>
          <Failure failure={found.failure} title="It is not known where the VM can go" />
          {!found.data && !found.failure && <Spinner size="lg" aria-label="Looking for nodes" />}
          {found.data && allowed.length === 0 && (
            <Alert variant="warning" isInline component="p" title={refused.length > 0 ? "No other node can take it." : "There is no other node."} />
          )}
          {allowed.length > 0 && (
            <ChoiceField
              label="Target node"
              value={target}
              onChange={setChosen}
              choices={allowed.map((name) => [name, name] as const)}
              fault={errors["target"]}
              hint={disks.length > 0 ? `Disks that are copied: ${disks.map((disk) => disk.volid).join(", ")}` : hindrances.length > 0 ? undefined : "All its disks are on shared storages."}
            />
          )}
          {disks.length > 0 && target !== "" && (
            <ChoiceField
              label="Storage for its disks"
              value={storage}
              onChange={setStorage}
              choices={[...(hasSame ? [["", "Of the same name as here"] as const] : []), ...offered.map((name) => [name, name] as const)]}
              fault={errors["targetstorage"]}
            />
          )}
          {isRunning && mayRestart && <CheckField label="Restart it" hint="For a node that runs Proxmox VE, or has another CPU." value={isRestart} onChange={setRestart} />}
          {lacksRestart && <Alert variant="warning" isInline component="p" title={`${target} runs Proxmox VE, so the VM can only move stopped or by a restart.`} />}
          {target !== "" && <StartCheck key={target} node={target} vmid={vmid} purpose={isRunning && !isRestart ? "migration" : "start"} />}
          {partners.length > 0 && <Alert variant="info" isInline component="p" title={`An HA rule moves these with it: ${partners.join(", ")}`} />}
          {hindrances.map((text) => (
            <Alert key={text} variant="danger" isInline component="p" title={text} />
          ))}
          {refused.length > 0 && (
            <ul className="q-subtle" aria-label="Nodes that cannot take it">
              {refused.map(([name, reasons]) => (
                <li key={name}>
                  {name}: {lackOf(reasons)}
                </li>
              ))}
            </ul>
          )}
        </>
      )}
    </FormDialog>
  );
}
