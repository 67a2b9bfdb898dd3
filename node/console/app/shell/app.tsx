//! Decides what is in front: the setup, the unsealing, the login or the views. Views stay behind the others, with what was typed.

import { useLayoutEffect } from "preact/hooks";
import { Frame } from "../entry/frame.tsx";
import { Invitation } from "../entry/invitation.tsx";
import { Login } from "../entry/login.tsx";
import { Initialise, NewKeys, newKeys, Unseal } from "../entry/seal.tsx";
import { Shared } from "../entry/shared.tsx";
import { token } from "../lib/api.ts";
import { health, isNew, sessionError } from "../lib/live.ts";
import { notices } from "../lib/notices.ts";
import { route } from "../lib/router.ts";
import { expired, isResuming, personOf, session } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Failure, Loading, Notice, toast } from "../ui/basics.tsx";
import { closeAllDialogs, covered } from "../ui/dialog.tsx";
import { Outage } from "./outage.tsx";
import { Shell } from "./shell.tsx";

function Toast() {
  const shown = useStore(toast);
  return (
    <div class="toast" aria-live="polite">
      {shown && <Notice tone={shown.tone}>{shown.text}</Notice>}
    </div>
  );
}

function useFront() {
  const { status } = useStore(health);
  const [{ path }, keys, current, hasExpired] = [useStore(route), useStore(newKeys), useStore(session), useStore(expired)];
  const error = useStore(sessionError);
  useStore(token);
  if (keys) return <NewKeys keys={keys} />;
  // A node that is starting, or healing its data, is not initialised either, but is no new one.
  if (status && isNew(status)) return <Initialise status={status} />;
  if (path === "shared") return <Shared />;
  if (path === "invite") return <Invitation />;
  if (status?.initialized && status.sealed) return <Unseal status={status} />;
  if (current && !hasExpired) return null;
  return !current && isResuming() ? <Frame title="Connecting">{error ? <Failure error={error} /> : <Loading />}</Frame> : <Login />;
}

/** Drops what lives outside of the views, as soon as the session is another person's or nobody's. */
export function separatePeople(): void {
  let last = "";
  session.subscribe((next) => {
    if (last !== "" && last !== personOf(next)) {
      closeAllDialogs();
      notices.set([]);
      toast.set(null);
    }
    last = personOf(next);
  });
}

export function App() {
  const front = useFront();
  const person = personOf(session.value);
  const isCovered = front !== null;
  useLayoutEffect(() => covered.set(isCovered), [isCovered]);
  return (
    <>
      <Outage />
      {front}
      {/* Another person who logs in gets nothing of what was on the screen. */}
      {person && (
        <div key={person} class="shell" hidden={isCovered}>
          <Shell />
        </div>
      )}
      <Toast />
    </>
  );
}
