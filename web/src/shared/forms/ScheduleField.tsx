/* A job's schedule, with examples and its next runs. */

import { useEffect, useState, type ReactElement } from "react";

import { usePolled } from "../../api/hooks";
import { time } from "../../logic/format";
import { TextField } from "../fields";

const TYPING_MS = 400;

interface Props {
  value: string;
  onChange: (value: string) => void;
  examples: readonly { value: string; label: string }[];
  fault: string | undefined;
}

export function ScheduleField({ value, onChange, examples, fault }: Props): ReactElement {
  const [settled, setSettled] = useState(value.trim());
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value.trim()), TYPING_MS);
    return () => clearTimeout(timer);
  }, [value]);
  const { data, failure } = usePolled(settled === "" ? null : "/cluster/jobs/schedule-analyze", { schedule: settled, iterations: 2 });
  const hasSeconds = data?.some(({ timestamp }) => timestamp % 60 !== 0);
  const runs = data?.map(({ timestamp }) => (hasSeconds ? time(timestamp) : time(timestamp).slice(0, -3)));
  const hint = runs && (runs.length > 0 ? `Next, in your time zone: ${runs.join(", ")}` : "This time never comes.");
  return <TextField label="Schedule" value={value} onChange={onChange} isRequired suggestions={examples} hint={hint ?? "In the nodes' time zone."} fault={fault ?? failure?.fields["schedule"]} />;
}
