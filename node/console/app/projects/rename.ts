//! Renaming a project or an environment, and releasing its former names.

import type { ChangeHarm } from "../lib/api-types.ts";
import { posting } from "../lib/api.ts";
import { me, refreshSession } from "../lib/session.ts";
import { confirmWrite } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import { review } from "../ui/reviewed.tsx";
import { post, projectPath } from "./api.ts";

/** Without `environment`, renames the project. */
export function rename(project: string, environment?: string): void {
  const old = environment ?? project;
  const title = `Rename ${environment ? `${project}/` : ""}${old}`;
  const send = (to: string, isDryRun: boolean) =>
    post<{ harms?: ChangeHarm[] } | undefined>(projectPath(project, "rename"), {
      to,
      dry_run: isDryRun,
      ...(environment && { environment }),
    });
  const confirmRename = (to: string) =>
    review(`${title} to ${to}`, {
      dryRun: async () => {
        const { data, warnings } = await send(to, true);
        return { harms: data?.harms, warnings };
      },
      children: () =>
        `The secrets move with their versions. The name ${old} keeps working for services, references and scripts until you release it. Do not clean up the old folder: it lists these same secrets, not copies.`,
      verb: "Rename",
      override: me().isAdministrator && "Force: rename although this changes who has access",
      submit: async () => {
        await send(to, false);
        await refreshSession();
        return `Renamed ${old} to ${to}`;
      },
    });
  prompt(title, { inputs: { to: { label: "New name", value: old } }, verb: "Review", submit: ({ to }) => confirmRename(to.trim()) });
}

export function releaseName(project: string, kind: "project" | "environment", formerNames: string[]): void {
  const release = (name: string) =>
    confirmWrite(`Release ${name}`, {
      text: "The name stops working. First update the services, scripts and .conclave.toml files that still use it.",
      verb: "Release",
      override: me().isAdministrator && "Force: release the name although it is in use",
      write: posting(projectPath(project, "release-name"), { name, environment: kind === "environment" }),
      done: async () => {
        await refreshSession();
        return `Released ${name}`;
      },
    });
  const inputs = { name: { label: "Former name", options: optionsOf(formerNames) } };
  prompt("Release a former name", { inputs, verb: "Review", submit: ({ name }) => release(name) });
}
