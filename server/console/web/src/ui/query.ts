// Reads a route of the API and keeps the result current.

import { useContext, useEffect, useState } from "preact/hooks";
import { ApiError, get, type Params, queryString } from "../api/client";
import { SessionContext } from "./session";
import { Store, useStore } from "./store";

export interface Query<T> {
  data?: T;
  error?: ApiError;
  reload: () => void;
}

interface Outcome<T> {
  path?: string;
  url?: string;
  data?: T;
  loadedMs?: number;
  error?: ApiError;
}

const TIMEOUT_MS = 40_000;
const POLL_MS = { min: 1000, max: 5000 };
const reloads = new Store(0);

/** The queries that show old data because their last request failed. */
export const staleQueries = new Store<Outcome<unknown>[]>([]);
export const reloadAll = () => reloads.set(reloads.value + 1);

/** Waits for `ms`, and then until the tab is visible. Never resolves once the signal has fired. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resume) => {
    setTimeout(() => {
      if (document.hidden) document.addEventListener("visibilitychange", () => resume(), { once: true, signal });
      else if (!signal.aborted) resume();
    }, ms);
  });
}

/**
 * Polls `path`, or reads it until it succeeds if `intervalMs` is 0. Requests never overlap, so a slow broker gets fewer of them.
 * When only `params` change, the previous data stays until the response arrives.
 */
export function useQuery<T>(path: string | null, params?: Params, intervalMs?: number): Query<T> {
  const sampleMs = useContext(SessionContext)?.sample_interval_ms ?? POLL_MS.max;
  const everyMs = intervalMs ?? Math.min(POLL_MS.max, Math.max(POLL_MS.min, sampleMs));
  const [outcome, setOutcome] = useState<Outcome<T>>({});
  const [attempt, setAttempt] = useState(0);
  const url = (path ?? "") + queryString(params);

  async function poll(path: string, signal: AbortSignal) {
    for (;;) {
      try {
        const data = await get<T>(path, params, AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]));
        if (signal.aborted) return;
        setOutcome({ path, url, data, loadedMs: Date.now() });
        if (!everyMs) return;
      } catch (cause) {
        if (signal.aborted) return;
        const error = ApiError.from(cause);
        setOutcome((last) => (error.isTemporary && last.url === url ? { ...last, error } : { path, url, error }));
        // Every denied request adds to the audit log, so only the user repeats one.
        if (error.status === 403 || (!everyMs && !error.isTemporary)) return;
      }
      await pause(everyMs || POLL_MS.max, signal);
    }
  }

  useEffect(() => {
    const polling = new AbortController();
    if (path !== null) void poll(path, polling.signal);
    return () => polling.abort();
  }, [url, everyMs, attempt, useStore(reloads)]);

  const shown = outcome.path === path ? outcome : undefined;
  useEffect(() => {
    if (!shown?.error || shown.data === undefined) return;
    staleQueries.set([...staleQueries.value, shown]);
    return () => staleQueries.set(staleQueries.value.filter((other) => other !== shown));
  }, [shown]);

  return { data: shown?.data, error: shown?.error, reload: () => setAttempt((count) => count + 1) };
}

/** Follows `value` once the user has stopped typing. */
export function useDebounced<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), 200);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
