// The connection to the agent: one event stream per visible tab, and a probe that notices a lost agent or leader.

import { type ApiError, asApiError, chunks, hasLeader, region, send, token, url } from "../api/client";
import type { Schemas, StreamEvent } from "../api/types";
import { describe, type TimelineEntry } from "../lib/timeline";
import { Store, sleep, visible } from "./store";

const PROBE_MS = 4000;
const PROBE_TIMEOUT_MS = 8000;
const HIDDEN_POLL_MS = 30_000;
/** The server sends a heartbeat every 10 seconds. */
const SILENCE_MS = 25_000;
const RECONNECT_MS = 1000;
export const MAX_TIMELINE_ENTRIES = 1000;

/** When the agent last responded, while it does not. */
export const offlineSince = new Store<number | undefined>(undefined);
/** Why the selected region cannot be shown, although the agent responds. */
export const regionFailure = new Store("");
/** Without a stream, pages are refreshed by polling. */
export const stream = new Store<"connecting" | "open" | "denied">("connecting");
/** The latest batch of events. An empty batch means that anything may have changed. */
export const changes = new Store<StreamEvent[]>([]);
/** Newest first. */
export const timeline = new Store<TimelineEntry[]>([]);

export function refreshAll(): void {
  changes.set([]);
}

function attempt(target: string): Promise<ApiError | undefined> {
  return send(target, { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) }).then(() => undefined, asApiError);
}

/** `error` is the result of the probe of the selected region. */
async function explainRegion(error: ApiError | undefined): Promise<string> {
  if (error && [502, 504].includes(error.status) && error.message.includes(region)) {
    return `Region ${region} is unreachable. ${error.message}`;
  }
  if (!token.value || (error && error.status !== 403)) return "";
  const refusal = await attempt(url("/v1/acl/token/self", {}));
  if (refusal?.status !== 403) return "";
  // If the agent's own region refuses the token too, this signs out.
  await attempt("/v1/acl/token/self");
  return `Your token is not valid in region ${region}. Sign in with a global token, or open the UI of a server in that region.`;
}

class Connection {
  private readonly stopped = new AbortController();
  private index = 0;
  private lastContact = Date.now();
  private lastPoll = Date.now();
  private reading = new AbortController();

  start(loaded: Promise<unknown>): () => void {
    timeline.set([]);
    // Over HTTP/1.1 a browser opens six connections per host. Streams in background tabs would use them up.
    const unsubscribe = visible.subscribe((isVisible) => (isVisible ? refreshAll() : this.reading.abort()));
    void loaded.then(() => this.repeat(() => this.follow(), RECONNECT_MS));
    void this.repeat(() => this.probe(), PROBE_MS);
    return () => {
      unsubscribe();
      this.stopped.abort();
      this.reading.abort();
    };
  }

  private async repeat(step: () => Promise<void>, pauseMs: number): Promise<void> {
    while (!this.stopped.signal.aborted) {
      await step();
      await sleep(pauseMs);
    }
  }

  private async probe(): Promise<void> {
    const error = await attempt(url("/v1/status/leader", {}));
    const failure = region ? await explainRegion(error) : "";
    if (this.stopped.signal.aborted) return;
    const hasRecovered = regionFailure.value !== "" && failure === "";
    regionFailure.set(failure);
    const isLeaderless = error?.message.includes("No cluster leader") ?? false;
    if (error && !isLeaderless) {
      offlineSince.set(this.lastContact);
      this.reading.abort();
      return;
    }
    const hasChanged = hasRecovered || offlineSince.value !== undefined || hasLeader.value === isLeaderless;
    this.lastContact = Date.now();
    offlineSince.set(undefined);
    hasLeader.set(!isLeaderless);
    if (hasChanged || (stream.value !== "open" && Date.now() - this.lastPoll >= (visible.value ? PROBE_MS : HIDDEN_POLL_MS))) {
      this.lastPoll = Date.now();
      refreshAll();
    }
  }

  private async follow(): Promise<void> {
    if (!visible.value) return;
    const reading = new AbortController();
    this.reading = reading;
    let watchdog = setTimeout(() => reading.abort(), SILENCE_MS);
    try {
      const target = url("/v1/event/stream", { namespace: "*", index: this.index ? this.index + 1 : undefined });
      const response = await send(target, { signal: reading.signal });
      const present = Number(response.headers.get("X-Nomad-Index"));
      if (present < this.index) {
        // Another cluster, or a lagging server, now responds at this address.
        this.index = 0;
        timeline.set([]);
        return;
      }
      stream.set("open");
      refreshAll();
      let rest = "";
      for await (const chunk of chunks(response)) {
        clearTimeout(watchdog);
        watchdog = setTimeout(() => reading.abort(), SILENCE_MS);
        const lines = (rest + chunk).split("\n");
        rest = lines.pop() ?? "";
        this.receive(
          lines.map((line) => JSON.parse(line)),
          present,
        );
      }
    } catch (error) {
      if (asApiError(error).status === 403) {
        stream.set("denied");
        await sleep(HIDDEN_POLL_MS);
      } else if (!reading.signal.aborted) {
        await this.probe();
      }
    } finally {
      clearTimeout(watchdog);
      reading.abort();
      if (stream.value === "open") stream.set("connecting");
    }
  }

  /** Frames up to the index `present` are replays of earlier events. */
  private receive(frames: Partial<Schemas["EventFrame"]>[], present: number): void {
    this.index = Math.max(this.index, ...frames.map((frame) => frame.Index ?? 0));
    const events = frames.flatMap((frame) => frame.Events ?? []);
    const entries: TimelineEntry[] = frames.flatMap(({ Events, Index = 0 }) => {
      const own = (Events ?? []).map((event) => describe(event, Index > present ? Date.now() : undefined));
      const time = own.find((entry) => entry.time)?.time;
      return own.map((entry) => ({ ...entry, time: entry.time ?? time }));
    });
    if (frames.some((frame) => frame.Missed)) {
      entries.unshift({ ...describe(undefined, Date.now()), index: this.index });
      refreshAll();
    }
    if (entries.length) timeline.set([...entries.reverse(), ...timeline.value].slice(0, MAX_TIMELINE_ENTRIES));
    if (events.length) changes.set(events);
  }
}

/** Returns the function that disconnects. The stream replays recent events, so it waits for `loaded` instead of slowing the first page. */
export function connect(loaded: Promise<unknown>): () => void {
  return new Connection().start(loaded);
}
