//! Giving a person or a team a role in projects, changing it and taking it away.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import { type Answer, remove } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { changed } from "../lib/live.ts";
import { manages } from "../lib/projects.ts";
import { me } from "../lib/session.ts";
import { Badge, type MenuItem } from "../ui/basics.tsx";
import { confirmThen, DialogForm, prompt, show } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { post, projectPath, ROLES } from "./api.ts";
import { done, PickSome } from "./parts.tsx";

/** `id` names the grantee below the project's `members` or `teams`. That of a person may have a slash: `ldap/ann`. */
export type Grantee = { kind: "members" | "teams"; id: string; name: string };

export const teamGrantee = (name: string): Grantee => ({ kind: "teams", id: name, name });
export const roleInput = (value = "developer"): Input => ({ label: "Role", options: ROLES, value });
export const roleBadge = ({ role }: { role: string }) => <Badge tone={role === "maintainer" ? "accent" : "plain"}>{role}</Badge>;
export const managedProjects = (): string[] => me().projects.flatMap((project) => (manages(project) ? project.name : []));

const grantPath = (project: string, { kind, id }: Grantee) => `${projectPath(project, kind)}/${id}`;

export async function setRole(project: string, grantee: Grantee, role: string) {
  return done(`${grantee.name} has the role ${role}`, await post(grantPath(project, grantee), { role }));
}

export function roleItems(project: string, grantee: Grantee, present: string): MenuItem[] {
  const { name, kind } = grantee;
  const change = () =>
    prompt(`The role of ${name} in ${project}`, {
      inputs: { role: roleInput(present) },
      verb: "Save",
      submit: ({ role }) => setRole(project, grantee, role),
    });
  const effect =
    kind === "teams"
      ? "The team's members lose this role immediately. They keep any role that they have directly, or through another team or group."
      : `${name} loses this role immediately, but keeps their account and any role through a team or group.`;
  const discard = () =>
    confirmThen(`Remove ${name} from ${project}`, effect, "Remove", async () =>
      done(`Removed ${name}`, await remove(grantPath(project, grantee))),
    );
  return [
    { name: "Change role…", run: change },
    { name: "Remove…", isDanger: true, run: discard },
  ];
}

function AddToProjects({ grantee, offered }: { grantee: Grantee; offered: string[] }) {
  const [chosen, choose] = useState<string[]>([]);
  const submit = async ({ role }: { role: string }) => {
    if (chosen.length === 0) throw new Error("Choose at least one project.");
    const answers: Answer<unknown>[] = [];
    for (const project of chosen) {
      try {
        answers.push(await post(grantPath(project, grantee), { role }));
      } catch (error) {
        changed.set(null);
        const added = answers.length > 0 ? ` (Already added to: ${chosen.slice(0, answers.length).join(", ")}.)` : "";
        throw new Error(`${project}: ${messageOf(error)}${added}`, { cause: error });
      }
    }
    return done(`Added ${grantee.name} to ${counted(chosen.length, "project")}`, ...answers);
  };
  if (offered.length === 0) return <p>There is no other project that you manage.</p>;
  return (
    <DialogForm inputs={{ role: roleInput() }} verb="Add" submit={submit}>
      <PickSome label="Projects" names={offered} chosen={chosen} choose={choose} />
    </DialogForm>
  );
}

/** The projects in `present` are not offered, so that “All” changes no existing role. */
export function addToProjects(grantee: Grantee, present: { project: string }[]): void {
  const offered = managedProjects().filter((name) => !present.some(({ project }) => project === name));
  show(`Add ${grantee.name} to projects`, <AddToProjects grantee={grantee} offered={offered} />);
}
