//! What the dialogs of projects share.

import type { VNode } from "preact";
import type { Answer } from "../lib/api.ts";
import type { Project } from "../lib/projects.ts";
import { Check, Notice, Warnings } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";

type PickProps = { label: string; names: string[]; chosen: string[]; choose: (names: string[]) => void; show?: (name: string) => VNode };

/** The names in a text that has spaces, commas or line breaks between them. */
export const namesIn = (text: string): string[] => [...new Set(text.split(/[\s,;]+/).filter(Boolean))];

/** The outcome of a dialog: the server's warnings stay until they are closed. */
export function outcomeOf(done: string, ...answers: Pick<Answer<unknown>, "warnings">[]): string | VNode {
  const warnings = [...new Set(answers.flatMap((answer) => answer.warnings ?? []))];
  if (warnings.length === 0) return done;
  return (
    <>
      <Notice tone="good">{done}</Notice>
      <Warnings texts={warnings} />
    </>
  );
}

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
