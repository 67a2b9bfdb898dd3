//! Disabled mounts, and deleted secrets, keys and configuration, until their time in the trash ends.

import { useState } from "preact/hooks";
import { askForPart, PART } from "../history/part.tsx";
import type { TrashEntry, TrashList } from "../lib/api-types.ts";
import { callForAll, posting } from "../lib/api.ts";
import { counted, duration } from "../lib/format.ts";
import { parentOf } from "../lib/kv.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { Author } from "../ui/author.tsx";
import { Await, Button, Card, Check, Empty, Menu, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { show } from "../ui/dialog.tsx";
import { Page } from "../ui/page.tsx";
import { planOf, Reviewed } from "../ui/reviewed.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { destination } from "./actions.tsx";
import { PathReview } from "./path-review.tsx";

/** Whether an entry holds the value that a write of KV version 1 has replaced. */
const isReplacedValue = (id: string): boolean => id.startsWith("replaced-");

type Batch = { secrets: number; in_use?: number; next: string | null };

/** Restores what `body` selects at `path`, or tries to. */
async function restoreAt(path: string, body: object, isDryRun: boolean) {
  const batches = await callForAll<Batch>("POST", `sys/trash/restore/${path.replace(/\/$/, "")}`, { ...body, dry_run: isDryRun });
  if (!isDryRun) await refreshSession();
  const sum = (field: "secrets" | "in_use") => batches.reduce((all, { data }) => all + (data[field] ?? 0), 0);
  return { ...planOf(batches), secrets: sum("secrets"), inUse: sum("in_use") };
}

const loadTrash = (path = "") => callForAll<TrashList>("GET", "sys/trash", { path, limit: 5000 });

/** The secrets that were deleted long before their folder come back too, so the dialog lists each with its time. */
function askForFolder(first: string): void {
  const dryRun = async (typed: string) => {
    const folder = typed.trim().replace(/\/?$/, "/");
    const [plan, pages] = await Promise.all([restoreAt(folder, { recursive: true }, true), loadTrash(folder)]);
    const entries = pages.flatMap(({ data }) => data.entries).filter(({ id }) => !isReplacedValue(id));
    const staying =
      plan.inUse > 0 ? [`${counted(plan.inUse, "secret stays", "secrets stay")} in the trash, because the path is in use.`] : [];
    return {
      ...plan,
      folder,
      entries,
      warnings: [...plan.warnings, ...staying],
      obstacle: plan.secrets === 0 && "There is nothing to restore here.",
    };
  };
  const submit = async ({ folder }: { folder: string }) =>
    `Restored ${counted((await restoreAt(folder, { recursive: true }, false)).secrets, "secret")}`;
  const hint = "The newest deletion of each secret below it comes back. Nothing is overwritten.";
  show(
    "Restore a folder",
    <PathReview label="Folder" first={first} hint={hint} verb="Restore" dryRun={dryRun} submit={submit}>
      {({ secrets, entries }) => (
        <details>
          <summary>{counted(secrets, "secret")} will be restored</summary>
          <ul class="paths">
            {entries.map(({ id, path, deleted_time: at }) => (
              <li key={path + id}>
                <code>{path}</code>, deleted <Time at={at} />
              </li>
            ))}
          </ul>
        </details>
      )}
    </PathReview>,
  );
}

function askWhere({ id, path }: TrashEntry): void {
  const hint = isReplacedValue(id)
    ? "At its own path, this undoes the last write, whose value goes to the trash."
    : "Nothing is overwritten. If the path is in use again, give another.";
  const selection = (to: string) => ({ id, ...(to !== path && { to }) });
  const dryRun = async (typed: string) => {
    const to = destination(path, typed);
    return { ...(await restoreAt(path, selection(to), true)), to };
  };
  const submit = ({ to }: { to: string }) => restoreAt(path, selection(to), false).then(() => `Restored ${to}`);
  show(`Restore ${path}`, <PathReview label="To" first={path} hint={hint} verb="Restore" dryRun={dryRun} submit={submit} />);
}

function ObjectReview({ entry: { id, path, key } }: { entry: TrashEntry }) {
  const [replaces, setReplaces] = useState(false);
  const restore = (isDryRun: boolean) => restoreAt(path, { id, force: replaces }, isDryRun);
  const above = (
    <>
      <p>It comes back at its own path.</p>
      {key && (
        <Check checked={replaces} onChange={setReplaces}>
          If another key is there, replace it
        </Check>
      )}
    </>
  );
  const submit = () => restore(false).then(() => `Restored ${path}`);
  return <Reviewed question={replaces} above={above} dryRun={() => restore(true)} verb="Restore" submit={submit} />;
}

function Actions({ entry }: { entry: TrashEntry }) {
  const { id, path, object, key } = entry;
  const [restore = "", purge = ""] = ["restore", "purge"].map((verb) => `sys/trash/${verb}/${path.replace(/\/$/, "")}`);
  const may = useRights(restore, purge, `sys/history/versions/${path}`);
  const isSecret = !object && !path.endsWith("/") && !isReplacedValue(id);
  const askToRestore = () => (object ? show(`Restore ${path}`, <ObjectReview entry={entry} />) : askWhere(entry));
  const askToPurge = () =>
    confirmThen(
      `Purge ${path}`,
      "This erases the item permanently. Only backups still have it.",
      "Purge",
      posting(purge, { id }),
      `Purged ${path}`,
    );
  return (
    <>
      {may(restore, "update") && (
        <Button label={`Restore ${path}`} onClick={askToRestore}>
          Restore
        </Button>
      )}
      <Menu
        label={`More for ${path}`}
        items={[
          isSecret && may(restore, "update") && { name: "Restore its folder…", run: () => askForFolder(parentOf(path)) },
          object && !key && may(`sys/history/versions/${path}`, "read") && { name: "History", run: () => go(link(`history/${path}`)) },
          may(purge, "update") && { name: "Purge…", isDanger: true, run: askToPurge },
        ]}
      />
    </>
  );
}

function described({ id, type, name, versions, overwritten }: TrashEntry): string {
  if (isReplacedValue(id)) return `${type}, replaced value`;
  return [name ? `${type} ${name}` : type, versions && counted(versions, "version"), overwritten && "overwritten"]
    .filter(Boolean)
    .join(", ");
}

export function Trash() {
  const load = async () => {
    const pages = await loadTrash();
    return { entries: pages.flatMap(({ data }) => data.entries), retention: pages[0]?.data.retention ?? 0 };
  };
  const loaded = useLoad("trash", load, { ...POLLED, watch: "" });
  return (
    <Page
      title="Trash"
      actions={
        me().may(`${PART}/*`, "update") && (
          <Button icon="file" onClick={askForPart}>
            From a backup
          </Button>
        )
      }
    >
      <Await of={loaded}>
        {({ entries, retention }) => (
          <Card>
            <Table
              rows={entries}
              keyOf={(entry) => entry.path + entry.id}
              textOf={(entry) => `${entry.path} ${described(entry)}`}
              empty={
                <Empty icon="trash" title="The trash is empty">
                  {retention > 0
                    ? `Deleted items are kept here for ${duration(retention)}.`
                    : "The trash is turned off, so deletions are final."}
                </Empty>
              }
              columns={[
                ["Path", (entry) => <code>{entry.path}</code>],
                ["What", described],
                [
                  "Deleted",
                  (entry) => (
                    <>
                      <Time at={entry.deleted_time} />{" "}
                      {entry.deleted_by && (
                        <>
                          by <Author of={entry.deleted_by} />
                        </>
                      )}
                    </>
                  ),
                ],
                ["Erased", (entry) => <Time at={entry.purge_time} />],
                [ACTIONS, (entry) => <Actions entry={entry} />],
              ]}
            />
          </Card>
        )}
      </Await>
    </Page>
  );
}
