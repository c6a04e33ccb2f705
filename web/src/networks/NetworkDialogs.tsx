/* Creates a private network, and edits what its guests may reach and which of their ports are forwarded. */

import { useState, type ReactElement } from "react";

import type { Live } from "../api/live";
import type { PrivateNetwork } from "../api/model";
import { request } from "../api/plans";
import { useRights } from "../api/rights";
import { listOf } from "../logic/sdn";
import { FieldRows } from "../shared/FieldRows";
import { CheckField, ChoiceField, TextField } from "../shared/fields";
import { FormDialog } from "../shared/FormDialog";

interface Props {
  live: Live;
  onStarted: (upid: string) => void;
  onClose: () => void;
}

const NAT_HINT = "Its guests reach the outside with their node's address, but neither the nodes nor other networks.";

export function CreateNetworkDialog({ live, onStarted, onClose }: Props): ReactElement {
  const [texts, setTexts] = useState({ name: "", subnet: "", via: "", nodes: "", pool: "" });
  const [nat, setNat] = useState(true);
  const [unencrypted, setUnencrypted] = useState(false);
  const bound = (key: keyof typeof texts): { value: string; onChange: (value: string) => void } => ({ value: texts[key], onChange: (value) => setTexts({ ...texts, [key]: value }) });
  return (
    <FormDialog
      title="Create network"
      submitLabel="Create"
      canSubmit={texts.name.trim() !== ""}
      fields={Object.keys(texts)}
      onSubmit={async (send) => {
        const given = Object.fromEntries(Object.entries(texts).map(([key, value]) => [key, value.trim()] as const).filter(([, value]) => value));
        onStarted(await send(request("POST", "/cluster/networks", { ...given, name: texts.name.trim(), nat, unencrypted })));
        return undefined;
      }}
      onClose={onClose}
    >
      {(faults) => (
        <>
          <TextField label="Name" {...bound("name")} isRequired autoFocus fault={faults["name"]} hint="2 to 8 letters and digits. Guests use it as their bridge." />
          <TextField label="Subnet" {...bound("subnet")} placeholder="A free /24" fault={faults["subnet"]} />
          <PoolField live={live} {...bound("pool")} fault={faults["pool"]} />
          <CheckField label="NAT" value={nat} onChange={setNat} hint={NAT_HINT} />
          <TextField label="Nodes" {...bound("nodes")} placeholder="All, also future ones" fault={faults["nodes"]} />
          <TextField label="Carried by" {...bound("via")} placeholder="Automatic" fault={faults["via"]} hint="The nodes' network that carries its traffic, such as 10.10.10.0/24." />
          <CheckField label="Accept unencrypted traffic on public addresses" value={unencrypted} onChange={setUnencrypted} hint="Whoever is on the path between the nodes can then read and forge its guests' packets." />
        </>
      )}
    </FormDialog>
  );
}

type Forward = Record<"protocol" | "port" | "vmid" | "target", string>;

export function EditNetworkDialog({ live, network, onStarted, onClose }: Props & { network: PrivateNetwork }): ReactElement {
  const { on } = useRights();
  const mayOpen = on("/", "Sys.Modify");
  const [pool, setPool] = useState(network.pool ?? "");
  const [nat, setNat] = useState(Boolean(network.nat));
  const [allow, setAllow] = useState(network.allow.join(", "));
  const [forwards, setForwards] = useState(() => network.forwards.map(readForward));
  const guests = new Map(network.guests.map(({ vmid, hostname }) => [String(vmid), hostname ? `${vmid} (${hostname})` : String(vmid)]));
  return (
    <FormDialog
      title={`Edit network ${network.name}`}
      submitLabel="OK"
      failureTitle="The network could not be changed"
      size="medium"
      edited={[pool, nat, allow, forwards]}
      canSubmit={forwards.every(({ port, vmid }) => port.trim() && vmid)}
      fields={["pool", "allow", "forwards"]}
      onSubmit={async (send) => {
        const lists = { allow: listOf(allow).join(","), forwards: forwards.map(printForward).join(",") };
        // Each setting needs its own privilege. The digest keeps a list from restoring what was removed meanwhile.
        const changed = {
          ...(pool !== (network.pool ?? "") && { pool }),
          ...(lists.allow !== network.allow.join(",") && { allow: lists.allow }),
          ...(lists.forwards !== network.forwards.join(",") && { forwards: lists.forwards }),
        };
        onStarted(await send(request("PUT", "/cluster/networks/{name}", { name: network.name, digest: network.digest, nat, ...changed })));
        return undefined;
      }}
      onClose={onClose}
    >
      {(faults) => (
        <>
          <CheckField label="NAT" value={nat} onChange={setNat} hint={NAT_HINT} />
          <PoolField live={live} value={pool} onChange={setPool} fault={faults["pool"]} isDisabled={!on(`/sdn/zones/${network.name}/${network.name}`, "Permissions.Modify")} />
          <TextField label="Also allowed" isDisabled={!mayOpen} value={allow} onChange={setAllow} fault={faults["allow"]} hint="Networks that its guests may reach as an exception, separated by commas." />
          {mayOpen && <FieldRows<Forward> legend="Port forwards" noun="port forward" rows={forwards} blank={{ protocol: "tcp", port: "", vmid: [...guests.keys()][0] ?? "", target: "" }} onChange={setForwards} hint="A port of the nodes leads to a guest." fault={faults["forwards"]}>
            {(forward, set, number) => (
              <>
                <ChoiceField label={`Protocol ${number}`} value={forward.protocol} onChange={(protocol) => set({ protocol })} choices={[["tcp", "TCP"], ["udp", "UDP"]]} />
                <TextField label={`Node port ${number}`} value={forward.port} onChange={(port) => set({ port })} inputMode="numeric" />
                <ChoiceField label={`Guest ${number}`} value={forward.vmid} onChange={(vmid) => set({ vmid })} choices={[...guests]} />
                <TextField label={`Guest port ${number}`} value={forward.target} onChange={(target) => set({ target })} inputMode="numeric" placeholder="The same" />
              </>
            )}
          </FieldRows>}
        </>
      )}
    </FormDialog>
  );
}

function PoolField({ live, ...field }: { live: Live; value: string; onChange: (value: string) => void; fault: string | undefined; isDisabled?: boolean }): ReactElement {
  const pools = live.resources.flatMap(({ type, pool }) => (type === "pool" && pool ? [[pool, pool] as const] : []));
  return <ChoiceField label="Pool" {...field} choices={[["", "None"], ...pools]} hint="Whoever may change the NICs in this pool, now or later, may connect guests." />;
}

function readForward(text: string): Forward {
  const [protocol = "", port = "", vmid = "", target = ""] = text.split(":");
  return { protocol, port, vmid, target };
}

function printForward({ protocol, port, vmid, target }: Forward): string {
  return [protocol, port.trim(), vmid, target.trim() || port.trim()].join(":");
}
