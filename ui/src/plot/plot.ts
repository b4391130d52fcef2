// Draws one chart with uPlot. Loaded on first use.

import uPlot from "uplot";
import { bytes, dayOf, type Tone, timeOfDay } from "../lib/format";
import { type Interval, MARK_TONES, type Mark, type Metric, measure } from "../lib/usage";

export interface Content {
  intervals: Interval[];
  marks: Mark[];
}

export interface Plot {
  show(content: Content): void;
  close(): void;
}

const POWERS_OF_TWO = Array.from({ length: 53 }, (_, power) => 2 ** power);

type Palette = (tone: Tone, opacity?: number) => string;

/** A canvas cannot resolve CSS variables, so an element does. */
function readPalette(parent: HTMLElement): Palette {
  const probes = ["good", "bad", "warn", "info", "idle"].map((className) => Object.assign(document.createElement("i"), { className }));
  parent.append(...probes);
  const colors = new Map(probes.map((probe) => [probe.className, getComputedStyle(probe).color]));
  for (const probe of probes) probe.remove();
  return (tone, opacity = 1) => colors.get(tone)?.replace(")", `, ${opacity})`) ?? "";
}

function drawMarks(plot: uPlot, marks: Mark[], color: Palette): void {
  const { ctx, bbox } = plot;
  const pixel = uPlot.pxRatio;
  const [first = 0, second = 1] = plot.data[0];
  // A mark goes to the point of its interval, so that a release is never drawn after its effect.
  const x = (time: number): number => {
    const position = plot.valToPos(Math.floor(time / (second - first)) * (second - first), "x", true);
    return Math.round(Math.min(bbox.left + bbox.width, Math.max(bbox.left, position)));
  };
  ctx.save();
  for (const [kind, tone] of Object.entries(MARK_TONES)) {
    // One path for each kind, so that overlapping periods do not get darker.
    const [solid, shade] = [new Path2D(), new Path2D()];
    for (const { start, end = start } of marks.filter((mark) => mark.kind === kind)) {
      const [left, width] = [x(start), Math.max(2 * pixel, x(end) - x(start))];
      if (kind === "release") solid.rect(left, bbox.top, pixel, bbox.height);
      else if (kind === "restart") solid.roundRect(left - 3 * pixel, bbox.top - 7 * pixel, 6 * pixel, 6 * pixel, 3 * pixel);
      else shade.rect(left, bbox.top, width, bbox.height);
      if (kind === "problem") solid.rect(left, bbox.top, width, 2 * pixel);
    }
    ctx.fillStyle = color(tone, 0.12);
    ctx.fill(shade);
    ctx.fillStyle = color(tone);
    ctx.fill(solid);
  }
  ctx.restore();
}

/** The values between two gaps, which no line reaches. */
function isolated(plot: uPlot, series: number): number[] {
  const has = (index: number): boolean => typeof plot.data[series]?.[index] === "number";
  return [...plot.data[0].keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

function timeLabel(time: number): string {
  const label = timeOfDay(time).slice(0, 5);
  return label === "00:00" ? dayOf(time) : label;
}

/** `onPoint` gets the index of the interval under the pointer. */
export function open(parent: HTMLElement, metric: Metric, onPoint: (index: number | undefined) => void): Plot {
  let color = readPalette(parent);
  let marks: Mark[] = [];
  const size = () => ({ width: parent.clientWidth, height: parent.clientHeight });
  const axis: uPlot.Axis = {
    font: `11px ${getComputedStyle(parent).fontFamily}`,
    stroke: () => color("idle"),
    grid: { stroke: () => color("idle", 0.15), width: 1 },
    ticks: { show: false },
  };
  const lines = metric.lines.map(({ tone, style }): uPlot.Series => {
    const stroke = (): string => color(tone, style === "thin" ? 0.65 : 1);
    return {
      stroke,
      width: style === "area" ? 1.5 : 1,
      dash: style === "dashed" ? [4 * uPlot.pxRatio] : undefined,
      fill: style === "area" ? () => color(tone, 0.15) : undefined,
      points: { show: false, filter: isolated, size: 4, fill: stroke },
    };
  });
  const options: uPlot.Options = {
    ...size(),
    ms: 1,
    padding: [8, 18, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false }, sync: { key: "usage" } },
    scales: { y: { range: (_plot, _min, max) => [0, 1.1 * Math.max(metric.minTop, max)] } },
    axes: [
      { ...axis, size: 22, space: 55, values: (_, times) => times.map(timeLabel) },
      {
        ...axis,
        size: 60,
        space: 24,
        values: (_, values) => values.map(metric.format),
        ...(metric.format === bytes && { incrs: POWERS_OF_TWO }),
      },
    ],
    series: [{}, ...lines],
    hooks: { drawAxes: [(plot) => drawMarks(plot, marks, color)], setCursor: [(plot) => onPoint(plot.cursor.idx ?? undefined)] },
  };
  const plot = new uPlot(options, undefined, parent);
  const recolor = (): void => {
    color = readPalette(parent);
    plot.redraw();
  };
  const resizes = new ResizeObserver(() => plot.width !== parent.clientWidth && plot.setSize(size()));
  const [themes, systemTheme] = [new MutationObserver(recolor), matchMedia("(prefers-color-scheme: dark)")];
  resizes.observe(parent);
  themes.observe(document.documentElement, { attributeFilter: ["data-theme"] });
  systemTheme.addEventListener("change", recolor);
  return {
    show(content: Content): void {
      marks = content.marks;
      const values = metric.lines.map((line) => content.intervals.map(({ figures }) => measure(line, figures)));
      plot.setData([content.intervals.map(({ start }) => start), ...values]);
    },
    close(): void {
      resizes.disconnect();
      themes.disconnect();
      systemTheme.removeEventListener("change", recolor);
      plot.destroy();
    },
  };
}
