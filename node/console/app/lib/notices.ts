//! What stays on the screen until the user dismisses it or moves on: the server's warnings, and the outcomes that nobody waited for.
//!
//! Every answer's warnings arrive here, so no view can lose one. A view that shows a warning in a better place claims it.

import { accessEnded } from "./access-end.ts";
import { Store } from "./store.ts";

/** `question` is the path of the read that gave the notice. Such a notice ends with that read's next answer, or with the view. */
export type Lasting = { id: number; text: string; question: string | null; at: number };

/** A younger notice outlasts a change of the view, which the action that gave it may have caused. */
const READING_MS = 10_000;

export const notices = new Store<Lasting[]>([]);
const claims = new Set<string[]>();
/** The dismissed warnings of reads, which each poll would bring back. */
const dismissed = new Set<string>();
let lastId = 0;

export const lastNoticeId = (): number => lastId;

function keepOnly(isKept: (notice: Lasting) => boolean): void {
  if (!notices.value.every(isKept)) notices.set(notices.value.filter(isKept));
}

// A read's notice may say how long the access to it lasts.
accessEnded.subscribe(() => keepOnly(({ question }) => question === null));

export function notify(texts: string[], question: string | null = null): void {
  if (question !== null) keepOnly((notice) => notice.question !== question || texts.includes(notice.text));
  for (const text of texts) {
    const isShown = [...claims].some((claimed) => claimed.includes(text)) || notices.value.some((notice) => notice.text === text);
    const isUnwanted = question !== null && dismissed.has(text);
    if (!isShown && !isUnwanted) notices.set([...notices.value, { id: ++lastId, text, question, at: Date.now() }]);
  }
}

/** Says that a view shows these texts itself. Returns the function that ends the claim. */
export function claim(texts: string[]): () => void {
  const own = [...texts];
  claims.add(own);
  keepOnly(({ text }) => !own.includes(text));
  return () => void claims.delete(own);
}

export function dismiss(notice: Lasting): void {
  if (notice.question !== null) dismissed.add(notice.text);
  keepOnly(({ id }) => id !== notice.id);
}

export function leaveView(now = Date.now()): void {
  dismissed.clear();
  keepOnly(({ question, at }) => question === null && now - at < READING_MS);
}
