//! The page that a link for sharing opens. It needs no login, and takes the secret only on a click, so previews do not use it up.

import { useState } from "preact/hooks";
import type { WrappingLookup } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { type JsonObject, plain } from "../lib/json.ts";
import { useLoad } from "../lib/load.ts";
import { Await, Copyable, Facts, Notice, Time } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Frame, useFragment } from "./frame.tsx";

function Wrapped({ token }: { token: string }) {
  const [fields, setFields] = useState<JsonObject | null>(null);
  const lookUp = async () => (await call<WrappingLookup>("POST", "sys/wrapping/lookup", { body: { token }, token: "" })).data;
  const wrapping = useLoad(token, async () => (token ? lookUp().catch(unless(null, "invalid", "denied")) : null), { once: true });
  const open = async () => setFields((await call<JsonObject>("POST", "sys/wrapping/unwrap", { body: {}, token })).data);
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
          <Notice tone="bad">
            This link was used already, has expired or is incomplete. If you have not opened it, tell the sender: somebody else may have.
          </Notice>
        )
      }
    </Await>
  );
}

export function Shared() {
  const token = useFragment();
  return (
    <Frame title="A secret was shared with you">
      <Wrapped key={token} token={token} />
    </Frame>
  );
}
