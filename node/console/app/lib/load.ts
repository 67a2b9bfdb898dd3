//! Hooks that load what a view shows and keep it current, and that run what a user asks for.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { token } from "./api.ts";
import { hasReason } from "./errors.ts";
import { changed, streaming } from "./live.ts";
import { Pace } from "./pace.ts";
import { type Rights, rightsOn } from "./rights.ts";

export type Loaded<T> = { data?: T; error?: unknown; reload: () => void };
type Refresh = {
  /** Load again when a secret whose path begins so changes. */
  watch?: string;
  /** Load again at this interval. */
  everyMs?: number;
  /** Skip the intervals in which nothing was written, and most of those in which nobody uses the tab. */
  isPaced?: boolean;
  /** Never load again: for reads of values, which are audited, and for costly questions. */
  once?: boolean;
};

const POLL_MS = 10_000;
const GATHER_MS = 150;

/** Loads anew when `key` changes. During an outage the last data stays. `load` can show a first part by `partial`. */
export function useLoad<T>(key: unknown, load: (partial: (data: T) => void) => Promise<T>, refresh: Refresh = {}): Loaded<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<{ id?: string; data?: T; error?: unknown }>({});
  const latest = useRef({ load, reload: () => {} });
  latest.current.load = load;
  const { watch, everyMs, isPaced, once } = refresh;
  useLayoutEffect(() => {
    let [isCurrent, isRunning, isDue, isFirst, timer] = [true, false, false, true, 0];
    const pace = new Pace();
    const run = async () => {
      [isRunning, isDue, timer] = [true, false, 0];
      const began = Date.now();
      pace.begin();
      try {
        const data = await latest.current.load((part) => isCurrent && isFirst && setState({ id, data: part }));
        if (isCurrent) setState({ id, data });
      } catch (error) {
        pace.reset();
        const isOutage = hasReason(error, "unanswered", "rate_limited", "failed", "unavailable") || !token.value;
        if (isCurrent) setState((old) => (isOutage && old.id === id ? { ...old, error } : { id, error }));
      }
      [isRunning, isFirst] = [false, false];
      // A costly load of something that changes all the time keeps the node busy for half of the time at most.
      if (isDue && isCurrent) timer = window.setTimeout(run, Math.max(GATHER_MS, Date.now() - began));
    };
    const reload = () => {
      isDue = true;
      if (!isRunning && !timer) timer = window.setTimeout(run, GATHER_MS);
    };
    latest.current.reload = reload;
    void run();
    const concerns = (path: string | null) => path === null || (watch !== undefined && (path === "" || path.startsWith(watch)));
    const unsubscribe = changed.subscribe((path) => !once && concerns(path) && reload());
    const isPolled = () => everyMs !== undefined || (watch !== undefined && !streaming.value);
    const isWorthIt = () => !document.hidden && token.value && (!isPaced || pace.isDue());
    const interval = setInterval(() => isPolled() && isWorthIt() && reload(), everyMs ?? POLL_MS);
    return () => {
      isCurrent = false;
      unsubscribe();
      clearTimeout(timer);
      clearInterval(interval);
    };
  }, [id, watch, everyMs, isPaced, once]);
  return { ...(state.id === id && state), reload: () => latest.current.reload() };
}

/** For lists that no event tells about. */
export const POLLED: Refresh = { everyMs: POLL_MS, isPaced: true };

/** Nothing is allowed until the answer is there. */
export function useRights(...paths: string[]): Rights {
  return useLoad(paths, () => rightsOn(paths)).data ?? (() => false);
}

export type Action = { busy: boolean; error: unknown; run: (work: () => unknown) => Promise<void> };

/** Runs one piece of work at a time, and keeps its error. */
export function useAction(): Action {
  const [state, setState] = useState<{ busy: boolean; error: unknown }>({ busy: false, error: null });
  const isRunning = useRef(false);
  const run = async (work: () => unknown) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ busy: true, error: null });
    try {
      await work();
      setState({ busy: false, error: null });
    } catch (error) {
      setState({ busy: false, error });
    }
    isRunning.current = false;
  };
  return { ...state, run };
}

/** `value`, once it has stayed the same for a while. */
export function useSettled<T>(value: T, ms: number): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), ms);
    return () => clearTimeout(timer);
  }, [value, ms]);
  return settled;
}
