//! The narrow tokens that a member has made for coding agents and containers.

import { useState } from "preact/hooks";
import type { NarrowToken, NarrowTokens } from "../lib/api-types.ts";
import { cutOff, posting, read } from "../lib/api.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { manages } from "../lib/projects.ts";
import { Await, Button, Card, Copyable, Empty, Facts, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { Select } from "../ui/select.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, post } from "./api.ts";
import { Named } from "./parts.tsx";

type Values = Record<"name" | "access" | "ttl", string>;

const PATH = "sys/narrow-tokens";
const ACCESS: Record<string, string> = { names: "Names of keys, and no value", read: "Values, and the use of guarded keys" };
const LIFETIMES: [string, string][] = [
  ["1h", "1 hour"],
  ["8h", "8 hours"],
  ["24h", "1 day"],
  ["168h", "7 days"],
  ["720h", "30 days"],
];

function Made({ token, access }: { token: string; access: string }) {
  const command = access === "read" ? "conclave run -- COMMAND" : "conclave keys";
  return (
    <>
      <p>The token is shown only once. Give it to the program in the variable CONCLAVE_TOKEN.</p>
      <Facts
        of={[
          ["Token", <Copyable key="token" secret name="the token" text={token} />],
          ["To use it", <Copyable key="command" name="the command" text={`export CONCLAVE_ADDR=${location.origin}\n${command}`} />],
        ]}
      />
    </>
  );
}

function NewToken({ project }: { project: Details }) {
  const names = project.environments.map(({ name }) => name);
  const [environment, setEnvironment] = useState(names[0] ?? "");
  const mayRead = manages(project) || !project.environments.find(({ name }) => name === environment)?.production;
  const inputs: Record<keyof Values, Input> = {
    access: {
      label: "Access",
      options: Object.entries(ACCESS).filter(([access]) => mayRead || access !== "read"),
      ...(!mayRead && { hint: "Your role does not read the values of production." }),
    },
    name: { label: "Name", placeholder: "claude-on-my-laptop", hint: "The token's name in the audit log." },
    ttl: { label: "Expires after", options: LIFETIMES, value: "8h" },
  };

  const submit = async ({ name, access, ttl }: Values) => {
    const { auth } = await post(PATH, { project: project.name, environment, access, ttl, display_name: name });
    if (!auth) throw new Error("The answer has no token. Revoke the new one in the list, and try again.");
    return <Made token={auth.client_token} access={access} />;
  };
  return (
    <DialogForm verb="Create" inputs={inputs} submit={submit}>
      <p>The token cannot write, be renewed or create tokens. It outlasts your logout, and ends with your role.</p>
      <Select label="Environment" options={names} value={environment} onChange={setEnvironment} />
    </DialogForm>
  );
}

function revoke({ accessor, display_name: name }: NarrowToken): void {
  const text = "The program that has this token loses its access at once.";
  confirmThen(`Revoke ${name}`, text, "Revoke", posting(`${PATH}/revoke`, { accessor }), `Revoked ${name}`);
}

export function Tokens({ project }: { project: Details }) {
  const loaded = useLoad(PATH, () => read<NarrowTokens>(PATH), POLLED);
  const actions = !cutOff.value && (
    <Button icon="plus" onClick={() => show("New narrow token", <NewToken project={project} />)}>
      New token
    </Button>
  );
  const action = (token: NarrowToken) => (
    <Button label={`Revoke ${token.display_name}`} onClick={() => revoke(token)}>
      Revoke
    </Button>
  );
  const empty = (
    <Empty icon="terminal" title="You have no narrow token here">
      A narrow token gives a coding agent or a container one environment, for a time, and none of your other rights.
    </Empty>
  );
  return (
    <Card title="Your narrow tokens" actions={actions}>
      <Await of={loaded}>
        {({ tokens }) => (
          <Table
            rows={tokens.filter((token) => token.project === project.name)}
            keyOf={({ accessor }) => accessor}
            empty={empty}
            columns={[
              ["Name", (token) => token.display_name],
              ["Environment", ({ environment }) => <Named project={project} environment={environment} />],
              ["Access", ({ access }) => ACCESS[access] ?? access],
              ["Created", (token) => <Time at={token.issue_time} />],
              ["Expires", (token) => <Time at={token.expire_time} />],
              !cutOff.value && [ACTIONS, action],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
