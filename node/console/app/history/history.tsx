//! The versions of a policy, role, group or connection: who changed what, and the way back.

import type { FieldChange, HistoryDiff, HistoryRollback, ObjectAuthorship, ObjectHistory, ObjectVersion } from "../lib/api-types.ts";
import { call, read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import type { JsonObject } from "../lib/json.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { refreshSession } from "../lib/session.ts";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Button, Card, Empty, Notice, Time } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Page } from "../ui/page.tsx";
import { planOf, review } from "../ui/reviewed.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { Differences } from "./differences.tsx";

export function HistoryButton({ path, name }: { path: string; name: string }) {
  const route = `sys/history/versions/${path}`;
  const may = useRights(route, path);
  return may(route, "read") && may(path, "read") ? (
    <Button icon="clock" label={`History of ${name}`} href={link(`history/${path}`)}>
      History
    </Button>
  ) : null;
}

function askToRollBack(path: string, version: number): void {
  const route = `sys/history/rollback/${path}`;
  const dryRun = async () => {
    const answer = await call<HistoryRollback>("POST", route, { body: { version, dry_run: true } });
    return { ...planOf([answer]), ...answer.data, obstacle: answer.data.changes.length === 0 && "There is nothing to roll back." };
  };
  review(
    `Roll back to version ${version}`,
    {
      dryRun,
      verb: "Roll back",
      above: <p>This is saved as a new version. Passwords and secret IDs stay as they are now.</p>,
      children: ({ changes }) => <Differences changes={changes} />,
      submit: async ({ replaces }) => {
        await call("POST", route, { body: { version, cas: replaces } });
        void refreshSession().catch(() => null);
        return `Rolled back to version ${version}`;
      },
    },
    "wide",
  );
}

/** What a version has changed. Of the oldest, all fields that are set. */
function Changed({ path, version, isOldest }: { path: string; version: ObjectVersion; isOldest: boolean }) {
  const load = async (): Promise<FieldChange[]> => {
    if (!isOldest) return (await read<HistoryDiff>(`sys/history/diff/${path}`, { to: version.version })).changes;
    const { data } = await read<ObjectVersion & { data: JsonObject }>(`sys/history/versions/${path}`, { version: version.version });
    return Object.entries(data).flatMap(([field, to]) => ((Array.isArray(to) ? to.length : to) ? [{ field, from: null, to }] : []));
  };
  return (
    <Card title={isOldest ? `Version ${version.version}` : `What version ${version.version} changed`}>
      <div class="stack padded">
        <Await of={useLoad([path, version, isOldest], load, { once: true })}>{(changes) => <Differences changes={changes} />}</Await>
      </div>
    </Card>
  );
}

function Written({ by: { time, by } }: { by: ObjectAuthorship }) {
  if (!time) return <span class="muted">time and author unknown</span>;
  return (
    <>
      <Time at={time} /> by <Author of={by ?? ""} />
    </>
  );
}

function List({ path, found: { type, deleted, versions }, chosen }: { path: string; found: ObjectHistory; chosen: string | null }) {
  const route = `sys/history/rollback/${path}`;
  const may = useRights(route, path);
  const newest = versions.at(-1);
  const shown = versions.find(({ version }) => String(version) === chosen) ?? newest;
  const number = (row: ObjectVersion) => (
    <>
      <a href={link(`history/${path}`, { version: row.version })} aria-current={row === shown ? "true" : undefined}>
        Version {row.version}
        {row.last_version > row.version && `–${row.last_version}`}
      </a>{" "}
      {row === newest && !deleted && <Badge tone="good">current</Badge>}{" "}
      {["rollback", "restore"].includes(row.operation) && <Badge>{row.operation}</Badge>}
      {row.changed.length > 0 && <small>{row.changed.join(", ")}</small>}
    </>
  );
  const rollBack = (row: ObjectVersion) =>
    row !== newest && (
      <Button label={`Roll back to version ${row.version}`} onClick={() => askToRollBack(path, row.version)}>
        Roll back
      </Button>
    );
  return (
    <>
      {deleted && (
        <Notice tone="warn">
          This {type} was deleted <Written by={deleted} />. It is in <a href={link("trash")}>the trash</a>.
        </Notice>
      )}
      <div class="split even">
        <Card title={`Versions of this ${type}`}>
          <Table
            rows={versions.toReversed()}
            keyOf={(row) => String(row.version)}
            columns={[
              ["Version", number],
              ["Written", (row) => <Written by={row} />],
              !deleted && may(route, "update") && may(path, "update") && [ACTIONS, rollBack],
            ]}
          />
        </Card>
        {shown && <Changed path={path} version={shown} isOldest={shown === versions[0]} />}
      </div>
    </>
  );
}

export function History({ path, query }: { path: string; query: URLSearchParams }) {
  const loaded = useLoad(path, () => read<ObjectHistory>(`sys/history/versions/${path}`).catch(unless(null, "missing")), POLLED);
  const none = (
    <Card>
      <Empty icon="clock" title="No history">
        Nothing was written at this path, or it was permanently deleted.
      </Empty>
    </Card>
  );
  return (
    <Page title={path} above={[{ name: "History", href: link("history") }]}>
      <Await of={loaded}>{(found) => (found ? <List path={path} found={found} chosen={query.get("version")} /> : none)}</Await>
    </Page>
  );
}

/** For the objects that no list of the console has. */
export function FindHistory() {
  const hint = "The API path of a policy, role, group, connection or other configuration.";
  return (
    <Page title="History">
      <Card>
        <Form
          inputs={{ path: { label: "Path", placeholder: "pki/roles/default", hint } }}
          verb="Show its versions"
          submit={({ path }) => go(link(`history/${path.trim().replace(/^\/+|\/+$/g, "")}`))}
        />
      </Card>
    </Page>
  );
}
