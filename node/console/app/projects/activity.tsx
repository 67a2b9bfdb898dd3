//! Who has changed what in a project. Each change of a key leads to its rollback.

import { useState } from "preact/hooks";
import type { ActivityEntry, ProjectActivity } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { shownName } from "../lib/key-name.ts";
import { POLLED } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { KINDS } from "../requests/entries.tsx";
import { TONES } from "../secrets/changes.tsx";
import { Badge, Button, Card, Empty, Time, type Tone } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { PagedTable, type PageRequest, usePages } from "../ui/paged.tsx";
import { Select } from "../ui/select.tsx";
import { renameOf, type Row, rowsOf } from "./activity-rows.ts";
import { projectPath } from "./api.ts";
import type { Batch } from "./batches.ts";
import { labelOf, mayChange } from "./keys.ts";
import { Named } from "./parts.tsx";
import { Review } from "./review.tsx";

type Props = { project: Project; row: Row };

/** No environment has a capital letter in its name. */
const ALL = "All";
/** A row with more lines is folded. */
const UNFOLDED_MAX = 6;
const ACTION_TONES: Record<string, Tone> = { ...TONES, deleted: "bad", restored: "accent", leaked: "bad", offboarded: "bad" };

const keysIn = ({ keys }: ActivityEntry) => KINDS.flatMap((kind) => keys?.[kind].map((key) => ({ kind, key })) ?? []);

/** Returns the environments of some entries, in the order of the project's. One that is gone comes first. */
function environmentsIn({ environments }: Project, entries: ActivityEntry[]): string[] {
  const rank = (name: string) => environments.findIndex((one) => one.name === name);
  return [...new Set(entries.flatMap(({ environment }) => environment ?? []))].toSorted((one, other) => rank(one) - rank(other));
}

function rollBack(project: Project, title: string, text: string, batches: Batch[]): void {
  show(
    title,
    <div class="form">
      <p>{text}</p>
      <Review project={project} batches={batches} />
    </div>,
    "wide",
  );
}

function rollBackKey(project: Project, { environment, name: secret, version = 0 }: ActivityEntry, key: string): void {
  const text = `This rolls ${key} back to version ${version - 1}, as it was before this change. All other keys keep their values.`;
  rollBack(project, `Roll back ${key}`, text, [
    { environment: environment ?? "", changes: [{ secret, action: "rollback", version: version - 1, keys: [key], follow_renames: true }] },
  ]);
}

function Rename({ project, from, to, entries }: { project: Project; from: string; to: string; entries: ActivityEntry[] }) {
  const undo = () => {
    // A preview follows its parent.
    const all = environmentsIn(project, entries);
    const isOwn = (name: string) => !all.includes(project.environments.find((one) => one.name === name)?.preview?.parent ?? "");
    const batches = all.filter(isOwn).map((environment) => ({
      environment,
      changes: entries
        .filter((entry) => entry.environment === environment)
        .map(({ name }) => ({ secret: name, action: "rename" as const, key: to, to: from })),
    }));
    rollBack(project, `Roll back the rename of ${from}`, `${to} is called ${from} again, and keeps its present value.`, batches);
  };
  return (
    <ul class="activity">
      <li>
        <Badge tone="warn">renamed</Badge>
        <code>{labelOf(entries[0]?.name ?? "", `${shownName(from)} → ${shownName(to)}`)}</code>
        {mayChange(project) && (
          <Button kind="quiet" label={`Roll back the rename of ${from} to ${to}`} onClick={undo}>
            Roll back
          </Button>
        )}
      </li>
    </ul>
  );
}

function detailsOf({ action, role, via, shared_with: receiver, settings, keys, version }: ActivityEntry): string {
  if (role) return `${action === "changed" ? "to" : "as"} ${role}`;
  if (receiver) return `with ${receiver}`;
  if (via) return `through ${via}`;
  if (settings) return `(${settings.join(", ")})`;
  if (keys) return "with the same keys and values";
  return version ? `version ${version}` : "";
}

/** Returns the lines of one entry. `place` names its environment, if its row has several. */
function linesOf(project: Project, entry: ActivityEntry, place: string | false) {
  const { kind, action, name, path, keys, renamed, environment, version = 0 } = entry;
  const changed = keysIn(entry);
  if (changed.length === 0)
    return [
      <li key={`${environment} ${name}`}>
        <Badge tone={ACTION_TONES[action] ?? "plain"}>{keys ? "saved" : action}</Badge>
        <span>
          {action === "leaked" ? "key" : kind} <strong>{name || path}</strong> {detailsOf(entry)} {place}
        </span>
      </li>,
    ];
  return changed.map(({ kind: change, key }) => (
    <li key={`${environment} ${name} ${key}`}>
      <Badge tone={TONES[change]}>{change}</Badge>
      <code>{labelOf(name, key)}</code>
      {place && <span class="muted">{place}</span>}
      {version > 1 && !renamed && mayChange(project) && (
        <Button
          kind="quiet"
          label={`Roll back ${labelOf(name, key)} in ${environment} to version ${version - 1}`}
          onClick={() => rollBackKey(project, entry, key)}
        >
          Roll back
        </Button>
      )}
    </li>
  ));
}

function Change({ project, row }: Props) {
  const [isOpen, setOpen] = useState(false);
  const rename = renameOf(row);
  if (rename) return <Rename project={project} {...rename} />;

  const hasSeveral = environmentsIn(project, row.entries).length > 1;
  const lines = row.entries.flatMap((entry) => linesOf(project, entry, hasSeveral && `in ${entry.environment}`));
  const list = <ul class="activity">{lines}</ul>;
  if (lines.length <= UNFOLDED_MAX) return list;

  const keys = row.entries.flatMap(keysIn);
  const counts = [...Map.groupBy(keys, ({ kind }) => kind)].map(([kind, some]) => `${counted(some.length, "key")} ${kind}`);
  if (lines.length > keys.length) counts.push(counted(lines.length - keys.length, "secret"));
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{counts.join(", ")}</summary>
      {isOpen && list}
    </details>
  );
}

function Environments({ project, row }: Props) {
  return (
    <span class="badges">
      {environmentsIn(project, row.entries).map((name) => (
        <Named key={name} project={project} environment={name} />
      ))}
    </span>
  );
}

export function Activity({ project }: { project: Project }) {
  const [environment, setEnvironment] = useState(ALL);
  const load = async ({ after, limit }: PageRequest) => {
    const query = { environment: environment === ALL ? null : environment, after, limit };
    const { entries, next } = await read<ProjectActivity>(projectPath(project.name, "activity"), query);
    return { rows: rowsOf(entries), next };
  };
  const pages = usePages([project.name, environment], load, POLLED);
  const names = [ALL, ...project.environments.map(({ name }) => name)];
  return (
    <Card title="Activity" actions={<Select label="Environment" options={names} value={environment} onChange={setEnvironment} />}>
      <PagedTable
        of={pages}
        keyOf={({ entries: [first] }) => JSON.stringify({ ...first, keys: null })}
        empty={<Empty icon="clock" title="No changes are recorded" />}
        columns={[
          ["When", ({ time }) => <Time at={time} />],
          ["By", ({ by }) => by ?? <span class="muted">not recorded</span>],
          ["Environment", (row) => row.entries[0]?.environment && <Environments project={project} row={row} />],
          ["Change", (row) => <Change project={project} row={row} />],
        ]}
      />
    </Card>
  );
}
