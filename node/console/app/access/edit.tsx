//! The dialogs that create and change users, roles and groups.

import type { ApproleAuthRoleSetting, GroupResponse, IdentityListedEntity, NewSecretId, PersonEntity } from "../lib/api-types.ts";
import { call, read, write } from "../lib/api.ts";
import { items } from "../lib/format.ts";
import { currentIntention } from "../lib/intention.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { notify } from "../lib/notices.ts";
import { listIfAllowed, readIfAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { NEW_PASSWORD } from "../ui/authenticator.tsx";
import { Await, Button, Copyable, Empty, Facts, Menu } from "../ui/basics.tsx";
import { create } from "../ui/create.ts";
import { prompt, show, succeed } from "../ui/dialog.tsx";
import { Form, type Input, optionsOf } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { described } from "./listed.ts";
import { reset } from "./reset.tsx";

/** Has the server refuse what it refuses from the command line, such as a policy that does not exist. */
export const STRICT = { "X-Conclave-Strict": "true" };

/** Returns an input that offers the policies that the caller may list. */
export async function policiesInput(present: string[] = []): Promise<Input> {
  const known = await listIfAllowed("sys/policies/acl");
  const suggestions = known?.filter((name) => !["root", "default", "response-wrapping"].includes(name)) ?? [];
  return { label: "Policies", optional: true, value: present.join(", "), hint: "Policy names, separated by commas.", suggestions };
}

function checkedName(typed: string): string {
  if (/^\w([\w.-]*\w)?$/.test(typed.trim())) return typed.trim();
  const ofAddress = typed.includes("@") ? " For an e-mail address, use the part before the @." : "";
  throw new Error(`A name has letters (a–z), digits and _, with . or - between them.${ofAddress}`);
}

export async function newUser(mounts: string[]): Promise<void> {
  const input = await policiesInput();
  prompt("New user", {
    text: "To let somebody choose their own password and second factor, invite them to a project instead.",
    inputs: {
      name: { label: "Username" },
      password: { ...NEW_PASSWORD, label: "Password" },
      policies: input,
      at: { label: "Login method", options: optionsOf(mounts) },
    },
    verb: "Create",
    submit: async ({ name, password, policies, at }) => {
      await create(`${at}users`, checkedName(name), { password, token_policies: items(policies) }, STRICT);
      return `Created ${name}`;
    },
  });
}

async function credentialsOf(role: string) {
  const roleId = (await readIfAllowed<ApproleAuthRoleSetting>(`${role}/role-id`))?.role_id;
  const { secret_id } = await write<NewSecretId>(`${role}/secret-id`);
  return (
    <>
      <p>The service logs in with these IDs. They stay valid after you log out. The secret ID is shown only now.</p>
      <Facts
        of={[
          !!roleId && ["Role ID", <Copyable key="role" name="role ID" text={roleId} />],
          ["Secret ID", <Copyable key="secret" secret name="secret ID" text={secret_id} />],
        ]}
      />
    </>
  );
}

export async function newRole(mounts: string[]): Promise<void> {
  const input = await policiesInput();
  prompt("New role", {
    text: "An AppRole with policies of your choice. For a service that reads one environment, use “Add a service” in its project.",
    inputs: { name: { label: "Name" }, policies: input, at: { label: "Login method", options: optionsOf(mounts) } },
    verb: "Create",
    submit: async ({ name, policies, at }) => {
      await create(`${at}role`, checkedName(name), { token_policies: items(policies) }, STRICT);
      return credentialsOf(`${at}role/${name.trim()}`).catch((error: Error) => {
        notify([`The role has no secret ID yet: ${error.message}`]);
        return `Created ${name}`;
      });
    },
  });
}

async function entitiesOf(names: string): Promise<string[]> {
  return Promise.all(items(names).map(async (name) => (await write<PersonEntity>("identity/person", { name, create: true })).id));
}

export async function newGroup(): Promise<void> {
  const input = await policiesInput();
  const members = { label: "Members", optional: true, hint: "Usernames, separated by commas." };
  prompt("New group", {
    inputs: { name: { label: "Name" }, policies: input, members },
    verb: "Create",
    submit: async (values) => {
      const body = { policies: items(values.policies), member_entity_ids: await entitiesOf(values.members) };
      await create("identity/group/name", values.name.trim(), body, STRICT);
      return `Created ${values.name}`;
    },
  });
}

async function loadMembers(path: string) {
  const [group, entities] = await Promise.all([read<GroupResponse>(path), described<IdentityListedEntity>("identity/entity/id")]);
  // Entities that logins have made have random names.
  const names = new Map(entities.map(([id, { name, aliases }]) => [id, aliases?.[0]?.name ?? name]));
  return { type: group.type, members: (group.member_entity_ids ?? []).map((id) => ({ id, name: names.get(id) ?? id })) };
}

function Members({ path }: { path: string }) {
  const loaded = useLoad(path, () => loadMembers(path));
  const change = async (body: object) => {
    await write(path, body);
    succeed("Changed the members");
  };
  const add = async ({ names }: { names: string }) => change({ add_member_entity_ids: await entitiesOf(names) });
  return (
    <Await of={loaded}>
      {({ type, members }) => (
        <div class="stack">
          {type === "internal" ? (
            <Form isRow clears focuses inputs={{ names: { label: "Usernames", placeholder: "ann, ldap/bo" } }} verb="Add" submit={add} />
          ) : (
            <p>This is an external group: its login method updates the members when they log in.</p>
          )}
          <Table
            rows={members}
            keyOf={({ id }) => id}
            textOf={({ name }) => name}
            empty={<Empty icon="people" title="No members yet" />}
            columns={[
              ["Name", ({ name }) => name],
              type === "internal" && [
                ACTIONS,
                ({ id }) => <Button onClick={() => change({ remove_member_entity_ids: [id] })}>Remove</Button>,
              ],
            ]}
          />
        </div>
      )}
    </Await>
  );
}

async function editPolicies(path: string, name: string, field: string): Promise<void> {
  const current = async () => (await read<Record<string, string[] | null>>(path))[field] ?? [];
  const present = await current();
  const input = await policiesInput(present);
  prompt(`Policies of ${name}`, {
    text: "A change takes effect immediately, also for those who are logged in.",
    inputs: { policies: input },
    verb: "Save",
    submit: async ({ policies }) => {
      // After a lost answer, the change that is found may be the user's own.
      const isRepeat = currentIntention()?.isRepeating(path);
      if (!isRepeat && String(await current()) !== String(present))
        throw new Error("Somebody else has changed the policies. Open this dialog again.");
      await call("POST", path, { body: { [field]: items(policies) }, headers: STRICT });
      return "Saved the policies";
    },
  });
}

function setPassword(path: string, name: string): void {
  prompt(`Password of ${name}`, {
    text: "Their sessions and second factor stay valid, and you know the password. If it was lost or stolen, use “Reset login” instead.",
    inputs: { password: { ...NEW_PASSWORD, label: "New password" } },
    verb: "Save",
    submit: (body) => write(`${path}/password`, body).then(() => "Saved the password"),
  });
}

/** The menu of the user with a password, AppRole, entity or group at `path`. */
export function Edit({ path, name }: { path: string; name: string }) {
  const { type, path: at } = me().logins.find((mount) => path.startsWith(`auth/${mount.path}`)) ?? {};
  const may = useRights(path, `${path}/password`, `${path}/secret-id`);
  const mayEdit = may(path, "read") && may(path, "update");
  const field = path.startsWith("identity/") ? "policies" : (type === "userpass" || type === "approle") && "token_policies";
  const newSecret = () =>
    prompt(`New secret ID for ${name}`, { text: "Existing secret IDs stay valid.", verb: "Create", submit: () => credentialsOf(path) });
  return (
    <Menu
      label={`Change ${name}`}
      items={[
        mayEdit &&
          path.startsWith("identity/group/") && { name: "Members…", run: () => show(`Members of ${name}`, <Members path={path} />) },
        mayEdit && field && { name: "Policies…", run: () => editPolicies(path, name, field) },
        type === "userpass" && may(`${path}/password`, "update") && { name: "Password…", run: () => setPassword(path, name) },
        type === "userpass" && me().isAdministrator && { name: "Reset login…", isDanger: true, run: () => reset(`auth/${at}`, name) },
        type === "approle" && may(`${path}/secret-id`, "update") && { name: "New secret ID…", run: newSecret },
      ]}
    />
  );
}
