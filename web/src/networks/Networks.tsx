/* Datacenter -> Networks: private networks, the addresses of guests, and the zones, VNets and subnets below them. */

import { Button, Label } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import type { Live } from "../api/live";
import type { PrivateNetwork, SdnAddress } from "../api/model";
import { request } from "../api/plans";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { ConfirmDialog } from "../shared/ConfirmDialog";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { Section } from "../shared/Section";
import { CreateNetworkDialog, EditNetworkDialog } from "./NetworkDialogs";
import { Zones } from "./Zones";

const POLL_SECONDS = 5;

export default function Networks({ live }: { live: Live }): ReactElement {
  return (
    <>
      <PrivateNetworks live={live} />
      <Addresses live={live} />
      <Zones live={live} />
    </>
  );
}

type Dialog = { kind: "create" } | { kind: "edit" | "destroy"; network: PrivateNetwork };

function PrivateNetworks({ live }: { live: Live }): ReactElement {
  const networks = usePolled("/cluster/networks", {}, POLL_SECONDS);
  const mayChange = useRights().on("/sdn", "SDN.Allocate");
  const tasks = useTasks();
  const [dialog, setDialog] = useState<Dialog>();
  const close = (): void => setDialog(undefined);
  const started = (upid: string): void => tasks.notify(upid, { onSuccess: networks.reload });
  return (
    <Section title="Private networks" buttons={mayChange && <Button onClick={() => setDialog({ kind: "create" })}>Create network</Button>}>
      <Failure failure={networks.failure} title="The networks could not be read" />
      <DataTable
        label="Private networks"
        rows={networks.data}
        hasFailed={networks.failure !== undefined}
        rowKey={(row) => row.name}
        empty="There is no private network. One spans all nodes, and gives its guests addresses, names and access to the outside."
        columns={[
          { label: "Name", show: (row) => row.name, by: (row) => row.name },
          { label: "Subnet", show: (row) => `${row.subnet}${row.nat ? ", NAT" : ""}` },
          { label: "Pool", show: (row) => row.pool ?? "–", onPhone: "hidden" },
          { label: "Status", show: (row) => <NodeStates network={row} />, isLong: true },
          { label: "Guests", show: (row) => row.guests.length, by: (row) => row.guests.length },
          { label: "Port forwards", show: (row) => row.forwards.map((each) => (row.inactive.includes(each) ? `${each} (inactive: its NIC is gone)` : each)).join(", ") || "–", isLong: true },
        ]}
        actions={(network) =>
          mayChange
            ? [
                { title: "Edit", onClick: () => setDialog({ kind: "edit", network }) },
                { title: "Destroy", onClick: () => setDialog({ kind: "destroy", network }) },
              ]
            : []
        }
      />
      {dialog?.kind === "create" && <CreateNetworkDialog live={live} onStarted={started} onClose={close} />}
      {dialog?.kind === "edit" && <EditNetworkDialog live={live} network={dialog.network} onStarted={started} onClose={close} />}
      {dialog?.kind === "destroy" && (
        <ConfirmDialog title={`Destroy the network ${dialog.network.name}?`} submitLabel="Destroy" request={request("DELETE", "/cluster/networks/{name}", { name: dialog.network.name })} onDone={started} onClose={close} />
      )}
    </Section>
  );
}

function NodeStates({ network }: { network: PrivateNetwork }): ReactElement {
  const others = network.nodes.filter(({ status }) => status !== "available");
  if (others.length === 0) return <Label status="success" isCompact>available</Label>;
  return (
    <div>
      {others.map(({ node, status, statusmsg }) => (
        <div key={node}>
          <Label status={status === "error" ? "danger" : "warning"} isCompact>{status}</Label> {node}{statusmsg && `: ${statusmsg}`}
        </div>
      ))}
    </div>
  );
}

function Addresses({ live }: { live: Live }): ReactElement {
  const addresses = usePolled("/cluster/sdn/ipams/{ipam}/status", { ipam: "pve" }, POLL_SECONDS);
  const nodes = new Map(live.resources.map(({ vmid, node }) => [String(vmid), node]));
  const holder = ({ vmid, hostname }: SdnAddress): string => (vmid ? `${vmid}${hostname ? ` (${hostname})` : ""}` : "reserved");
  return (
    <Section title="Guests and addresses">
      <Failure failure={addresses.failure} title="The addresses could not be read" />
      <DataTable
        label="Guests and addresses"
        rows={addresses.data?.filter((row) => !row.gateway)}
        hasFailed={addresses.failure !== undefined}
        rowKey={(row) => `${row.vnet} ${row.ip}`}
        empty="No guest has an address. A NIC gets one when it is connected to a network with DHCP."
        columns={[
          { label: "Network", show: (row) => row.vnet, by: (row) => row.vnet },
          { label: "Address", show: (row) => row.ip, by: (row) => row.ip },
          { label: "Guest", show: holder, by: holder },
          { label: "Node", show: (row) => (row.vmid && nodes.get(row.vmid)) ?? "–", onPhone: "hidden" },
          { label: "MAC address", show: (row) => row.mac ?? "–", onPhone: "hidden" },
        ]}
      />
    </Section>
  );
}
