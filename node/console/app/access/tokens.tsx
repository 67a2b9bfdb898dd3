//! The tokens that are valid: find, create and revoke them.

import type { MatchingToken, MatchingTokens } from "../lib/api-types.ts";
import { call, posting, read } from "../lib/api.ts";
import { counted, items } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED } from "../lib/load.ts";
import { rightsOn } from "../lib/rights.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { announceChildToken } from "../lib/tabs.ts";
import { Badge, Button, Card, Copyable, Empty, Menu, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { PagedTable, type PageRequest, usePages } from "../ui/paged.tsx";
import { ACTIONS, type Column } from "../ui/table.tsx";
import { policiesInput, STRICT } from "./edit.tsx";
import { refuseToken } from "./pasted.ts";
import { Policies } from "./principals.tsx";

async function create(): Promise<void> {
  const [input, may] = await Promise.all([policiesInput(), rightsOn(["auth/token/create-orphan"])]);
  const options: [string, string][] = [["create", "The token is revoked"]];
  if (may("auth/token/create-orphan", "update")) options.push(["create-orphan", "The token stays valid"]);
  prompt("New token", {
    inputs: {
      name: { label: "Name", hint: "The name appears in the audit log." },
      policies: { ...input, optional: false },
      ttl: { label: "Valid for", value: "1h" },
      route: { label: "When your session ends", options, hint: "For a service, prefer a role, so that the service can log in again." },
    },
    verb: "Create",
    submit: async ({ name, policies, ttl, route }) => {
      // Without any, the token would get all policies of its parent.
      if (items(policies).length === 0) throw new Error("Name at least one policy.");
      const { auth } = await call("POST", `auth/token/${route}`, {
        body: { display_name: name, policies: items(policies), ttl },
        headers: STRICT,
      });
      if (route === "create") announceChildToken();
      return (
        <>
          <p>The token is shown only now.{route === "create" && " It is revoked when your session's token expires or is revoked."}</p>
          <Copyable secret name="token" text={auth.client_token} />
        </>
      );
    },
  });
}

export function confirmRevocation(accessor: string, holder: string): void {
  confirmThen(
    "Revoke this token",
    `The token ${accessor} of ${holder} is revoked, with its child tokens and leases.`,
    "Revoke",
    posting("auth/token/revoke-accessor", { accessor }),
    "Revoked the token",
  );
}

function Actions({ token: { accessor, holder } }: { token: MatchingToken }) {
  const revoke = () => confirmRevocation(accessor, holder);
  return (
    <Menu
      label={`Actions for the token ${accessor}`}
      items={[
        me().may("sys/policies/explain", "sudo") && {
          name: "Explain a request",
          run: () => go(link("access/explain", { name: accessor })),
        },
        me().may("auth/token/revoke-accessor", "update") && { name: "Revoke…", isDanger: true, run: revoke },
      ]}
    />
  );
}

function Holder({ token: { holder, display_name: name, accessor, child, suspended } }: { token: MatchingToken }) {
  return (
    <>
      {holder} {child && <Badge>child: {name}</Badge>} {suspended && <Badge tone="warn">suspended</Badge>}
      <small>
        <code>{accessor}</code>
      </small>
    </>
  );
}

const COLUMNS: Column<MatchingToken>[] = [
  ["Holder", (row) => <Holder token={row} />],
  ["Policies", (row) => <Policies names={row.policies} />],
  ["Issued", (row) => <Time at={row.issue_time} />],
  ["Expires", (row) => <Time at={row.expire_time} otherwise="never" />],
  [ACTIONS, (row) => <Actions token={row} />],
];

export function Tokens({ query }: { query: URLSearchParams }) {
  const filter = { user: query.get("user"), role: query.get("role"), entity: query.get("entity") };
  const holder = filter.user ?? filter.role ?? filter.entity;
  const load = async (page: PageRequest) => {
    refuseToken(page.search);
    const { tokens, ...position } = await read<MatchingTokens>("auth/token/search", { ...filter, ...page });
    return { rows: tokens, ...position };
  };
  const pages = usePages(filter, load, POLLED);
  const found = dataOf(pages.loaded);
  const action = me().may("auth/token/create", "update") && (
    <Button icon="plus" onClick={create}>
      New token
    </Button>
  );
  return (
    <Card title={`${found ? counted(found.total, "token") : "Tokens"}${holder ? ` of ${holder}` : ""}`} actions={action}>
      <PagedTable
        of={pages}
        search="Search by holder, policy or accessor"
        keyOf={(row) => row.accessor}
        columns={COLUMNS}
        empty={<Empty icon="key" title="No valid tokens" />}
      />
    </Card>
  );
}
