/* The zones, VNets and subnets with their pending changes, and the buttons that apply or discard those. */

import { Button, Label } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import type { Live } from "../api/live";
import { request } from "../api/plans";
import { useRights } from "../api/rights";
import { useTasks } from "../app/tasksContext";
import { comingValues, describePending, type SdnKind, type SdnRow, type SdnValues } from "../logic/sdn";
import { ConfirmDialog } from "../shared/ConfirmDialog";
import { DataTable, type Column } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import type { RowAction } from "../shared/RowMenu";
import { Section } from "../shared/Section";
import { RemoveDialog, SdnDialog, type Target } from "./SdnDialog";
import { VnetFirewall } from "./VnetFirewall";

const POLL_SECONDS = 5;
const STATES = { new: "new", changed: "changed", deleted: "to be removed" } as Readonly<Record<string, string>>;

type Dialog = { kind: "apply" | "discard" } | { kind: "edit" | "remove"; target: Target };

export function Zones({ live }: { live: Live }): ReactElement {
  const zones = usePolled("/cluster/sdn/zones", { pending: true }, POLL_SECONDS);
  const vnets = usePolled("/cluster/sdn/vnets", { pending: true }, POLL_SECONDS);
  const [chosen, setChosen] = useState("");
  const open = vnets.data?.find((row) => row.vnet === chosen);
  const subnets = usePolled(open ? "/cluster/sdn/vnets/{vnet}/subnets" : null, { vnet: chosen, pending: true }, POLL_SECONDS);
  const [dialog, setDialog] = useState<Dialog>();
  const { on } = useRights();
  const tasks = useTasks();
  const mayChange = (path: string): boolean => on(`/sdn${path}`, "SDN.Allocate");
  const types: SdnValues = Object.fromEntries((zones.data ?? []).filter((row) => row.state !== "deleted").map((row) => [row.zone, row.type]));
  const ownZones = Object.keys(types).filter((zone) => mayChange(`/zones/${zone}`));
  const openZone = open ? text(open, "zone") : "";
  const close = (): void => {
    setDialog(undefined);
    for (const list of [zones, vnets, subnets]) list.reload();
  };
  const add = (target: Target, label: string): ReactElement => (
    <Button variant="secondary" onClick={() => setDialog({ kind: "edit", target })}>{label}</Button>
  );
  const actions = (kind: SdnKind, row: SdnRow, path: string): RowAction[] => {
    if (row["state"] === "deleted" || !mayChange(path)) return [];
    const stored = comingValues(row);
    const target = { kind, stored, zone: stored["zone"] ?? "", vnet: stored["vnet"] ?? "" };
    return [
      { title: "Edit", onClick: () => setDialog({ kind: "edit", target }) },
      { title: "Remove", onClick: () => setDialog({ kind: "remove", target }) },
    ];
  };
  return (
    <>
      <Section
        title="Zones"
        buttons={
          <>
            {mayChange("/zones") && add({ kind: "zone", zone: "", vnet: "" }, "Add zone")}
            {mayChange("") && <Button variant="secondary" onClick={() => setDialog({ kind: "apply" })}>Apply changes</Button>}
            {mayChange("") && <Button variant="link" onClick={() => setDialog({ kind: "discard" })}>Discard changes</Button>}
          </>
        }
      >
        <Failure failure={zones.failure} title="The zones could not be read" />
        <DataTable<SdnRow>
          label="Zones"
          rows={zones.data}
          hasFailed={zones.failure !== undefined}
          rowKey={(row) => text(row, "zone")}
          empty="There is no zone. A zone decides how the traffic of its VNets travels between nodes."
          columns={[column("Name", "zone"), column("Type", "type"), column("Nodes", "nodes", "all"), { label: "Status", show: (row) => <ZoneStatus zone={text(row, "zone")} live={live} /> }, PENDING]}
          actions={(row) => actions("zone", row, `/zones/${text(row, "zone")}`)}
        />
      </Section>
      <Section title="VNets" buttons={ownZones[0] !== undefined && add({ kind: "vnet", zone: ownZones[0], vnet: "" }, "Add VNet")}>
        <Failure failure={vnets.failure} title="The VNets could not be read" />
        <DataTable<SdnRow>
          label="VNets"
          rows={vnets.data}
          hasFailed={vnets.failure !== undefined}
          rowKey={(row) => text(row, "vnet")}
          empty="There is no VNet. Guests use a VNet as their bridge."
          columns={[column("Name", "vnet"), column("Zone", "zone"), column("Tag", "tag"), column("Description", "alias"), PENDING]}
          actions={(row) => [{ title: "Subnets and firewall", onClick: () => setChosen(text(row, "vnet")) }, ...actions("vnet", row, `/zones/${text(row, "zone")}/${text(row, "vnet")}`)]}
        />
      </Section>
      {open && (
        <Section title={`Subnets of ${chosen}`} buttons={mayChange(`/zones/${openZone}/${chosen}`) && add({ kind: "subnet", zone: openZone, vnet: chosen }, "Add subnet")}>
          <Failure failure={subnets.failure} title="The subnets could not be read" />
          <DataTable<SdnRow>
            label="Subnets"
            rows={subnets.data}
            hasFailed={subnets.failure !== undefined}
            rowKey={(row) => text(row, "cidr")}
            empty="It has no subnet."
            columns={[column("Subnet", "cidr"), column("Gateway", "gateway"), { label: "SNAT", show: (row) => (text(row, "snat") === "1" ? "yes" : "no") }, column("DHCP ranges", "dhcp-range"), PENDING]}
            actions={(row) => actions("subnet", row, `/zones/${openZone}/${chosen}`)}
          />
        </Section>
      )}
      {open && <VnetFirewall key={chosen} vnet={chosen} isApplied={open["state"] !== "new"} mayChange={mayChange(`/zones/${openZone}/${chosen}`)} />}
      {dialog?.kind === "edit" && <SdnDialog target={dialog.target} types={types} zones={ownZones} onClose={close} />}
      {dialog?.kind === "remove" && <RemoveDialog target={dialog.target} onClose={close} />}
      {dialog?.kind === "apply" && <ConfirmDialog title="Apply the pending changes?" submitLabel="Apply" isDanger={false} request={request("PUT", "/cluster/sdn", {})} onDone={(upid) => tasks.notify(upid)} onClose={close} />}
      {dialog?.kind === "discard" && <ConfirmDialog title="Discard the pending changes?" submitLabel="Discard" request={request("POST", "/cluster/sdn/rollback", {})} onClose={close} />}
    </>
  );
}

const PENDING: Column<SdnRow> = {
  label: "Pending",
  isLong: true,
  show: (row) => (row["state"] ? <span><Label status="warning" isCompact>{STATES[text(row, "state")]}</Label> {describePending(row)}</span> : "–"),
};

function ZoneStatus({ zone, live }: { zone: string; live: Live }): ReactElement | string {
  const entries = live.resources.filter((entry) => entry.type === "network" && entry.network === zone);
  const others = entries.filter(({ status }) => status !== "ok");
  if (entries.length === 0) return "–";
  if (others.length === 0) return <Label status="success" isCompact>available</Label>;
  return others.map(({ node, status }) => `${node ?? ""}: ${status ?? ""}`).join(", ");
}

function column(label: string, key: string, none = "–"): Column<SdnRow> {
  return { label, show: (row) => text(row, key) || none, by: (row) => text(row, key) };
}

function text(row: SdnRow, key: string): string {
  return comingValues(row)[key] ?? "";
}
