//! Leases with their users and holders, and the revocations and rotations that fail.

import type { FailingResponse, FailingWork, FoundLease, FoundLeases } from "../lib/api-types.ts";
import { list, posting, read, write } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { findPlace, parentOf, secretLink } from "../lib/kv.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { ifAllowed } from "../lib/rights.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Button, Card, Empty, Menu, Notice, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { succeed } from "../ui/dialog.tsx";
import { PagedTable, type PageRequest, usePages } from "../ui/paged.tsx";
import { review } from "../ui/reviewed.tsx";
import { ACTIONS, type Column, Table } from "../ui/table.tsx";

const folderLink = (prefix: string) => link("credentials/leases", { prefix });

const SEARCH = "sys/leases/search";

function Actions({ lease: { lease_id, username, holder, renewable } }: { lease: FoundLease }) {
  const renew = async () => {
    await write("sys/leases/renew", { lease_id });
    succeed("Renewed the lease");
  };
  const what = username ? `The user ${username}` : `The credential of ${lease_id}`;
  const revoke = () =>
    confirmThen(
      "Revoke this lease",
      `${what} stops working.${holder && ` It is held by ${holder}.`}`,
      "Revoke",
      posting("sys/leases/revoke", { lease_id, sync: true }),
      "Revoked the lease",
    );
  return (
    <Menu
      label={`Actions for ${username ?? lease_id}`}
      items={[
        renewable && me().may("sys/leases/renew", "update") && { name: "Renew", run: renew },
        me().may("sys/leases/revoke", "update") && { name: "Revoke…", isDanger: true, run: revoke },
      ]}
    />
  );
}

function Term({ lease: { revoking, error, expire_time, issue_time } }: { lease: FoundLease }) {
  if (revoking)
    return (
      <>
        <Badge tone={error ? "bad" : "warn"}>{error ? "revocation fails" : "being revoked"}</Badge>
        {error && <small>{error}</small>}
      </>
    );
  return (
    <>
      expires <Time at={expire_time} otherwise="never" />
      <small>
        issued <Time at={issue_time} />
      </small>
    </>
  );
}

const COLUMNS: Column<FoundLease>[] = [
  [
    "Lease",
    ({ username, lease_id }) => (
      <>
        {username}
        <small>
          <code>{lease_id}</code>
        </small>
      </>
    ),
  ],
  ["Holder", ({ holder }) => holder || <span class="muted">not recorded</span>],
  ["Term", (lease) => <Term lease={lease} />],
  [ACTIONS, (lease) => <Actions lease={lease} />],
];

function revokeAll(prefix: string, path: string): void {
  review(`Revoke all below ${prefix}`, {
    dryRun: async () => {
      const { total } = await read<FoundLeases>(SEARCH, { prefix, limit: 1 });
      return { total, obstacle: total === 0 && "There is no lease to revoke." };
    },
    children: ({ total }) => <p>The credentials of {counted(total, "lease")} stop working, whatever the search shows.</p>,
    verb: "Revoke all",
    isDanger: true,
    submit: () => write(path).then(() => "The leases are being revoked"),
  });
}

function Folders({ prefix }: { prefix: string }) {
  const path = `sys/leases/lookup/${prefix}`;
  const load = async () => (await ifAllowed(path, "sudo", () => list(path)))?.filter((name) => name.endsWith("/")) ?? [];
  const button = (name: string) => (
    <Button key={name} icon="folder" href={folderLink(prefix + name)}>
      {name}
    </Button>
  );
  return (
    <Await of={useLoad(prefix, load)}>
      {(names) =>
        names.length > 0 && (
          <div class="toolbar">
            <div class="actions">{names.map(button)}</div>
          </div>
        )
      }
    </Await>
  );
}

export function Leases({ query }: { query: URLSearchParams }) {
  const prefix = query.get("prefix") ?? "";
  const load = async (page: PageRequest) => {
    const { leases, ...position } = await read<FoundLeases>(SEARCH, { prefix, ...page });
    return { rows: leases, ...position };
  };
  const pages = usePages(prefix, load, POLLED);
  const all = `sys/leases/revoke-prefix/${prefix.replace(/\/$/, "")}`;
  const may = useRights(all);
  const actions = prefix && (
    <>
      <Button href={folderLink(parentOf(prefix))}>Up</Button>
      {may(all, "sudo") && !!dataOf(pages.loaded)?.total && <Button onClick={() => revokeAll(prefix, all)}>Revoke all</Button>}
    </>
  );
  return (
    <Card title={prefix ? `Leases below ${prefix}` : "Leases of secrets"} actions={actions}>
      <Folders prefix={prefix} />
      <PagedTable
        of={pages}
        search="Search by user, holder or ID"
        keyOf={(lease) => lease.lease_id}
        columns={COLUMNS}
        empty={
          <Empty icon="clock" title="No leases">
            Each database user has a lease, until it expires or is revoked. The leases of logins are in the folder auth/.
          </Empty>
        }
      />
    </Card>
  );
}

function linkOf({ work, path }: FailingWork): string {
  if (work === "revocation") return folderLink(parentOf(path));
  const place = findPlace(path);
  return place ? secretLink(place.mount + place.name.replace(/^rotation\//, ""), { tab: "rotation" }) : link("credentials/databases");
}

export function Failing() {
  const loaded = useLoad("failing", () => read<FailingResponse>("sys/failing"), POLLED);
  return (
    <Card title="Failing rotations and revocations">
      <Await of={loaded}>
        {({ failing, revocations, rotations, passwords }) => (
          <>
            {revocations + rotations + passwords > failing.length && (
              <Notice>These are the oldest of {counted(revocations + rotations + passwords, "failure")}.</Notice>
            )}
            <Table
              rows={failing}
              textOf={(row) => row.path}
              empty={
                <Empty icon="check" title="Nothing is failing">
                  Rotations and revocations are listed here while a database or a webhook refuses them.
                </Empty>
              }
              columns={[
                ["What", (row) => <a href={linkOf(row)}>{row.path}</a>],
                [
                  "Work",
                  (row) => (
                    <>
                      <Badge tone="bad">{row.work}</Badge>
                      {row.error && <small>{row.error}</small>}
                    </>
                  ),
                ],
                ["First failed", (row) => <Time at={row.since} />],
              ]}
            />
          </>
        )}
      </Await>
    </Card>
  );
}
