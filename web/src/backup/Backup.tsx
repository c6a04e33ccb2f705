/* Datacenter -> Backup: the jobs, and what protects each guest. */

import { TextInput } from "@patternfly/react-core";
import { useState, type ReactElement, type ReactNode } from "react";

import { usePolled } from "../api/hooks";
import type { Live } from "../api/live";
import type { ResultOf } from "../api/operations";
import { HaState } from "../ha/HaState";
import { age, time } from "../logic/format";
import { formatRoute } from "../logic/route";
import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { Section } from "../shared/Section";
import { Jobs } from "./Jobs";

type Guest = ResultOf<"GET", "/cluster/backup-info/guests">[number];

const FILTER_FROM = 10;

export default function Backup({ live }: { live: Live }): ReactElement {
  const guests = usePolled("/cluster/backup-info/guests", {}, 15, ["tasks"], 15);
  const [filter, setFilter] = useState("");
  const nameOf = ({ vmid, name }: Guest): string => `${vmid}${name ? ` (${name})` : ""}`;
  const wanted = filter.trim().toLowerCase();
  return (
    <>
      <Jobs live={live} onChange={guests.reload} />
      <Section title="Protection of guests">
        <Failure failure={guests.failure} title="The guests' backups could not be read" />
        {(guests.data?.length ?? 0) >= FILTER_FROM && <TextInput type="search" aria-label="Filter guests" placeholder="Filter guests" value={filter} onChange={(_, text) => setFilter(text)} />}
        <DataTable
          label="Protection of guests"
          rows={guests.data?.filter((guest) => nameOf(guest).toLowerCase().includes(wanted))}
          hasFailed={guests.failure !== undefined}
          rowKey={(guest) => String(guest.vmid)}
          empty={wanted ? "Nothing matches the filter." : "There are no guests."}
          columns={[
            { label: "Guest", show: (guest) => <a href={formatRoute({ place: "guest", id: `${guest.type}/${guest.vmid}`, tab: "backups" })}>{nameOf(guest)}</a>, by: (guest) => guest.vmid },
            { label: "Node", show: (guest) => guest.node, by: (guest) => guest.node },
            { label: "HA", show: (guest) => (guest["ha-state"] ? <HaState state={guest["ha-state"]} /> : "–"), by: (guest) => guest["ha-state"] ?? "" },
            { label: "Replica", show: showReplica, by: (guest) => guest["replica-age"] ?? Number.MAX_SAFE_INTEGER },
            { label: "Last good backup", show: showBackup, by: (guest) => guest["backup-age"] ?? Number.MAX_SAFE_INTEGER, isLong: true },
            { label: "In a job", show: (guest) => (guest["in-backup-job"] ? "Yes" : <HaState state="No" tone="warning" />), by: (guest) => guest["in-backup-job"] },
          ]}
        />
      </Section>
    </>
  );
}

function showReplica(guest: Guest): ReactNode {
  const seconds = guest["replica-age"];
  return seconds === undefined ? "–" : <span title={time(guest["replica-time"])}>{`${age(seconds)} old, on ${guest["replica-node"] ?? ""}`}</span>;
}

function showBackup(guest: Guest): ReactNode {
  const seconds = guest["backup-age"];
  return (
    <>
      {seconds === undefined ? <HaState state="None" tone="warning" /> : <span title={time(guest["last-backup"])}>{age(seconds)} ago</span>}
      {guest["backup-error"] && (
        <div>
          <HaState state="Last attempt failed" tone="danger" /> <span className="q-subtle">{guest["backup-error"]}</span>
        </div>
      )}
    </>
  );
}
