/* The newest lines of the firewall's log, of a node or of one guest. */

import { TextInput } from "@patternfly/react-core";
import { useMemo, useState, type ReactElement } from "react";

import { matchesLog, parseLogLine, type LogEntry } from "../logic/firewallLog";
import { DataTable, type Column } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { CheckField } from "../shared/fields";
import { useFirewall, type Place } from "./scope";

const LINES = 500;
const POLL_SECONDS = 5;
const COLUMNS: readonly Column<LogEntry>[] = [
  { label: "Time", show: (row) => row.time || "–" },
  { label: "Verdict", show: (row) => (row.source ? row.verdict || "–" : row.line), by: (row) => row.verdict, onPhone: "bare" },
  { label: "Source", show: (row) => row.source || "–", by: (row) => row.source, isLong: true },
  { label: "Destination", show: (row) => row.destination || "–", by: (row) => row.destination, isLong: true },
  { label: "Protocol", show: (row) => row.protocol || "–", by: (row) => row.protocol, onPhone: "bare" },
  { label: "Port", show: (row) => row.port || "–", by: (row) => row.port },
  { label: "Chain", show: (row) => row.chain || "–", by: (row) => row.chain, onPhone: "hidden" },
];
const RAW: readonly Column<LogEntry>[] = [{ label: "Line", show: (row) => <span className="q-mono">{row.line}</span>, isLong: true }];

export function Log({ place }: { place: Place }): ReactElement {
  const length = useFirewall(place, "log", { limit: 1 }, POLL_SECONDS);
  // In steps, so that the table is not read from the beginning with every new line
  const start = Math.max(0, Math.floor((length.total ?? 0) / LINES) - 1) * LINES;
  const lines = useFirewall(length.data ? place : undefined, "log", { start, limit: 3 * LINES }, POLL_SECONDS);
  const failure = length.failure ?? lines.failure;
  const [query, setQuery] = useState("");
  const [isRaw, setRaw] = useState(false);
  const rows = useMemo(() => lines.data?.map(({ n, t }) => ({ n, ...parseLogLine(t) })).reverse(), [lines.data]);
  return (
    <>
      <Failure failure={failure} title="The log could not be read" />
      <div className="q-toolbar">
        <TextInput type="search" aria-label="Filter the log" placeholder="Filter: drop, src:10.0.0.9, port:22" value={query} onChange={(_, text) => setQuery(text)} />
        <CheckField label="Raw lines" value={isRaw} onChange={setRaw} />
      </div>
      <DataTable<LogEntry & { n: number }>
        label="Firewall log"
        rows={rows?.filter((row) => matchesLog(row, query))}
        hasFailed={failure !== undefined}
        rowKey={(row) => String(row.n)}
        empty={rows?.length ? `None of the newest ${rows.length} lines matches the filter.` : "Nothing was logged today. Set a log level on a rule, or for a policy in the options."}
        columns={isRaw ? RAW : COLUMNS}
      />
    </>
  );
}
