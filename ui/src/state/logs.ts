// Reads the logs of several tasks, and merges their lines by time.
//
// It polls: over HTTP/1.1 a browser opens six connections per host, so a stream for each log would block the page.

import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { type ApiError, asApiError, chunks, send, url } from "../api/client";
import { stripEscapes } from "../lib/format";
import { sleep, visible } from "./store";

const MAX_LINES = 10_000;
const MIN_TAIL_LINES = 200;
const MAX_LINE_LENGTH = 8192;
/** How much is read of a log without times, which cannot be continued from a time. */
const TAIL_BYTES = 256 * 1024;
const MAX_REQUESTS = 2;
const POLL_MS = 500;
/** Slows the polling of many logs to at most 20 requests a second. */
const POLL_MS_PER_LOG = 50;
const RETRY_MS = 5000;
const PAINT_MS = 100;

/** One stream of one task. */
export interface LogSource {
  alloc: string;
  task: string;
  type: string;
  label: string;
  /** Whether more output can follow. */
  isLive: boolean;
  /** In nanoseconds. Lines without a time are sorted from here. */
  createTime: number;
}

export interface Line {
  id: number;
  source: LogSource;
  text: string;
  /** Microseconds since 1970, for sorting. It is a guess unless `hasTime`. */
  time: number;
  hasTime: boolean;
}

export interface Log {
  lines: Line[];
  state: "connecting" | "following" | "ended";
  errors: { source: LogSource; error: ApiError }[];
}

interface Frame {
  File?: string;
  /** The end of `Data` in `File`. */
  Offset?: number;
  Data?: string;
  Time?: number;
}

let serial = 0;

/** The position in one log, and its unfinished last line. */
class Cursor {
  state: Log["state"] = "connecting";
  error?: ApiError;
  private position?: { file: number; offset: number };
  private readonly decoder = new TextDecoder();
  private rest = "";
  private id = serial++;
  private time: number;
  private hasTime = false;

  constructor(public source: LogSource) {
    this.time = Math.round(source.createTime / 1000);
  }

  /** The request for what follows. Older nodes know only `origin` and `offset`. */
  target(tailLines: number): string {
    const { alloc, task, type } = this.source;
    const start = !this.position
      ? { tail_lines: tailLines }
      : this.hasTime
        ? { tail_lines: MAX_LINES, since: `${this.time}000` }
        : undefined;
    const timed = start && { timestamps: true, ...start };
    return url("/v1/client/fs/logs/{alloc}", { alloc, task, type, origin: "end", offset: TAIL_BYTES, ...timed });
  }

  /** Returns the lines that the frame completes. Responses overlap, so it skips what has been read. */
  add({ File: name = "", Offset: offset = 0, Data: encoded, Time: time }: Frame): Line[] {
    if (!encoded) return [];
    const [file, before] = [Number(name.slice(name.lastIndexOf(".") + 1)), this.position];
    if (before && (file < before.file || (file === before.file && offset <= before.offset))) return [];
    const data = Uint8Array.from(atob(encoded), (character) => character.charCodeAt(0));
    const start = offset - data.length;
    const expected = !before ? start : file === before.file ? before.offset : 0;
    const hasGap = start > expected || (before && file > before.file + 1);
    this.position = { file, offset };
    this.hasTime = time !== undefined;
    if (time !== undefined) this.time = Math.round(time / 1000);
    const gap = hasGap ? `${this.rest && "\n"}[Output was skipped here, because it arrived too fast.]\n` : "";
    const parts = (this.rest + gap + this.decoder.decode(data.subarray(Math.max(0, expected - start)), { stream: true })).split("\n");
    this.rest = (parts.pop() ?? "").slice(0, MAX_LINE_LENGTH);
    return parts.map((text) => {
      const line = this.line(text);
      this.id = serial++;
      return line;
    });
  }

  unfinished(): Line[] {
    return this.rest ? [this.line(this.rest)] : [];
  }

  private line(text: string): Line {
    return { id: this.id, source: this.source, text: stripEscapes(text.slice(0, MAX_LINE_LENGTH)), time: this.time, hasTime: this.hasTime };
  }
}

