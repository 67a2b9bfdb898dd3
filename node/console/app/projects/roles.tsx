//! Giving a person or a team a role in projects, changing it and taking it away.

import { useState } from "preact/hooks";
import { deletion } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { changed } from "../lib/live.ts";
import { notify } from "../lib/notices.ts";
import { manages } from "../lib/projects.ts";
import { me } from "../lib/session.ts";
import { Badge, type MenuItem } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { Reviewed } from "../ui/reviewed.tsx";
import { Select } from "../ui/select.tsx";
import { post, postExactly, projectPath, ROLES } from "./api.ts";
import { PickSome } from "./parts.tsx";
import { trial } from "./trial.ts";

/** `id` names the grantee below the project's `members` or `teams`. That of a person may have a slash: `ldap/ann`. */
export type Grantee = { kind: "members" | "teams"; id: string; name: string };

export const teamGrantee = (name: string): Grantee => ({ kind: "teams", id: name, name });
export const ROLE_INPUT: Input = { label: "Role", options: ROLES, value: "developer" };
export const roleBadge = ({ role }: { role: string }) => <Badge tone={role === "maintainer" ? "accent" : "plain"}>{role}</Badge>;
export const managedProjects = (): string[] => me().projects.flatMap((project) => (manages(project) ? project.name : []));

const grantPath = (project: string, { kind, id }: Grantee) => `${projectPath(project, kind)}/${id}`;

/** The server keeps a higher role, and answers with the one that counts. */
export async function addRole(project: string, grantee: Grantee, role: string): Promise<string> {
  const { data } = await postExactly<{ role: string }>(grantPath(project, grantee), { role, add_only: true });
  return `${grantee.name} has the role ${data.role}`;
}

/** `body` has the fields that name the grantee, if `path` does not. */
type RoleChange = { name: string; present: string; path: string; body?: object };

function ChangeRole({ name, present, path, body }: RoleChange) {
  const [role, setRole] = useState(present);
  return (
    <Reviewed
      question={role}
      above={<Select label="Role" options={ROLES.map(([one]) => one)} value={role} onChange={setRole} />}
      dryRun={() => trial<{ role: string }>(path, { ...body, role })}
      verb="Save"
      submit={async () => `${name} has the role ${(await post<{ role: string }>(path, { ...body, role })).data.role}`}
    >
      {({ data }) => <p>{ROLES.find(([one]) => one === data.role)?.[1]}.</p>}
    </Reviewed>
  );
}

export const changeRole = (title: string, change: RoleChange): void => show(title, <ChangeRole {...change} />);

export function roleItems(project: string, grantee: Grantee, present: string): MenuItem[] {
  const { name, kind } = grantee;
  const change = () => changeRole(`The role of ${name} in ${project}`, { name, present, path: grantPath(project, grantee) });
  const effect =
    kind === "teams"
      ? "The team's members lose this role immediately. They keep any role that they have directly, or through another team or group."
      : `${name} loses this role immediately, but keeps their account and any role through a team or group.`;
  const discard = () =>
    confirmThen(`Remove ${name} from ${project}`, effect, "Remove", deletion(grantPath(project, grantee)), `Removed ${name}`);
  return [
    { name: "Change role…", run: change },
    { name: "Remove…", isDanger: true, run: discard },
  ];
}

function AddToProjects({ grantee, offered }: { grantee: Grantee; offered: string[] }) {
  const [chosen, choose] = useState<string[]>([]);
  const submit = async ({ role }: { role: string }) => {
    if (chosen.length === 0) throw new Error("Choose at least one project.");
    for (const [at, project] of chosen.entries()) {
      await addRole(project, grantee, role).catch((error: unknown) => {
        if (at === 0) throw error;
        changed.set(null);
        notify([`${grantee.name} was added to ${chosen.slice(0, at).join(", ")}, and not yet to ${chosen.slice(at).join(", ")}.`]);
        throw error;
      });
    }
    return `Added ${grantee.name} to ${counted(chosen.length, "project")}`;
  };
  if (offered.length === 0) return <p>There is no other project that you manage.</p>;
  return (
    <DialogForm inputs={{ role: ROLE_INPUT }} verb="Add" submit={submit}>
      <PickSome label="Projects" names={offered} chosen={chosen} choose={choose} />
    </DialogForm>
  );
}

/** The projects in `present` are not offered. */
export function addToProjects(grantee: Grantee, present: { project: string }[]): void {
  const offered = managedProjects().filter((name) => !present.some(({ project }) => project === name));
  show(`Add ${grantee.name} to projects`, <AddToProjects grantee={grantee} offered={offered} />);
}
