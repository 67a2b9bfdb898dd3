//! Users of databases and message brokers: new ones with a lease, and static roles whose passwords are rotated.

import type { CredentialsDynamicUser, DatabaseRoleResponse, DatabaseStaticAccount, DatabaseStaticRoleResponse } from "../lib/api-types.ts";
import { call, read, write } from "../lib/api.ts";
import { duration } from "../lib/format.ts";
import { plain } from "../lib/json.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { listIfAllowed } from "../lib/rights.ts";
import { go, link } from "../lib/router.ts";
import { me, type Mount } from "../lib/session.ts";
import { RotationState } from "../secrets/rotation.tsx";
import { Await, Badge, Button, Card, Copyable, Empty, Facts, Menu, Notice, Time } from "../ui/basics.tsx";
import { confirmThen, Outcome, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { RowDetails } from "./details.tsx";
import { mountsOf, namesIn } from "./engines.ts";

type Role = { mount: string; name: string; isStatic: boolean };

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

function State({ role: { mount, name, isStatic }, rowCount }: { role: Role; rowCount: number }) {
  const row = { rowCount, name, path: `${mount}${isStatic ? "static-roles" : "roles"}/${name}` };
  if (!isStatic)
    return (
      <>
        A new user each time{" "}
        <RowDetails<DatabaseRoleResponse> {...row}>
          {(role) => !!role?.default_ttl && <small>for {duration(role.default_ttl)}</small>}
        </RowDetails>
      </>
    );
  return (
    <>
      One rotated password{" "}
      <RowDetails<DatabaseStaticRoleResponse> {...row} refresh={POLLED}>
        {(role) => (
          <>
            {role?.failure && <Badge tone="bad">failing</Badge>}
            {role?.next_rotation && (
              <small>
                next <Time at={role.next_rotation} />
              </small>
            )}
          </>
        )}
      </RowDetails>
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
    confirmThen(
      `Rotate ${name}`,
      "The user gets a new password now.",
      "Rotate",
      () => write(at("rotate-role")),
      "The rotation has started",
    );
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

function Roles({ mount: engine }: { mount: Mount }) {
  const { path: mount, type } = engine;
  const load = async (): Promise<Role[]> => {
    const [dynamic, rotated] = await Promise.all([
      namesIn(mount, "roles", "creds"),
      type === "database" ? namesIn(mount, "static-roles", "static-creds") : [],
    ]);
    return [...dynamic.map((name) => ({ mount, name, isStatic: false })), ...rotated.map((name) => ({ mount, name, isStatic: true }))];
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
              ["Gives", (role) => <State role={role} rowCount={roles.length} />],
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
