// Allocation bars and time series.

import type { VNode } from "preact";
import { duration, sum } from "../lib/format";
import type { JobRow } from "../lib/health";
import type { Sample } from "../state/resource";

/** Up to this many allocations get one square each. */
const MAX_SQUARES = 16;

export function AllocBar({ counts }: Pick<JobRow, "counts">): VNode {
  const parts = Object.entries(counts).filter(([, count]) => count > 0);
  const label = parts.map(([status, count]) => `${count} ${status}`).join(", ") || "no allocations";
  const isShort = sum(parts, ([, count]) => count) <= MAX_SQUARES;
  return (
    <span class={isShort ? "squares" : "bar"} role="img" aria-label={label} title={label}>
      {parts.map(([status, count]) =>
        isShort ? (
          Array.from({ length: count }, (_, index) => `${status}${index}`).map((key) => <i key={key} class={`square ${status}`} />)
        ) : (
          <i key={status} class={`square ${status}`} style={{ flexGrow: count }} />
        ),
      )}
    </span>
  );
}

export const CHART_WINDOW_MS = 5 * 60_000;
export const CHART_POLL_MS = 2000;
const MIN_SPAN_MS = 30_000;

interface ChartProps<T> {
  title: string;
  samples: Sample<T>[];
  value: (sample: T) => number;
  limit: number;
  limitLabel: string;
  format: (value: number) => string;
}

export function Chart<T>({ title, samples, value, limit, limitLabel, format }: ChartProps<T>): VNode {
  const points = samples.map((sample) => ({ time: sample.time, value: value(sample.value) }));
  const last = points.at(-1) ?? { time: 0, value: 0 };
  const span = Math.max(MIN_SPAN_MS, last.time - (points[0]?.time ?? 0));
  const top = Math.max(1, limit, ...points.map((point) => point.value)) * 1.1;
  const x = (time: number): string => (100 - ((last.time - time) / span) * 100).toFixed(2);
  const y = (amount: number): string => (99 - (amount / top) * 99).toFixed(1);
  // A pause in sampling stays a gap.
  const runs: { x: string; y: string }[][] = [];
  points.forEach((point, index) => {
    // A sample stands for the interval before it, so that a single one is visible.
    if (point.time - (points[index - 1]?.time ?? 0) > 5 * CHART_POLL_MS)
      runs.push([{ x: x(point.time - CHART_POLL_MS), y: y(point.value) }]);
    runs.at(-1)?.push({ x: x(point.time), y: y(point.value) });
  });
  const line = (run: { x: string; y: string }[]): string => `M${run.map((point) => `${point.x} ${point.y}`).join("L")}`;
  return (
    <figure class="chart">
      <figcaption>
        <span>
          {title} <b>{format(last.value)}</b>
        </span>
        <span class="muted">
          {format(limit)} {limitLabel}
        </span>
      </figcaption>
      <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={`${title}: ${format(last.value)} of ${format(limit)}`}>
        <path class="area" d={runs.map((run) => `${line(run)}V100H${run[0]?.x}z`).join("")} />
        <path class="limit" d={`M0 ${y(limit)}H100`} />
        <path class="line" d={runs.map(line).join("")} />
      </svg>
      <div class="axis">
        <span>{duration(span)} ago</span>
        <span>now</span>
      </div>
    </figure>
  );
}
