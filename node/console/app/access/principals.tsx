//! Users, roles, groups, entities and tokens in the answers about access, and who may reach a path.

import type { CitedRule, PrincipalAccess, PrincipalName } from "../lib/api-types.ts";
import { ask } from "../lib/api.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Badges, Card, Empty, Warnings } from "../ui/basics.tsx";
import { Table } from "../ui/table.tsx";

export function ReachLink({ name }: { name: string }) {
  return me().may("sys/access/of/*", "read") ? <a href={link(`access/of/${name}`)}>{name}</a> : <>{name}</>;
}

export function PolicyLink({ name }: { name: string }) {
  return name !== "root" && me().may("sys/policies/acl/*", "read") ? <a href={link(`access/policies/${name}`)}>{name}</a> : <>{name}</>;
}

export function Policies({ names }: { names: string[] }) {
  if (names.length === 0) return <span class="muted">none</span>;
  return (
    <span class="badges">
      {names.map((name) => (
        <Badge key={name} tone={name === "root" ? "bad" : "plain"}>
          <PolicyLink name={name} />
        </Badge>
      ))}
    </span>
  );
}

export function Named({ principal: { kind, name, mount, holder }, count = 1 }: { principal: PrincipalName; count?: number }) {
  if (kind === "token")
    return (
      <>
        {count > 1 ? `${count} tokens` : "A token"}
        <small>of {holder}</small>
      </>
    );
  return (
    <>
      <ReachLink name={name} />
      <small>
        {kind}
        {mount && ` at ${mount}`}
      </small>
    </>
  );
}

export function Rules({ rules }: { rules: CitedRule[] }) {
  return (
    <>
      {[...new Set(rules.map(({ policy }) => policy))].map((policy) => (
        <div key={policy}>
          <PolicyLink name={policy} />
          {rules
            .filter((rule) => rule.policy === policy && rule.path)
            .map(({ line, path }) => (
              <small key={`${line} ${path}`} class="rule">
                line {line}: <code>{path}</code>
              </small>
            ))}
        </div>
      ))}
    </>
  );
}

/** Makes one row of the tokens of a holder that differ only in their accessors. */
export function folded<T extends PrincipalName>(rows: T[]): { row: T; count: number }[] {
  const groups = new Map<string, { row: T; count: number }>();
  for (const row of rows) {
    const key = JSON.stringify(row.kind === "token" ? { ...row, name: "" } : row);
    groups.set(key, { row, count: (groups.get(key)?.count ?? 0) + 1 });
  }
  return [...groups.values()];
}

function May({ row }: { row: PrincipalAccess }) {
  if (row.denied && row.may.length === 0) return <Badge tone="bad">denied</Badge>;
  return (
    <>
      <Badges names={row.may} tone="accent" />
      {row.may_if_template_fits.length > 0 && <small>{row.may_if_template_fits.join(", ")}, if the template matches</small>}
      {row.conditions && <small>with conditions</small>}
    </>
  );
}

export function Who({ path }: { path: string }) {
  const loaded = useLoad(path, () => ask<PrincipalAccess>(`sys/access/who/${path}`, "principals"), POLLED);
  return (
    <Await of={loaded}>
      {({ rows, warnings }) => (
        <>
          <Warnings texts={warnings} />
          <Card title="Who may read or change it">
            <Table
              rows={folded(rows)}
              textOf={({ row }) => `${row.name} ${row.holder ?? ""}`}
              empty={<Empty icon="people" title="Nobody that you may list" />}
              columns={[
                ["Who", ({ row, count }) => <Named principal={row} count={count} />],
                ["May", ({ row }) => <May row={row} />],
                ["By rule", ({ row }) => <Rules rules={row.rules} />],
              ]}
            />
          </Card>
          <small>Batch tokens are not stored, so they are not listed.</small>
        </>
      )}
    </Await>
  );
}
