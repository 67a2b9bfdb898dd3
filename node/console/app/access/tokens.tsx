//! The tokens that are valid: find, create and revoke them.

import type { MatchingToken } from "../lib/api-types.ts";
import { ask, call, write } from "../lib/api.ts";
import { counted, items } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { rightsOn } from "../lib/rights.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { announceChildToken } from "../lib/tabs.ts";
import { Await, Badge, Button, Card, Copyable, Empty, Menu, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { policyPicker } from "./edit.tsx";
import { Policies } from "./principals.tsx";

async function create(): Promise<void> {
  const [{ input, picked }, may] = await Promise.all([policyPicker(), rightsOn(["auth/token/create-orphan"])]);
  const options: [string, string][] = [["create", "The token is revoked"]];
  if (may("auth/token/create-orphan", "update")) options.push(["create-orphan", "The token stays valid"]);
  prompt("New token", {
    inputs: {
      name: { label: "Name", hint: "The name appears in the audit log." },
      policies: { ...input, optional: false },
      ttl: { label: "Valid for", value: "24h" },
      route: { label: "When your session ends", options, hint: "For a service, prefer a role, so that the service can log in again." },
    },
    verb: "Create",
    submit: async ({ name, policies, ttl, route }) => {
      // Without any, the token would get all policies of its parent.
      if (items(policies).length === 0) throw new Error("Name at least one policy.");
      const { auth, warnings } = await call("POST", `auth/token/${route}`, {
        body: { display_name: name, policies: picked(policies), ttl },
      });
      if (route === "create") announceChildToken();
      return (
        <>
          <p>The token is shown only now.{route === "create" && " It is revoked when your session's token expires or is revoked."}</p>
          <Copyable secret name="token" text={auth.client_token} />
          <Warnings texts={warnings} />
        </>
      );
    },
  });
}

export function confirmRevocation(accessor: string, holder: string): void {
  confirmThen(
    "Revoke this token",
    `The token of ${holder} is revoked, with its child tokens and leases.`,
    "Revoke",
    () => write("auth/token/revoke-accessor", { accessor }),
    "Revoked the token",
  );
}

function Actions({ token: { accessor, holder } }: { token: MatchingToken }) {
  const revoke = () => confirmRevocation(accessor, holder);
  return (
    <Menu
      label={`Actions for the token ${accessor}`}
      items={[
        me().may("sys/policies/explain", "sudo") && { name: "Explain a request", run: () => go(link("access/explain", { accessor })) },
        me().may("auth/token/revoke-accessor", "update") && { name: "Revoke…", isDanger: true, run: revoke },
      ]}
    />
  );
}

export function Tokens({ query }: { query: URLSearchParams }) {
  const filter = { user: query.get("user"), role: query.get("role"), entity: query.get("entity") };
  const holder = filter.user ?? filter.role ?? filter.entity;
  const loaded = useLoad(filter, () => ask<MatchingToken>("auth/token/search", "tokens", filter), POLLED);
  const found = dataOf(loaded);
  const title = `${found ? counted(found.total, "token") : "Tokens"}${holder ? ` of ${holder}` : ""}`;
  return (
    <>
      <Warnings texts={dataOf(loaded)?.warnings} />
      <Card
        title={title}
        actions={
          me().may("auth/token/create", "update") && (
            <Button icon="plus" onClick={create}>
              New token
            </Button>
          )
        }
      >
        <Await of={loaded}>
          {({ rows }) => (
            <Table
              rows={rows}
              keyOf={(row) => row.accessor}
              textOf={(row) => [row.holder, row.display_name, row.accessor, ...row.policies].join(" ")}
              empty={<Empty icon="key" title="No valid tokens" />}
              columns={[
                [
                  "Holder",
                  (row) => (
                    <>
                      {row.holder} {row.suspended && <Badge tone="warn">suspended</Badge>}
                      <small>
                        <code>{row.accessor}</code>
                      </small>
                    </>
                  ),
                ],
                ["Policies", (row) => <Policies names={row.policies} />],
                ["Issued", (row) => <Time at={row.issue_time} />],
                ["Expires", (row) => <Time at={row.expire_time} otherwise="never" />],
                [ACTIONS, (row) => <Actions token={row} />],
              ]}
            />
          )}
        </Await>
      </Card>
    </>
  );
}
