//! Which rule decides a request, and what would allow it.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import type { Explanation } from "../lib/api-types.ts";
import { write } from "../lib/api.ts";
import { useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Card, Copyable, Facts, Notice } from "../ui/basics.tsx";
import { Form, type Input, optionsOf } from "../ui/form.tsx";
import { Rules } from "./principals.tsx";

const OPERATIONS = ["read", "list", "write", "create", "update", "patch", "delete", "scan"];

function Explanation({ verdict }: { verdict: Explanation }) {
  const { allowed, reason, path, decided_by: decided, outranked, without_value: ignored, would_allow: remedy } = verdict;
  return (
    <>
      <Notice tone={allowed ? "good" : "warn"}>
        <strong>{allowed ? "Allowed." : "Denied."}</strong> {messageOf(reason)}.
      </Notice>
      {(decided || remedy) && (
        <Card>
          <Facts
            of={[
              !!path && ["Path in the API", <code key="path">{path}</code>],
              decided && ["Decided by", <Rules key="decided" rules={decided.rules} />],
              !!outranked?.length && [
                "Less specific rules that would allow it",
                <Rules key="outranked" rules={outranked.flatMap((grant) => grant.rules)} />,
              ],
              !!ignored?.length && ["Ignored: a template has no value", <Rules key="ignored" rules={ignored} />],
              !!remedy && ["This rule would allow it", <Copyable key="rule" name="rule" text={remedy.trim()} />],
            ]}
          />
        </Card>
      )}
    </>
  );
}

function Question({ query, ask }: { query: URLSearchParams; ask: (values: Record<string, string>) => void }) {
  const asked = { path: query.get("path"), operation: query.get("operation") ?? "read", accessor: query.get("accessor") || undefined };
  const loaded = useLoad(asked, async () => (asked.path ? write<Explanation>("sys/policies/explain", asked) : null));
  const inputs: Record<string, Input> = {
    path: { label: "Path", value: asked.path, placeholder: "secret/shop/db" },
    operation: { label: "Operation", value: asked.operation, options: optionsOf(OPERATIONS) },
    ...(me().may("sys/policies/explain", "sudo") && {
      accessor: { label: "Token's accessor", value: asked.accessor, optional: true, placeholder: "empty for yours" },
    }),
  };
  const submit = (values: Record<string, string>) => {
    // A token in place of its accessor must not get into the address.
    if (values.accessor?.includes(".")) throw new Error("That looks like a token. Give its accessor, which the list of tokens shows.");
    ask(values);
    loaded.reload();
  };
  return (
    <>
      <Form isRow inputs={inputs} verb="Explain" submit={submit} />
      <Await of={loaded}>
        {(verdict) =>
          verdict ? (
            <Explanation verdict={verdict} />
          ) : (
            <p class="muted">See which saved rule allows or denies a request. The request is not sent.</p>
          )
        }
      </Await>
    </>
  );
}

export function Explain({ query }: { query: URLSearchParams }) {
  return <Question query={query} ask={(values) => go(link("access/explain", values))} />;
}

/** For the policy editor, whose address must stay. */
export function ExplainBeside() {
  const [query, setQuery] = useState(new URLSearchParams());
  return (
    <Card title="Explain a request">
      <div class="stack padded">
        <Question query={query} ask={(values) => setQuery(new URLSearchParams(values))} />
      </div>
    </Card>
  );
}
