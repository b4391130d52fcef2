// The usage history of a job or a node, with releases, restarts, problems and gaps marked.

import type { VNode } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { get } from "../api/client";
import type { History, Series } from "../api/types";
import { elapsed, groupBy, moment, percent, plural } from "../lib/format";
import {
  describeRestarts,
  errorRate,
  gapMarks,
  intervalsOf,
  MARK_TONES,
  type Mark,
  type Metric,
  measure,
  metricsOf,
  restartMarks,
  timeOf,
} from "../lib/usage";
import type { Content, open, Plot } from "../plot/plot";
import { useResource } from "../state/resource";
import { useParameter } from "../state/router";
import { Card, Choice, Empty, Loaded, Notice } from "./basics";
import { Table } from "./table";

const DEFAULT_RANGE = "1h";
const RANGE_HOURS = new Map(Object.entries({ "1h": 1, "6h": 6, "24h": 24, "7d": 168, "14d": 336 }));
/** How often nodes sample. */
export const SAMPLE_MS = 10_000;
const LONG_RANGE_POLL_MS = 60_000;
const MAX_POINTED_MARKS = 3;
const MAX_WARNINGS = 5;

interface ChartProps extends Content {
  metric: Metric;
  series: Series;
  openPlot: typeof open;
}

function HistoryChart({ metric, series, intervals, marks, openPlot }: ChartProps): VNode {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<Plot>(null);
  const [index, setIndex] = useState<number>();
  useLayoutEffect(() => {
    plot.current = box.current && openPlot(box.current, metric, setIndex);
    return () => plot.current?.close();
  }, [metric, openPlot]);
  useLayoutEffect(() => plot.current?.show({ intervals, marks }), [intervals, marks]);
  const pointed = index === undefined ? undefined : intervals[index];
  const notes = marks.filter(({ start, end = start + 1 }) => pointed && start < pointed.end && end > pointed.start);
  const readings = metric.lines.map((line) => {
    const value = measure(line, pointed ? pointed.figures : series.Total);
    return { ...line, text: value === null ? "–" : metric.format(value) };
  });
  const title = series.Key.Kind === "disk" ? `${metric.title} ${series.Key.Name}` : metric.title;
  const summary = readings.map(({ text, label }) => `${text} ${label}`).join(", ");
  return (
    <figure class="chart">
      <figcaption>
        {title} {pointed && <time class="muted">{moment(pointed.start)}</time>}
      </figcaption>
      <div class="plot" ref={box} role="img" aria-label={`${title}: ${summary}`} />
      {notes.length > 0 && (
        <p class="notes">
          {notes
            .slice(0, MAX_POINTED_MARKS)
            .map(({ text }) => text)
            .join("\n")}
        </p>
      )}
      <div class="keys">
        {readings.map(({ label, tone, style, text }) => (
          <span key={label} class={`key ${tone}`} data-shape={style}>
            {label} <b>{text}</b>
          </span>
        ))}
      </div>
    </figure>
  );
}

function Heading({ series: { Key, Total } }: { series: Series }): VNode | null {
  if (!Key.Namespace) return null;
  const isSite = Key.Kind === "site";
  const details = isSite ? [`service ${Key.Service}`, `${percent(errorRate(Total))} errors`] : ["per instance", describeRestarts(Total)];
  return (
    <h3>
      {isSite ? Key.Name : `Task ${Key.Group}/${Key.Name}`} <span class="detail">{details.filter(Boolean).join(", ")}</span>
    </h3>
  );
}