async function* frames(response: Response): AsyncGenerator<Frame> {
  let rest = "";
  for await (const chunk of chunks(response)) {
    // Older nodes put no newline between frames.
    const parts = (rest + chunk).split(/(?<=\})\s*(?=\{")/);
    rest = parts.pop() ?? "";
    for (const part of parts) yield JSON.parse(part);
  }
  if (rest.trim()) yield JSON.parse(rest);
}

const byTime = (a: Line, b: Line): number => a.time - b.time || a.id - b.id;

class Reader {
  private readonly cursors = new Map<string, Cursor>();
  private readonly stopped = new AbortController();
  private readonly waiting: (() => void)[] = [];
  private requests = 0;
  private lines: Line[] = [];
  private timer?: ReturnType<typeof setTimeout>;

  constructor(private readonly show: (log: Log) => void) {}

  /** A log that is no longer among the sources is read to its end, and its lines stay. */
  follow(sources: LogSource[]): void {
    const wanted = new Map(sources.map((source) => [`${source.alloc}/${source.task}/${source.type}`, source]));
    for (const [key, cursor] of this.cursors) cursor.source = wanted.get(key) ?? { ...cursor.source, isLive: false };
    const tailLines = Math.max(MIN_TAIL_LINES, Math.floor(MAX_LINES / sources.length));
    for (const [key, source] of wanted) {
      const known = this.cursors.get(key);
      if (known && !(known.state === "ended" && source.isLive && !known.error)) continue;
      const cursor = known ?? new Cursor(source);
      this.cursors.set(key, cursor);
      void this.poll(cursor, tailLines);
    }
  }

  stop(): void {
    this.stopped.abort();
    clearTimeout(this.timer);
  }

  private async poll(cursor: Cursor, tailLines: number): Promise<void> {
    cursor.state = "connecting";
    while (!this.stopped.signal.aborted) {
      if (visible.value) {
        const { isLive } = cursor.source;
        const thrown = await this.inTurn(() => this.read(cursor, tailLines)).then(() => undefined, asApiError);
        const error = thrown?.status === 404 && thrown.message.includes("has not started") ? undefined : thrown;
        const hasEnded = error?.status === 403 || (!isLive && (!error || error.status === 404));
        const state = hasEnded ? "ended" : error ? "connecting" : "following";
        if (state !== cursor.state || error?.message !== cursor.error?.message) this.paintSoon();
        [cursor.state, cursor.error] = [state, error];
        if (hasEnded) return;
      }
      const active = [...this.cursors.values()].filter((other) => other.state !== "ended").length;
      await sleep(Math.max(cursor.error ? RETRY_MS : POLL_MS, active * POLL_MS_PER_LOG));
    }
  }

  private async inTurn(request: () => Promise<void>): Promise<void> {
    if (this.requests < MAX_REQUESTS) this.requests++;
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    try {
      await request();
    } finally {
      const next = this.waiting.shift();
      if (next) next();
      else this.requests--;
    }
  }

  private async read(cursor: Cursor, tailLines: number): Promise<void> {
    // An unreachable node must not hold up the other logs for long.
    const signal = AbortSignal.any([this.stopped.signal, AbortSignal.timeout(2 * RETRY_MS)]);
    for await (const frame of frames(await send(cursor.target(tailLines), { signal }))) {
      const [before] = cursor.unfinished();
      const lines = cursor.add(frame);
      for (const line of lines) this.lines.push(line);
      if (lines.length || cursor.unfinished()[0]?.text !== before?.text) this.paintSoon();
    }
  }

  private paintSoon(): void {
    if (this.stopped.signal.aborted) return;
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      this.lines = this.lines.sort(byTime).slice(-MAX_LINES);
      const cursors = [...this.cursors.values()];
      const state = (["following", "connecting"] as const).find((one) => cursors.some((cursor) => cursor.state === one)) ?? "ended";
      const lines = [...this.lines, ...cursors.flatMap((cursor) => cursor.unfinished())].sort(byTime);
      this.show({ lines, state, errors: cursors.flatMap(({ source, error }) => (error ? { source, error } : [])) });
    }, PAINT_MS);
  }
}

/** Follows the sources, also those that are added later. To start over, give the component another key. */
export function useLog(sources: LogSource[]): Log {
  const [log, setLog] = useState<Log>({ lines: [], state: "connecting", errors: [] });
  const reader = useMemo(() => new Reader(setLog), []);
  useLayoutEffect(() => reader.follow(sources));
  useLayoutEffect(() => () => reader.stop(), [reader]);
  return log;
}
