//! The people of a project, and the groups of OIDC and LDAP that have a role in it.

import type { ProjectGroup, ProjectMember } from "../lib/api-types.ts";
import { remove } from "../lib/api.ts";
import { useRights } from "../lib/load.ts";
import { me } from "../lib/session.ts";
import { Badge, Button, Card, Empty, Menu } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, post, projectPath, ROLES } from "./api.ts";
import { Invitations } from "./invitations.tsx";
import { done } from "./parts.tsx";

const roleInput = (value = "developer") => ({ label: "Role", options: ROLES, value });
const roleOf = ({ role }: { role: string }) => <Badge tone={role === "maintainer" ? "accent" : "plain"}>{role}</Badge>;

async function setRole(project: string, name: string, role: string) {
  const answer = await post<ProjectMember>(`${projectPath(project, "members")}/${name}`, { role });
  return done(`${answer.data.name} is a ${answer.data.role}`, answer);
}

function addMember(project: string): void {
  prompt("Add a member", {
    text: "For somebody who has an account already. Invite all others.",
    inputs: { name: { label: "User name", hint: "Such as ann, or ldap/ann for another way to log in." }, role: roleInput() },
    verb: "Add",
    submit: ({ name, role }) => setRole(project, name.trim(), role),
  });
}

function MemberMenu({ project, member }: { project: string; member: ProjectMember }) {
  const { name, entity_id: id, sponsors, via } = member;
  const change = () =>
    prompt(`The role of ${name}`, {
      inputs: { role: roleInput(member.role) },
      verb: "Save",
      submit: ({ role }) => setRole(project, id, role),
    });
  const confirm = () =>
    prompt(`Confirm ${name}`, {
      text: `${name} was brought in by ${sponsors.join(", ")}, and cannot approve their requests. Confirm only if you know that this is another person.`,
      verb: "Confirm",
      submit: async () => done(`Confirmed ${name}`, await post(projectPath(project, "confirm", id))),
    });
  const discard = () =>
    confirmThen(`Remove ${name}`, `They lose their role in ${project} at once, and keep their account.`, "Remove", async () =>
      done(`Removed ${name}`, await remove(projectPath(project, "members", id))),
    );
  return (
    <Menu
      label={`More for ${name}`}
      items={[
        !via && { name: "Change role…", run: change },
        sponsors.length > 0 && id !== me().self.entity_id && { name: "Confirm…", run: confirm },
        !via && { name: "Remove…", isDanger: true, run: discard },
      ]}
    />
  );
}

function mapGroup(project: string): void {
  const known = me().logins.find(({ type }) => type === "oidc" || type === "ldap");
  prompt("Give a group a role", {
    text: "Its people get the role when they log in. A group that has a role already gets the new one.",
    inputs: {
      name: { label: "Group", hint: "Its name at your identity provider or in your directory." },
      mount: { label: "Login method's path", value: known?.path.slice(0, -1) ?? "oidc" },
      role: roleInput(),
    },
    verb: "Save",
    submit: async ({ name, mount, role }) => {
      const answer = await post<ProjectGroup>(projectPath(project, "groups"), { name: name.trim(), mount: mount.trim(), role });
      return done(`${answer.data.name} has the role ${answer.data.role}`, answer);
    },
  });
}

function unmapGroup(project: string, { name, mount }: ProjectGroup): void {
  confirmThen(`Remove the group ${name}`, `Its people lose the role that it gives them in ${project}.`, "Remove", async () =>
    done(`Removed ${name}`, await post(projectPath(project, "groups"), { name, mount, role: "none" })),
  );
}

export function Members({ project: { name: project, members, groups } }: { project: Details }) {
  const path = projectPath(project, "members", "*");
  const mayManage = useRights(path)(path, "update");
  const person = ({ name, entity_id: id, disabled, via, sponsors }: ProjectMember) => (
    <>
      {name} {id === me().self.entity_id && <Badge>you</Badge>} {disabled && <Badge tone="bad">disabled</Badge>}
      {via && <small>through the group {via}</small>}
      {sponsors.length > 0 && <small>brought in by {sponsors.join(", ")}, and not confirmed</small>}
    </>
  );
  return (
    <>
      <Card
        title="People"
        actions={
          mayManage && (
            <Button icon="plus" onClick={() => addMember(project)}>
              Add a member
            </Button>
          )
        }
      >
        <Table
          rows={members}
          textOf={({ name, role }) => `${name} ${role}`}
          empty={
            <Empty icon="people" title="No members yet">
              Administrators can do everything here without being members.
            </Empty>
          }
          columns={[
            ["Name", person],
            ["Role", roleOf],
            mayManage && [ACTIONS, (member) => <MemberMenu project={project} member={member} />],
          ]}
        />
      </Card>
      {mayManage && <Invitations project={project} />}
      {(mayManage || groups.length > 0) && (
        <Card
          title="Groups"
          actions={
            mayManage && (
              <Button icon="plus" onClick={() => mapGroup(project)}>
                Add a group
              </Button>
            )
          }
        >
          <Table
            rows={groups}
            empty={
              <p class="padded muted">If your team logs in by OIDC or LDAP, give its groups a role. Nobody then needs an invitation.</p>
            }
            columns={[
              ["Group", ({ name }) => name],
              ["Logs in at", ({ mount }) => mount],
              ["Role", roleOf],
              mayManage && [
                ACTIONS,
                (group) => (
                  <Button label={`Remove ${group.name}`} onClick={() => unmapGroup(project, group)}>
                    Remove
                  </Button>
                ),
              ],
            ]}
          />
        </Card>
      )}
    </>
  );
}
