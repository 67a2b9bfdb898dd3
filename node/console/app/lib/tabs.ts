//! The login of this tab, which it shares with the console's other tabs.
//!
//! The tab that logged in keeps the token in `sessionStorage`, which outlasts a reload. A new tab asks the open ones, and keeps
//! their answer only in memory.

export type Login = {
  token: string;
  /** The console's login has created the token, so logging out revokes it. */
  isOwn: boolean;
  /** Tokens were created in the console that are revoked with this one. */
  hasChildren: boolean;
};
type Message = { kind: "ask" } | { kind: "offer" | "children" | "logout"; login: Login };

/** Reaches only pages of the same origin, in the same browser profile. */
const channel = new BroadcastChannel("conclave login");
const broadcast: (message: Message) => void = channel.postMessage.bind(channel);

let login: Login | null = null;
let isAsking = false;

export const currentLogin = (): Login | null => login;

export function keepLogin(token: string, isOwn: boolean): void {
  isAsking = false;
  login = { token, isOwn, hasChildren: false };
  sessionStorage.setItem("token", token);
  sessionStorage.setItem("own", isOwn ? "yes" : "");
  sessionStorage.removeItem("children");
}

export function forgetLogin(): void {
  login = null;
  sessionStorage.removeItem("token");
}

function markChildren(): void {
  if (login) login.hasChildren = true;
  sessionStorage.setItem("children", "yes");
}

export function announceChildToken(): void {
  markChildren();
  if (login) broadcast({ kind: "children", login });
}

export function announceLogout(): void {
  if (login) broadcast({ kind: "logout", login });
}

/** Calls `onLogin` with this tab's stored token, or else, if `mayAsk`, with the first one that another tab offers. */
export function joinTabs(mayAsk: boolean, onLogin: (token: string) => void, onLogout: () => void): void {
  const accept = (found: Login) => {
    isAsking = false;
    login = found;
    onLogin(found.token);
  };
  channel.addEventListener("message", ({ data }: MessageEvent<Message>) => {
    if (data.kind === "ask" && login) broadcast({ kind: "offer", login });
    if (data.kind === "offer" && isAsking) accept(data.login);
    if (data.kind === "children" && data.login.token === login?.token) markChildren();
    if (data.kind === "logout" && data.login.token === login?.token) onLogout();
  });
  const token = sessionStorage.getItem("token");
  isAsking = mayAsk;
  if (token) accept({ token, isOwn: !!sessionStorage.getItem("own"), hasChildren: !!sessionStorage.getItem("children") });
  else if (mayAsk) broadcast({ kind: "ask" });
}
