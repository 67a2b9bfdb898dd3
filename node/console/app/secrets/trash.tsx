//! Deleted secrets and disabled mounts, until their time in the trash ends.

import { call, write } from "../lib/api.ts";
import { counted, duration } from "../lib/format.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { refreshSession } from "../lib/session.ts";
import { Await, Button, Card, Empty, Menu, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { Page } from "../ui/page.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { destination } from "./actions.tsx";

type Entry = { id: string; path: string; type: string; versions?: number; deleted_by: string; deleted_time: string; purge_time: string };
type Contents = { entries: Entry[]; total: number; retention: number };

function Actions({ entry: { id, path } }: { entry: Entry }) {
  const [restore = "", purge = ""] = ["restore", "purge"].map((verb) => `sys/trash/${verb}/${path.replace(/\/$/, "")}`);
  const may = useRights(restore, purge);
  const askWhere = () =>
    prompt(`Restore ${path}`, {
      inputs: { to: { label: "To", value: path, hint: "Nothing is overwritten. If the path is in use again, give another." } },
      verb: "Restore",
      submit: async (typed) => {
        const to = destination(path, typed.to);
        await write(restore, { id, ...(to !== path && { to }) });
        await refreshSession();
        return `Restored ${to}`;
      },
    });
  const askToPurge = () =>
    confirmThen(
      `Purge ${path}`,
      "It is erased for good. Only backups still have it.",
      "Purge",
      () => write(purge, { id }),
      `Purged ${path}`,
    );
  return (
    <>
      {may(restore, "update") && (
        <Button label={`Restore ${path}`} onClick={askWhere}>
          Restore
        </Button>
      )}
      <Menu label={`More for ${path}`} items={[may(purge, "update") && { name: "Purge…", isDanger: true, run: askToPurge }]} />
    </>
  );
}

export function Trash() {
  const loaded = useLoad("trash", () => call<Contents>("GET", "sys/trash", { query: { limit: 5000 } }), { watch: "" });
  return (
    <Page title="Trash">
      <Await of={loaded}>
        {({ data: { entries, total, retention }, warnings }) => (
          <>
            <Warnings
              texts={[...(warnings ?? []), ...(total > entries.length ? [`Only ${entries.length} of ${total} entries are shown.`] : [])]}
            />
            <Card>
              <Table
                rows={entries}
                keyOf={(entry) => entry.id}
                textOf={(entry) => entry.path}
                empty={
                  <Empty icon="trash" title="The trash is empty">
                    {retention > 0 ? `What is deleted waits here for ${duration(retention)}.` : "It is turned off, so deletions are final."}
                  </Empty>
                }
                columns={[
                  ["Path", (entry) => <code>{entry.path}</code>],
                  ["What", (entry) => entry.type + (entry.versions ? `, ${counted(entry.versions, "version")}` : "")],
                  [
                    "Deleted",
                    (entry) => (
                      <>
                        <Time at={entry.deleted_time} /> by {entry.deleted_by}
                      </>
                    ),
                  ],
                  ["Erased", (entry) => <Time at={entry.purge_time} />],
                  [ACTIONS, (entry) => <Actions entry={entry} />],
                ]}
              />
            </Card>
          </>
        )}
      </Await>
    </Page>
  );
}
