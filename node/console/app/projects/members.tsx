//! The people of a project, and the teams and the groups of OIDC and LDAP that have a role in it.

import { ReachLink } from "../access/principals.tsx";
import type { ProjectGroup, ProjectMember, ProjectTeam } from "../lib/api-types.ts";
import { posting } from "../lib/api.ts";
import { useRights } from "../lib/load.ts";
import { me } from "../lib/session.ts";
import { teamInput, teamLink } from "../teams/api.ts";
import { Badge, Button, Card, Empty, Menu } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, post, postExactly, projectPath } from "./api.ts";
import { Invitations } from "./invitations.tsx";
import { addRole, changeRole, ROLE_INPUT, roleBadge, roleItems, teamGrantee } from "./roles.tsx";

function addMember(project: string): void {
  prompt("Add a member", {
    text: "For somebody who has an account already. A member keeps a higher role. For a new person, use “Invite people”.",
    inputs: { name: { label: "User name", hint: "Such as ann, or ldap/ann for another way to log in." }, role: ROLE_INPUT },
    verb: "Add",
    submit: ({ name, role }) => addRole(project, { kind: "members", id: name.trim(), name: name.trim() }, role),
  });
}

function MemberMenu({ project, member }: { project: string; member: ProjectMember }) {
  const { name, entity_id: id, sponsors, via } = member;
  const confirm = () =>
    prompt(`Confirm ${name}`, {
      text: `${name} was added by ${sponsors.join(", ")}, and cannot approve their requests. Confirm only if you know that this is another person.`,
      verb: "Confirm",
      submit: () => post(projectPath(project, "confirm", id)).then(() => `Confirmed ${name}`),
    });
  return (
    <Menu
      label={`More for ${name}`}
      items={[
        sponsors.length > 0 && id !== me().self.entity_id && { name: "Confirm…", run: confirm },
        ...(via ? [] : roleItems(project, { kind: "members", id, name }, member.role)),
      ]}
    />
  );
}

function mapGroup(project: string): void {
  const known = me().logins.find(({ type }) => type === "oidc" || type === "ldap");
  prompt("Give a group a role", {
    text: "The group's members get the role when they log in. A group keeps a higher role.",
    inputs: {
      name: { label: "Group", hint: "Its name at your identity provider or in your directory." },
      mount: { label: "Login method's path", value: known?.path.slice(0, -1) ?? "oidc" },
      role: ROLE_INPUT,
    },
    verb: "Save",
    submit: async ({ name, mount, role }) => {
      const answer = await postExactly<ProjectGroup>(projectPath(project, "groups"), {
        name: name.trim(),
        mount: mount.trim(),
        role,
        add_only: true,
      });
      return `${answer.data.name} has the role ${answer.data.role}`;
    },
  });
}

function changeGroupRole(project: string, { name, mount, role }: ProjectGroup): void {
  changeRole(`The role of ${name} in ${project}`, { name, present: role, path: projectPath(project, "groups"), body: { name, mount } });
}

function unmapGroup(project: string, { name, mount }: ProjectGroup): void {
  confirmThen(
    `Remove the group ${name}`,
    `The group's members lose its role in ${project}.`,
    "Remove",
    posting(projectPath(project, "groups"), { name, mount, role: "none" }),
    `Removed ${name}`,
  );
}

function ProjectTeams({ project, teams, mayManage }: { project: string; teams: ProjectTeam[]; mayManage: boolean }) {
  const add = async () =>
    prompt("Give a team a role", {
      text: "Everybody in the team gets the role, also people who join it later.",
      inputs: { team: await teamInput(teams.map(({ name }) => name)), role: ROLE_INPUT },
      verb: "Add",
      submit: ({ team, role }) => addRole(project, teamGrantee(team), role),
    });
  const actions = mayManage && (
    <Button icon="plus" onClick={add}>
      Add a team
    </Button>
  );
  return (
    <Card title="Teams" actions={actions}>
      <Table
        rows={teams}
        empty={<p class="padded muted">No team has a role in this project.</p>}
        columns={[
          ["Team", ({ name }) => (mayManage ? <a href={teamLink(name)}>{name}</a> : name)],
          ["Role", roleBadge],
          mayManage && [
            ACTIONS,
            ({ name, role }) => <Menu label={`More for the team ${name}`} items={roleItems(project, teamGrantee(name), role)} />,
          ],
        ]}
      />
    </Card>
  );
}

export function Members({ project: { name: project, members, groups, teams } }: { project: Details }) {
  const path = projectPath(project, "members", "*");
  const mayManage = useRights(path)(path, "update");
  const person = ({ name, entity_id: id, disabled, via, sponsors }: ProjectMember) => (
    <>
      <ReachLink name={name} /> {id === me().self.entity_id && <Badge>you</Badge>} {disabled && <Badge tone="bad">disabled</Badge>}
      {via && <small>through the {via.startsWith("team/") ? via.replace("/", " ") : `group ${via}`}</small>}
      {sponsors.length > 0 && <small>added by {sponsors.join(", ")}, and not confirmed</small>}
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
            ["Role", roleBadge],
            mayManage && [ACTIONS, (member) => <MemberMenu project={project} member={member} />],
          ]}
        />
      </Card>
      {(mayManage || teams.length > 0) && <ProjectTeams project={project} teams={teams} mayManage={mayManage} />}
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
              ["Role", roleBadge],
              mayManage && [
                ACTIONS,
                (group) => (
                  <Menu
                    label={`More for the group ${group.name}`}
                    items={[
                      { name: "Change role…", run: () => changeGroupRole(project, group) },
                      { name: "Remove…", isDanger: true, run: () => unmapGroup(project, group) },
                    ]}
                  />
                ),
              ],
            ]}
          />
        </Card>
      )}
    </>
  );
}
