//! The schedules of backups and how they do, and a backup to download.

import type { BackupSchedule, BackupScheduleStatus } from "../lib/api-types.ts";
import { deletion, write } from "../lib/api.ts";
import { bytes, duration } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { listIfAllowed, readIfAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Button, Card, Empty, Menu, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { create } from "../ui/create.ts";
import { prompt, succeed } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { downloadBackup, FILES, Files } from "./backup-files.tsx";

type Schedule = { name: string; settings: BackupSchedule | null; status: BackupScheduleStatus | null };

const AUTO = "sys/storage/raft/snapshot-auto";

export const scheduleNames = (): Promise<string[] | null> => listIfAllowed(`${AUTO}/config`);

async function schedule(name: string): Promise<Schedule> {
  const part = <T,>(kind: string) => readIfAllowed<T>(`${AUTO}/${kind}/${name}`);
  const [settings, status] = await Promise.all([part<BackupSchedule>("config"), part<BackupScheduleStatus>("status")]);
  return { name, settings, status };
}

const save = () => downloadBackup("sys/storage/raft/snapshot", `conclave-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.snap`);

export function addSchedule(): void {
  prompt("New schedule", {
    inputs: {
      name: { label: "Name", value: "daily" },
      path_prefix: {
        label: "Folder",
        placeholder: "/mnt/backups",
        hint: "On storage that all nodes share. For a bucket, use the command line.",
      },
      interval: { label: "Interval", value: "24h" },
    },
    verb: "Create",
    submit: async ({ name, ...settings }) => {
      await create(`${AUTO}/config`, name.trim(), { storage_type: "local", ...settings });
      return `Created ${name}`;
    },
  });
}

function Actions({ name }: { name: string }) {
  const [start, config] = [`${AUTO}/start/${name}`, `${AUTO}/config/${name}`];
  const may = useRights(start, config);
  const begin = async () => {
    const { snapshot_start: running } = await write<BackupScheduleStatus>(start);
    // The server's warning says why no other backup has started.
    if (!running) succeed("The backup has started");
  };
  const discard = () =>
    confirmThen(`Delete the schedule ${name}`, "Existing backups are kept.", "Delete", deletion(config), `Deleted ${name}`);
  return (
    <>
      {may(start, "sudo") && <Button onClick={begin}>Back up now</Button>}
      <Menu label={`More for ${name}`} items={[may(config, "delete") && { name: "Delete…", isDanger: true, run: discard }]} />
    </>
  );
}

function Last({ status }: { status: BackupScheduleStatus }) {
  return (
    <>
      <Time at={status.last_snapshot_end} otherwise="none yet" /> {status.consecutive_errors > 0 && <Badge tone="bad">failing</Badge>}
      <small>
        {status.consecutive_errors > 0 ? status.last_snapshot_error : status.last_snapshot_size > 0 && bytes(status.last_snapshot_size)}
      </small>
    </>
  );
}

export function Backups() {
  const { may } = me();
  const loaded = useLoad("backups", async () => Promise.all(((await scheduleNames()) ?? []).map(schedule)), {
    everyMs: 5000,
  });
  const actions = (
    <>
      {may("sys/storage/raft/snapshot", "read") && <Button onClick={save}>Download a backup</Button>}
      {may(`${AUTO}/config/*`, "create", "update") && (
        <Button icon="plus" onClick={addSchedule}>
          New schedule
        </Button>
      )}
    </>
  );
  const lastBackups = dataOf(loaded)?.map(({ status }) => status?.last_snapshot_end);
  const mayListFiles = useRights(FILES)(FILES, "sudo");
  return (
    <>
      <Card title="Schedules" actions={actions}>
        <Await of={loaded}>
          {(rows) => (
            <Table
              rows={rows}
              keyOf={({ name }) => name}
              empty={
                <Empty icon="clock" title="No schedule that you may list">
                  Replication does not protect from mistakes, or from the loss of all nodes.
                </Empty>
              }
              columns={[
                [
                  "Name",
                  ({ name, settings }) => (
                    <>
                      {name}
                      {settings && (
                        <small>
                          {settings.storage_type}: {settings.path_prefix}
                        </small>
                      )}
                    </>
                  ),
                ],
                [
                  "Every",
                  ({ settings }) =>
                    settings && (
                      <>
                        {duration(settings.interval)}
                        <small>keeps {settings.retain || "7 days and 4 weeks"}</small>
                      </>
                    ),
                ],
                ["Last backup", ({ status }) => status && <Last status={status} />],
                ["Next", ({ status }) => <Time at={status?.next_snapshot_start} />],
                [ACTIONS, ({ name }) => <Actions name={name} />],
              ]}
            />
          )}
        </Await>
      </Card>
      {mayListFiles && loaded.state !== "loading" && <Files lastBackups={String(lastBackups)} />}
    </>
  );
}
