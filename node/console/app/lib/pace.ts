//! Decides whether a poll is worth its requests. Each is audited, so a forgotten tab would push the history out of the audit log.

import { isRevealing } from "./access-end.ts";
import type { LeaderStatus } from "./api-types.ts";
import { send } from "./api.ts";

/** After so long without input, polls become rarer and rarer. */
const IDLE_MS = 60_000;
const PAUSE_MAX_MS = 15 * 60_000;
const INDEX_TIMEOUT_MS = 5000;

/** The last entry that the node has applied, or `null` if that is not known. */
let appliedIndex: number | null = null;
let usedAt = Date.now();

/** Asks the node whether anything was written. This request needs no token, and is not audited. */
export async function checkIndex(isUp: boolean): Promise<void> {
  if (!isUp) {
    appliedIndex = null;
    return;
  }
  try {
    const response = await send("GET", "sys/leader", { token: "", isBackground: true, signal: AbortSignal.timeout(INDEX_TIMEOUT_MS) });
    const status: LeaderStatus = await response.json();
    appliedIndex = status.raft_applied_index;
  } catch {
    appliedIndex = null;
  }
}

export function followInput(): void {
  for (const type of ["pointermove", "pointerdown", "keydown", "wheel", "visibilitychange"])
    document.addEventListener(type, () => (usedAt = Date.now()), { passive: true });
}

/** The pace of one poll whose answer follows from the cluster's state. */
export class Pace {
  private loadedAt = 0;
  private index: number | null = null;

  /** Call this before each load. */
  begin(): void {
    this.loadedAt = Date.now();
    this.index = appliedIndex;
  }

  /** Makes the next poll due, as after a failure. */
  reset(): void {
    this.loadedAt = 0;
  }

  isDue(): boolean {
    const ageMs = Date.now() - this.loadedAt;
    if (ageMs >= PAUSE_MAX_MS) return true;
    if (appliedIndex !== null && appliedIndex === this.index) return false;

    // A value on the screen must go soon after its access is revoked, however long nobody has used the tab.
    if (isRevealing()) return true;

    const idleMs = Date.now() - usedAt;
    return idleMs < IDLE_MS || ageMs >= idleMs / 2;
  }
}
