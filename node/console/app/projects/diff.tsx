//! The diff of a dry run, secret by secret. Values are fetched only when somebody asks for them.

import { useRevealed } from "../lib/access-end.ts";
import type { ChangeResult, ChangeRow, EnvironmentChange } from "../lib/api-types.ts";
import type { Fields } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { shownName } from "../lib/key-name.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { placeOf, readWithInherited } from "../lib/kv.ts";
import { useLoad, VALUES } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { ifAllowed } from "../lib/rights.ts";
import { Entries, KINDS, underPresentNames } from "../requests/entries.tsx";
import { referrerWarning } from "../secrets/references.tsx";
import { Badge, Check, Failure, Notice } from "../ui/basics.tsx";
import { post, projectPath } from "./api.ts";
import type { Edit } from "./batches.ts";
import { Named } from "./parts.tsx";

/** One environment's part of a dry run, with what was asked for. */
export type Part = EnvironmentChange & { from: string | undefined; edits: Edit[] };
export type Picking = { isPicked: (row: ChangeRow, key: string) => boolean; flip: (row: ChangeRow, key: string) => void };
type Props = { project: Project; picking?: Picking | undefined };

export const keysOf = (row: ChangeRow): string[] => (row.action === "rename" ? row.added : KINDS.flatMap((kind) => row[kind]));

async function fieldsAt(path: string, version: number | null): Promise<Fields | undefined> {
  if (!version) return undefined;
  return (await ifAllowed(placeOf(path).api("data"), "read", () => readWithInherited(placeOf(path), version))) ?? undefined;
}

/** Returns the values that a promotion or a rollback would write. The server says where promoted references lead. */
async function storedValues(project: Project, { environment, from }: Part, row: ChangeRow): Promise<Fields | undefined> {
  if (row.action !== "promote") return underPresentNames(await fieldsAt(row.path, row.version), row);
  const changes = [{ secret: row.secret, action: "promote", keys: keysOf(row) }];
  const body = { environment, from, changes, dry_run: true, with_values: true };
  const { data } = await post<ChangeResult>(projectPath(project.name, "changes"), body);
  return new Map(Object.entries(data.values?.[row.path] ?? {}));
}

function SecretDiff({ project, part, row, isShown, picking }: Props & { part: Part; row: ChangeRow; isShown: boolean }) {
  const replaced = row.action !== "rename" && row.changed.length + row.removed.length > 0 ? row.base_version : null;
  const load = async () => (isShown ? Promise.all([fieldsAt(row.path, replaced), storedValues(project, part, row)]) : null);
  const values = useLoad([row, isShown], load, isShown ? VALUES : { once: true });
  const sides = dataOf(values);
  const replaces = !!replaced && row.changed.length > 0;
  const referrers = useLoad(row, async () => replaces && referrerWarning(placeOf(row.path), "edit"), { once: true });

  const after = sides?.[1] ?? new Map(Object.entries(part.edits.find(({ secret }) => secret === row.secret)?.set ?? {}));
  const pick = picking && ((key: string) => ({ checked: picking.isPicked(row, key), onChange: () => picking.flip(row, key) }));
  const empty = keysOf(row).filter((name) => after.get(name) === "");
  return (
    <>
      <Failure error={failureOf(values) ?? failureOf(referrers)} />
      <Entries row={row} before={sides?.[0]} after={after} isShown={!!sides} isPlanned pick={pick} />
      {row.unguarded_targets.length > 0 && (
        <Notice tone="warn">The secret will refer to {row.unguarded_targets.join(", ")}, whose changes need no approval.</Notice>
      )}
      {empty.length > 0 && <Notice tone="warn">The new value is empty: {empty.map(shownName).join(", ")}</Notice>}
      {dataOf(referrers)}
      {!row.compared && row.changed.length > 0 && (
        <small>You may not read the current values, so every key that you set counts as changed.</small>
      )}
    </>
  );
}

export function Diffs({ project, parts, picking }: Props & { parts: Part[] }) {
  const [isShown, setShown] = useRevealed(false);
  const rows = parts.flatMap(({ changes }) => changes);
  const diffs = parts.flatMap((part) =>
    part.changes.map((row) => (
      <section key={row.path} class="changes">
        <div>
          <h3>
            <Named project={project} environment={part.environment} /> {row.secret}
          </h3>
          {part.needs_approval && <Badge tone="accent">needs approval</Badge>}
        </div>
        <SecretDiff project={project} part={part} row={row} isShown={isShown} picking={picking} />
      </section>
    )),
  );
  return (
    <>
      {rows.some(({ action }) => action !== "rename") && (
        <div class="spread">
          <span class="muted">{counted(rows.flatMap(keysOf).length, "key differs", "keys differ")}</span>
          <Check checked={isShown} onChange={setShown}>
            Show values
          </Check>
        </div>
      )}
      {diffs}
    </>
  );
}
