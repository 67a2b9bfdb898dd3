//! The backup files that exist: those of the schedules, and those that the nodes keep by themselves.

import type { BackupFile, BackupFiles } from "../lib/api-types.ts";
import { read, send } from "../lib/api.ts";
import { bytes } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useRights } from "../lib/load.ts";
import { download } from "../lib/transfer.ts";
import { Button, Card, Empty, Time, Warnings } from "../ui/basics.tsx";
import { PagedTable, usePages } from "../ui/paged.tsx";
import { ACTIONS } from "../ui/table.tsx";

export const FILES = "sys/storage/raft/snapshot-files";
const LOCAL = "sys/storage/raft/snapshot-local";

export async function downloadBackup(path: string, name: string): Promise<void> {
  download(name, await (await send("GET", path, { signal: null })).blob());
}

/** Not polled, since the nodes read their folders and buckets for it. It is loaded again when `lastBackups` changes. */
export function Files({ lastBackups }: { lastBackups: string }) {
  const may = useRights(`${LOCAL}/*`);
  const pages = usePages(lastBackups, async (page) => {
    const { backups, ...rest } = await read<BackupFiles>(FILES, page);
    return { rows: backups, ...rest };
  });
  const unanswered = dataOf(pages.loaded)?.unanswered ?? [];
  const file = ({ name, url, time }: BackupFile) => (
    <>
      {new Date(time).toLocaleString()} (<Time at={time} />)
      <small>
        <code>{url ?? name}</code>
      </small>
    </>
  );
  const action = ({ name, schedule }: BackupFile) =>
    !schedule && (
      <Button label={`Download ${name}`} onClick={() => downloadBackup(`${LOCAL}/${name}`, name)}>
        Download
      </Button>
    );
  return (
    <Card title="Files">
      <Warnings texts={unanswered.map((why) => `Files may be missing from this list. ${why}`)} />
      <PagedTable
        of={pages}
        search="Search by name, date or node"
        keyOf={({ name, url }) => url ?? name}
        empty={<Empty icon="clock" title={unanswered.length > 0 ? "No backup in the places that have answered" : "No backups yet"} />}
        columns={[
          ["Backup", file],
          ["Made by", ({ schedule }) => (schedule ? `the schedule ${schedule}` : "the nodes themselves")],
          ["Kept at", ({ nodes }) => nodes.join(", ") || "the bucket"],
          ["Size", ({ size }) => (size === null ? "–" : bytes(size))],
          may(`${LOCAL}/*`, "read") && [ACTIONS, action],
        ]}
      />
    </Card>
  );
}
