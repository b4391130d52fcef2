// Data that stays current: loaded once, and again when an event concerns it.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";
import type { StreamEvent } from "../api/types";
import { changes } from "./live";
import { visible } from "./store";

export interface Resource<T> {
  data?: T;
  /** With `data`, the last refresh failed and the data is from `loadedAt`. */
  error?: ApiError;
  loadedAt?: number;
}

export interface Refresh {
  topics?: string[];
  /** Only events about this ID, or about objects that belong to it. */
  about?: string;
  /** For data that changes without events. */
  everyMs?: number;
}

const MIN_PAUSE_MS = 250;
const MAX_PAUSE_MS = 5000;
const RETRY_MS = 3000;
/** A slow query is repeated less often, so that a busy cluster does not keep a server busy with the UI. */
const PAUSE_PER_LOAD_TIME = 4;

function concerns({ topics, about }: Refresh, event: StreamEvent): boolean {
  return !!topics?.includes(event.Topic) && (!about || event.Key === about || !!event.FilterKeys?.includes(about));
}

/** `key` identifies what `load` reads: the data is dropped when it changes. */
export function useResource<T>(key: string, load: () => Promise<T>, refresh: Refresh = {}): Resource<T> {
  const [state, setState] = useState<Resource<T> & { key: string }>({ key });
  const latest = useRef({ load, refresh });
  latest.current = { load, refresh };

  useLayoutEffect(() => {
    let [isActive, isLoading, isOutdated] = [true, false, false];
    let [earliest, due] = [0, Number.POSITIVE_INFINITY];
    let timer: ReturnType<typeof setTimeout> | undefined;

    const schedule = (delayMs: number): void => {
      const time = Math.max(Date.now() + delayMs, earliest);
      if (time >= due) return;
      due = time;
      clearTimeout(timer);
      timer = setTimeout(run, time - Date.now());
    };
    const run = async (): Promise<void> => {
      const started = Date.now();
      [isLoading, isOutdated, due] = [true, false, Number.POSITIVE_INFINITY];
      const result = await latest.current.load().then(
        (data): Resource<T> => ({ data, loadedAt: Date.now() }),
        (error): Resource<T> => ({ error: asApiError(error) }),
      );
      if (!isActive) return;
      const isTransient = result.error !== undefined && (result.error.status === 0 || result.error.status >= 429);
      setState((before) => ({ ...(isTransient && before.key === key ? before : {}), ...result, key }));
      isLoading = false;
      earliest = Date.now() + Math.min(MAX_PAUSE_MS, Math.max(MIN_PAUSE_MS, PAUSE_PER_LOAD_TIME * (Date.now() - started)));
      const delayMs = isOutdated ? 0 : isTransient ? RETRY_MS : latest.current.refresh.everyMs;
      if (delayMs !== undefined && visible.value) schedule(delayMs);
    };

    const unsubscribe = changes.subscribe((events) => {
      if (events.length && !events.some((event) => concerns(latest.current.refresh, event))) return;
      if (isLoading) isOutdated = true;
      else schedule(0);
    });
    void run();
    return () => {
      isActive = false;
      clearTimeout(timer);
      unsubscribe();
    };
  }, [key]);

  return state.key === key ? state : {};
}

export interface Sample<T> {
  time: number;
  value: T;
}

/** The values that a polled resource had during the last `windowMs`. */
export function useHistory<T>({ data, loadedAt }: Resource<T>, windowMs: number): Sample<T>[] {
  const [samples, setSamples] = useState<Sample<T>[]>([]);
  useEffect(() => {
    if (data && loadedAt)
      setSamples((before) => [...before.filter(({ time }) => time > loadedAt - windowMs), { time: loadedAt, value: data }]);
  }, [data, loadedAt, windowMs]);
  return samples;
}
