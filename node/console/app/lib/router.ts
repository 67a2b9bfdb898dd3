//! The address of the current view. Everything that selects a view is in it, so that links last.

import { encodePath, type Query, queryText } from "./api.ts";
import { drafts, mayLeave } from "./drafts.ts";
import { Store } from "./store.ts";

export type Route = { path: string; query: URLSearchParams; href: string };

export function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function current(): Route {
  const { pathname, search } = location;
  return { path: decode(pathname.replace(/^\/ui\/?/, "")), query: new URLSearchParams(search), href: pathname + search };
}

export const route = new Store(current());
export const link = (path: string, query?: Query): string => `/ui/${encodePath(path)}${queryText(query)}`;

/** Goes to a view without asking. */
export function go(href: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", href);
  if (!replace) scrollTo(0, 0);
  route.set(current());
}

/** `onHistoryStep` is called when the user has gone back or forward. */
export function followLinks(onHistoryStep: () => void): void {
  addEventListener("beforeunload", (event) => drafts.value.some((draft) => draft.question()) && event.preventDefault());
  addEventListener("popstate", () => {
    if (current().href === route.value.href) return route.set(current());
    if (!mayLeave()) return history.pushState(null, "", route.value.href);
    onHistoryStep();
    route.set(current());
  });
  addEventListener("click", (event) => {
    const href = event.target instanceof Element ? event.target.closest("a")?.getAttribute("href") : null;
    if (!href?.startsWith("/ui/") || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    if (href !== route.value.href && mayLeave()) go(href);
  });
}
