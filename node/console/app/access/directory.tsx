//! The lists of people, roles and groups. Each name leads to what it reaches.

import { HistoryButton } from "../history/history.tsx";
import type { IdentityListedEntity, IdentityListedGroup } from "../lib/api-types.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { listIfAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Button, Card, Empty } from "../ui/basics.tsx";
import { Enable } from "../ui/mounts.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { Edit, newGroup, newRole, newUser } from "./edit.tsx";
import { described, withPolicies } from "./listed.ts";
import { isOwnLogin, Offboard } from "./offboard.tsx";
import { Policies, ReachLink } from "./principals.tsx";

/** `path` is where its policies can be read. */
type Entry = { name: string; at: string; path: string };

/** The folders with the policies of the users and groups of another system. */
const MAPPED: Record<string, { users: string; groups: string }> = {
  ldap: { users: "users", groups: "groups" },
  github: { users: "map/users", groups: "map/teams" },
};
const ROLE_LISTS: Record<string, string> = { token: "roles", cert: "certs" };
/** The aliases at these are services, which stand among the roles. */
const OF_SERVICES = ["approle", "kubernetes", "aws", "cert", "token"];

const mountsOf = (type: string) =>
  me()
    .logins.filter((mount) => mount.type === type)
    .map((mount) => `auth/${mount.path}`);

async function entriesAt(at: string, below: string): Promise<Entry[]> {
  return ((await listIfAllowed(at + below)) ?? []).map((name) => ({ name, at, path: `${at}${below}/${name}` }));
}

async function mapped(kind: "users" | "groups"): Promise<Entry[]> {
  const lists = me().logins.map(async ({ path, type }) => (MAPPED[type] ? entriesAt(`auth/${path}`, MAPPED[type][kind]) : []));
  return (await Promise.all(lists)).flat();
}

export async function people(): Promise<Entry[]> {
  const users = (await Promise.all([...mountsOf("userpass").map((at) => entriesAt(at, "users")), mapped("users")])).flat();
  const others = (await described<IdentityListedEntity>("identity/entity/id")).flatMap(([id, { name, aliases }]) => {
    const path = `identity/entity/id/${id}`;
    if (!aliases?.length) return [{ name, at: "", path }];
    const isListed = (alias: { name: string; mount_path: string }) =>
      users.some((user) => user.name.toLowerCase() === alias.name.toLowerCase() && user.at === alias.mount_path);
    return aliases
      .filter((alias) => !OF_SERVICES.includes(alias.mount_type) && !isListed(alias))
      .map((alias) => ({ name: alias.name, at: alias.mount_path, path }));
  });
  return [...users, ...others].toSorted((one, other) => one.name.localeCompare(other.name));
}

const ownPolicies = ({ policies }: { policies: string[] | undefined }) =>
  policies ? <Policies names={policies} /> : <span class="muted">not shown</span>;

const NEW = {
  userpass: { folder: "users", name: "New user", enable: "Enable passwords", open: newUser },
  approle: { folder: "role", name: "New role", enable: "Enable AppRole", open: newRole },
};

function New({ type }: { type: keyof typeof NEW }) {
  const [mounts, { folder, name, enable, open }] = [mountsOf(type), NEW[type]];
  const may = useRights(...mounts.map((at) => `${at}${folder}/*`));
  const allowed = mounts.filter((at) => may(`${at}${folder}/*`, "create"));
  if (mounts.length === 0) return <Enable table="auth" type={type} path={type} name={enable} />;
  return allowed.length > 0 ? (
    <Button icon="plus" onClick={() => open(allowed)}>
      {name}
    </Button>
  ) : null;
}

const actionsOf = ({ path, name }: { path: string; name: string }) => (
  <>
    <HistoryButton path={path} name={name} />
    <Edit path={path} name={name} />
  </>
);

export function People() {
  const loaded = useLoad(["people", mountsOf("userpass")], async () => withPolicies(await people()), POLLED);
  return (
    <Card title="People" actions={<New type="userpass" />}>
      <Await of={loaded}>
        {(rows) => (
          <Table
            rows={rows}
            keyOf={(row) => row.at + row.name}
            textOf={(row) => row.name}
            empty={
              <Empty icon="people" title="Nobody yet">
                This list shows users with a password, and everybody who has logged in by LDAP, OIDC or GitHub.
              </Empty>
            }
            columns={[
              [
                "Name",
                (row) => (
                  <>
                    <ReachLink name={row.name} /> {isOwnLogin(row.name, row.at) && <Badge>you</Badge>}
                  </>
                ),
              ],
              ["Logs in at", (row) => row.at || <span class="muted">no login yet</span>],
              ["Own policies", ownPolicies],
              [
                ACTIONS,
                (row) => (
                  <>
                    {me().may("identity/offboard/*", "sudo") && !isOwnLogin(row.name, row.at) && (
                      <Offboard name={row.name} mount={row.at} />
                    )}
                    <Edit path={row.path} name={row.name} />
                  </>
                ),
              ],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}

export function Roles() {
  const mounts = me().logins.filter((mount) => mount.type !== "userpass" && !MAPPED[mount.type]);
  const load = async () =>
    (await Promise.all(mounts.map(({ path, type }) => entriesAt(`auth/${path}`, ROLE_LISTS[type] ?? "role")))).flat();
  return (
    <Card title="Roles" actions={<New type="approle" />}>
      <Await of={useLoad("roles", async () => withPolicies(await load()), POLLED)}>
        {(rows) => (
          <Table
            rows={rows}
            keyOf={(row) => row.path}
            textOf={(row) => row.path}
            empty={
              <Empty icon="people" title="No roles that you may list">
                Services log in with a role: by AppRole, Kubernetes, JWT, AWS or a certificate.
              </Empty>
            }
            columns={[
              ["Name", (row) => <ReachLink name={row.name} />],
              ["Login method", (row) => row.at],
              ["Policies", ownPolicies],
              [ACTIONS, actionsOf],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}

export function Groups() {
  const load = async () => [
    ...(await described<IdentityListedGroup>("identity/group/id")).map(([id, group]) => ({
      name: group.name,
      path: `identity/group/id/${id}`,
      members: String(group.num_member_entities),
    })),
    ...(await mapped("groups")).map(({ name, path, at }) => ({ name, path, members: `by ${at}` })),
  ];
  const loaded = useLoad("groups", async () => withPolicies(await load()), POLLED);
  const mayCreate = useRights("identity/group/name/*")("identity/group/name/*", "update");
  return (
    <Card
      title="Groups"
      actions={
        mayCreate && (
          <Button icon="plus" onClick={newGroup}>
            New group
          </Button>
        )
      }
    >
      <Await of={loaded}>
        {(rows) => (
          <Table
            rows={rows.toSorted((one, other) => one.name.localeCompare(other.name))}
            keyOf={(group) => group.path}
            textOf={(group) => group.name}
            empty={
              <Empty icon="people" title="No groups yet">
                A group gives its policies to all its members.
              </Empty>
            }
            columns={[
              ["Name", (group) => <ReachLink name={group.name} />],
              ["Members", (group) => group.members],
              ["Policies", ownPolicies],
              [ACTIONS, actionsOf],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
