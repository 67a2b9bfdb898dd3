//! Runs what a user asks for.

import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "./advice.ts";
import { DraftScope, hold } from "./drafts.ts";
import { hasReason } from "./errors.ts";
import { Intention } from "./intention.ts";
import { changed } from "./live.ts";
import { notify } from "./notices.ts";
import { personOf, session } from "./session.ts";

/** `accepted` has the texts of the harms that the user has seen and accepted. */
export type Action = { busy: boolean; error: unknown; run: (work: () => unknown, accepted?: string[]) => Promise<void> };

const UNRESOLVED = "got no answer, and may have been carried out. Check that before you repeat it.";
const ALREADY_SENT = "The request is already sent, and cannot be called back. Stop waiting? You will be told how it ends.";

/** Tells the user how a write has ended that they stopped waiting for. */
async function reportLate(name: string, write: Promise<unknown>): Promise<void> {
  const author = personOf(session.value);
  const outcome = await write.then(
    () => "was carried out. If the action has further steps, they were not sent.",
    (error: unknown) => (hasReason(error, "unknown") ? UNRESOLVED : `has failed. ${messageOf(error)}`),
  );
  if (personOf(session.value) === author) notify([`The request for “${name}”, which you stopped waiting for, ${outcome}`]);
  changed.set(null);
}

/** Runs one piece of work at a time, and keeps its error. If the user leaves meanwhile, the work ends at its current request. */
export function useAction(name: string): Action {
  const [state, setState] = useState<{ busy: boolean; error: unknown }>({ busy: false, error: null });
  const [intention] = useState(() => new Intention());
  const isRunning = useRef(false);
  const scope = useContext(DraftScope);
  const abandon = () => {
    if (intention.lastWrite) void reportLate(name, intention.lastWrite);
    intention.abandon();
  };

  // The key that makes a repeat safe goes with the form, so the user must know that a new attempt could make a second change.
  const isUnresolved = useRef(false);
  isUnresolved.current = hasReason(state.error, "unknown");
  useLayoutEffect(() => {
    const author = personOf(session.value);
    return () => {
      if (isUnresolved.current && personOf(session.value) === author) notify([`The request for “${name}” ${UNRESOLVED}`]);
    };
  }, []);

  const run: Action["run"] = async (work, accepted) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ busy: true, error: null });
    const release = hold({ scope, question: () => (intention.lastWrite ? ALREADY_SENT : null), abandon });
    try {
      await intention.run(work, accepted);
      setState({ busy: false, error: null });
    } catch (error) {
      setState({ busy: false, error: intention.abandonment.aborted ? null : error });
      if (hasReason(error, "unknown")) changed.set(null);
    }
    release();
    isRunning.current = false;
  };
  return { ...state, run };
}
