//! Setting a guarded key: the nodes add its value to requests for its hosts, and nobody can read it.

import { useState } from "preact/hooks";
import type { GuardedKey } from "../lib/api-types.ts";
import { useDraft } from "../lib/drafts.ts";
import { items } from "../lib/format.ts";
import type { Project } from "../lib/projects.ts";
import { Button } from "../ui/basics.tsx";
import { closeDialog, show } from "../ui/dialog.tsx";
import { Form, type Input } from "../ui/form.tsx";
import { Select } from "../ui/select.tsx";
import type { Batch, Edit, Guard, SeenAt } from "./batches.ts";
import type { Spot } from "./keys.ts";
import { PickEnvironments } from "./parts.tsx";
import { Review } from "./review.tsx";

type Rules = Record<"hosts" | "headers" | "allow", string>;
type Typed = Rules & { name: string; value: string };
type Props = {
  project: Project;
  secret: string;
  seenAt: SeenAt;
  /** The key to change, with the one environment that it is changed in. */
  present?: { name: string; environment: string; guard: GuardedKey | undefined };
};

/** The server knows the hosts of these, and the review shows them. */
const PRESETS = ["anthropic", "gemini", "github", "openai", "openrouter", "stripe"];
const OTHER = "other hosts";
const NO_RULES: Rules = { hosts: "", headers: "", allow: "" };

const linesOf = (text: string) => text.split("\n").flatMap((line) => line.trim() || []);
const rulesOf = ({ hosts, headers, allow = [] }: GuardedKey): Rules => ({
  hosts: hosts.join(", "),
  headers: headers.join(", "),
  allow: allow.join("\n"),
});

function guardOf(provider: string, { hosts, headers, allow }: Rules, deny: string[] = []): Guard {
  const lists = Object.entries({ hosts: items(hosts), headers: items(headers), allow: linesOf(allow), deny });
  return { ...(provider !== OTHER && { preset: provider }), ...Object.fromEntries(lists.filter(([, list]) => list.length > 0)) };
}

function ruleInputs({ hosts, headers, allow }: Rules): Record<keyof Rules, Input> {
  return {
    hosts: {
      label: "Hosts",
      value: hosts,
      placeholder: "api.example.com",
      hint: "Exact names, separated by commas. The default port is 443.",
    },
    headers: { label: "Headers", value: headers, placeholder: "Authorization", optional: true, hint: "Only these can carry the key." },
    allow: {
      label: "Allowed requests",
      type: "lines",
      value: allow,
      placeholder: "GET /v1/*",
      optional: true,
      hint: "One on each line. None allows all.",
    },
  };
}

function GuardKey({ project, secret, seenAt, present }: Props) {
  const before = present?.guard;
  const firstProvider = before?.preset || OTHER;
  const firstRules = before ? rulesOf(before) : NO_RULES;
  const [provider, setProvider] = useState(firstProvider);
  const [typed, setTyped] = useState<Typed>({ name: present?.name ?? "", value: "", ...firstRules });
  const [environments, choose] = useState(present ? [present.environment] : project.environments.slice(0, 1).map(({ name }) => name));
  const [batches, setBatches] = useState<Batch[] | null>(null);
  useDraft(typed.value !== "");
  if (batches) return <Review project={project} batches={batches} seenAt={seenAt} back={() => setBatches(null)} />;

  // The rules of a key that exists are shown with its preset too, because they may have been narrowed.
  const kept = provider === firstProvider ? before : undefined;
  const showsRules = provider === OTHER || !!kept;
  const hint = before
    ? "Leave it empty to keep the value. More hosts, headers or requests need the value again."
    : "Use a new key from the provider, which nobody has had yet.";
  const inputs: Record<string, Input> = {
    ...(!present && { name: { label: "Name", value: typed.name, placeholder: "OPENAI_API_KEY" } }),
    value: { label: before ? "New value" : "Value", type: "password", value: typed.value, optional: !!before, hint },
    ...(showsRules && ruleInputs(typed)),
  };

  const submit = (values: Record<string, string>) => {
    const now = { ...typed, ...values };
    const name = now.name.trim();
    const value = now.value.trim();
    if (environments.length === 0) throw new Error("Choose at least one environment.");
    const guard = guardOf(provider, showsRules ? now : NO_RULES, kept?.deny);
    const isSame = !!kept && JSON.stringify(guard) === JSON.stringify(guardOf(provider, firstRules, kept.deny));
    if (isSame && !value) throw new Error("Nothing was changed.");

    const change: Edit = {
      secret,
      ...(value && { set: { [name]: value }, references: false }),
      ...(!isSame && { guard: { [name]: guard } }),
    };
    setTyped(now);
    setBatches(environments.map((environment) => ({ environment, changes: [change] })));
  };
  return (
    <Form verb="Review" inputs={inputs} submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <p>
        Nobody can read a guarded key, not even you. Programs under <code>conclave run</code> get a placeholder, and the cluster puts the
        key into their requests to its hosts.
      </p>
      {!present && <PickEnvironments project={project} chosen={environments} choose={choose} />}
      <Select label="Provider" options={[...new Set([...PRESETS, firstProvider, OTHER])]} value={provider} onChange={setProvider} />
    </Form>
  );
}

export function addGuardedKey(project: Project, secret: string, seenAt: SeenAt): void {
  show("Add a guarded key", <GuardKey project={project} secret={secret} seenAt={seenAt} />, "wide");
}

/** Guards a key in one environment, or changes the value or the rules of one that is guarded there. */
export function guardKey({ project, secret, name, held, seenAt }: Spot, guard?: GuardedKey): void {
  const present = { name, environment: held.environment.name, guard };
  const title = guard ? `${name} in ${present.environment}` : `Guard ${name} in ${present.environment}`;
  show(title, <GuardKey project={project} secret={secret.name} seenAt={seenAt} present={present} />, "wide");
}
