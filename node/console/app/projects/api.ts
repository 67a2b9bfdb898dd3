//! A project with its members and services, as the server describes it.

import type { ProjectDetails, ProjectService, ResolvedEnvironment } from "../lib/api-types.ts";
import { type Answer, call, read } from "../lib/api.ts";
import { findPlace } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { me, refreshSession } from "../lib/session.ts";

export type Service = ProjectService & { method: "approle" | "kubernetes" | "github" | "gitlab" };
export type Details = Project & Omit<ProjectDetails, "services"> & { services: Service[] };

export const ROLES: [string, string][] = [
  ["viewer", "Viewer: reads all but production"],
  ["developer", "Developer: reads and writes all but production"],
  ["maintainer", "Maintainer: everything in the project"],
];

/** A typed name with a slash would lead to another endpoint. */
export function checkName(name: string): string {
  if (name === "" || name.includes("/"))
    throw new Error(`“${name}” cannot be a name. Use lower-case letters and digits, with - or _ between them.`);
  return name;
}

export const projectPath = (...names: string[]): string => ["sys/projects", ...names.map(checkName)].join("/");

export async function loadProject(name: string): Promise<Details> {
  const project = await read<Details>(projectPath(name));
  // The caller has joined it or got another role since the session was loaded, or it was renamed.
  if (!findPlace(project.mount) || !me().projects.some((one) => one.name === project.name && one.role === project.role))
    await refreshSession();
  return project;
}

/** The environment as all its readers get it: the names of its keys, or their values. `secrets` narrows it. */
export const resolve = (part: "keys" | "values", project: Project, environment: string, secrets?: string[]): Promise<ResolvedEnvironment> =>
  read("sys/environment", { resolve: part, project: project.name, environment, secrets: secrets && JSON.stringify(secrets) });

export const post = <T>(path: string, body: object = {}): Promise<Answer<T>> => call<T>("POST", path, { body });

/** For a field that limits the change, such as `dry_run`. A leader of release 0.6.0 would otherwise ignore it, and make the whole change. */
export const postExactly = <T>(path: string, body: object): Promise<Answer<T>> =>
  call<T>("POST", path, { body, headers: { "X-Conclave-Refuse": "unknown-fields" } });

/** For requests that revoke in batches, and answer 202 while more remains. */
export function finished<T>(answer: Answer<T>): Answer<T> {
  if (answer.status === 202) throw new Error("Not all tokens have been revoked yet. Press the button again.");
  return answer;
}
