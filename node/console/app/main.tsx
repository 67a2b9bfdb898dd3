//! Starts the console. The styles are in this script, so that it works with the page of any release.

import { render } from "preact";
import { isCallback, returnToLoginPage } from "./entry/oidc.ts";
import { fromVault } from "./lib/bookmarks.ts";
import { stayLive } from "./lib/live.ts";
import { leaveView } from "./lib/notices.ts";
import { followLinks, go, route } from "./lib/router.ts";
import { resumeSession } from "./lib/session.ts";
import { App, separatePeople } from "./shell/app.tsx";
import { closeAllDialogs } from "./ui/dialog.tsx";

/** All of `styles/`, which the bundler puts in. */
declare const STYLES: string;

const sheet = new CSSStyleSheet();
sheet.replaceSync(STYLES);
document.adoptedStyleSheets = [sheet];
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";

function start(): void {
  const { path, query } = route.value;
  const isLoggingIn = isCallback(path) && sessionStorage.getItem("oidc") !== null;
  // The login that is about to be completed replaces the tab's last one.
  if (isLoggingIn) sessionStorage.removeItem("token");
  else if (/^vault(\/|$)/.test(path)) go(fromVault(location.pathname, query), true);

  followLinks(closeAllDialogs);
  route.subscribe(() => leaveView());
  separatePeople();
  // Accepting an invitation logs this tab out, which must not revoke the token of the sender's tabs.
  resumeSession(!isLoggingIn && path !== "invite");
  stayLive();
  document.body.replaceChildren();
  render(<App />, document.body);
}

if (!returnToLoginPage()) start();
