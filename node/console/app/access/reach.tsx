//! All that a person, role or group may reach.

import { useState } from "preact/hooks";
import type { PrincipalReach, ReachReport } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import type { With } from "../lib/derived.ts";
import { counted } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { secretLink } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { PersonMemberships } from "../teams/person.tsx";
import { Await, Badge, Badges, Button, Card, Check, Empty, Facts, Notice, Warnings } from "../ui/basics.tsx";
import { Page } from "../ui/page.tsx";
import { Table } from "../ui/table.tsx";
import { Edit } from "./edit.tsx";
import { isOwnLogin, Offboard } from "./offboard.tsx";
import { Policies, Rules } from "./principals.tsx";
import { reset } from "./reset.tsx";
import { confirmRevocation } from "./tokens.tsx";

type Answer = With<ReachReport, "secrets" | "total">;

const isPerson = ({ kind }: PrincipalReach) => !["role", "token role", "group", "token"].includes(kind);

function Paths({ holder }: { holder: PrincipalReach }) {
  const [showsDefault, setShowsDefault] = useState(false);
  const rows = holder.paths.filter((row) => showsDefault || row.rules.some((rule) => rule.policy !== "default"));
  const folder = holder.mount ? `${holder.mount}${holder.kind === "user" ? "users" : "role"}` : `identity/${holder.kind}/name`;
  const hasPassword = me().logins.some(({ path, type }) => type === "userpass" && holder.mount === `auth/${path}`);
  const title = (
    <>
      The {holder.kind} {holder.name}
      {holder.holder && ` of ${holder.holder}`}
      {holder.mount && ` at ${holder.mount}`} {holder.disabled && <Badge tone="bad">disabled</Badge>}
    </>
  );
  return (
    <Card
      title={title}
      actions={
        <>
          {hasPassword && me().isAdministrator && <Button onClick={() => reset(holder.mount ?? "", holder.name)}>Reset login</Button>}
          {holder.kind === "token" && me().may("auth/token/revoke-accessor", "update") && (
            <Button onClick={() => confirmRevocation(holder.name, holder.holder ?? "")}>Revoke</Button>
          )}
          {!holder.kind.startsWith("token") && <Edit path={`${folder}/${holder.name}`} name={holder.name} />}
        </>
      }
    >
      <Facts
        of={[
          ["Policies", <Policies key="policies" names={holder.policies} />],
          !!holder.groups?.length && ["Groups", <Badges key="groups" names={holder.groups} />],
          holder.templates.length > 0 && ["Depends on who logs in", <Rules key="templates" rules={holder.templates} />],
        ]}
      />
      <details class="folded" open={!isPerson(holder)}>
        <summary>Policy rules for {counted(rows.length, "path")}</summary>
        {holder.policies.includes("default") && (
          <div class="toolbar">
            <Check checked={showsDefault} onChange={setShowsDefault}>
              Rules of the default policy
            </Check>
          </div>
        )}
        <Table
          rows={rows}
          textOf={(row) => row.path ?? ""}
          columns={[
            ["Path", (row) => <code>{row.path}</code>],
            [
              "May",
              (row) => (
                <>
                  <Badges names={row.capabilities} tone={row.capabilities.includes("deny") ? "bad" : "accent"} />
                  {row.conditions && <small>with conditions</small>}
                </>
              ),
            ],
            ["By rule", (row) => <Rules rules={row.rules} />],
          ]}
        />
      </details>
    </Card>
  );
}

export function Reach({ name }: { name: string }) {
  const loaded = useLoad(name, () => call<Answer>("GET", `sys/access/of/${name}`, { query: { secrets: true, limit: 5000 } }));
  const holders = dataOf(loaded)?.data.principals ?? [];
  const person = holders.find(isPerson);
  const filter = person
    ? { [person.kind === "entity" ? "entity" : "user"]: name }
    : holders.some((holder) => holder.kind !== "group") && { role: name };
  const isCaller = name === me().self.entity_id || holders.some(({ mount }) => isOwnLogin(name, mount ?? ""));
  const hasWiderTokens = holders.length > 1 && holders.some(({ kind }) => kind === "token");
  const actions = (
    <>
      {holders.length > 0 && me().may("sys/policies/explain", "sudo") && <Button href={link("access/explain", { name })}>Explain</Button>}
      {filter && me().may("auth/token/search", "sudo") && <Button href={link("access/tokens", filter)}>Tokens</Button>}
      {filter && me().may("sys/audit-query", "sudo") && <Button href={link("cluster/audit", { by: name })}>Activity</Button>}
      {person && !isCaller && me().may("identity/offboard/*", "sudo") && <Offboard name={name} />}
    </>
  );
  return (
    <Page title={name} above={[{ name: "Access", href: link("access") }]} actions={actions}>
      <Await of={loaded}>
        {({ data: { secrets, total }, warnings }) => (
          <>
            <Warnings texts={warnings} />
            {hasWiderTokens && (
              <Notice tone="warn">
                Valid tokens of {name} have policies that a new login would not get. One of each kind is shown below, and what they may read
                is counted. “Tokens” lists them all.
              </Notice>
            )}
            {person && <PersonMemberships name={name} />}
            {holders.map((holder, at) => (
              <Paths key={at} holder={holder} />
            ))}
            <Card
              title={`May read ${counted(total, "secret")}${total > secrets.length ? `, of which these are the first ${secrets.length}` : ""}`}
            >
              <Table
                rows={secrets}
                textOf={(path) => path}
                columns={[["Secret", (path) => <a href={secretLink(path)}>{path}</a>]]}
                empty={<Empty icon="lock" title="None that you may list" />}
              />
            </Card>
          </>
        )}
      </Await>
    </Page>
  );
}
