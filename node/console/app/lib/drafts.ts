//! The one owner of drafts: typed text, a secret that is shown only once, and a write that still waits for its answer.
//!
//! A draft stays in its component's memory, and never reaches the browser's storage. Whatever would remove the component asks here
//! first. While there is a draft, a logout in another tab only covers the views, and a lost role does not replace them (`session.ts`).

import { createContext } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";
import { Store } from "./store.ts";

/** The dialog that a draft is in, or `null` for the page. */
export type Scope = string | null;
export type Draft = {
  scope: Scope;
  /** What to ask the author before the draft goes, or `null` if nothing would be lost at this moment. */
  question: () => string | null;
  /** Only for work that is running: stops waiting for it. */
  abandon?: () => void;
};

const QUESTIONS = {
  typed: "Discard what you have typed?",
  secret: "This is not shown again. Have you copied what you need?",
};

export const DraftScope = createContext<Scope>(null);
export const drafts = new Store<Draft[]>([]);

/** Returns the function that releases the draft. */
export function hold(draft: Draft): () => void {
  drafts.set([...drafts.value, draft]);
  return () => drafts.set(drafts.value.filter((one) => one !== draft));
}

/** While `isHeld`, only the user's consent removes the calling component. */
export function useDraft(isHeld: boolean, kind: keyof typeof QUESTIONS = "typed"): void {
  const scope = useContext(DraftScope);
  useLayoutEffect(() => (isHeld ? hold({ scope, question: () => QUESTIONS[kind] }) : undefined), [isHeld, kind, scope]);
}

export const isWork = (draft: Draft): boolean => draft.abandon !== undefined;
export const hasDrafts = (isMeant: (scope: Scope) => boolean = () => true): boolean =>
  drafts.value.some((draft) => !isWork(draft) && isMeant(draft.scope));

/** Asks the author about the drafts that `isMeant` selects, and returns whether they may go. */
export function mayDiscard(isMeant: (draft: Draft) => boolean): boolean {
  const meant = drafts.value.filter(isMeant);
  const questions = new Set(meant.flatMap((draft) => draft.question() ?? []));
  if (questions.size > 0 && !confirm([...questions].join("\n\n"))) return false;
  for (const draft of meant) draft.abandon?.();
  return true;
}

export const mayLeave = (): boolean => mayDiscard(() => true);
