//! The last step of every change in the grid: the server's diff, and then the write, or the request for approval.
//!
//! The write names the versions of the diff, so nothing is saved that was not shown. Each environment is one transaction.

import { useState } from "preact/hooks";
import type { ChangeResult } from "../lib/api-types.ts";
import type { Answer } from "../lib/api.ts";
import { type Fields, hasReference } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { placeOf, readRaw } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { useLoad } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { ifAllowed } from "../lib/rights.ts";
import { go } from "../lib/router.ts";
import { type ChangedSecret, type Request, requestLink } from "../requests/api.ts";
import { type Grounds, type Proposed, reasonInputs } from "../requests/ask.ts";
import { ChangeEntry, report } from "../secrets/changes.tsx";
import { referrerWarning } from "../secrets/references.tsx";
import { Await, Badge, Button, Check, Failure, Notice, Warnings } from "../ui/basics.tsx";
import { closeDialog } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { post, projectPath } from "./api.ts";
import { Named } from "./parts.tsx";

/** With `from` and without `changes`, all of that environment is promoted. */
export type Batch = { environment: string; from?: string; changes?: (Proposed & { keys?: string[] })[] };
type Result = Omit<ChangeResult, "changes" | "request"> & { changes: ChangedSecret[]; request: Request | null };
type Preview = Result & { batch: Batch; warnings: string[] };
type Picking = { isPicked: (row: ChangedSecret, key: string) => boolean; flip: (row: ChangedSecret, key: string) => void };
type Props = { project: Project; batches: Batch[]; back?: () => void };

const KINDS = ["added", "changed", "removed"] as const;

const keysOf = (row: ChangedSecret) => KINDS.flatMap((kind) => row[kind]);
const changeOf = (batch: Batch, row: ChangedSecret) => batch.changes?.find(({ secret }) => secret === row.secret);

async function fieldsAt(path: string | null, version: number | null): Promise<Fields | undefined> {
  if (!path || !version) return undefined;
  return (await ifAllowed(placeOf(path).api("data"), "read", () => readRaw(placeOf(path), version)))?.fields;
}

function SecretDiff({ batch, row, isShown, picking }: { batch: Batch; row: ChangedSecret; isShown: boolean; picking: Picking }) {
  const replaced = row.changed.length + row.removed.length > 0 ? row.base_version : null;
  const load = async () => (isShown ? Promise.all([fieldsAt(row.path, replaced), fieldsAt(row.from, row.from_version)]) : null);
  const { data: sides, error } = useLoad([row, isShown], load, { once: true });
  const effect = row.removed.length > 0 ? "remove" : "edit";
  const referrers = useLoad(row, async () => !!replaced && referrerWarning(placeOf(row.path), effect), { once: true });
  const after = sides?.[1] ?? new Map(Object.entries(changeOf(batch, row)?.set ?? {}));
  const empty = keysOf(row).filter((name) => after.get(name) === "");
  return (
    <>
      <Failure error={error ?? referrers.error} />
      <ul>
        {KINDS.flatMap((kind) =>
          row[kind].map((name) => (
            <ChangeEntry
              key={name}
              kind={kind}
              change={{ name, before: sides?.[0]?.get(name), after: after.get(name) }}
              isShown={!!sides}
              expands={row.references}
              pick={batch.changes ? undefined : { checked: picking.isPicked(row, name), onChange: () => picking.flip(row, name) }}
            />
          )),
        )}
      </ul>
      {row.from && row.references && (
        <small>
          References into {batch.from} become references into {batch.environment}.
        </small>
      )}
      {row.unguarded_targets.length > 0 && (
        <Notice tone="warn">It will follow {row.unguarded_targets.join(", ")}, whose changes need no approval.</Notice>
      )}
      <Warnings texts={row.warnings} />
      {empty.length > 0 && <Notice tone="warn">The new value is empty: {empty.join(", ")}</Notice>}
      {referrers.data}
      {!row.compared && row.changed.length > 0 && <small>You may not read the present values, so a “changed” one may be the same.</small>}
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

function pinned({ batch, changes }: Preview, { isPicked }: Picking): object[] {
  return changes.flatMap((row): object[] => {
    const { secret, base_version, from_version } = row;
    if (!batch.from) return [{ ...changeOf(batch, row), base_version }];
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

export function Review({ project, batches, back }: Props) {
  const [isShown, setShown] = useState(false);
  const [expands, setExpands] = useState(false);
  const [sent] = useState(new Map<string, Answer<Result>>());
  const picking = usePicking();
  const send = (body: object) => post<Result>(projectPath(project.name, "changes"), body);
  const preview = async (given: Batch): Promise<Preview> => {
    const batch = expands ? { ...given, changes: given.changes?.map((change) => ({ ...change, references: true })) } : given;
    const { data, warnings } = await send({ ...batch, dry_run: true });
    return { ...data, batch, warnings: warnings ?? [] };
  };
  const loaded = useLoad([batches, expands], () => Promise.all(batches.map(preview)), { once: true });
  const open = loaded.data?.filter(({ batch, changes }) => changes.length > 0 && !sent.has(batch.environment)) ?? [];
  const warnings = [...new Set(loaded.data?.flatMap((one) => one.warnings))];
  const submit = async ({ reason, when }: Grounds) => {
    for (const one of open.filter(({ batch }) => !sent.has(batch.environment))) {
      const changes = pinned(one, picking);
      if (changes.length === 0) throw new Error("Tick at least one key.");
      const grounds = one.needs_approval && { reason, [when === "emergency" ? "emergency" : "propose"]: true };
      try {
        sent.set(one.batch.environment, await send({ ...one.batch, changes, ...grounds }));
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
      [...sent.values()].flatMap((answer) => answer.warnings ?? []).filter((text) => !warnings.includes(text)),
    );
  };
  // Once a part is sent, a second round would propose it again.
  const beside = back && sent.size === 0 ? <Button onClick={back}>Keep editing</Button> : <Button onClick={closeDialog}>Cancel</Button>;
  const asking = open.filter((one) => one.needs_approval).length;
  const verb = asking === 0 ? "Save" : asking === open.length ? "Ask for approval" : "Save and ask for approval";
  const refers = batches.some(({ changes }) => changes?.some(({ set = {} }) => Object.values(set).some(hasReference)));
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
    <div class="form review">
      {sent.size > 0 && <Notice tone="good">{summaryOf(sent)}.</Notice>}
      {refers && (expands || open.length === 0 || open.some(({ changes }) => changes.some((row) => !row.references))) && (
        <Check checked={expands} onChange={setExpands}>
          Expand references for readers
        </Check>
      )}
      <Warnings texts={warnings} />
      <Await of={loaded}>
        {() =>
          open.length === 0 ? (
            <Notice>Nothing differs, so there is nothing to save.</Notice>
          ) : (
            <Form inputs={asking > 0 ? reasonInputs(project) : {}} verb={verb} submit={submit} beside={beside}>
              <div class="spread">
                <span class="muted">
                  {counted(open.flatMap(({ changes }) => changes.flatMap(keysOf)).length, "key differs", "keys differ")}
                </span>
                <Check checked={isShown} onChange={setShown}>
                  Show values
                </Check>
              </div>
              {diffs}
            </Form>
          )
        }
      </Await>
      {open.length === 0 && <div class="actions">{beside}</div>}
    </div>
  );
}
