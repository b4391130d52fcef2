// What the charts of the usage history show: lines, marks and request figures.

import type { Figures, History, Problem, Series } from "../api/types";
import { bytes, latency, megahertz, millis, percent, perSecond, plural, sum, type Tone } from "./format";

/** As in crates/model/src/traffic.rs. One more bucket holds the rest. */
const LATENCY_BOUNDS_MS = [2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000];
const OUTCOMES = ["Successful", "Redirects", "ClientErrors", "ServerErrors", "Timeouts", "Other"] as const;

export function failedRequests({ Requests: counts }: Figures): number {
  return (counts?.ServerErrors ?? 0) + (counts?.Timeouts ?? 0);
}

function allRequests({ Requests: counts }: Figures): number {
  return sum([...OUTCOMES], (outcome) => counts?.[outcome] ?? 0);
}

export function requestRate(figures: Figures, count: number = allRequests(figures)): number {
  return figures.Millis ? (1000 * count) / figures.Millis : 0;
}

/** The failed share of the requests that show whether the service works. */
export function errorRate(figures: Figures): number {
  return failedRequests(figures) / Math.max(1, allRequests(figures) - (figures.Requests?.Other ?? 0));
}

/** The latency that this share of the requests stayed below, interpolated within its bucket. */
export function latencyMs(figures: Figures, share: number): number | null {
  let [rank, lower] = [allRequests(figures) * share, 0];
  if (!rank) return null;
  for (const [bucket, upper] of LATENCY_BOUNDS_MS.entries()) {
    const count = figures.Requests?.Latency?.[bucket] ?? 0;
    if (count && rank <= count) return lower + ((upper - lower) * rank) / count;
    [rank, lower] = [rank - count, upper];
  }
  return lower;
}

export interface Line {
  label: string;
  tone: Tone;
  style: "area" | "thin" | "dashed";
  value: (figures: Figures) => number | null;
}

export interface Metric {
  title: string;
  format: (value: number) => string;
  /** The axis reaches at least this value. */
  minTop: number;
  lines: Line[];
}

function resources(limit: string): Metric[] {
  const lines = (name: "CPU" | "Memory"): Line[] => [
    { label: "mean", tone: "info", style: "area", value: (figures) => figures[name] ?? 0 },
    { label: "peak", tone: "info", style: "thin", value: (figures) => figures[`${name}Peak`] ?? 0 },
    { label: limit, tone: "idle", style: "dashed", value: (figures) => figures[`${name}Reserved`] ?? null },
  ];
  return [
    { title: "CPU", format: megahertz, minTop: 10, lines: lines("CPU") },
    { title: "Memory", format: bytes, minTop: 1024, lines: lines("Memory") },
  ];
}

const NODE = resources("total");
const TASK = resources("reserved");

const THROTTLING: Metric = {
  title: "CPU throttling",
  format: percent,
  minTop: 0.1,
  lines: [{ label: "throttled", tone: "warn", style: "area", value: (figures) => (figures.ThrottledMillis ?? 0) / figures.Millis }],
};

const DISK: Metric = {
  title: "Disk",
  format: bytes,
  minTop: 1024,
  lines: [
    { label: "peak", tone: "info", style: "area", value: (figures) => figures.DiskUsed ?? 0 },
    { label: "size", tone: "idle", style: "dashed", value: (figures) => figures.DiskSize ?? null },
  ],
};

const REQUESTS: Metric = {
  title: "Requests",
  format: perSecond,
  minTop: 0.1,
  lines: [
    { label: "all", tone: "info", style: "area", value: requestRate },
    { label: "4xx", tone: "warn", style: "thin", value: (figures) => requestRate(figures, figures.Requests?.ClientErrors ?? 0) },
    { label: "errors", tone: "bad", style: "area", value: (figures) => requestRate(figures, failedRequests(figures)) },
  ],
};

const LATENCY: Metric = {
  title: "Latency",
  format: latency,
  minTop: 5,
  lines: [
    { label: "median", tone: "info", style: "area", value: (figures) => latencyMs(figures, 0.5) },
    { label: "p95", tone: "info", style: "thin", value: (figures) => latencyMs(figures, 0.95) },
  ],
};

export function metricsOf({ Key, Total }: Series): Metric[] {
  if (Key.Kind === "site") return [REQUESTS, LATENCY];
  if (Key.Kind === "disk") return [DISK];
  if (Key.Kind === "node") return NODE;
  return Total.ThrottledMillis ? [...TASK, THROTTLING] : TASK;
}

/** Null where nothing was measured. An interval may have only a restart. */
export function measure(line: Line, figures: Figures | undefined): number | null {
  return figures?.Millis ? line.value(figures) : null;
}

/** Times are in milliseconds. */
export interface Interval {
  start: number;
  end: number;
  figures?: Figures;
}

/** Every interval of the range, also those without a point. */
export function intervalsOf(history: History, series: Series): Interval[] {
  const [first, last, step] = [timeOf(history.Start), timeOf(history.End), history.Step / 1e6];
  const points = new Map(series.Points.map((point) => [timeOf(point.Time), point.Figures]));
  return Array.from({ length: Math.ceil((last - first) / step) }, (_, index) => {
    const start = first + index * step;
    return { start, end: start + step, figures: points.get(start) };
  });
}

/** JSON numbers cannot hold nanoseconds exactly. */
export function timeOf(time: number | string): number {
  return Math.round(millis(time) ?? 0);
}

export const MARK_TONES = { gap: "idle", problem: "bad", release: "good", restart: "warn" } as const;

/** A moment or, with `end`, a period. */
export interface Mark {
  kind: keyof typeof MARK_TONES;
  start: number;
  end?: number;
  text: string;
}

export function problemMark({ StartTime, EndTime, Summary }: Problem): Mark {
  return { kind: "problem", start: timeOf(StartTime), end: millis(EndTime) ?? Number.POSITIVE_INFINITY, text: Summary };
}

export function gapMarks({ Gaps }: History): Mark[] {
  return Gaps.map(({ Start, End, NodeName }) => ({
    kind: "gap",
    start: timeOf(Start),
    end: timeOf(End),
    text: `No data from ${NodeName}`,
  }));
}

export function describeRestarts({ Restarts, OOMKills }: Figures): string {
  return [Restarts && plural(Restarts, "restart"), OOMKills && plural(OOMKills, "OOM kill")].filter(Boolean).join(", ");
}

export function restartMarks({ Key, Points }: Series): Mark[] {
  const subject = Key.Kind === "task" ? `${Key.Group}/${Key.Name}` : "Tasks";
  return Points.flatMap(({ Time, Figures }) => {
    const text = describeRestarts(Figures);
    return text ? { kind: "restart", start: timeOf(Time), text: `${subject}: ${text}` } : [];
  });
}
