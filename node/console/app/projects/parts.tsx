//! What the dialogs of projects share.

import type { VNode } from "preact";
import type { ProposedShare, SharedPaths } from "../lib/api-types.ts";
import type { Project } from "../lib/projects.ts";
import { refreshSession } from "../lib/session.ts";
import type { Grounds } from "../requests/ask.ts";
import { Check } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { post, projectPath } from "./api.ts";

type PickProps = { label: string; names: string[]; chosen: string[]; choose: (names: string[]) => void; show?: (name: string) => VNode };

export function Named({ project, environment }: { project: Project; environment: string }) {
  return (
    <EnvironmentBadge of={project.environments.find(({ name }) => name === environment) ?? { name: environment, production: false }} />
  );
}

export function PickSome({ label, names, chosen, choose, show }: PickProps) {
  const toggle = (name: string) => (isOn: boolean) => choose(names.filter((one) => (one === name ? isOn : chosen.includes(one))));
  return (
    <fieldset class="picks">
      <legend>{label}</legend>
      {names.length > 3 && (
        <Check checked={chosen.length === names.length} onChange={(isOn) => choose(isOn ? names : [])}>
          <strong>All {names.length}</strong>
        </Check>
      )}
      {names.map((name) => (
        <Check key={name} checked={chosen.includes(name)} onChange={toggle(name)}>
          {show?.(name) ?? name}
        </Check>
      ))}
    </fieldset>
  );
}

export function PickEnvironments({ project, ...props }: { project: Project } & Pick<PickProps, "chosen" | "choose">) {
  const names = project.environments.map(({ name }) => name);
  return <PickSome {...props} label="Environments" names={names} show={(name) => <Named project={project} environment={name} />} />;
}

export async function updateProject(project: string, body: object) {
  await post(projectPath(project), { mode: "update", ...body });
  await refreshSession();
  return "Saved";
}

export async function changeShare(route: string, body: object, { reason, when }: Grounds) {
  const answer = await post<Partial<SharedPaths & ProposedShare> | undefined>(route, {
    ...body,
    ...(reason && { reason, emergency: when === "emergency" }),
  });
  return answer.data?.id ? `Proposed as ${answer.data.id}` : "Saved";
}
