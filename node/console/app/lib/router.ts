//! The address of the current view. Everything that selects a view is in it, so that links last.

import { useLayoutEffect } from "preact/hooks";
import { encodePath, type Query, queryText } from "./api.ts";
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

let unsaved = false;
export const mayLeave = (): boolean => !unsaved || confirm("Discard what you have typed?");

/** While `isUnsaved`, leaving the view asks first. */
export function useUnsaved(isUnsaved: boolean): void {
  useLayoutEffect(() => {
    unsaved = isUnsaved;
    return () => void (unsaved = false);
  }, [isUnsaved]);
}

/** Goes to a view without asking. */
export function go(href: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", href);
  if (!replace) scrollTo(0, 0);
  route.set(current());
}

export function followLinks(): void {
  addEventListener("beforeunload", (event) => unsaved && event.preventDefault());
  addEventListener("popstate", () => {
    if (current().href === route.value.href || mayLeave()) route.set(current());
    else history.pushState(null, "", route.value.href);
  });
  addEventListener("click", (event) => {
    const href = event.target instanceof Element ? event.target.closest("a")?.getAttribute("href") : null;
    if (!href?.startsWith("/ui/") || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    if (href !== route.value.href && mayLeave()) go(href);
  });
}
