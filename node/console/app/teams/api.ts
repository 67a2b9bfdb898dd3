//! Reading teams, and changing who is in one.

import type { TeamDetails, TeamList } from "../lib/api-types.ts";
import { cutOff, posting, read } from "../lib/api.ts";
import { link } from "../lib/router.ts";
import { checkName, post } from "../projects/api.ts";
import { confirmThen } from "../ui/confirm.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";

export const teamPath = (name: string): string => `sys/teams/${checkName(name)}`;
export const teamLink = (name: string): string => link(`teams/${name}`);

export async function loadTeams(): Promise<{ teams: TeamDetails[]; mayManage: boolean }> {
  const listed = await read<TeamList>("sys/teams");
  return { teams: Object.values(listed.key_info), mayManage: listed.can_manage && !cutOff.value };
}

/** A choice among the teams that are not in `present`. */
export async function teamInput(present: string[]): Promise<Input> {
  const names = (await loadTeams()).teams.flatMap(({ name }) => (present.includes(name) ? [] : name));
  if (names.length === 0) throw new Error("There is no team to add. An administrator can create one on the page Teams.");
  return { label: "Team", options: optionsOf(names) };
}

export async function addToTeam(team: string, people: string[]) {
  if (people.length === 0) throw new Error("Name at least one person.");
  await post(teamPath(team), { mode: "update", add: people });
  return `Added to the team ${team}`;
}

export function removeFromTeam(team: string, name: string, id: string): void {
  confirmThen(
    `Remove ${name} from the team ${team}`,
    `${name} immediately loses the team's roles, in all of its projects.`,
    "Remove",
    posting(teamPath(team), { mode: "update", remove: [id] }),
    `Removed ${name}`,
  );
}
