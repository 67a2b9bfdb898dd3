//! Revokes the token of a login that has ended, however long the node is away. The token stays only in memory meanwhile.

import { send } from "./api.ts";
import { hasReason } from "./errors.ts";
import { Store } from "./store.ts";

/** A revocation that takes longer is reported as pending. */
const PATIENCE_MS = 1500;
const PAUSE_MS = 2000;

/** How many tokens are still valid although their user has logged out. */
export const unrevoked = new Store(0);
/** Why the cluster has refused the last revocation for good. */
export const revocationRefusal = new Store<unknown>(null);

/** Returns whether the cluster has given its last word. */
async function tryToRevoke(token: string): Promise<boolean> {
  try {
    await send("POST", "auth/token/revoke-self", { body: {}, token, isBackground: true });
    return true;
  } catch (error) {
    if (!hasReason(error, "invalid", "denied", "missing")) return false;
    if (!hasReason(error, "invalid_token")) revocationRefusal.set(error);
    return true;
  }
}

export async function revoke(token: string): Promise<void> {
  revocationRefusal.set(null);
  const waiting = new AbortController();
  const timer = setTimeout(() => {
    unrevoked.set(unrevoked.value + 1);
    waiting.signal.addEventListener("abort", () => unrevoked.set(unrevoked.value - 1));
  }, PATIENCE_MS);
  // Closing the tab would end the attempts.
  addEventListener("beforeunload", (event) => event.preventDefault(), waiting);

  while (!(await tryToRevoke(token))) await new Promise((resume) => setTimeout(resume, PAUSE_MS));
  clearTimeout(timer);
  waiting.abort();
}
