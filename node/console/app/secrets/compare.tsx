//! Folders or secrets side by side, such as staging and production, with what is missing or differs.

import { useLayoutEffect, useState } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import type { Fields } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { findPlace, listIfPossible, namedByRules, parentOf, placeOf, readWithInherited, secretLink, stores } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { environmentOf } from "../lib/projects.ts";
import { go, link } from "../lib/router.ts";
import { Await, Badge, Button, Card, Check, Empty, PRIVATE, type Tone, Warnings } from "../ui/basics.tsx";
import { Page } from "../ui/page.tsx";
import { review } from "../ui/reviewed.tsx";
import { transferTo } from "./actions.tsx";
import { KeyName, Value } from "./changes.tsx";
import { type Compared, compareFolders, isReadable, pathIn, type Standing } from "./matrix.ts";

const TONES: Record<Standing, Tone> = {
  present: "plain",
  same: "good",
  differs: "warn",
  missing: "bad",
  "no access": "plain",
  "not compared": "plain",
};
const FOLDERS_MAX = 4;
const STEP = 200;

const isProduction = (path: string) => !!environmentOf(path)?.environment.production;
const differs = ({ cells }: { cells: Standing[] }) => cells.slice(1).some((cell) => cell !== "same");
const showFolders = (folders: string[]) => go(`${link("compare")}?${new URLSearchParams(folders.map((folder) => ["path", folder]))}`);

function AddFolder({ folders }: { folders: string[] }) {
  const [text, setText] = useState(parentOf(folders.at(-1) ?? "") || (stores()[0]?.path ?? ""));
  const parent = text.replace(/[^/]*$/, "");
  const suggested = useLoad(parent, async () => {
    const place = findPlace(parent);
    const names = place ? ((await listIfPossible(place)) ?? namedByRules(place)) : [];
    return [
      ...names
        .toSorted((one, other) => Number(other.endsWith("/")) - Number(one.endsWith("/")))
        .slice(0, 100)
        .map((name) => parent + name),
      ...stores().map((store) => store.path),
    ];
  });
  const add = (event: Event) => {
    event.preventDefault();
    showFolders([...new Set([...folders, text.trim().replace(/\/?$/, "/")])]);
  };
  return (
    <form class="actions" onSubmit={add}>
      <input
        {...PRIVATE}
        required
        list="folders"
        aria-label="Folder or secret to add"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <datalist id="folders">
        {dataOf(suggested)
          ?.filter((path) => !folders.includes(path))
          .map((path) => (
            <option key={path}>{path}</option>
          ))}
      </datalist>
      <Button submits icon="plus">
        Add
      </Button>
    </form>
  );
}

function Rows({ row, folders, hidesSame }: { row: Compared; folders: string[]; hidesSame: boolean }) {
  const [values, setValues] = useRevealed<(Fields | null)[] | null>(null);
  const paths = folders.map((folder) => pathIn(folder, row.name));
  const title = row.name || "the secret itself";
  const targets = paths.map((path) => placeOf(path).api("data"));
  const may = useRights(...(differs(row) ? targets : []));
  // Shown values are hidden once they are known to be old.
  const written = JSON.stringify(row.reports.map((report) => [report?.version, report?.written_time]));
  useLayoutEffect(() => {
    setValues(null);
    // Where a report tells it too, the later of the two would hide the new values that were just asked for.
    const unreported = paths.filter((_, at) => !row.reports[at]?.version);
    return changed.subscribe((path) => path && unreported.includes(path) && setValues(null));
  }, [written]);
  const source = paths[row.cells.findIndex(isReadable)] ?? "";
  const fieldsAt = async (path: string, at: number) => (isReadable(row.cells[at]) ? readWithInherited(placeOf(path)) : null);
  const toggle = async () => setValues(values ? null : await Promise.all(paths.map(fieldsAt)));
  // Values of production are not offered for a place that developers read.
  const fits = (to: string) => !environmentOf(to)?.environment.approve_changes && (isProduction(to) || !isProduction(source));
  const fill = (to: string) =>
    review("Copy the missing secret", {
      above: (
        <p>
          {source} is copied to {to}, with its values and versions.
        </p>
      ),
      dryRun: () => transferTo("copy", source, to, true),
      verb: "Copy",
      submit: async () => `Copied ${counted((await transferTo("copy", source, to)).count, "secret")}`,
    });
  return (
    <tbody>
      <tr>
        <th scope="rowgroup">
          {row.name || <em>{title}</em>}
          {row.fields.length > 0 && (
            <Button
              kind="quiet"
              icon={values ? "hide" : "show"}
              label={`${values ? "Hide" : "Show"} the values of ${title}`}
              onClick={toggle}
            />
          )}
        </th>
        {paths.map((path, at) => {
          const standing = row.cells[at] ?? "missing";
          const cell = standing === "missing" && row.reports[at]?.deleted ? "deleted" : standing;
          const badge = <Badge tone={TONES[standing]}>{cell}</Badge>;
          return (
            <td key={path}>
              {cell === "missing" || cell === "no access" ? (
                badge
              ) : (
                <a href={secretLink(path)} aria-label={`${cell}: ${path}`}>
                  {badge}
                </a>
              )}
              {cell === "missing" && may(targets[at] ?? "", "create") && fits(path) && source && (
                <Button kind="quiet" icon="plus" label={`Copy to ${path}`} onClick={() => fill(path)} />
              )}
            </td>
          );
        })}
      </tr>
      {row.fields
        .filter((one) => !hidesSame || differs(one))
        .map(({ name, cells }) => (
          <tr key={name} class="field">
            <th scope="row">
              <KeyName of={name} />
            </th>
            {cells.map((cell, at) => {
              const value = values?.[at]?.get(name);
              return (
                <td key={folders[at]}>
                  {value === undefined ? <span class={`standing ${TONES[cell]}`}>{cell}</span> : <Value of={value} isShown />}
                  {cell === "missing" && isReadable(row.cells[at]) && may(targets[at] ?? "", "update", "patch") && (
                    <Button
                      kind="quiet"
                      icon="plus"
                      label={`Add ${name} to ${paths[at]}`}
                      href={secretLink(paths[at] ?? "", { tab: "edit", add: name })}
                    />
                  )}
                </td>
              );
            })}
          </tr>
        ))}
    </tbody>
  );
}

