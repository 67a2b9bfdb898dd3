//! References between secrets: what refers to one, the warning before it goes away, and the help to write one.

import type { VNode } from "preact";
import type { SecretReferences } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { counted } from "../lib/format.ts";
import { type Place, placeOf, secretLink } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { ifAllowed } from "../lib/rights.ts";
import { Await, Card, Facts, Notice } from "../ui/basics.tsx";
import { prompt } from "../ui/dialog.tsx";
import { type Plan } from "../ui/reviewed.tsx";

const PATHS_SHOWN = 8;

/** `null`: the caller may not ask, or the path is not found. */
function linksOf({ path }: Place): Promise<SecretReferences | null> {
  const question = `sys/secrets/references/${path.replace(/\/$/, "")}`;
  return ifAllowed(question, "read", () =>
    read<SecretReferences>(question, { recursive: path.endsWith("/"), limit: 1000 }).catch(unless(null, "missing")),
  );
}

/** A dialog has no links: it would stay open over the other page. */
function Paths({ paths, isLinked }: { paths: string[]; isLinked: boolean }) {
  const rows = [...new Set(paths)].map((path) => (
    <li key={path}>{isLinked ? <a href={secretLink(path)}>{path}</a> : <code>{path}</code>}</li>
  ));
  return (
    <>
      <ul class="paths">{rows.slice(0, PATHS_SHOWN)}</ul>
      {rows.length > PATHS_SHOWN && (
        <details>
          <summary>{rows.length - PATHS_SHOWN} more</summary>
          <ul class="paths">{rows.slice(PATHS_SHOWN)}</ul>
        </details>
      )}
    </>
  );
}

/** `null` if there are none. */
function referrersIn({ referrers, total, hidden }: SecretReferences, isLinked: boolean, shown = referrers): VNode | null {
  const cut = total - referrers.length;
  if (shown.length + cut + hidden === 0) return null;
  return (
    <>
      <Paths isLinked={isLinked} paths={shown.map(({ path }) => path)} />
      {cut > 0 && <small>{counted(cut, "further reference")}</small>}
      {hidden > 0 && <small>{counted(hidden, "reference")} from secrets that you may not list</small>}
    </>
  );
}

export function References({ place }: { place: Place }) {
  const loaded = useLoad(place.path, () => linksOf(place), { watch: place.path });
  return loaded.state === "loading" ? null : <Await of={loaded}>{(links) => links && <Links of={links} />}</Await>;
}

function Links({ of: links }: { of: SecretReferences }) {
  const [referrers, targets] = [referrersIn(links, true), links.refers_to.length > 0 && <Paths isLinked paths={links.refers_to} />];
  if (!referrers && !targets) return null;
  return (
    <Card>
      <Facts of={[targets && ["Refers to", targets], referrers && ["Referred to by", referrers]]} />
    </Card>
  );
}

const CONSEQUENCES = {
  delete: "and cannot be read once it is gone",
  move: "and cannot be read until their references have the new path",
  edit: "and get the new values at once",
  remove: "and cannot be read if they use a field that you remove",
};

/** What a change of this secret or folder does to those that refer to it. */
export async function referrerWarning(place: Place, change: keyof typeof CONSEQUENCES): Promise<VNode | null> {
  const links = await linksOf(place);
  if (!links) return change === "edit" ? null : <small>You cannot see whether other secrets refer to this.</small>;
  const isInside = (path: string) => (place.path.endsWith("/") ? path.startsWith(place.path) : path === place.path);
  const broken = links.referrers.filter(({ path, target }) => isInside(target) && (change === "move" || !isInside(path)));
  const referrers = referrersIn(links, false, broken);
  return (
    referrers && (
      <Notice tone={change === "edit" ? "plain" : "warn"}>
        These secrets refer to it, {CONSEQUENCES[change]}:{referrers}
      </Notice>
    )
  );
}

/** Returns the harms of deleting a secret or a whole folder, or `null` if the server cannot tell this caller. */
export async function harmsOfDeleting({ path }: Place): Promise<string[] | null> {
  const question = `sys/secrets/references/${path.replace(/\/$/, "")}`;
  const isFolder = path.endsWith("/");
  const query = { recursive: isFolder, folder_only: isFolder, deletion: true, limit: 1 };
  return (await ifAllowed(question, "read", () => read<SecretReferences>(question, query).catch(unless(null, "missing"))))?.harms ?? null;
}

/** The dry run of a deletion. */
export async function planDeletion(place: Place): Promise<Plan & { shown: VNode | null }> {
  const [harms, shown] = await Promise.all([harmsOfDeleting(place), referrerWarning(place, "delete")]);
  return { harms: harms?.map((text) => ({ text })), shown };
}

export function askForReference(add: (name: string, text: string) => Promise<void>): void {
  prompt("Refer to another secret", {
    text: "The value stays in one place, and this secret follows it. Readers of this secret need read access to the other secret, or a share of that field.",
    inputs: {
      path: { label: "Secret", placeholder: "secret/shared/smtp" },
      field: { label: "Its field", placeholder: "password" },
      name: { label: "Name here", optional: true, placeholder: "the same" },
    },
    verb: "Add",
    submit: ({ path, field, name }) => add(name.trim() || field.trim(), `\${${placeOf(path.trim()).path}#${field.trim()}}`),
  });
}
