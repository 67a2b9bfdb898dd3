//! The dialogs that create and change users, roles and groups.

import type { ApproleAuthRoleSetting, EntityResponse, GroupResponse, NewSecretId, PersonEntity } from "../lib/api-types.ts";
import { call, read, write } from "../lib/api.ts";
import { items } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { listIfAllowed, readIfAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { NEW_PASSWORD } from "../ui/authenticator.tsx";
import { Await, Button, Copyable, Empty, Facts, Menu, Warnings } from "../ui/basics.tsx";
import { create } from "../ui/create.ts";
import { prompt, show, succeed } from "../ui/dialog.tsx";
import { Form, type Input, optionsOf } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { reset } from "./reset.tsx";

type Notes = string[] | null | undefined;

/** An input that offers the policies that exist, and reads what was typed. Where they cannot be listed, only the server can warn. */
export async function policyPicker(present: string[] = []): Promise<{ input: Input; picked: (text: string) => string[] }> {
  const known = await listIfAllowed("sys/policies/acl");
  const suggestions = known?.filter((name) => !["root", "default", "response-wrapping"].includes(name)) ?? [];
  const picked = (text: string) => {
    const missing = known && items(text).find((name) => ![...known, ...present].includes(name.toLowerCase()));
    if (missing) throw new Error(`There is no policy named ${missing}.`);
    return items(text);
  };
  const hint = "Policy names, separated by commas.";
  return { input: { label: "Policies", optional: true, value: present.join(", "), hint, suggestions }, picked };
}

function checkedName(typed: string): string {
  if (/^\w([\w.-]*\w)?$/.test(typed.trim())) return typed.trim();
  const ofAddress = typed.includes("@") ? " For an e-mail address, use the part before the @." : "";
  throw new Error(`A name has letters (a–z), digits and _, with . or - between them.${ofAddress}`);
}

/** Warnings keep the dialog open, so that they are read. */
function outcome(done: string, warnings: Notes) {
  if (!warnings?.length) return done;
  return (
    <>
      <p>{done}.</p>
      <Warnings texts={warnings} />
    </>
  );
}

export async function newUser(mounts: string[]): Promise<void> {
  const { input, picked } = await policyPicker();
  prompt("New user", {
    text: "To let somebody choose their own password and second factor, invite them to a project instead.",
    inputs: {
      name: { label: "Username" },
      password: { ...NEW_PASSWORD, label: "Password" },
      policies: input,
      at: { label: "Login method", options: optionsOf(mounts) },
    },
    verb: "Create",
    submit: async ({ name, password, policies, at }) =>
      outcome(`Created ${name}`, await create(`${at}users`, checkedName(name), { password, token_policies: picked(policies) })),
  });
}

async function credentialsOf(role: string, warnings?: Notes) {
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
      <Warnings texts={warnings} />
    </>
  );
}

export async function newRole(mounts: string[]): Promise<void> {
  const { input, picked } = await policyPicker();
  prompt("New role", {
    text: "An AppRole with policies of your choice. For a service that reads one environment, use “Add a service” in its project.",
    inputs: { name: { label: "Name" }, policies: input, at: { label: "Login method", options: optionsOf(mounts) } },
    verb: "Create",
    submit: async ({ name, policies, at }) => {
      const warnings = await create(`${at}role`, checkedName(name), { token_policies: picked(policies) });
      return credentialsOf(`${at}role/${name.trim()}`, warnings).catch((error: Error) =>
        outcome(`Created ${name}`, [...warnings, `The role has no secret ID yet: ${error.message}`]),
      );
    },
  });
}

async function entitiesOf(names: string): Promise<string[]> {
  return Promise.all(items(names).map(async (name) => (await write<PersonEntity>("identity/person", { name, create: true })).id));
}

export async function newGroup(): Promise<void> {
  const { input, picked } = await policyPicker();
  const members = { label: "Members", optional: true, hint: "Usernames, separated by commas." };
  prompt("New group", {
    inputs: { name: { label: "Name" }, policies: input, members },
    verb: "Create",
    submit: async (values) => {
      const body = { policies: picked(values.policies), member_entity_ids: await entitiesOf(values.members) };
      return outcome(`Created ${values.name}`, await create("identity/group/name", values.name.trim(), body));
    },
  });
}

/** Entities that logins have made have random names. */
function MemberName({ id }: { id: string }) {
  const load = () => readIfAllowed<EntityResponse>(`identity/entity/id/${id}`);
  const data = dataOf(useLoad(id, load, { once: true }));
  return <>{data?.aliases?.[0]?.name ?? data?.name ?? id}</>;
}

function Members({ path }: { path: string }) {
  const loaded = useLoad(path, () => read<GroupResponse>(path));
  const change = async (body: object) => {
    const { warnings } = await call("POST", path, { body });
    succeed("Changed the members");
    if (warnings?.length) show("Changed the members", <Warnings texts={warnings} />);
  };
  const add = async ({ names }: { names: string }) => change({ add_member_entity_ids: await entitiesOf(names) });
  return (
    <Await of={loaded}>
      {({ type, member_entity_ids }) => (
        <div class="stack">
          {type === "internal" ? (
            <Form isRow clears focuses inputs={{ names: { label: "Usernames", placeholder: "ann, ldap/bo" } }} verb="Add" submit={add} />
          ) : (
            <p>This is an external group: its login method updates the members when they log in.</p>
          )}
          <Table
            rows={member_entity_ids ?? []}
            keyOf={(id) => id}
            empty={<Empty icon="people" title="No members yet" />}
            columns={[
              ["Name", (id) => <MemberName id={id} />],
              type === "internal" && [ACTIONS, (id) => <Button onClick={() => change({ remove_member_entity_ids: [id] })}>Remove</Button>],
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
  const { input, picked } = await policyPicker(present);
  prompt(`Policies of ${name}`, {
    text:
      field === "policies"
        ? "A change takes effect immediately."
        : "A change takes effect at the next login. Existing tokens keep their policies.",
    inputs: { policies: input },
    verb: "Save",
    submit: async ({ policies }) => {
      if (String(await current()) !== String(present)) throw new Error("Somebody else has changed the policies. Open this dialog again.");
      return outcome("Saved the policies", (await call("POST", path, { body: { [field]: picked(policies) } })).warnings);
    },
  });
}

function setPassword(path: string, name: string): void {
  prompt(`Password of ${name}`, {
    text: "Their sessions and second factor stay valid, and you know the password. If it was lost or stolen, use “Reset login” instead.",
    inputs: { password: { ...NEW_PASSWORD, label: "New password" } },
    verb: "Save",
    submit: async (body) => outcome("Saved the password", (await call("POST", `${path}/password`, { body })).warnings),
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
