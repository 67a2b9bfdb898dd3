//! Saves the edit of a secret. What somebody else has saved meanwhile is merged in, and only a field that both have changed is a conflict.

import { ask, type Write } from "../lib/api.ts";
import { hasReason, unless } from "../lib/errors.ts";
import { changes, type Fields, isClientEncrypted, merge } from "../lib/fields.ts";
import { currentIntention } from "../lib/intention.ts";
import { plain } from "../lib/json.ts";
import { encryptedRefusal, isConflict, type Place, readNewest, secretPatch, secretWrite, sendVersion, type Snapshot } from "../lib/kv.ts";
import { ifAllowed, rightsOn } from "../lib/rights.ts";
import { type Grounds, propose, type Proposed, type Target } from "../requests/ask.ts";

export type Edit = {
  place: Place;
  base: Snapshot;
  mine: Fields;
  /** The caller may not read the secret. `base` then has no fields or, for a proposal, their names with empty values. */
  isBlind: boolean;
  /** Whether to expand references, if the caller has changed that. */
  references?: boolean | undefined;
  /** The edit is proposed there, and not written. */
  target?: Target | null;
};
/** `by` is who changed the field last, if the caller may know. */
export type Conflict = { name: string; by: string | null };
export type Rebased = { edit: Edit; conflicts: Conflict[] };
/** `undecided`: nothing was saved, and the author must look at the merged edit. */
type Outcome = { kind: "saved"; version: number | undefined } | { kind: "proposed" } | { kind: "undecided" };

/** A secret that changes faster than this is left to the author. */
const MERGES_MAX = 5;

export const taken = ({ path }: Place): Error => new Error(`${path} exists already. Choose another name, or edit that secret.`);

/** The fields that the edit leaves alone, and whose text may begin or cease to be a reference by it. Somebody else may have written them. */
export function turned({ base, mine, references }: Edit): string[] {
  if (references === undefined || references === !!base.references) return [];
  const edited = new Set(changes(base.fields, mine).map(({ name }) => name));
  return [...mine].flatMap(([name, value]) => (plain(value).includes("${") && !edited.has(name) ? name : []));
}

/** A patch that turns references on or off keeps the meaning of the fields that it does not name, so the turned ones must differ. */
function patchedFields(edit: Edit): Fields {
  const fields = new Map(edit.base.fields);
  for (const name of turned(edit)) fields.delete(name);
  return fields;
}

export function proposalOf(edit: Edit): Omit<Proposed, "secret"> {
  const edited = changes(patchedFields(edit), edit.mine);
  const set = Object.fromEntries(edited.flatMap(({ name, after }) => (after === undefined ? [] : [[name, after]])));
  const remove = edited.filter(({ after }) => after === undefined).map(({ name }) => name);
  return { set, remove, base_version: edit.base.version, references: edit.references };
}

/** Returns the request that writes an edit directly. */
export async function writeOf(edit: Edit): Promise<Write> {
  const { place, base, mine, references } = edit;
  const data = place.api("data");
  const exists = place.isVersioned && base.fields.size > 0;
  const may = await rightsOn(exists ? [data] : []);
  return may(data, "patch") && !may(data, "update")
    ? secretPatch(place, { ...base, fields: patchedFields(edit) }, mine, references)
    : secretWrite(place, mine, base.version, exists ? base.version : undefined, references ?? (base.references || undefined));
}

async function send(edit: Edit, grounds: Grounds): Promise<Outcome> {
  const { target } = edit;
  if (target) {
    await propose(target, [{ ...proposalOf(edit), secret: target.secret }], grounds);
    return { kind: "proposed" };
  }
  return { kind: "saved", version: (await sendVersion(await writeOf(edit))).version };
}

/** Returns the secret as it is now, or `null` if the caller may not read it. */
async function look({ place, isBlind }: Edit): Promise<Snapshot | null> {
  const theirs = isBlind ? null : await readNewest(place).catch(unless(null, "denied"));
  if (theirs && isClientEncrypted(theirs.fields)) throw new Error(encryptedRefusal(place));
  return theirs;
}

/** Returns what `send` does, or what another writer has made of the secret. */
async function attempt(edit: Edit, grounds: Grounds, isRepeat: boolean): Promise<Outcome | Snapshot> {
  const { place, base } = edit;
  // KV version 1 has no check-and-set. That of version 2 misses a deleted version, and a secret made anew up to the same number.
  const before = base.version === 0 || isRepeat ? null : await look(edit);
  if (before && (before.version !== base.version || changes(base.fields, before.fields).length > 0)) return before;
  try {
    return await send(edit, grounds);
  } catch (error) {
    if (hasReason(error, "cas_required")) {
      const text = `A write here must name the version that it replaces. Ask for read on ${place.api("metadata")}, which shows no values.`;
      throw new Error(text, { cause: error });
    }
    if (!isConflict(error)) throw error;
    const theirs = await look(edit);
    if (theirs) return theirs;
    if (base.version === 0) throw taken(place);
    throw new Error("Somebody else has written this secret, and you may not read it. Nothing was saved.", { cause: error });
  }
}

async function conflictIn({ path, isVersioned }: Place, name: string): Promise<Conflict> {
  const route = `sys/secrets/diff/${path}`;
  const history = () => ask<{ to: { written_by: string | null } | null }>(route, "differences", { key: name });
  // The conflict is shown also if its author cannot be found out.
  const found = isVersioned ? await ifAllowed(route, "read", history).catch(unless(null, "invalid", "missing")) : null;
  return { name, by: found?.rows[0]?.to?.written_by ?? null };
}

async function rebase(edit: Edit, theirs: Snapshot): Promise<Rebased> {
  // A merge with a secret that is gone would leave only the changed fields.
  const { merged, conflicts } =
    theirs.fields.size > 0 ? merge(edit.base.fields, edit.mine, theirs.fields) : { merged: edit.mine, conflicts: [] };
  // My references stay references, also if their version has none, or is gone.
  const references = edit.references ?? ((edit.base.references && !theirs.references) || undefined);
  return {
    edit: { ...edit, base: theirs, mine: merged, references },
    conflicts: await Promise.all(conflicts.map((name) => conflictIn(edit.place, name))),
  };
}

/** `onRebased` gets the edit after each merge, so that the next press of the button sends what this one has sent last. */
export async function save(first: Edit, grounds: Grounds, onRebased: (rebased: Rebased) => void): Promise<Outcome> {
  // After a lost answer the same request must go out again, for the server to recognise it. A look would find the author's own change.
  const route = first.target ? `sys/projects/${first.target.project.name}/changes` : first.place.api("data");
  const isRepeat = first.place.isVersioned && !!currentIntention()?.isRepeating(route);

  let edit = first;
  for (let merges = 0; merges < MERGES_MAX; merges++) {
    const theirs = await attempt(edit, grounds, isRepeat && merges === 0);
    if ("kind" in theirs) return theirs;

    const rebased = await rebase(edit, theirs);
    const keepsMeaning = (rebased.edit.references ?? !!theirs.references) === !!theirs.references;
    const exists = theirs.fields.size > 0;
    if (exists && keepsMeaning && changes(theirs.fields, rebased.edit.mine).length === 0) return { kind: "saved", version: theirs.version };

    onRebased(rebased);
    // If references are turned on or off by one side only, the other side's texts get another meaning.
    const isSameKind = !!edit.base.references === !!theirs.references && turned(rebased.edit).join() === turned(edit).join();
    if (rebased.conflicts.length > 0 || !exists || edit.base.fields.size === 0 || !isSameKind) break;
    edit = rebased.edit;
  }
  return { kind: "undecided" };
}
