//! A project with its members and services, as the server describes it.

import type { ProjectDetails, ProjectService } from "../lib/api-types.ts";
import { type Answer, call, read } from "../lib/api.ts";
import { findPlace } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { me, refreshSession } from "../lib/session.ts";

export type Service = ProjectService & { method: "approle" | "kubernetes" | "github" };
export type Details = Project & Omit<ProjectDetails, "services"> & { services: Service[] };

export const ROLES: [string, string][] = [
  ["viewer", "Viewer: reads all but production"],
  ["developer", "Developer: reads and writes all but production"],
  ["maintainer", "Maintainer: everything in the project"],
];

/** A typed name with a slash would lead to another endpoint. */
export function projectPath(...names: string[]): string {
  const wrong = names.find((name) => name === "" || name.includes("/"));
  if (wrong !== undefined) throw new Error(`“${wrong}” cannot be a name. Use lower-case letters and digits, with - or _ between them.`);
  return ["sys/projects", ...names].join("/");
}

export async function loadProject(name: string): Promise<Details> {
  const project = await read<Details>(projectPath(name));
  // The caller has joined it, or has got another role, since the session was loaded.
  if (!findPlace(project.mount) || !me().projects.some((one) => one.name === name && one.role === project.role)) await refreshSession();
  return project;
}

export const post = <T>(path: string, body: object = {}): Promise<Answer<T>> => call<T>("POST", path, { body });
