/* Measured series as paths of a drawing. Pure geometry; the component is shared/Chart. */

export const TIMEFRAMES = [
  ["hour", "Hour"],
  ["day", "Day"],
  ["week", "Week"],
  ["month", "Month"],
  ["year", "Year"],
] as const;

export type Timeframe = (typeof TIMEFRAMES)[number][0];

export interface Sample {
  time: number;
  [name: string]: number | undefined;
}

export interface Frame {
  width: number;
  height: number;
}

/** The round number at or above the greatest value: 1, 2 or 5 times a power of `base`. */
export function niceTop(values: readonly number[], base = 10): number {
  const most = Math.max(0, ...values);
  if (most === 0) return 1;
  if (base === 2) return 2 ** Math.ceil(Math.log2(most));
  const power = 10 ** Math.floor(Math.log10(most));
  return ([1, 2, 5].find((step) => step * power >= most) ?? 10) * power;
}

/** The values of the grid lines from `top` down to 0, at round numbers. */
export function valueTicks(top: number, base = 10): number[] {
  const steps = base === 10 && top.toExponential().startsWith("5") ? 5 : 4;
  return Array.from({ length: steps + 1 }, (_, index) => (top * (steps - index)) / steps);
}

const MAX_TIME_TICKS = 5;
const TICK_SECONDS = [60, 300, 900, 1800, 3600, 10_800, 21_600, 43_200, ...[1, 2, 7, 14, 30, 120].map((days) => days * 86_400)];

/** Round local times between `first` and `last`, with their places from 0 to 1. None is so near an end that its label would be cut off. */
export function timeTicks(first: number, last: number): { time: number; place: number }[] {
  const span = last - first;
  if (span <= 0) return [];
  const step = TICK_SECONDS.find((seconds) => span / seconds <= MAX_TIME_TICKS) ?? span / MAX_TIME_TICKS;
  const offset = (time: number): number => new Date(time * 1000).getTimezoneOffset() * 60;
  const start = Math.ceil((first - offset(first)) / step) * step;
  const times = Array.from({ length: MAX_TIME_TICKS + 1 }, (_, index) => start + index * step).map((local) => local + offset(local + offset(first)));
  return times.map((time) => ({ time, place: (time - first) / span })).filter(({ place }) => place > 0.02 && place < 0.96);
}

/** A line that is interrupted where values are missing. */
export function linePath(samples: readonly Sample[], name: string, top: number, frame: Frame): string {
  const first = samples[0]?.time ?? 0;
  const span = Math.max(1, (samples.at(-1)?.time ?? 1) - first);
  let path = "";
  let drawing = false;
  for (const sample of samples) {
    const value = sample[name];
    if (value === undefined || !Number.isFinite(value)) {
      drawing = false;
      continue;
    }
    const x = ((sample.time - first) / span) * frame.width;
    const y = frame.height - (Math.min(value, top) / top) * frame.height;
    path += `${drawing ? "L" : "M"}${x.toFixed(1)} ${y.toFixed(1)}`;
    drawing = true;
  }
  return path;
}

/** The sample nearest to a place from 0 (first) to 1 (last). */
export function nearest(samples: readonly Sample[], place: number): Sample | undefined {
  const first = samples[0];
  const last = samples.at(-1);
  if (!first || !last) return undefined;
  const wanted = first.time + place * (last.time - first.time);
  return samples.reduce((best, sample) =>
    Math.abs(sample.time - wanted) < Math.abs(best.time - wanted) ? sample : best,
  );
}
