//! Takes values off the screen when the access to them ends: at the end of timed access, with a right, or with the session.

import { useLayoutEffect, useState } from "preact/hooks";
import { Store } from "./store.ts";

const CHECK_MS = 500;

/** Counts the times that some access has ended. */
export const accessEnded = new Store(0);
let ends: number[] = [];
let timer: ReturnType<typeof setInterval> | undefined;
let revealing = 0;

export const endAccess = (): void => accessEnded.set(accessEnded.value + 1);
export const isRevealing = (): boolean => revealing > 0;

function checkEnds(): void {
  if (ends.every((end) => end > Date.now())) return;
  ends = ends.filter((end) => end > Date.now());
  if (ends.length === 0) clearInterval(timer);
  endAccess();
}

/** Notes that timed access ends at `time`. The clock is checked at intervals, because a timeout stands still while a laptop sleeps. */
export function expectAccessEnd(time: number): void {
  if (ends.length === 0) timer = setInterval(checkEnds, CHECK_MS);
  if (!ends.includes(time)) ends.push(time);
}

/** Like `useState`, for values on the screen, or the switch that shows them. It returns to `hidden` when any access ends. */
export function useRevealed<T>(hidden: T): [T, (next: T | ((old: T) => T)) => void] {
  const [first] = useState(() => hidden);
  const [value, setValue] = useState(first);
  useLayoutEffect(() => {
    if (value === first) return undefined;
    revealing++;
    const unsubscribe = accessEnded.subscribe(() => setValue(first));
    return () => {
      revealing--;
      unsubscribe();
    };
  }, [value === first]);
  return [value, setValue];
}