/** Without its slash, if only single secrets are compared. */
const shownPath = (folder: string, rows: Compared[] = []) => (rows.length === 1 && rows[0]?.name === "" ? pathIn(folder, "") : folder);

function Matrix({ folders, rows }: { folders: string[]; rows: Compared[] }) {
  const [hidesSame, setHidesSame] = useState(false);
  const [limit, setLimit] = useState(STEP);
  const having = (standing: Standing) => rows.filter((row) => row.cells.includes(standing)).length;
  const shown = rows.filter((row) => !hidesSame || differs(row));
  const open = rows.filter((row) => row.cells.includes("no access") || row.cells.includes("not compared")).length;
  if (rows.length === 0) return <Empty icon="folder" title="These folders have no secrets that you may compare" />;
  return (
    <>
      <div class="toolbar">
        <output>
          {counted(rows.length, "secret")}: {having("missing")} missing somewhere, {having("differs")} different from{" "}
          {shownPath(folders[0] ?? "", rows)}
          {open > 0 && `, ${open} not compared everywhere`}
        </output>
        <Check checked={hidesSame} onChange={setHidesSame}>
          Only differences
        </Check>
      </div>
      <div class="scrolls">
        <table class="matrix">
          <thead>
            <tr>
              <th scope="col">Secret</th>
              {folders.map((folder) => (
                <th key={folder} scope="col" class={isProduction(folder) ? "production" : ""}>
                  {shownPath(folder, rows)
                    .split(/(?<=\/)/)
                    .map((part, at) => [part, <wbr key={at} />])}
                </th>
              ))}
            </tr>
          </thead>
          {shown.slice(0, limit).map((row) => (
            <Rows key={JSON.stringify([folders, row.name, row.cells, row.fields])} row={row} folders={folders} hidesSame={hidesSame} />
          ))}
        </table>
      </div>
      {shown.length > limit && (
        <div class="toolbar below">
          <Button onClick={() => setLimit(limit + STEP)}>Show more</Button>
        </div>
      )}
    </>
  );
}

export function Compare({ query }: { query: URLSearchParams }) {
  const folders = [...new Set(query.getAll("path").map((path) => path.replace(/\/?$/, "/")))].slice(0, FOLDERS_MAX);
  const loaded = useLoad(folders, async () => (folders.length > 1 ? compareFolders(folders.map((folder) => placeOf(folder).path)) : null), {
    watch: "",
  });
  const start = (
    <Empty icon="compare" title={folders.length > 0 ? "Add a second folder or secret" : "Compare folders or secrets"}>
      See what staging has and production lacks, and which fields differ. No value is fetched until you ask.
    </Empty>
  );
  return (
    <Page title="Compare">
      <div class="chips">
        {folders.map((folder) => (
          <span key={folder} class="chip">
            <a href={secretLink(shownPath(folder, dataOf(loaded)?.rows))}>{shownPath(folder, dataOf(loaded)?.rows)}</a>
            <Button
              kind="quiet"
              icon="close"
              label={`Remove ${folder}`}
              onClick={() => showFolders(folders.filter((one) => one !== folder))}
            />
          </span>
        ))}
        {folders.length < FOLDERS_MAX && <AddFolder key={folders.join()} folders={folders} />}
      </div>
      <Warnings texts={dataOf(loaded)?.warnings} />
      <Card>
        <Await of={loaded}>{(found) => (found ? <Matrix folders={folders} rows={found.rows} /> : start)}</Await>
      </Card>
    </Page>
  );
}
