//! The parts of the console that the caller can use: for the navigation, and for the search.

import { ACCESS } from "../access/section.tsx";
import { CLUSTER } from "../cluster/section.tsx";
import { CREDENTIALS } from "../credentials/section.tsx";
import { secretLink, stores } from "../lib/kv.ts";
import { manages } from "../lib/projects.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import type { IconName } from "../ui/icon.tsx";
import type { Link } from "../ui/page.tsx";
import { linksOf, type Section } from "../ui/section.tsx";

export type Part = Link & { icon: IconName; tabs: Link[] };

/** If not, the caller has secrets by policies alone, and starts at those. */
export const usesProjects = (): boolean => me().isAdministrator || me().projects.length > 0 || stores().length === 0;
export const secretsHome = (): string => secretLink(stores().length === 1 ? (stores()[0]?.path ?? "") : "");

export function parts(): Part[] {
  const { may } = me();
  const page = (name: string, icon: IconName, isOffered: boolean, tabs: Link[] = []) =>
    isOffered ? [{ name, icon, tabs, href: link(name.toLowerCase()) }] : [];
  const section = (one: Section, icon: IconName) => page(one.name, icon, linksOf(one).length > 0, linksOf(one));
  return [
    ...page("Projects", "grid", usesProjects()),
    ...page("Requests", "inbox", me().projects.length > 0),
    ...page("Teams", "team", me().isAdministrator || me().projects.some(manages)),
    ...page("Secrets", "key", true),
    ...page("Compare", "compare", stores().length > 0 && may("sys/secrets/diff/*", "read")),
    ...page("Trash", "trash", may("sys/trash", "read")),
    ...page("History", "clock", may("sys/history/versions/*", "read")),
    ...section(CREDENTIALS, "database"),
    ...section(ACCESS, "people"),
    ...section(CLUSTER, "cluster"),
    ...page("API", "terminal", may("sys/internal/specs/openapi", "read")),
  ];
}
