// Follows and filters a task's output.

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError, chunks, send, url } from "../../api/client";
import type { Allocation } from "../../api/types";
import { useTask } from "../../components/action";
import { Badge, Choice, Failure, Filter } from "../../components/basics";
import { download, plural, stripEscapes } from "../../lib/format";
import { useParameter } from "../../state/router";
import { sleep, useStore, visible } from "../../state/store";
import { useTaskSelect } from "./task-select";

const TAIL_BYTES = 256 * 1024;
const MAX_LINES = 10_000;
const MAX_SHOWN_LINES = 2000;
const MAX_LINE_LENGTH = 8192;
const PAINT_MS = 100;
const RETRY_MS = 3000;

interface Line {
  number: number;
  text: string;
}

interface Log {
  lines: Line[];
  state: "connecting" | "following" | "ended";
  error?: ApiError;
}

async function follow(target: string, signal: AbortSignal, show: (log: Log) => void): Promise<void> {
  let lines: Line[] = [];
  let [rest, count] = ["", 0];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const line = (text: string, number: number): Line => ({ number, text: stripEscapes(text.slice(0, MAX_LINE_LENGTH)) });
  const paint = (state: Log["state"], error?: ApiError): void => {
    clearTimeout(timer);
    timer = undefined;
    if (!signal.aborted) show({ lines: rest ? [...lines, line(rest, count)] : lines, state, error });
  };
  while (!signal.aborted) {
    try {
      const response = await send(target, { signal });
      [lines, rest] = [[], ""];
      paint("following");
      for await (const chunk of chunks(response)) {
        const parts = (rest + chunk).split("\n");
        rest = (parts.pop() ?? "").slice(0, MAX_LINE_LENGTH);
        lines = lines.concat(parts.map((text) => line(text, count++))).slice(-MAX_LINES);
        timer ??= setTimeout(() => paint("following"), PAINT_MS);
      }
      return paint("ended");
    } catch (thrown) {
      const error = asApiError(thrown);
      paint("connecting", error);
      if (error.status === 403) return;
      await sleep(RETRY_MS);
    }
  }
}

/** Text matches in any case, and /text/ is a regular expression. */
function pattern(filter: string): RegExp | undefined {
  try {
    return new RegExp(/^\/(.+)\/$/.exec(filter)?.[1] ?? filter.replace(/[^\w\s]/g, "\\$&"), "i");
  } catch {
    return undefined;
  }
}

function Highlighted({ text, search }: { text: string; search?: RegExp }): VNode {
  const match = search?.exec(text);
  if (!match?.[0]) return <div>{text || " "}</div>;
  return (
    <div>
      {text.slice(0, match.index)}
      <mark>{match[0]}</mark>
      {text.slice(match.index + match[0].length)}
    </div>
  );
}

export function Logs({ alloc }: { alloc: Allocation }): VNode {
  const [task, taskSelect] = useTaskSelect(alloc);
  const type = useParameter("type")[0] || "stdout";
  const [filter] = useParameter("q");
  const [log, setLog] = useState<Log>({ lines: [], state: "connecting" });
  const [paused, setPaused] = useState<Line[]>();
  const [isWrapped, setWrapped] = useState(true);
  const saving = useTask();
  const isVisible = useStore(visible);
  const source = url("/v1/client/fs/logs/{alloc}", { alloc: alloc.ID, task, type, plain: true });

  useEffect(() => {
    if (!isVisible) return;
    const stop = new AbortController();
    void follow(`${source}&follow=true&origin=end&offset=${TAIL_BYTES}`, stop.signal, setLog);
    return () => stop.abort();
  }, [source, isVisible]);
  const shownSource = useRef(source);
  useLayoutEffect(() => {
    if (shownSource.current === source) return;
    shownSource.current = source;
    setLog({ lines: [], state: "connecting" });
    setPaused(undefined);
  }, [source]);

  // The view sticks to the end until the user scrolls up.
  const view = useRef<HTMLDivElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current) view.current?.scrollTo({ top: view.current.scrollHeight });
  });

  const search = filter ? pattern(filter) : undefined;
  const all = paused ?? log.lines;
  const matching = search ? all.filter(({ text }) => search.test(text)) : all;
  const state = paused ? "paused" : log.state;
  const save = (): Promise<void> =>
    saving.run(async () => download(`${task}.${type}.log`, await (await send(source, { signal: null })).blob()));
  const error = saving.error ?? log.error;
  return (
    <>
      <div class="toolbar">
        {taskSelect}
        <Choice
          parameter="type"
          options={[
            ["", "stdout"],
            ["stderr", "stderr"],
          ]}
        />
        <Filter label="Filter by text or /regex/" />
        <button type="button" aria-pressed={isWrapped} onClick={() => setWrapped(!isWrapped)}>
          Wrap
        </button>
        <button type="button" onClick={() => setPaused(paused ? undefined : log.lines)}>
          {paused ? "Resume" : "Pause"}
        </button>
        <button type="button" disabled={saving.isBusy} onClick={save}>
          Download
        </button>
      </div>
      {error && <Failure error={error} />}
      <div
        ref={view}
        role="log"
        aria-live="off"
        aria-label={`${type} of ${task}`}
        class={isWrapped ? "log wrapped" : "log"}
        onScroll={({ currentTarget: box }) => {
          isAtEnd.current = box.scrollHeight - box.scrollTop - box.clientHeight < 24;
        }}
      >
        {matching.slice(-MAX_SHOWN_LINES).map(({ number, text }) => (
          <Highlighted key={number} text={text} search={search} />
        ))}
        {!all.length && log.state !== "connecting" && <span class="muted">The task has written nothing to {type}.</span>}
      </div>
      <p class="row muted">
        <Badge text={state} tone={state === "following" ? "good" : undefined} />
        {filter && !search
          ? "The regular expression is invalid."
          : `${search ? `${matching.length} of ` : ""}${plural(all.length, "recent line")}`}
        {matching.length > MAX_SHOWN_LINES && `; the last ${MAX_SHOWN_LINES} are shown`}
      </p>
    </>
  );
}