function MarkList({ marks }: { marks: Mark[] }): VNode {
  const [isOpen, setOpen] = useState(false);
  const length = ({ start, end }: Mark): string =>
    end === undefined ? "" : Number.isFinite(end) ? `for ${elapsed(end - start)}` : "still open";
  return (
    <details class="marks" onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {Object.entries(MARK_TONES).map(
          ([kind, tone]) =>
            marks.some((mark) => mark.kind === kind) && (
              <span key={kind} class={`key ${tone}`} data-shape={kind}>
                {kind}s
              </span>
            ),
        )}
      </summary>
      {isOpen && (
        <Table
          rows={marks}
          id={({ start, text }) => `${start} ${text}`}
          empty=""
          columns={[
            { title: "Time", cell: (mark) => <time>{moment(mark.start)}</time> },
            {
              title: "Event",
              cell: (mark) => (
                <>
                  <span class={`key ${MARK_TONES[mark.kind]}`} data-shape={mark.kind} />
                  {mark.text} <span class="muted">{length(mark)}</span>
                </>
              ),
            },
          ]}
        />
      )}
    </details>
  );
}

export function HistoryWarnings({ history: { Warnings } }: { history: History }): VNode | null {
  if (!Warnings.length) return null;
  return (
    <Notice tone="warn">
      <strong>The figures may be incomplete:</strong> {Warnings.slice(0, MAX_WARNINGS).join("\n")}
      {Warnings.length > MAX_WARNINGS && `\nand ${plural(Warnings.length - MAX_WARNINGS, "more warning")}`}
    </Notice>
  );
}

function Charts({ history, events, openPlot }: { history: History; events?: Mark[]; openPlot: typeof open }): VNode {
  const { all, sections } = useMemo(() => {
    const shared = [...(events ?? []), ...gapMarks(history)].filter(({ start, end = start }) => end >= timeOf(history.Start));
    const all = [...shared, ...history.Series.flatMap(restartMarks)].sort((a, b) => b.start - a.start);
    const contents = history.Series.map((series) => {
      const marks = series.Key.Kind === "task" ? [...restartMarks(series), ...shared] : all;
      return { series, marks, intervals: intervalsOf(history, series) };
    });
    // A node and its disks share a section.
    return { all, sections: groupBy(contents, ({ series }) => series.Key.NodeID ?? JSON.stringify(series.Key)) };
  }, [history, events]);
  return (
    <>
      <HistoryWarnings history={history} />
      {!sections.size && <Empty>No measurements in this range.</Empty>}
      {[...sections].map(([key, contents]) => (
        <div key={key} class="usage">
          {contents[0] && <Heading series={contents[0].series} />}
          <div class="charts">
            {contents.flatMap(({ series, ...content }) =>
              metricsOf(series).map((metric) => (
                <HistoryChart key={`${metric.title} ${series.Key.Name}`} metric={metric} series={series} openPlot={openPlot} {...content} />
              )),
            )}
          </div>
        </div>
      ))}
      {all.length > 0 && <MarkList marks={all} />}
    </>
  );
}

interface UsageProps {
  title?: string;
  query: { job: string; namespace: string } | { node_id: string; kind: string };
  /** Loads the releases and problems. The charts do not wait for them. */
  loadMarks: (since: string) => Promise<Mark[]>;
}

export function Usage({ title = "Usage", query, loadMarks }: UsageProps): VNode {
  const [range] = useParameter("range");
  const hours = RANGE_HOURS.get(range) ?? 1;
  const [since, everyMs] = [`${hours}h`, hours > 1 ? LONG_RANGE_POLL_MS : SAMPLE_MS];
  const load = () => Promise.all([get("/v1/history", { ...query, since, points: true }), import("../plot/plot")]);
  const usage = useResource(since, load, { everyMs });
  const marks = useResource(since, () => loadMarks(since), { topics: ["Problem"], everyMs });
  const options = [...RANGE_HOURS.keys()].map((name): [string, string] => [name === DEFAULT_RANGE ? "" : name, name]);
  return (
    <Card title={title} aside={<Choice parameter="range" options={options} />}>
      <Loaded resource={usage}>{([history, plot]) => <Charts history={history} events={marks.data} openPlot={plot.open} />}</Loaded>
      {marks.error && !marks.data && !usage.error && (
        <Notice tone="idle">Releases and problems are not marked: {marks.error.message}</Notice>
      )}
    </Card>
  );
}
