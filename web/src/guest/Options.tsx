/* A VM's options, with what waits for its next start. */

import { Label } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { usePolled } from "../api/hooks";
import type { Resource } from "../api/model";
import { useRights } from "../api/rights";
import { storageOfDisk } from "../logic/storage";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { MoveDiskDialog } from "./MoveDiskDialog";

/** An option's value is a string or a number, and missing if it is not set. */
function optionText(value: unknown): string {
  return typeof value === "string" || typeof value === "number" ? String(value) : "";
}

export default function Options({ guest }: { guest: Resource }): ReactElement {
  const found = usePolled("/nodes/{node}/qemu/{vmid}/pending", { node: guest.node ?? "", vmid: String(guest.vmid) }, 10, ["resources"]);
  const mayMove = useRights().on(`/vms/${guest.vmid ?? ""}`, "VM.Config.Disk");
  const [moving, setMoving] = useState<{ disk: string; source: string }>();
  return (
    <>
      <Failure failure={found.failure} title="The options could not be read" />
      <DataTable
        label="Options"
        rows={found.data}
        hasFailed={found.failure !== undefined}
        rowKey={(row) => row.key}
        empty="No option is set."
        columns={[
          { label: "Option", show: (row) => row.key, by: (row) => row.key },
          { label: "Value", show: (row) => optionText(row.value), isLong: true },
          {
            label: "From the next start",
            show: (row) =>
              row.delete ? <Label isCompact color="orange">removed</Label> : optionText(row.pending),
          },
        ]}
        actions={(row) => {
          const source = storageOfDisk(row.key, optionText(row.value));
          return mayMove && source ? [{ title: "Move disk", onClick: () => setMoving({ disk: row.key, source }) }] : [];
        }}
      />
      {moving && <MoveDiskDialog node={guest.node ?? ""} vmid={String(guest.vmid)} {...moving} onClose={() => setMoving(undefined)} />}
    </>
  );
}
