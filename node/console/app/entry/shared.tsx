//! The page that a link for sharing opens. It needs no login, and takes the secret only on a click, so previews do not use it up.

import { useRef, useState } from "preact/hooks";
import type { WrappingLookup } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { hasReason, unless } from "../lib/errors.ts";
import { type JsonObject, plain } from "../lib/json.ts";
import { useLoad } from "../lib/load.ts";
import { Await, Copyable, Facts, Notice, Time } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Frame, useFragment } from "./frame.tsx";

const USED =
  "This link was used already, has expired or is incomplete. If you have not opened it, tell the sender: somebody else may have.";
const USED_BY_LOST_ANSWER =
  "This link is used up, probably by your attempt whose answer was lost. Tell the sender, who should replace the secret or share it again.";

function Wrapped({ token }: { token: string }) {
  const [fields, setFields] = useState<JsonObject | null>(null);
  const [refusal, setRefusal] = useState("");
  const wasLost = useRef(false);
  useDraft(fields !== null, "secret");
  const lookUp = async () => (await call<WrappingLookup>("POST", "sys/wrapping/lookup", { body: { token }, token: "" })).data;
  const wrapping = useLoad(token, () => lookUp().catch(unless(null, "invalid", "denied")), { once: true });
  const open = async () => {
    try {
      setFields((await call<JsonObject>("POST", "sys/wrapping/unwrap", { body: {}, token })).data);
    } catch (error) {
      const isUsed = (await lookUp().catch((failure: unknown) => (hasReason(failure, "invalid", "denied") ? null : undefined))) === null;
      wasLost.current ||= hasReason(error, "unknown");
      if (!isUsed) throw error;
      setRefusal(wasLost.current ? USED_BY_LOST_ANSWER : USED);
    }
  };
  if (refusal) return <Notice tone="bad">{refusal}</Notice>;
  if (fields) {
    return (
      <>
        <Notice tone="warn">The link is now used up. Copy what you need before you leave this page.</Notice>
        <Facts of={Object.entries(fields).map(([name, value]) => [name, <Copyable key={name} secret name={name} text={plain(value)} />])} />
      </>
    );
  }
  return (
    <Await of={wrapping}>
      {(found) =>
        found?.creation_path === "sys/wrapping/wrap" ? (
          <Form verb="Open it" submit={open}>
            <p>
              The secret can be opened once. The link expires{" "}
              <Time at={new Date(Date.parse(found.creation_time) + found.creation_ttl * 1000).toISOString()} />.
            </p>
          </Form>
        ) : (
          <Notice tone="bad">{USED}</Notice>
        )
      }
    </Await>
  );
}

export function Shared() {
  const token = useFragment();
  return (
    <Frame title="A secret was shared with you">
      {token ? (
        <Wrapped key={token} token={token} />
      ) : (
        <Notice>
          Open the whole link that you were sent. This page does not keep it through a reload, and a reload does not use it up.
        </Notice>
      )}
    </Frame>
  );
}
