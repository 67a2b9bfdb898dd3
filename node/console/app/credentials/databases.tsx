//! Users of databases and message brokers: new ones with a lease, and static roles whose passwords are rotated.

import type { CredentialsDynamicUser, DatabaseRoleResponse, DatabaseStaticAccount, DatabaseStaticRoleResponse } from "../lib/api-types.ts";
import { call, posting, read } from "../lib/api.ts";
import { duration } from "../lib/format.ts";
import { plain } from "../lib/json.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { listIfAllowed } from "../lib/rights.ts";
import { go, link } from "../lib/router.ts";
import { me, type Mount } from "../lib/session.ts";
import { RotationState } from "../secrets/rotation.tsx";
import { Await, Badge, Button, Card, Copyable, Empty, Facts, Menu, Notice, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { Outcome, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Item, itemsIn, mountsOf, namesIn } from "./engines.ts";

type Summary = Partial<Pick<DatabaseRoleResponse, "default_ttl"> & Pick<DatabaseStaticRoleResponse, "next_rotation" | "failure">>;
type Role = Item<Summary> & { mount: string; isStatic: boolean };

const CREDENTIALS = ["username", "password", "rsa_private_key", "private_key", "client_certificate"] as const;

async function fetchUser(path: string, name: string): Promise<void> {
  const { data, lease_id: lease, lease_duration: seconds } = await call<CredentialsDynamicUser | DatabaseStaticAccount>("GET", path);
  const parts = CREDENTIALS.filter((field) => data[field]);
  const content = (
    <Outcome>
      <Facts
        of={parts.map((field) => [
          field,
          <Copyable
            key={field}
            name={field}
            secret={field !== "username"}
            once={!!lease && field !== "username"}
            text={plain(data[field] ?? "")}
          />,
        ])}
      />
      {lease && (
        <Notice>
          This user is yours alone, and its password is shown only now. It is dropped in {duration(seconds)}, or when your token expires or
          is revoked, as by logging out.
        </Notice>
      )}
    </Outcome>
  );
  show(`Credentials of ${name}`, content);
}

function State({ role: { isStatic, summary } }: { role: Role }) {
  return (
    <>
      {isStatic ? "One rotated password" : "A new user each time"} {summary?.failure && <Badge tone="bad">failing</Badge>}
      {!!summary?.default_ttl && <small>for {duration(summary.default_ttl)}</small>}
      {summary?.next_rotation && (
        <small>
          next <Time at={summary.next_rotation} />
        </small>
      )}
    </>
  );
}

function Actions({ role: { mount, name, isStatic } }: { role: Role }) {
  const at = (endpoint: string) => `${mount}${endpoint}/${name}`;
  const credentials = at(isStatic ? "static-creds" : "creds");
  const own = at(isStatic ? "static-roles" : "roles");
  const may = useRights(`sys/history/versions/${own}`, credentials, at("rotate-role"), at("static-roles"));
  const showRotation = async () => {
    const rotation = await read<DatabaseStaticRoleResponse>(at("static-roles"));
    const rotations = rotation.rotations?.map((time) => ({ time }));
    show(
      `Rotation of ${name}`,
      <Outcome>
        <RotationState rotation={{ ...rotation, rotations }} newest={rotation.version} />
      </Outcome>,
      "wide",
    );
  };
  const rotate = () =>
    confirmThen(`Rotate ${name}`, "The user gets a new password now.", "Rotate", posting(at("rotate-role")), "The rotation has started");
  const verb = isStatic ? "Get the password" : "Get a user";
  return (
    <>
      {may(credentials, "read") && (
        <Button label={`${verb} of ${name}`} onClick={() => fetchUser(credentials, name)}>
          {verb}
        </Button>
      )}
      <Menu
        label={`More for ${name}`}
        items={[
          isStatic && may(at("static-roles"), "read") && { name: "Rotation and consumers", run: showRotation },
          isStatic && may(at("rotate-role"), "update") && { name: "Rotate now…", run: rotate },
          may(`sys/history/versions/${own}`, "read") && { name: "History", run: () => go(link(`history/${own}`)) },
        ]}
      />
    </>
  );
}

function Connections({ mount: { path, type } }: { mount: Mount }) {
  const load = async () => (type === "database" ? listIfAllowed(`${path}config`) : ["connection"]);
  const item = (name: string) => ({ name: `History of config/${name}`, run: () => go(link(`history/${path}config/${name}`)) });
  return (
    <Await inline of={useLoad(path, load, POLLED)}>
      {(names) => <Menu label={`Connections of ${path}`} items={names?.map(item) ?? []} />}
    </Await>
  );
}

const withoutSummaries = (names: string[]): Item<Summary>[] => names.map((name) => ({ name, summary: null }));

function Roles({ mount: engine }: { mount: Mount }) {
  const { path: mount, type } = engine;
  const load = async (): Promise<Role[]> => {
    const [dynamic, rotated] = await Promise.all([
      // A broker's roles have no lifetime of their own.
      type === "database" ? itemsIn<Summary>(mount, "roles", "creds") : namesIn(mount, "roles", "creds").then(withoutSummaries),
      type === "database" ? itemsIn<Summary>(mount, "static-roles", "static-creds") : [],
    ]);
    return [
      ...dynamic.map((item) => ({ ...item, mount, isStatic: false })),
      ...rotated.map((item) => ({ ...item, mount, isStatic: true })),
    ];
  };
  return (
    <Card title={mount} actions={me().may("sys/history/versions/*", "read") && <Connections mount={engine} />}>
      <Await of={useLoad(mount, load, POLLED)}>
        {(roles) => (
          <Table
            rows={roles}
            keyOf={(role) => `${role.isStatic} ${role.name}`}
            textOf={(role) => role.name}
            empty={
              <Empty icon="database" title="No roles that you may list">
                An operator connects a database, and defines the permissions of its users in a role.
              </Empty>
            }
            columns={[
              ["Role", (role) => role.name],
              ["Gives", (role) => <State role={role} />],
              [ACTIONS, (role) => <Actions role={role} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}

export function Databases() {
  const mounts = mountsOf("database", "rabbitmq");
  if (mounts.length > 0)
    return (
      <>
        {mounts.map((mount) => (
          <Roles key={mount.path} mount={mount} />
        ))}
      </>
    );
  return (
    <Card>
      <Empty icon="database" title="No database is connected" action={<Copyable name="command" text="conclave secrets enable database" />}>
        With dynamic credentials, each person and service gets their own database user, which expires.
      </Empty>
    </Card>
  );
}
