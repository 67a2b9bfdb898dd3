//! What the dialogs of projects share.

import type { VNode } from "preact";
import { outcomeOf } from "../history/part.tsx";
import type { ProposedShare, SharedPaths } from "../lib/api-types.ts";
import type { Answer } from "../lib/api.ts";
import type { Project } from "../lib/projects.ts";
import { refreshSession } from "../lib/session.ts";
import type { Grounds } from "../requests/ask.ts";
import { Check } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { post, projectPath } from "./api.ts";

type PickProps = { label: string; names: string[]; chosen: string[]; choose: (names: string[]) => void; show?: (name: string) => VNode };

/** The names in a text that has spaces, commas or line breaks between them. */
export const namesIn = (text: string): string[] => [...new Set(text.split(/[\s,;]+/).filter(Boolean))];

export const warningsOf = (answers: Answer<unknown>[]): string[] => [...new Set(answers.flatMap(({ warnings }) => warnings ?? []))];
/** The outcome of a dialog that has made these requests. */
export const done = (text: string, ...answers: Answer<unknown>[]): string | VNode => outcomeOf(text, warningsOf(answers));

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
  const answer = await post(projectPath(project), { mode: "update", ...body });
  await refreshSession();
  return done("Saved", answer);
}

export async function changeShare(route: string, body: object, { reason, when }: Grounds) {
  const answer = await post<Partial<SharedPaths & ProposedShare> | undefined>(route, {
    ...body,
    ...(reason && { reason, emergency: when === "emergency" }),
  });
  return done(answer.data?.id ? `Proposed as ${answer.data.id}` : "Saved", answer);
}
