//! Searches in the audit files of all nodes. An answer says what it covers, since each node has only its own part.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { refuseToken } from "../access/pasted.ts";
import type { AuditQueryResponse, AuditRequestRow } from "../lib/api-types.ts";
import { type Answer, call } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { Await, Badge, Button, Card, Choice, Empty, Notice, Time, Warnings } from "../ui/basics.tsx";
import { optionsOf } from "../ui/form.tsx";
import { Pager, usePages } from "../ui/paged.tsx";
import { Question } from "../ui/question.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { byCaller, type Caller } from "./callers.ts";

type Found = Answer<AuditQueryResponse>;
/** `hours` is "0" for the whole log. */
type Asked = { path: string; by: string; hours: string; kind: string };

const VIEWS = ["Each request", "By reader or writer"] as const;
const SUMMARY_ROWS_MAX = 50_000;
/** Each page of a summary costs every node a search of its files. */
const SUMMARY_PAGES_MAX = 10;
const KINDS = ["Reads of values", "Writes", "Refused", "All"] as const;
const PERIODS: [string, string][] = [
  ["1", "1 hour"],
  ["24", "1 day"],
  ["168", "7 days"],
  ["0", "the whole log"],
];

function search({ path, by, hours, kind }: Asked, now: number, more: object): Promise<Found> {
  const since = Number(hours) ? new Date(now - Number(hours) * 3_600_000).toISOString() : undefined;
  const only = { "Reads of values": { reads: true }, Writes: { operation: "write" }, Refused: { refused: true } }[kind];
  const body = { paths: [path.trim() ? path : "*"], by: by.trim() || undefined, since, ...only, ...more };
  return call("POST", "sys/audit-query", { body, asks: true });
}

/** Shows rows with what the search has covered. An unknown name is said to be so, and is not shown as somebody who did nothing. */
function Covered({ found: { data, warnings }, by, children }: { found: Found; by: string; children: ComponentChildren }) {
  const searched = data.nodes.map(({ name, from }) => `${name}${from ? ` (back to ${new Date(from).toLocaleString()})` : ""}`);
  return (
    <>
      <Warnings texts={[...(warnings ?? []), ...data.lacking.map(({ name, reason }) => `Not searched in full: ${name}: ${reason}`)]} />
      {data.by_known === false ? (
        <Notice tone="warn">Neither the cluster nor a searched log knows the name “{by.trim()}”. Check its spelling.</Notice>
      ) : (
        children
      )}
      {searched.length > 0 && <p class="padded muted">Searched the logs of {searched.join(", ")}.</p>}
    </>
  );
}

const NO_MATCH = <Empty icon="search" title="No request matches" />;
const callerName = ({ who, owner }: Pick<Caller, "who" | "owner">) => (who || "no token") + (owner ? ` (${owner})` : "");

const REQUEST_COLUMNS: Column<AuditRequestRow>[] = [
  [
    "When",
    (row) => (
      <>
        <Time at={row.time} />
        <small>
          {new Date(row.time).toLocaleString()}, at {row.node}
        </small>
      </>
    ),
  ],
  [
    "Who",
    (row) => (
      <>
        {callerName(row)}
        <small>{row.from}</small>
      </>
    ),
  ],
  [
    "Request",
    (row) => (
      <>
        {row.operation}
        {row.version && `, version ${row.version}`}
        <small>
          <code>{row.path}</code>
        </small>
      </>
    ),
  ],
  ["Result", (row) => <Badge tone={row.result === "done" ? "good" : "bad"}>{row.result}</Badge>],
];

function Requests({ asked, now }: { asked: Asked; now: number }) {
  const pages = usePages(
    [asked, now],
    async ({ after, limit }) => {
      const found = await search(asked, now, { after, limit });
      return { found, rows: found.data.requests?.toReversed() ?? [], next: found.data.next };
    },
    { once: true },
  );
  return (
    <>
      <Await of={pages.loaded}>
        {({ found, rows }) => (
          <Covered found={found} by={asked.by}>
            <Table rows={rows} empty={NO_MATCH} columns={REQUEST_COLUMNS} />
          </Covered>
        )}
      </Await>
      <Pager of={pages} />
    </>
  );
}

