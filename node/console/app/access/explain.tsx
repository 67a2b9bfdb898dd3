//! Which rule decides a request, and what would allow it.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import type { Explanation } from "../lib/api-types.ts";
import { write } from "../lib/api.ts";
import { useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Card, Copyable, Facts, Notice } from "../ui/basics.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";
import { Question } from "../ui/question.tsx";
import { refuseToken } from "./pasted.ts";
import { Named, Rules } from "./principals.tsx";

const OPERATIONS = ["read", "list", "write", "create", "update", "patch", "delete", "scan"];

function Explanation({ verdict }: { verdict: Explanation }) {
  const { allowed, reason, path, principal, decided_by: decided, outranked, without_value: ignored, would_allow: remedy } = verdict;
  return (
    <>
      <Notice tone={allowed ? "good" : "warn"}>
        <strong>{allowed ? "Allowed." : "Denied."}</strong> {messageOf(reason)}.
      </Notice>
      {(decided || remedy || path || principal) && (
        <Card>
          <Facts
            of={[
              principal && ["Checked for", <Named key="principal" principal={principal} />],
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

type Asked = { path: string; operation: string; name: string };

async function explain({ name, ...request }: Asked): Promise<Explanation> {
  const verdict = await write<Explanation>("sys/policies/explain", { ...request, ...(name && { name }) });
  // A node of release 0.6.0 ignores the name, and explains the caller's own token.
  if (name && !verdict.principal) throw new Error("The node that has answered runs an earlier release, which cannot explain for a name.");
  return verdict;
}

function Answer({ asked }: { asked: Asked }) {
  const loaded = useLoad(asked, () => explain(asked));
  return <Await of={loaded}>{(verdict) => <Explanation verdict={verdict} />}</Await>;
}

function ExplainForm({ query, ask }: { query: URLSearchParams; ask: (values: Record<string, string>) => void }) {
  const asked = { path: query.get("path") ?? "", operation: query.get("operation") ?? "read", name: query.get("name") ?? "" };
  const inputs: Record<string, Input> = {
    path: { label: "Path", value: asked.path, placeholder: "secret/shop/db" },
    operation: { label: "Operation", value: asked.operation, options: optionsOf(OPERATIONS) },
    ...(me().may("sys/policies/explain", "sudo") && {
      name: { label: "User, role, group or accessor", value: asked.name, optional: true, placeholder: "empty for your token" },
    }),
  };
  const submit = (values: Record<string, string>) => {
    refuseToken(values.name);
    ask(values);
  };
  return (
    <Question inputs={inputs} verb="Explain" ask={submit}>
      {asked.path ? (
        <Answer asked={asked} />
      ) : (
        <p class="muted">See which saved rule allows or denies a request. The request is not sent.</p>
      )}
    </Question>
  );
}

export function Explain({ query }: { query: URLSearchParams }) {
  return <ExplainForm query={query} ask={(values) => go(link("access/explain", values))} />;
}

/** For the policy editor, whose address must stay. */
export function ExplainBeside() {
  const [query, setQuery] = useState(new URLSearchParams());
  return (
    <Card title="Explain a request">
      <div class="stack padded">
        <ExplainForm query={query} ask={(values) => setQuery(new URLSearchParams(values))} />
      </div>
    </Card>
  );
}
