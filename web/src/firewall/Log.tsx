/* The newest lines of the firewall's log, of a node or of one guest. */

import type { ReactElement } from "react";

import { DataTable } from "../shared/DataTable";
import { Failure } from "../shared/Failure";
import { useFirewall, type Place } from "./scope";

const LINES = 500;
const POLL_SECONDS = 5;
/** Guest, level, chain, time, verdict, packet. */
const LINE = /^\d+ \d+ (\S+) (\S+) \S+ ([^:]*): (.*)$/;

export function Log({ place }: { place: Place }): ReactElement {
  const length = useFirewall(place, "log", { limit: 1 }, POLL_SECONDS);
  // In steps, so that the table is not read from the beginning with every new line
  const start = Math.max(0, Math.floor((length.total ?? 0) / LINES) - 1) * LINES;
  const lines = useFirewall(length.data ? place : undefined, "log", { start, limit: 3 * LINES }, POLL_SECONDS);
  const failure = length.failure ?? lines.failure;
  const rows = lines.data?.map(({ n, t }) => {
    const [, chain = "", time = "", verdict = "", packet = t] = LINE.exec(t) ?? [];
    return { n, chain, time: time.replace(":", " "), verdict, packet };
  });
  return (
    <>
      <Failure failure={failure} title="The log could not be read" />
      <DataTable
        label="Firewall log"
        rows={rows?.reverse()}
        hasFailed={failure !== undefined}
        rowKey={(row) => String(row.n)}
        empty="Nothing was logged today. Set a log level on a rule, or for a policy in the options."
        columns={[
          { label: "Time", show: (row) => row.time },
          { label: "Chain", show: (row) => row.chain },
          { label: "Verdict", show: (row) => row.verdict },
          { label: "Packet", show: (row) => <span className="q-mono">{row.packet}</span>, isLong: true },
        ]}
      />
    </>
  );
}
