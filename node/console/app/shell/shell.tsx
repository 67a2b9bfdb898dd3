//! What surrounds the views in a session: the navigation, the search and the caller's name.

import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { cutOff } from "../lib/api.ts";
import { mayLeave } from "../lib/drafts.ts";
import { secretLink, stores } from "../lib/kv.ts";
import { health } from "../lib/live.ts";
import { projectLink } from "../lib/projects.ts";
import { link, route, type Route } from "../lib/router.ts";
import { logOut, mayLogOut, me, session } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { useWaiting } from "../requests/inbox.tsx";
import { Badge, Button, Failure, Notices } from "../ui/basics.tsx";
import { covered, Dialogs } from "../ui/dialog.tsx";
import { Icon } from "../ui/icon.tsx";
import { Page } from "../ui/page.tsx";
import { parts, secretsHome } from "./places.ts";
import { openSearch } from "./search.tsx";
import { View } from "./view.tsx";

const STORES_SHOWN = 8;
const PROJECTS_SHOWN = 12;

/** The system's scheme counts until somebody chooses the other. */
function switchTheme(): void {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (localStorage.getItem("theme") ?? system) === "dark" ? "light" : "dark";
  if (next === system) localStorage.removeItem("theme");
  else localStorage.setItem("theme", next);
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
}

function onShortcut(event: KeyboardEvent): void {
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
  const isAsked = event.ctrlKey || event.metaKey ? event.key === "k" : event.key === "/" && !isTyping;
  if (!isAsked || covered.value || document.querySelector("dialog[open]")) return;
  event.preventDefault();
  openSearch();
}

/** When what has the focus is removed or disabled, its dialog or card gets it, or else the heading. Returns what ends this. */
function keepFocus(): () => void {
  let held: Element | null = null;
  let around: HTMLElement | null | undefined;
  const note = () => {
    held = document.activeElement;
    around = held?.closest<HTMLElement>("dialog, .card");
  };
  const observer = new MutationObserver(() => {
    if (!held || (held.isConnected && !held.matches(":disabled")) || !document.activeElement?.matches("body, :disabled")) return;
    const next = around?.isConnected ? around : document.querySelector<HTMLElement>("#view h1");
    next?.setAttribute("tabindex", "-1");
    next?.focus({ preventScroll: true });
  });
  observer.observe(document.body, { subtree: true, childList: true, attributeFilter: ["disabled"] });
  addEventListener("focusin", note);
  return () => {
    observer.disconnect();
    removeEventListener("focusin", note);
  };
}

function Navigation({ current }: { current: Route }) {
  const href = current.href.replace(/^\/ui\/new\//, "/ui/secrets/");
  const at = (start: string) => (href.startsWith(start) ? "page" : undefined);
  const listed = stores().length > 1 ? stores().slice(0, STORES_SHOWN) : [];
  const below = listed.map(({ path }) => (
    <a key={path} class="below" href={secretLink(path)} aria-current={at(secretLink(path)) && "location"}>
      {path}
    </a>
  ));
  const projects = me()
    .projects.slice(0, PROJECTS_SHOWN)
    .map(({ name }) => (
      <a
        key={name}
        class="below"
        href={projectLink(name)}
        aria-current={`${current.path}/`.startsWith(`projects/${name}/`) ? "location" : undefined}
      >
        {name}
      </a>
    ));
  const waiting = useWaiting();
  return (
    <nav aria-label="Main">
      {parts().map(({ name, href: target, icon }) => [
        <a key={name} href={name === "Secrets" ? secretsHome() : target} aria-current={at(target)}>
          <Icon name={icon} />
          {name}
          {name === "Requests" && waiting > 0 && (
            <Badge tone="accent">
              {waiting}
              <span class="unseen"> waiting</span>
            </Badge>
          )}
        </a>,
        name === "Projects" && at(target) && projects,
        name === "Secrets" && below,
      ])}
    </nav>
  );
}

/** A view that fails leaves the navigation working. */
function Guarded({ current }: { current: Route }) {
  const [error] = useErrorBoundary();
  return error ? (
    <Page title="This view has failed">
      <Failure error={error} />
    </Page>
  ) : (
    <View route={current} />
  );
}

export function Shell() {
  useStore(session);
  const current = useStore(route);
  const { answers, status, node } = useStore(health);
  const isCutOff = useStore(cutOff);
  const [isOpen, setOpen] = useState(false);
  useEffect(() => setOpen(false), [current]);
  useEffect(keepFocus, []);
  useEffect(() => {
    addEventListener("keydown", onShortcut);
    return () => removeEventListener("keydown", onShortcut);
  }, []);
  const isUp = answers && status?.serving;
  return (
    <>
      <header class={isOpen ? "side open" : "side"}>
        <a class="skip" href="#view">
          Skip to the content
        </a>
        <a class="brand" href="/ui/">
          <Icon name="logo" />
          Conclave
        </a>
        <button type="button" class="search" aria-keyshortcuts="Control+K Meta+K /" onClick={openSearch}>
          <Icon name="search" />
          <span>Search</span>
          <kbd aria-hidden="true">{navigator.userAgent.includes("Mac") ? "⌘ K" : "Ctrl K"}</kbd>
        </button>
        <button type="button" class="button quiet square toggle" aria-label="Menu" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          <Icon name={isOpen ? "close" : "menu"} />
        </button>
        <Navigation current={current} />
        <div class="caller">
          <div>
            <a href={link("account")} title="Your account">
              <strong>{me().self.display_name.replace(/^(userpass|oidc)-/, "")}</strong>
            </a>
            <small>
              <i class={isUp ? "dot good" : "dot bad"} />
              {isUp ? `at ${node}` : isCutOff ? "read-only" : "unavailable"}
            </small>
          </div>
          <Button kind="quiet" icon="theme" label="Switch between light and dark" onClick={switchTheme} />
          <Button kind="quiet" icon="leave" label="Log out" onClick={() => mayLeave() && mayLogOut() && logOut()} />
        </div>
      </header>
      <main id="view" class="view">
        <Notices />
        <Guarded key={current.path} current={current} />
      </main>
      <Dialogs />
    </>
  );
}
