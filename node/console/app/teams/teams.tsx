//! The list of teams, and the page of one: its people, and its roles in projects.

import { ReachLink } from "../access/principals.tsx";
import type { TeamDetails } from "../lib/api-types.ts";
import { cutOff, deletion } from "../lib/api.ts";
import { items } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { projectLink } from "../lib/projects.ts";
import { go, link } from "../lib/router.ts";
import { post } from "../projects/api.ts";
import { Invitations, inviteToTeam } from "../projects/invitations.tsx";
import { addToProjects, managedProjects, roleBadge, roleItems, teamGrantee } from "../projects/roles.tsx";
import { Await, Badge, Badges, Button, Card, Empty, Menu } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { Page } from "../ui/page.tsx";
import { NotFound } from "../ui/section.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { addToTeam, loadTeams, removeFromTeam, teamLink, teamPath } from "./api.ts";

const PEOPLE = {
  label: "User names",
  placeholder: "ann, ben, ldap/cai",
  hint: "Separated by commas. People who have an account. Invite new people on the team's page.",
};

function newTeam(): void {
  prompt("New team", {
    inputs: { name: { label: "Name", placeholder: "backend" }, people: { ...PEOPLE, optional: true } },
    verb: "Create",
    submit: async ({ name, people }) => {
      const answer = await post<TeamDetails>(teamPath(name.trim()), { mode: "create", add: items(people) });
      go(teamLink(answer.data.name));
      return `Created ${answer.data.name}`;
    },
  });
}

function deleteTeam(name: string): void {
  confirmThen(
    `Delete the team ${name}`,
    "Its members immediately lose the team's roles, and keep their accounts.",
    "Delete",
    deletion(teamPath(name)),
    () => {
      go(link("teams"));
      return `Deleted ${name}`;
    },
  );
}

export function Teams() {
  const loaded = useLoad("teams", loadTeams, POLLED);
  const actions = dataOf(loaded)?.mayManage && (
    <Button kind="primary" icon="plus" onClick={newTeam}>
      New team
    </Button>
  );
  return (
    <Page title="Teams" actions={actions}>
      <Card>
        <Await of={loaded}>
          {({ teams }) => (
            <Table
              rows={teams}
              keyOf={({ name }) => name}
              textOf={(team) => [team, ...team.members].map(({ name }) => name).join(" ")}
              empty={
                <Empty icon="people" title="No teams yet">
                  An administrator puts people into a team. Maintainers then give the whole team a role in their projects.
                </Empty>
              }
              columns={[
                ["Name", ({ name }) => <a href={teamLink(name)}>{name}</a>],
                ["People", ({ members }) => members.length],
                ["Projects", ({ projects }) => <Badges names={projects.map(({ project, role }) => `${project}: ${role}`)} />],
              ]}
            />
          )}
        </Await>
      </Card>
    </Page>
  );
}

function TeamPeople({ team, mayManage }: { team: TeamDetails; mayManage: boolean }) {
  const add = () =>
    prompt(`Add people to ${team.name}`, {
      text: "They immediately get the team's roles, in all of its projects.",
      inputs: { people: PEOPLE },
      verb: "Add",
      submit: ({ people }) => addToTeam(team.name, items(people)),
    });
  const actions = mayManage && (
    <>
      <Button icon="people" onClick={() => inviteToTeam(team.name)}>
        Invite people
      </Button>
      <Button icon="plus" onClick={add}>
        Add people
      </Button>
    </>
  );
  return (
    <Card title="People" actions={actions}>
      <Table
        rows={team.members}
        keyOf={({ entity_id }) => entity_id}
        textOf={({ name }) => name}
        empty={<p class="padded muted">Nobody is in this team yet.</p>}
        columns={[
          [
            "Name",
            ({ name, disabled }) => (
              <>
                <ReachLink name={name} /> {disabled && <Badge tone="bad">disabled</Badge>}
              </>
            ),
          ],
          mayManage && [
            ACTIONS,
            ({ name, entity_id }) => (
              <Button label={`Remove ${name}`} onClick={() => removeFromTeam(team.name, name, entity_id)}>
                Remove
              </Button>
            ),
          ],
        ]}
      />
    </Card>
  );
}

function TeamProjects({ team }: { team: TeamDetails }) {
  const grantee = teamGrantee(team.name);
  const managed = cutOff.value ? [] : managedProjects();
  const actions = managed.length > 0 && (
    <Button icon="plus" onClick={() => addToProjects(grantee, team.projects)}>
      Add to projects
    </Button>
  );
  return (
    <Card title="Projects" actions={actions}>
      <Table
        rows={team.projects}
        keyOf={({ project }) => project}
        empty={<p class="padded muted">The team has no role in any project that you can see.</p>}
        columns={[
          ["Project", ({ project }) => <a href={projectLink(project, "members")}>{project}</a>],
          ["Role", roleBadge],
          managed.length > 0 && [
            ACTIONS,
            ({ project, role }) =>
              managed.includes(project) && <Menu label={`More for ${project}`} items={roleItems(project, grantee, role)} />,
          ],
        ]}
      />
    </Card>
  );
}

export function TeamPage({ name }: { name: string }) {
  const loaded = useLoad("teams", loadTeams, POLLED);
  const team = dataOf(loaded)?.teams.find((one) => one.name === name);
  if (dataOf(loaded) && !team) return <NotFound />;
  const menu = [dataOf(loaded)?.mayManage && { name: "Delete the team…", isDanger: true, run: () => deleteTeam(name) }];
  return (
    <Page title={name} above={[{ name: "Teams", href: link("teams") }]} actions={<Menu label="More actions" items={menu} />}>
      <Await of={loaded}>
        {({ mayManage }) =>
          team && (
            <>
              <TeamProjects team={team} />
              <TeamPeople team={team} mayManage={mayManage} />
              {mayManage && <Invitations team={name} />}
            </>
          )
        }
      </Await>
    </Page>
  );
}
