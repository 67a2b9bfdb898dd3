//! The projects and teams of a person, at the top of their page.

import type { Membership, Memberships } from "../lib/api-types.ts";
import { cutOff, read } from "../lib/api.ts";
import { useLoad } from "../lib/load.ts";
import { projectLink } from "../lib/projects.ts";
import { ifAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { addToProjects, type Grantee, roleBadge, roleItems } from "../projects/roles.tsx";
import { Await, Button, Card, Menu } from "../ui/basics.tsx";
import { prompt } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { addToTeam, removeFromTeam, teamInput, teamLink } from "./api.ts";

type Props = { person: Grantee; memberships: Memberships; mayChange: boolean };

const isDirect = ({ team, group }: Membership) => !team && !group;

function source({ team, group }: Membership) {
  if (team) return <a href={teamLink(team)}>through the team {team}</a>;
  return group ? `through the group ${group}` : "directly";
}

function PersonProjects({ person, memberships: { projects }, mayChange }: Props) {
  const actions = mayChange && (
    <Button icon="plus" onClick={() => addToProjects(person, projects.filter(isDirect))}>
      Add to projects
    </Button>
  );
  return (
    <Card title="Projects" actions={actions}>
      <Table
        rows={projects}
        textOf={({ project, role }) => `${project} ${role}`}
        empty={<p class="padded muted">{person.name} has no role in any project. The policies below may still give access.</p>}
        columns={[
          ["Project", ({ project }) => <a href={projectLink(project, "members")}>{project}</a>],
          ["Role", roleBadge],
          ["Granted", source],
          mayChange && [
            ACTIONS,
            (row) => isDirect(row) && <Menu label={`More for ${row.project}`} items={roleItems(row.project, person, row.role)} />,
          ],
        ]}
      />
    </Card>
  );
}

function PersonTeams({ person: { name, id }, memberships: { teams }, mayChange }: Props) {
  const add = async () =>
    prompt(`Add ${name} to a team`, { inputs: { team: await teamInput(teams) }, verb: "Add", submit: ({ team }) => addToTeam(team, [id]) });
  const actions = mayChange && (
    <Button icon="plus" onClick={add}>
      Add to a team
    </Button>
  );
  return (
    <Card title="Teams" actions={actions}>
      <Table
        rows={teams}
        empty={<p class="padded muted">{name} is not in a team.</p>}
        columns={[
          ["Team", (team) => <a href={teamLink(team)}>{team}</a>],
          mayChange && [
            ACTIONS,
            (team) => (
              <Button label={`Remove from ${team}`} onClick={() => removeFromTeam(team, name, id)}>
                Remove
              </Button>
            ),
          ],
        ]}
      />
    </Card>
  );
}

export function PersonMemberships({ name }: { name: string }) {
  const path = `sys/memberships/${name}`;
  const loaded = useLoad(path, () => ifAllowed(path, "read", () => read<Memberships>(path)));
  const cards = (memberships: Memberships) => {
    // A person has no entity before their first login or role.
    const person: Grantee = { kind: "members", id: memberships.entity_id || name, name };
    const props = { person, memberships, mayChange: me().isAdministrator && !cutOff.value };
    return (
      <>
        <PersonProjects {...props} />
        <PersonTeams {...props} />
      </>
    );
  };
  return <Await of={loaded}>{(found) => found && cards(found)}</Await>;
}
