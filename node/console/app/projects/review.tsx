//! The last step of every change in the grid: the server's diff, and then the write, or the request for approval.
//!
//! The write names the versions of the diff, so nothing is saved that was not shown. Each environment is one transaction.

import { useRef, useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import type { ChangeResult } from "../lib/api-types.ts";
import type { Answer } from "../lib/api.ts";
import { type Fields, hasReference } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { parse, stringify } from "../lib/json.ts";
import { shownName } from "../lib/key-name.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { placeOf, readWithInherited } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { useLoad } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { ifAllowed } from "../lib/rights.ts";
import { go } from "../lib/router.ts";
import { type ChangedSecret, type Request, requestLink } from "../requests/api.ts";
import { type Grounds, type Proposed, reasonInputs } from "../requests/ask.ts";
import { Entries, KINDS } from "../requests/entries.tsx";
import { report } from "../secrets/changes.tsx";
import { referrerWarning } from "../secrets/references.tsx";
import { Await, Badge, Button, Check, Failure, Notice, Warnings } from "../ui/basics.tsx";
import { closeDialog } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { post, projectPath } from "./api.ts";
import { Named } from "./parts.tsx";

type Edit = Proposed & { keys?: string[]; from_version?: number | null; key?: string; to?: string; replace_references?: true };
/** With `from` and without `changes`, all of that environment is promoted. */
export type Batch = { environment: string; from?: string; changes?: Edit[] };
type Result = Omit<ChangeResult, "changes" | "request"> & { changes: ChangedSecret[]; request: Request | null };
type Preview = Result & { batch: Batch; warnings: string[] };
type Picking = { isPicked: (row: ChangedSecret, key: string) => boolean; flip: (row: ChangedSecret, key: string) => void };
type Props = { project: Project; batches: Batch[]; back?: () => void };

const keysOf = (row: ChangedSecret) => (row.action === "rename" ? row.added : KINDS.flatMap((kind) => row[kind]));
const changeOf = (batch: Batch, row: ChangedSecret) => batch.changes?.find(({ secret }) => secret === row.secret);

async function fieldsAt(path: string | null, version: number | null): Promise<Fields | undefined> {
  if (!path || !version) return undefined;
  return (await ifAllowed(placeOf(path).api("data"), "read", () => readWithInherited(placeOf(path), version))) ?? undefined;
}

/** The source's values as the target gets them. */
function asPromoted(source: Fields, row: ChangedSecret): Fields {
  const fields = new Map(source);
  for (const { key, from, to } of row.promoted_references ?? []) {
    const value = fields.get(key);
    if (value === undefined) continue;
    const mapped = stringify(value).replace(/(?<!\$)\$\{([^{}]*)\}/g, (all, target) => (target === from ? `\${${to}}` : all));
    fields.set(key, parse(mapped));
  }
  return fields;
}

function SecretDiff({ batch, row, isShown, picking }: { batch: Batch; row: ChangedSecret; isShown: boolean; picking: Picking }) {
  const replaced = row.action !== "rename" && row.changed.length + row.removed.length > 0 ? row.base_version : null;
  const load = async () =>
    isShown ? Promise.all([fieldsAt(row.path, replaced), fieldsAt(row.from ?? row.path, row.from_version ?? row.version)]) : null;
  const answer = useLoad([row, isShown], load, { once: true });
  const sides = dataOf(answer);
  const error = failureOf(answer);
  const replaces = !!replaced && row.changed.length > 0;
  const referrers = useLoad(row, async () => replaces && referrerWarning(placeOf(row.path), "edit"), { once: true });
  const after = sides?.[1] ? asPromoted(sides[1], row) : new Map(Object.entries(changeOf(batch, row)?.set ?? {}));
  const pick = (key: string) => ({ checked: picking.isPicked(row, key), onChange: () => picking.flip(row, key) });
  const empty = keysOf(row).filter((name) => after.get(name) === "");
  return (
    <>
      <Failure error={error ?? failureOf(referrers)} />
      <Entries row={row} before={sides?.[0]} after={after} isShown={!!sides} pick={batch.changes ? undefined : pick} />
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

/** A promotion takes new keys. It replaces a value only if that is ticked: most differ on purpose. */
function usePicking(): Picking {
  const [choices, setChoices] = useState(new Map<string, boolean>());
  const idOf = (row: ChangedSecret, key: string) => JSON.stringify([row.path, key, row.added.includes(key)]);
  const isPicked = (row: ChangedSecret, key: string) => choices.get(idOf(row, key)) ?? row.added.includes(key);
  return { isPicked, flip: (row, key) => setChoices(new Map(choices).set(idOf(row, key), !isPicked(row, key))) };
}

function pinned({ batch, changes }: Preview, { isPicked }: Picking): Edit[] {
  return changes.flatMap((row): Edit[] => {
    const { secret, base_version, from_version } = row;
    // A rename keeps any value, and the one in the environment before may have updated references here.
    if (row.action === "rename") return [{ ...changeOf(batch, row), secret }];
    if (!batch.from) return [{ ...changeOf(batch, row), secret, base_version }];
    const keys = keysOf(row).filter((key) => batch.changes || isPicked(row, key));
    return keys.length > 0 ? [{ secret, action: "promote", keys, base_version, from_version }] : [];
  });
}

function summaryOf(sent: Map<string, Answer<Result>>): string {
  const parts = [...sent].map(([environment, { data }]) => {
    const keys = counted(data.changes.flatMap(keysOf).length, "key");
    return data.outcome === "proposed" ? `${keys} proposed for ${environment}` : `${keys} saved in ${environment}`;
  });
  return parts.join(", ");
}

const send = (project: Project, body: object) => post<Result>(projectPath(project.name, "changes"), body);

async function dryRun(project: Project, batch: Batch): Promise<Preview> {
  // The diff of a whole promotion includes the values that differ, so that the user can tick them.
  const { data, warnings } = await send(project, { ...batch, ...(!batch.changes && { missing_only: false }), dry_run: true });
  return { ...data, batch, warnings: [...(warnings ?? []), ...data.changes.flatMap((row) => row.warnings)] };
}

/** What saving does besides the diff. For a promotion that depends on the ticked keys, so the server is asked again. */
function useEffects(project: Project, open: Preview[], picking: Picking) {
  const whole = open.find(({ batch }) => !batch.changes);
  const picked = whole && { ...whole.batch, changes: pinned(whole, picking) };
  const answer = useLoad(picked ?? null, async () => (picked?.changes.length ? [await dryRun(project, picked)] : []), {
    once: true,
  });
  const data = dataOf(answer);
  const error = failureOf(answer);
  // The last answer stays until the next arrives, so that the keys do not move under the pointer.
  const last = useRef<Preview[]>([]);
  if (data || error) last.current = data ?? [];
  const previews = whole ? last.current : open;
  const all = (list: "lockouts" | "updated" | "warnings") => [...new Set(previews.flatMap((one) => one[list] ?? []))];
  const lockouts = all("lockouts");
  return {
    previews,
    isCurrent: !whole || !!data,
    error,
    lockouts,
    updated: all("updated"),
    warnings: all("warnings").filter((text) => !lockouts.includes(text)),
  };
}

function Diffs({ project, open, picking }: { project: Project; open: Preview[]; picking: Picking }) {
  const [isShown, setShown] = useState(false);
  const rows = open.flatMap(({ changes }) => changes);
  const diffs = open.flatMap(({ batch, changes, needs_approval: needsApproval }) =>
    changes.map((row) => (
      <section key={row.path} class="changes">
        <div>
          <h3>
            <Named project={project} environment={batch.environment} /> {row.secret}
          </h3>
          {needsApproval && <Badge tone="accent">needs approval</Badge>}
        </div>
        <SecretDiff batch={batch} row={row} isShown={isShown} picking={picking} />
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

export function Review({ project, batches, back }: Props) {
  // The lockouts that the user has accepted. Other ones need a new tick.
  const [accepted, accept] = useState<string[]>([]);
  const [expands, setExpands] = useState(false);
  const [sent] = useState(new Map<string, Answer<Result>>());
  const picking = usePicking();
  const preview = (batch: Batch) =>
    dryRun(project, expands ? { ...batch, changes: batch.changes?.map((change) => ({ ...change, references: true })) } : batch);
  const load = () => Promise.all(batches.filter(({ environment }) => !sent.has(environment)).map(preview));
  const loaded = useLoad([batches, expands], load, { once: true });
  const open = dataOf(loaded)?.filter(({ batch, changes }) => changes.length > 0 && !sent.has(batch.environment)) ?? [];
  const effects = useEffects(project, open, picking);
  const { lockouts, warnings } = effects;
  const isForced = lockouts.length > 0 && lockouts.every((text) => accepted.includes(text));
  const submit = async ({ reason, when }: Grounds) => {
    // Checked before the first write, so that a refusal does not leave some environments changed.
    if (effects.isCurrent && lockouts.length > 0 && !isForced)
      throw new Error("Nothing was saved. Resolve the harm first, or tick “Accept the harm”.");
    for (const one of open.filter(({ batch }) => !sent.has(batch.environment))) {
      const changes = pinned(one, picking);
      if (changes.length === 0) throw new Error("Tick at least one key.");
      const grounds = one.needs_approval && { reason, [when === "emergency" ? "emergency" : "propose"]: true };
      const locksOut = effects.previews.some((other) => other.batch.environment === one.batch.environment && other.lockouts);
      const force = isForced && effects.isCurrent && locksOut;
      try {
        sent.set(one.batch.environment, await send(project, { ...one.batch, changes, ...grounds, ...(force && { force }) }));
      } catch (error) {
        loaded.reload();
        throw error;
      } finally {
        changed.set(null);
      }
    }
    closeDialog();
    const request = [...sent.values()].find(({ data }) => data.request)?.data.request;
    if (request) go(requestLink(request.id));
    report(
      summaryOf(sent),
      [...sent.values()].flatMap((answer) => answer.warnings ?? []).filter((text) => !warnings.includes(text) && !lockouts.includes(text)),
    );
  };
  // Once a part is sent, a second round would propose it again.
  const beside = back && sent.size === 0 ? <Button onClick={back}>Keep editing</Button> : <Button onClick={closeDialog}>Cancel</Button>;
  const asking = open.filter((one) => one.needs_approval).length;
  const verb = asking === 0 ? "Save" : asking === open.length ? "Ask for approval" : "Save and ask for approval";
  const isLiteral = batches.some(({ changes }) => changes?.some(({ references }) => references === false));
  const refers = batches.some(({ changes }) =>
    changes?.some(({ set = {}, references }) => !references && Object.values(set).some(hasReference)),
  );
  return (
    <div class="form review">
      {sent.size > 0 && <Notice tone="good">{summaryOf(sent)}.</Notice>}
      {refers && (isLiteral || expands || open.length === 0 || open.some(({ changes }) => changes.some((row) => !row.references))) && (
        <Check checked={expands} onChange={setExpands}>
          Expand references for readers
        </Check>
      )}
      {effects.updated.length > 0 && (
        <Notice>
          <strong>These references and shares get the new name too</strong>
          <ul class="paths">
            {effects.updated.map((text) => (
              <li key={text}>{text}</li>
            ))}
          </ul>
        </Notice>
      )}
      <Warnings texts={warnings} />
      <Failure error={effects.error} />
      {lockouts.length > 0 && (
        <Notice tone="bad">
          <strong>This change would do harm</strong>
          {lockouts.map((text) => (
            <p key={text}>{messageOf(text)}</p>
          ))}
          <Check checked={isForced} onChange={(isOn) => accept(isOn ? lockouts : [])}>
            Accept the harm
          </Check>
        </Notice>
      )}
      <Await of={loaded}>
        {() =>
          open.length === 0 ? (
            <Notice>Nothing differs, so there is nothing to save.</Notice>
          ) : (
            <Form inputs={asking > 0 ? reasonInputs(project) : {}} verb={verb} submit={submit} beside={beside}>
              <Diffs project={project} open={open} picking={picking} />
            </Form>
          )
        }
      </Await>
      {open.length === 0 && <div class="actions">{beside}</div>}
    </div>
  );
}
