//! Searches in the audit files of all nodes. An answer says what it covers, since each node has only its own part.

import { useState } from "preact/hooks";
import type { AuditQueryResponse } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import type { With } from "../lib/derived.ts";
import { counted } from "../lib/format.ts";
import { isObject, plain } from "../lib/json.ts";
import { useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { Await, Badge, Button, Card, Choice, Empty, Time, Warnings } from "../ui/basics.tsx";
import { Form, optionsOf } from "../ui/form.tsx";
import { Table } from "../ui/table.tsx";

type Found = With<AuditQueryResponse, "requests">;
type Question = { path: string; by?: string; hours?: number; kind: string };

const KINDS = ["Reads of values", "Writes", "Refused", "All"] as const;
const PERIODS: [string, string][] = [
  ["1", "1 hour"],
  ["24", "1 day"],
  ["168", "7 days"],
  ["0", "the whole log"],
];

function search({ path, by, hours, kind }: Question) {
  const since = hours ? new Date(Date.now() - hours * 3_600_000).toISOString() : undefined;
  const only = { "Reads of values": { reads: true }, Writes: { operation: "write" }, Refused: { refused: true } }[kind];
  return call<Found>("POST", "sys/audit-query", { body: { paths: [path], by: by || undefined, since, ...only } });
}

function Requests({ question }: { question: Question }) {
  const loaded = useLoad(question, () => search(question), { once: true });
  return (
    <Await of={loaded}>
      {({ data: { requests, nodes, lacking, truncated }, warnings }) => (
        <>
          <Warnings
            texts={
              warnings?.length
                ? warnings
                : lacking.map((one) => `Not searched: ${isObject(one) ? Object.values(one).join(": ") : plain(one)}`)
            }
          />
          <Card
            title={`${truncated ? "The newest " : ""}${counted(requests.length, "request")}`}
            actions={<Button onClick={loaded.reload}>Search again</Button>}
          >
            <Table
              rows={requests.toSorted((one, other) => Date.parse(other.time) - Date.parse(one.time))}
              empty={
                <Empty icon="search" title="No request matches">
                  Only the logs of file audit devices are searched.
                </Empty>
              }
              columns={[
                [
                  "When",
                  (row) => (
                    <>
                      <Time at={row.time} />
                      <small>at {row.node}</small>
                    </>
                  ),
                ],
                [
                  "Who",
                  (row) => (
                    <>
                      {row.who || "no token"}
                      {row.owner && ` (${row.owner})`}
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
              ]}
            />
          </Card>
          {nodes.length > 0 && (
            <p class="muted">
              Searched the logs of{" "}
              {nodes.map(({ name, from }) => `${name}${from ? ` (back to ${new Date(from).toLocaleString()})` : ""}`).join(", ")}.
            </p>
          )}
        </>
      )}
    </Await>
  );
}

/** Who has read or changed one secret, and when. */
export function Activity({ path }: { path: string }) {
  const [kind, setKind] = useState<(typeof KINDS)[number]>("Reads of values");
  return (
    <>
      <Choice label="Requests" options={KINDS} value={kind} onChange={setKind} />
      <Requests question={{ path, kind }} />
    </>
  );
}

export function Audit({ query }: { query: URLSearchParams }) {
  const [path, by, hours, kind] = [query.get("path") ?? "", query.get("by") ?? "", query.get("hours") ?? "24", query.get("kind") ?? "All"];
  const inputs = {
    path: { label: "Path", value: path, optional: true, placeholder: "secret/shop/" },
    by: { label: "Person or role", value: by, optional: true, placeholder: "anybody" },
    kind: { label: "Requests", value: kind, options: optionsOf([...KINDS]) },
    hours: { label: "Time range", value: hours, options: PERIODS },
  };
  return (
    <>
      <Form isRow inputs={inputs} verb="Search" submit={(values) => go(link("cluster/audit", values))} />
      {query.size > 0 ? (
        <Requests question={{ path: path || "*", by, hours: Number(hours), kind }} />
      ) : (
        <Card>
          <Empty icon="search" title="Who did what, and when?">
            Each node searches its audit files. A path that ends in a slash matches everything in that folder.
          </Empty>
        </Card>
      )}
    </>
  );
}
