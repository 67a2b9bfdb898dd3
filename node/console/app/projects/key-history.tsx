//! The changes of one key in an environment, under its present name and its former ones, and the rollback of that key alone.

import { useState } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import type { RenamedField, SecretDifference } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import type { Json } from "../lib/json.ts";
import { shownName } from "../lib/key-name.ts";
import { type Place, readRaw } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { TONES, Value } from "../secrets/changes.tsx";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Button, Card, Empty, Notice, Time } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { Select } from "../ui/select.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import type { Edit } from "./batches.ts";
import { type Key, mayChange, parentName, type Secret } from "./keys.ts";
import { Review } from "./review.tsx";

type History = { incomplete?: boolean; differences: SecretDifference[] };

const kindOf = ({ added, removed }: SecretDifference): keyof typeof TONES =>
  added?.length ? "added" : removed?.length ? "removed" : "changed";

async function loadHistory({ path }: Place, key: string) {
  const history = await read<History>(`sys/secrets/diff/${path}`, { key, limit: 5000 });
  const rows = history.differences.flatMap((row) => {
    const name = row.added?.[0] ?? row.changed?.[0] ?? key;
    return row.to?.version ? { ...row.to, version: row.to.version, kind: kindOf(row), name, renamed: row.renamed } : [];
  });
  return { rows, isIncomplete: !!history.incomplete };
}

function PastValue({ place, name, version }: { place: Place; name: string; version: number }) {
  const [value, setValue] = useRevealed<Json | undefined>(undefined);
  const isShown = value !== undefined;
  const toggle = async () => setValue(isShown ? undefined : (await readRaw(place, version)).fields.get(name));
  return (
    <div class="cell">
      <Value of={value ?? null} isShown={isShown} />
      <Button kind="quiet" icon={isShown ? "hide" : "show"} label={`${isShown ? "Hide" : "Show"} version ${version}`} onClick={toggle} />
    </div>
  );
}

/** With `undone`, the rollback is that of this rename. */
type RollBack = (version: number, undone?: RenamedField) => void;

function Versions({ place, name, rollBack }: { place: Place; name: string; rollBack: RollBack | null }) {
  const loaded = useLoad(place.path, () => loadHistory(place, name), { once: true });
  return (
    <Await of={loaded}>
      {({ rows, isIncomplete }) => (
        <>
          <Card>
            <Table
              rows={rows}
              keyOf={({ version }) => `${place.path} ${version}`}
              empty={<Empty icon="clock" title={`No stored version sets ${name}`} />}
              columns={[
                [
                  "Version",
                  ({ version, kind, renamed }) => (
                    <>
                      v{version} <Badge tone={renamed ? "warn" : TONES[kind]}>{renamed ? "renamed" : kind}</Badge>
                      {renamed && <small>{`${shownName(renamed.from)} → ${shownName(renamed.to)}`}</small>}
                    </>
                  ),
                ],
                [
                  "Written",
                  ({ written_time: at, written_by: by }) => (
                    <>
                      <Time at={at} otherwise="in this version or earlier" />
                      {by && (
                        <small>
                          by <Author of={by} />
                        </small>
                      )}
                    </>
                  ),
                ],
                [
                  "Value",
                  ({ version, kind, name: then }) => kind !== "removed" && <PastValue place={place} name={then} version={version} />,
                ],
                [
                  ACTIONS,
                  ({ version, renamed }) => {
                    const isCurrent = version === rows[0]?.version;
                    if (isCurrent && renamed && rollBack)
                      return <Button onClick={() => rollBack(version, renamed)}>Undo the rename</Button>;
                    if (isCurrent) return <Badge>current</Badge>;
                    return (
                      rollBack && (
                        <Button label={`Roll back to version ${version}`} onClick={() => rollBack(version)}>
                          Roll back
                        </Button>
                      )
                    );
                  },
                ],
              ]}
            />
          </Card>
          {isIncomplete && <Notice>Some versions are deleted or no longer stored, so changes may be missing.</Notice>}
        </>
      )}
    </Await>
  );
}

const readableOf = ({ held }: Secret) => held.filter(({ mayRead, keys }) => mayRead && keys?.size);

function KeyHistory({ project, secret, name }: Key) {
  const readable = readableOf(secret);
  const [held, setHeld] = useState(readable.find(({ keys }) => keys?.has(name)) ?? readable[0]);
  const [edit, setEdit] = useState<Edit | null>(null);
  if (!held) return null;
  const environment = held.environment.name;
  const names = readable.map((one) => one.environment.name);
  const rollBack: RollBack = (version, undone) =>
    setEdit(
      undone
        ? { secret: secret.name, action: "rename", key: undone.to, to: undone.from }
        : { secret: secret.name, action: "rollback", version, keys: [name] },
    );
  if (edit)
    return (
      <div class="form">
        {edit.version && (
          <p>
            This rolls {name} back to version {edit.version}. All other keys keep their values.
          </p>
        )}
        <Review project={project} batches={[{ environment, changes: [edit] }]} />
      </div>
    );
  return (
    <div class="form">
      <Select label="Environment" options={names} value={environment} onChange={(chosen) => setHeld(readable[names.indexOf(chosen)])} />
      {held.inherited.has(name) && <Notice>This key is inherited. Its changes are in the history of {parentName(held)}.</Notice>}
      <Versions place={held.place} name={name} rollBack={mayChange(project) ? rollBack : null} />
    </div>
  );
}

export const hasHistory = (secret: Secret): boolean => readableOf(secret).length > 0;
export const showHistory = (key: Key): void => show(`History of ${key.name}`, <KeyHistory {...key} />, "wide");
