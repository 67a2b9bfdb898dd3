//! Gets a write to the cluster once: repeats it under its idempotency key until its outcome is known, and forces it only for harms
//! that the user has accepted.

import { ApiError, harmsOf, hasReason } from "./errors.ts";
import type { Ticket } from "./intention.ts";

type Delivery<T> = {
  ticket: Ticket;
  attempt: (isForced: boolean) => Promise<T>;
  accepts: (harms: string[]) => boolean;
  /** Whether the write may be sent again without the user asking for it. */
  mayRepeat: () => boolean;
  pausesMs?: number[];
};

/** Together they outlast the election of a leader. */
const PAUSES_MS = [250, 750, 2000, 3000];
/** A user who has waited so long is told, and decides whether to try again. */
const PATIENCE_MS = 15_000;

const isLost = (error: unknown) => hasReason(error, "unanswered", "outcome_unknown");

export async function deliver<T>({ ticket, attempt, accepts, mayRepeat, pausesMs = PAUSES_MS }: Delivery<T>): Promise<T> {
  const began = Date.now();
  const pauses = [...pausesMs];
  // The first attempt is never forced, so that the server names the harms as they are at this moment.
  let isForced = false;
  for (;;) {
    try {
      const answer = await attempt(isForced);
      ticket.isUncertain = false;
      return answer;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (!isForced && accepts(harmsOf(error))) {
        isForced = true;
        continue;
      }

      // The server looks for the key before it judges a request, so such a refusal proves that no earlier attempt has counted.
      if (hasReason(error, "invalid", "missing")) ticket.isUncertain = false;
      if (isLost(error)) ticket.isUncertain = true;
      if (!ticket.isUncertain) throw error;

      const pauseMs = pauses.shift();
      const isPassing = hasReason(error, "unanswered", "unavailable", "rate_limited");
      const unknown = new ApiError("unknown", error.path, "The answer was lost, so the change may or may not have been made.");
      if (pauseMs === undefined || !isPassing || Date.now() - began > PATIENCE_MS || !mayRepeat()) throw unknown;
      await new Promise((resume) => setTimeout(resume, pauseMs));
      if (!mayRepeat()) throw unknown;
      isForced = false;
    }
  }
}