/** Joins the pages of a summary. They are in the order of the paths, so a caller's sum needs all of them. */
async function summarize(asked: Asked, now: number): Promise<Found> {
  const page = (after?: string) => search(asked, now, { summary: true, limit: SUMMARY_ROWS_MAX, after });
  let found = await page();
  for (let pages = 1; found.data.next && pages < SUMMARY_PAGES_MAX; pages++) {
    const { summary = [], lacking } = found.data;
    found = await page(found.data.next);
    found.data.summary = summary.concat(found.data.summary ?? []);
    found.data.lacking = [...new Map([...lacking, ...found.data.lacking].map((one) => [JSON.stringify(one), one])).values()];
  }
  return found;
}

function Callers({ asked, now }: { asked: Asked; now: number }) {
  const loaded = useLoad([asked, now], () => summarize(asked, now), { once: true });
  const name = (caller: Caller) =>
    caller.who ? (
      <a href={link("cluster/audit", { ...asked, by: caller.entity_id ?? caller.who })}>{callerName(caller)}</a>
    ) : (
      callerName(caller)
    );
  return (
    <Await of={loaded}>
      {(found) => (
        <Covered found={found} by={asked.by}>
          {found.data.truncated && <Notice tone="warn">This summary is incomplete. Choose a folder, or a shorter time range.</Notice>}
          <Table
            rows={byCaller(found.data.summary ?? [])}
            textOf={callerName}
            empty={NO_MATCH}
            columns={[
              ["Who", name],
              ["Requests", ({ count }) => count.toLocaleString("en")],
              ["Of", ({ paths }) => (paths.size === 1 ? <code>{[...paths]}</code> : counted(paths.size, "path"))],
              ["First", ({ first }) => <Time at={first} />],
              ["Last", ({ last }) => <Time at={last} />],
            ]}
          />
        </Covered>
      )}
    </Await>
  );
}

function Results({ asked }: { asked: Asked }) {
  const [view, setView] = useState<(typeof VIEWS)[number]>("Each request");
  // All pages count their time range from the same moment.
  const [now, setNow] = useState(Date.now);
  const actions = (
    <>
      <Choice label="View" options={VIEWS} value={view} onChange={setView} />
      <Button onClick={() => setNow(Date.now())}>Search again</Button>
    </>
  );
  return (
    <Card title="Requests" actions={actions}>
      {view === "Each request" ? <Requests asked={asked} now={now} /> : <Callers asked={asked} now={now} />}
    </Card>
  );
}

/** Who has read or changed one secret, and when. */
export function Activity({ path }: { path: string }) {
  const [kind, setKind] = useState<(typeof KINDS)[number]>("Reads of values");
  return (
    <>
      <Choice label="Requests" options={KINDS} value={kind} onChange={setKind} />
      <Results asked={{ path, kind, by: "", hours: "0" }} />
    </>
  );
}

export function Audit({ query }: { query: URLSearchParams }) {
  const asked = {
    path: query.get("path") ?? "",
    by: query.get("by") ?? "",
    hours: query.get("hours") ?? "24",
    kind: query.get("kind") ?? "All",
  };
  const inputs = {
    path: { label: "Path", value: asked.path, optional: true, placeholder: "secret/shop/" },
    by: { label: "Person or role", value: asked.by, optional: true, placeholder: "anybody" },
    kind: { label: "Requests", value: asked.kind, options: optionsOf([...KINDS]) },
    hours: { label: "Time range", value: asked.hours, options: PERIODS },
  };
  const ask = (values: Asked) => {
    refuseToken(values.by);
    go(link("cluster/audit", values));
  };
  return (
    <Question inputs={inputs} verb="Search" ask={ask}>
      {query.size > 0 ? (
        <Results asked={asked} />
      ) : (
        <Card>
          <Empty icon="search" title="Who did what, and when?">
            Each node searches its audit files. A path that ends in a slash matches everything in that folder.
          </Empty>
        </Card>
      )}
    </Question>
  );
}
