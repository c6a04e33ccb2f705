/* Datacenter -> Backup: the jobs, and what each guest would survive. */

import { FormSelect, FormSelectOption, TextInput } from "@patternfly/react-core";
import { useState, type ReactElement } from "react";

import { HEALTH_SECONDS } from "../api/health";
import { usePolled } from "../api/hooks";
import type { Live } from "../api/live";
import type { Protection } from "../api/model";
import { go, useRoute } from "../app/useRoute";
import { AnswerText } from "../health/Sign";
import { BY_URGENCY, isProtected, worst } from "../logic/protection";
import { formatRoute } from "../logic/route";
import { siteAnswer } from "../logic/sites";
import { DataTable, type Column } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { Section } from "../shared/Section";
import { Jobs } from "./Jobs";

const SITE_COLUMN: Column<Protection> = {
  label: "If this site is lost",
  show: (guest) => <AnswerText answer={siteAnswer(guest) ?? { state: "none", text: "not sent to another site" }} />,
  by: (guest) => BY_URGENCY.indexOf(siteAnswer(guest)?.state ?? "none"),
  isLong: true,
};
/** By their tab in the address, since the first screen's counts link to them. */
const SELECTIONS = new Map<string, [label: string, includes: (guest: Protection) => boolean]>([
  ["backup", ["All guests", () => true]],
  ["backup-at-risk", ["At risk", (guest) => worst(guest) === "error" || worst(guest) === "warning"]],
  ["backup-unknown", ["Unknown", (guest) => worst(guest) === "unknown"]],
  ["backup-protected", ["Protected", isProtected]],
  ["backup-local-only", ["Backed up only on their own node", ({ backup }) => Boolean(backup["local-only"])]],
  ["backup-without-ha", ["Without HA", ({ failover }) => failover.state === "none"]],
  ["backup-without-backup", ["Without backup job", ({ backup }) => backup.state === "none"]],
]);

export default function Backup({ live }: { live: Live }): ReactElement {
  const guests = usePolled("/cluster/protection", {}, HEALTH_SECONDS);
  const { tab } = useRoute();
  const [filter, setFilter] = useState("");
  const nameOf = ({ vmid, name }: Protection): string => `${vmid}${name ? ` (${name})` : ""}`;
  const matches = (guest: Protection): boolean => (SELECTIONS.get(tab)?.[1](guest) ?? true) && nameOf(guest).toLowerCase().includes(filter.trim().toLowerCase());
  const selection = (
    <FormSelect aria-label="Guests to show" value={tab} onChange={(_, wanted) => go({ place: "datacenter", tab: wanted })}>
      {[...SELECTIONS].map(([key, [label]]) => <FormSelectOption key={key} value={key} label={label} />)}
    </FormSelect>
  );
  return (
    <>
      <Jobs live={live} onChange={guests.reload} />
      <Section title="Protection of guests">
        <Failure failure={guests.failure} title="The protection of the guests could not be read" />
        <div className="q-toolbar">
          <TextInput type="search" aria-label="Filter guests" placeholder="Filter guests" value={filter} onChange={(_, text) => setFilter(text)} />
          <div>{selection}</div>
        </div>
        <DataTable
          label="Protection of guests"
          rows={guests.failure ? undefined : guests.data?.filter(matches)}
          hasFailed={guests.failure !== undefined}
          rowKey={(guest) => String(guest.vmid)}
          empty={guests.data?.length ? "Nothing matches the filter." : "There are no guests."}
          columns={[
            { label: "Guest", show: (guest) => <a href={formatRoute({ place: "guest", id: `${guest.type}/${guest.vmid}`, tab: "summary" })}>{nameOf(guest)}</a>, by: (guest) => guest.vmid },
            { label: "Node", show: (guest) => guest.node, by: (guest) => guest.node },
            { label: "If its node dies", show: ({ failover }) => <AnswerText answer={failover} />, by: ({ failover }) => BY_URGENCY.indexOf(failover.state), isLong: true },
            { label: "If its disks are destroyed", show: ({ backup }) => <AnswerText answer={backup} />, by: ({ backup }) => BY_URGENCY.indexOf(backup.state), isLong: true },
            ...(guests.data?.some((guest) => (siteAnswer(guest)?.state ?? "none") !== "none") ? [SITE_COLUMN] : []),
          ]}
        />
      </Section>
    </>
  );
}
