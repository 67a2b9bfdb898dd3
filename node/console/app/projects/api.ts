//! A project with its members and services, as the server describes it.

import { type Answer, call, read } from "../lib/api.ts";
import { findPlace } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { me, refreshSession } from "../lib/session.ts";

/** `via` is the group of a login method that gives the role. */
export type Member = { name: string; entity_id: string; role: string; disabled: boolean; sponsors: string[]; via: string | null };
export type Group = { mount: string; name: string; role: string };
export type Service = {
  name: string;
  environment: string;
  method: "approle" | "kubernetes" | "github";
  bound: Record<string, string>;
  created_by: string;
  creation_time: string;
};
/** A secret or folder of this project that `environment`, which is another project's, may read. */
export type Share = { path: string; environment: string };
export type Details = Project & { members: Member[]; groups: Group[]; services: Service[]; shared_with: Share[]; drift: string[] };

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
