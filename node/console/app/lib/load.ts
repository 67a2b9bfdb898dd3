//! Hooks that load what a view shows, and keep it current.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { accessEnded } from "./access-end.ts";
import { token } from "./api.ts";
import { hasDrafts } from "./drafts.ts";
import { Abandoned } from "./intention.ts";
import { afterFailure, dataOf, type Knowledge } from "./knowledge.ts";
import { changed, streaming } from "./live.ts";
import { Pace } from "./pace.ts";
import { type Rights, rightsOn } from "./rights.ts";

/** `reload` keeps the last answer until the next is there. `askAgain` drops it, for a user who asks. */
export type Loaded<T> = Knowledge<T> & { reload: () => void; askAgain: () => void };
export type Refresh = {
  /** Load again when a secret whose path begins so changes. */
  watch?: string;
  /** Load again at this interval. */
  everyMs?: number;
  /** Skip the intervals in which nothing was written, and most of those in which nobody uses the tab. */
  isPaced?: boolean;
  /** Never load again: for reads of values, which are audited, and for costly questions. */
  once?: boolean;
  /** The data has secret values, and is dropped when any access ends. */
  hasValues?: boolean;
};

const POLL_MS = 10_000;
const GATHER_MS = 150;
/** Data is outdated when its next load has taken as long as the interval between loads, but not before this. */
const OVERDUE_MS_MIN = 4000;

const LOADING = { state: "loading" } as const;
const OVERDUE = new Error("The node is slow to answer.");
const HIDDEN = new Error("The values were hidden, because some of your access has ended.");

/** Asks the question that `key` stands for. An answer is returned only under its own key. `load` can show a first part by `partial`. */
export function useLoad<T>(key: unknown, load: (partial: (data: T) => void) => Promise<T>, refresh: Refresh = {}): Loaded<T> {
  const [round, setRound] = useState(0);
  const question = useMemo(() => Symbol(), [JSON.stringify(key), round]);
  const [answer, setAnswer] = useState<{ question: symbol; knowledge: Knowledge<T> }>();
  const latest = useRef({ load, reload: () => {} });
  latest.current.load = load;
  const { watch, everyMs, isPaced, once, hasValues } = refresh;
  useLayoutEffect(() => {
    let [isCurrent, isRunning, isDue, isFirst, timer] = [true, false, false, true, 0];
    const pace = new Pace();
    const learn = (next: (before: Knowledge<T>) => Knowledge<T>) => {
      if (isCurrent) setAnswer((old) => ({ question, knowledge: next(old?.question === question ? old.knowledge : LOADING) }));
    };
    const run = async () => {
      [isRunning, isDue, timer] = [true, false, 0];
      const began = Date.now();
      const know = (data: T) => learn(() => ({ state: "known", data, at: began }));
      const markOverdue = () => learn((before) => (before.state === "known" && !isFirst ? afterFailure(before, OVERDUE, true) : before));
      const overdue = setTimeout(markOverdue, Math.max(everyMs ?? POLL_MS, OVERDUE_MS_MIN));
      pace.begin();
      try {
        know(await latest.current.load((part) => isFirst && know(part)));
      } catch (error) {
        pace.reset();
        // The load began during an action that the user has abandoned, and was ended with it.
        if (error instanceof Abandoned) isDue = true;
        // A draft on the page may be in what shows this data, and would go with it.
        else learn((before) => afterFailure(before, error, !hasValues && hasDrafts((scope) => scope === null)));
      }
      clearTimeout(overdue);
      [isRunning, isFirst] = [false, false];
      // A costly load of something that changes all the time keeps the node busy for half of the time at most.
      if (isDue && isCurrent) timer = window.setTimeout(run, Math.min(POLL_MS, Math.max(GATHER_MS, Date.now() - began)));
    };
    const reload = () => {
      isDue = true;
      if (!isRunning && !timer) timer = window.setTimeout(run, GATHER_MS);
    };
    latest.current.reload = reload;
    void run();
    const concerns = (path: string | null) => path === null || (watch !== undefined && (path === "" || path.startsWith(watch)));
    const unsubscribe = changed.subscribe((path) => !once && concerns(path) && reload());
    const stopHiding = accessEnded.subscribe(() => hasValues && learn(() => ({ state: "failed", error: HIDDEN })));
    const isPolled = () => everyMs !== undefined || (watch !== undefined && !streaming.value);
    const isWorthIt = () => !document.hidden && token.value && (!isPaced || pace.isDue());
    const interval = setInterval(() => isPolled() && isWorthIt() && reload(), everyMs ?? POLL_MS);
    return () => {
      isCurrent = false;
      unsubscribe();
      stopHiding();
      clearTimeout(timer);
      clearInterval(interval);
    };
  }, [question, watch, everyMs, isPaced, once, hasValues]);
  const knowledge = answer?.question === question ? answer.knowledge : LOADING;
  return { ...knowledge, reload: () => latest.current.reload(), askAgain: () => setRound((last) => last + 1) };
}

/** For lists that no event tells about. */
export const POLLED: Refresh = { everyMs: POLL_MS, isPaced: true };
/** For reads of secret values. */
export const VALUES: Refresh = { once: true, hasValues: true };

/** Nothing is allowed until the answer is there. */
export function useRights(...paths: string[]): Rights {
  return dataOf(useLoad(paths, () => rightsOn(paths))) ?? (() => false);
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
