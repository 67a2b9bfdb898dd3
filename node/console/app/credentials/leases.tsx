//! Leases by their paths, and the revocations and rotations that keep failing.

import type { FailingResponse, FailingWork, LeaseInfo } from "../lib/api-types.ts";
import { list, read, write } from "../lib/api.ts";
import { dataOf } from "../lib/knowledge.ts";
import { findPlace, parentOf, secretLink } from "../lib/kv.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Button, Card, Empty, Menu, Time } from "../ui/basics.tsx";
import { confirmThen, succeed } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";

const folderLink = (prefix: string) => link("credentials/leases", { prefix });

function Term({ id }: { id: string }) {
  const data = dataOf(useLoad(id, () => write<LeaseInfo>("sys/leases/lookup", { lease_id: id })));
  return data ? (
    <>
      expires <Time at={data.expire_time} otherwise="never" />
      <small>
        issued <Time at={data.issue_time} />
      </small>
    </>
  ) : null;
}

function Actions({ id }: { id: string }) {
  const renew = async () => {
    await write("sys/leases/renew", { lease_id: id });
    succeed("Renewed the lease");
  };
  const revoke = () =>
    confirmThen(
      "Revoke this lease",
      `The credentials of ${id} stop working.`,
      "Revoke",
      () => write("sys/leases/revoke", { lease_id: id, sync: true }),
      "Revoked the lease",
    );
  return (
    <Menu
      label={`Actions for ${id}`}
      items={[
        !id.startsWith("auth/") && me().may("sys/leases/renew", "update") && { name: "Renew", run: renew },
        me().may("sys/leases/revoke", "update") && { name: "Revoke…", isDanger: true, run: revoke },
      ]}
    />
  );
}

export function Leases({ query }: { query: URLSearchParams }) {
  const prefix = query.get("prefix") ?? "";
  const loaded = useLoad(prefix, () => list(`sys/leases/lookup/${prefix}`), POLLED);
  const all = `sys/leases/revoke-prefix/${prefix.replace(/\/$/, "")}`;
  const may = useRights(all);
  const revokeAll = () =>
    confirmThen(
      `Revoke all below ${prefix}`,
      "The credentials of all these leases stop working.",
      "Revoke all",
      () => write(all),
      "The leases are being revoked",
    );
  const actions = prefix && (
    <>
      <Button href={folderLink(parentOf(prefix))}>Up</Button>
      {may(all, "sudo") && !!dataOf(loaded)?.length && <Button onClick={revokeAll}>Revoke all</Button>}
    </>
  );
  const hasLeases = !!dataOf(loaded)?.some((name) => !name.endsWith("/"));
  return (
    <Card title={prefix ? `Leases below ${prefix}` : "Leases"} actions={actions}>
      <Await of={loaded}>
        {(names) => (
          <Table
            rows={names}
            keyOf={(name) => prefix + name}
            textOf={(name) => name}
            empty={
              <Empty icon="clock" title="No leases">
                Each login and each database user has a lease, until it expires or is revoked.
              </Empty>
            }
            columns={[
              ["Name", (name) => (name.endsWith("/") ? <a href={folderLink(prefix + name)}>{name}</a> : <code>{name}</code>)],
              hasLeases && ["Term", (name) => !name.endsWith("/") && <Term id={prefix + name} />],
              hasLeases && [ACTIONS, (name) => !name.endsWith("/") && <Actions id={prefix + name} />],
            ]}
          />
        )}
      </Await>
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
        {({ failing }) => (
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
              ["Work", (row) => <Badge tone="bad">{row.work}</Badge>],
              ["First failed", (row) => <Time at={row.since} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
