/* A guest's usage over time. */

import { useState, type ReactElement } from "react";

import { usePolled } from "../../api/hooks";
import { bytes, percent } from "../../logic/format";
import type { Kind } from "../../logic/guest";
import { TIMEFRAMES, type Timeframe } from "../../logic/series";
import { Chart } from "../../shared/Chart";
import { Failure } from "../../shared/Failure";
import { ChoiceField } from "../../shared/fields";

const rate = (value: number): string => `${bytes(value)}/s`;

export function Graphs({ kind, node, vmid }: { kind: Kind; node: string; vmid: string }): ReactElement {
  const [timeframe, setTimeframe] = useState<Timeframe>("hour");
  const usage = usePolled(`/nodes/{node}/${kind}/{vmid}/rrddata`, { node, vmid, timeframe, cf: "AVERAGE" }, 30);
  const samples = usage.data ?? [];
  return (
    <>
      <div className="q-guest-timeframe">
        <ChoiceField label="Graphs over the last" value={timeframe} onChange={setTimeframe} choices={TIMEFRAMES} />
      </div>
      <Failure failure={usage.failure} title="The usage could not be read" />
      <div className="q-charts">
        <Chart title="CPU" samples={samples} top={1} show={(value) => percent(value)} lines={[{ name: "cpu", label: "CPU usage" }]} />
        <Chart title="Memory" samples={samples} base={2} show={bytes} lines={[{ name: "mem", label: "Used" }, { name: "maxmem", label: "Total" }]} />
        <Chart title="Network" samples={samples} base={2} show={rate} lines={[{ name: "netin", label: "In" }, { name: "netout", label: "Out" }]} />
        <Chart title="Disk I/O" samples={samples} base={2} show={rate} lines={[{ name: "diskread", label: "Read" }, { name: "diskwrite", label: "Write" }]} />
      </div>
    </>
  );
}
