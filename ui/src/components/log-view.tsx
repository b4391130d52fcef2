// Shows and filters merged task logs.

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { groupBy, plural, timeOfDay } from "../lib/format";
import { type Line, type LogSource, useLog } from "../state/logs";
import { useParameter } from "../state/router";
import { Badge, Choice, Failure, Filter, Notice } from "./basics";

const MAX_SHOWN_LINES = 2000;
const MAX_SHOWN_ERRORS = 3;
const STREAMS = ["stdout", "stderr"];

/** The streams that the query parameter `type` selects, and its control. */
export function useStreams(): [string[], VNode] {
  const [type] = useParameter("type");
  const options = STREAMS.map((name): [string, string] => [name, name]);
  return [STREAMS.includes(type) ? [type] : STREAMS, <Choice key="type" parameter="type" options={[["", "Both"], ...options]} />];
}

/** Text matches in any case, and /text/ is a regular expression. */
function pattern(filter: string): RegExp | undefined {
  try {
    return new RegExp(/^\/(.+)\/$/.exec(filter)?.[1] ?? filter.replace(/[^\w\s]/g, "\\$&"), "i");
  } catch {
    return undefined;
  }
}

function Row({ line, search, showsTime }: { line: Line; search?: RegExp; showsTime: boolean }): VNode {
  const { text, source, time, hasTime } = line;
  const match = search?.exec(text);
  const prefix = [showsTime && (hasTime ? timeOfDay(time / 1000) : "no time "), source.label].filter(Boolean).join(" ");
  return (
    <div class={source.type}>
      {prefix && <span class="prefix">{prefix} </span>}
      {match?.[0] ? (
        <>
          {text.slice(0, match.index)}
          <mark>{match[0]}</mark>
          {text.slice(match.index + match[0].length)}
        </>
      ) : (
        text || " "
      )}
    </div>
  );
}

interface Props {
  sources: LogSource[];
  /** The sources as text, for screen readers. */
  label: string;
  /** Shown if there is no output. */
  empty: string;
}

/** A line's prefix is its source's label; with labels, times are shown from the start. */
export function LogView({ sources, label, empty }: Props): VNode {
  const log = useLog(sources);
  const [filter] = useParameter("q");
  const [paused, setPaused] = useState<Line[]>();
  const [isWrapped, setWrapped] = useState(true);
  const [showsTime, setShowsTime] = useState(sources.some((source) => source.label));

  // The view sticks to the end until the user scrolls up.
  const view = useRef<HTMLDivElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current) view.current?.scrollTo({ top: view.current.scrollHeight });
  });

  const search = filter ? pattern(filter) : undefined;
  const all = paused ?? log.lines;
  const matching = search ? all.filter(({ text, source }) => search.test(text) || (source.label && search.test(source.label))) : all;
  const state = paused ? "paused" : log.state;
  const errors = [...groupBy(log.errors, ({ error }) => error.message).values()];
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter by text or /regex/" />
        <button type="button" aria-pressed={showsTime} onClick={() => setShowsTime(!showsTime)}>
          Times
        </button>
        <button type="button" aria-pressed={isWrapped} onClick={() => setWrapped(!isWrapped)}>
          Wrap
        </button>
        <button type="button" onClick={() => setPaused(paused ? undefined : log.lines)}>
          {paused ? "Resume" : "Pause"}
        </button>
      </div>
      {errors.slice(0, MAX_SHOWN_ERRORS).map(([first, ...others]) => {
        if (!first) return null;
        const { source, error } = first;
        if (error.status === 403 || !source.label) return <Failure key={error.message} error={error} />;
        return (
          <Notice key={error.message} tone="warn">
            Cannot read {source.label}
            {others.length > 0 && ` and ${plural(others.length, "other log")}`}: {error.message}
          </Notice>
        );
      })}
      <div
        ref={view}
        role="log"
        aria-live="off"
        aria-label={label}
        class={isWrapped ? "log wrapped" : "log"}
        onScroll={({ currentTarget: box }) => {
          isAtEnd.current = box.scrollHeight - box.scrollTop - box.clientHeight < 24;
        }}
      >
        {matching.slice(-MAX_SHOWN_LINES).map((line) => (
          <Row key={line.id} line={line} search={search} showsTime={showsTime} />
        ))}
        {!all.length && !errors.length && log.state !== "connecting" && <span class="muted">{empty}</span>}
      </div>
      <p class="row muted">
        <Badge text={state} tone={state === "following" ? "good" : undefined} />
        {filter && !search
          ? "The regular expression is invalid"
          : `${search ? `${matching.length} of ` : ""}${plural(all.length, "recent line")}`}
        {matching.length > MAX_SHOWN_LINES && `; the last ${MAX_SHOWN_LINES} are shown`}
        {errors.length > 0 && `; ${plural(log.errors.length, "log")} cannot be read`}
        {all.some((line) => line.source.type === "stderr") && "; a bar marks stderr"}
        {all.some((line) => !line.hasTime) && "; an older floe recorded no times for some lines, so they may be out of order"}.
      </p>
    </>
  );
}
