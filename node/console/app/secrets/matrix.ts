//! The comparison of folders as a table. The server compares each with the first, and sends no values.

import { ask } from "../lib/api.ts";

export type Standing = "present" | "same" | "differs" | "missing";
/** Each list has one entry for each folder. `fields` are only those that are not the same everywhere. */
export type Compared = { name: string; cells: Standing[]; fields: { name: string; cells: Standing[] }[]; reports: (Report | undefined)[] };
type Report = { path: string; deleted: boolean; version: number | null; written_time: string | null };
type Side = { path: string } | null;
type Difference = { from: Side; to: Side; added: string[]; removed: string[]; changed: string[] };

/** `differences` has what sets each later folder apart from the first, if anything does. */
function row(name: string, differences: (Difference | undefined)[], reports: Compared["reports"]): Compared {
  const isInFirst = differences.every((one) => !one || one.from);
  const cells = differences.map((one): Standing => {
    if (!one) return isInFirst ? "same" : "missing";
    return !one.to ? "missing" : isInFirst ? "differs" : "present";
  });
  const inBoth = differences.filter((one) => one?.to && (one.from || differences.filter((other) => other?.to).length > 1));
  const names = new Set(inBoth.flatMap((one) => (one ? [...one.added, ...one.removed, ...one.changed] : [])));
  const fields = [...names].toSorted().map((field) => {
    const isNew = differences.some((one) => one?.added.includes(field));
    const later = differences.map((one): Standing => {
      if (isNew) return one?.added.includes(field) ? "present" : "missing";
      return one?.removed.includes(field) ? "missing" : one?.changed.includes(field) ? "differs" : "same";
    });
    return { name: field, cells: [isNew ? "missing" : "present", ...later] satisfies Standing[] };
  });
  return { name, cells: [isInFirst ? "present" : "missing", ...cells], fields, reports };
}

export async function compareFolders([first = "", ...later]: string[]): Promise<{ rows: Compared[]; warnings: string[] }> {
  const differ = (folder: string) =>
    ask<Difference>(`sys/secrets/diff/${first.slice(0, -1)}`, "differences", { with: folder, recursive: true });
  const report = (path: string) => ask<Report>("sys/secrets/report", "secrets", { path });
  const [listed, others, answers] = await Promise.all([report(first), Promise.all(later.map(report)), Promise.all(later.map(differ))]);
  const reports = new Map([listed, ...others].flatMap(({ rows }) => rows.map((one) => [one.path, one])));
  const byName = answers.map(
    ({ rows }, at) => new Map(rows.map((one) => [one.from?.path.slice(first.length) ?? one.to?.path.slice(later[at]?.length) ?? "", one])),
  );
  const warnings = [...new Set([listed, ...answers].flatMap((answer) => answer.warnings))];
  // A secret without a difference is the same only if nothing was left out of the answers.
  const isComplete = answers.every((answer) => answer.warnings.length === 0);
  const inFirst = listed.rows
    .filter((one) => isComplete && !one.deleted && one.path.startsWith(first))
    .map((one) => one.path.slice(first.length));
  const names = new Set([...inFirst, ...byName.flatMap((differences) => [...differences.keys()])]);
  return {
    rows: [...names].toSorted().map((name) =>
      row(
        name,
        byName.map((differences) => differences.get(name)),
        [first, ...later].map((folder) => reports.get(folder + name)),
      ),
    ),
    warnings,
  };
}
