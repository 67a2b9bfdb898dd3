//! Gets a write to the cluster once: repeats it under its idempotency key until its outcome is known, and forces it only for harms
//! that the user has accepted.

import { ApiError, harmsOf, hasReason } from "./errors.ts";
import type { Ticket } from "./intention.ts";

type Delivery<T> = {
  ticket: Ticket;
  attempt: (isForced: boolean) => Promise<T>;
  accepts: (harms: string[]) => boolean;
  /** Whether the route recognises a repeat by its key. */
  isRepeatable: boolean;
  /** Aborted when the user stops waiting. Nothing is sent after that. */
  abandonment?: AbortSignal | undefined;
  pausesMs?: number[];
};

/** Together they outlast the election of a leader. */
const PAUSES_MS = [250, 750, 2000, 3000];
/** A user who has waited so long is told, and decides whether to try again. */
const PATIENCE_MS = 15_000;

const REPEAT = "Try again without changing anything: the change is made only once.";

const isLost = (error: unknown) => hasReason(error, "unanswered", "outcome_unknown");

export async function deliver<T>(delivery: Delivery<T>): Promise<T> {
  const { ticket, attempt, accepts, isRepeatable, abandonment, pausesMs = PAUSES_MS } = delivery;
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
      if (!isForced && !abandonment?.aborted && accepts(harmsOf(error))) {
        isForced = true;
        continue;
      }

      // The server looks for the key before it judges a request, so such a refusal proves that no earlier attempt has counted.
      if (hasReason(error, "invalid", "missing")) ticket.isUncertain = false;
      if (isLost(error)) ticket.isUncertain = true;
      if (!ticket.isUncertain) throw error;

      const pauseMs = pauses.shift();
      const isPassing = hasReason(error, "unanswered", "unavailable", "rate_limited");
      const advice = isRepeatable ? REPEAT : "Check before you try again.";
      const unknown = new ApiError("unknown", error.path, `The answer was lost, so the change may or may not have been made. ${advice}`);
      if (pauseMs === undefined || !isPassing || Date.now() - began > PATIENCE_MS || !isRepeatable) throw unknown;
      await new Promise((resume) => setTimeout(resume, pauseMs));
      if (abandonment?.aborted) throw unknown;
      isForced = false;
    }
  }
}
