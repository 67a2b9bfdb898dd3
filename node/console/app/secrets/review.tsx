//! The last look before a write. If somebody else has written meanwhile, both edits are merged, and shown again.

import { useState } from "preact/hooks";
import type { SecretMetadata } from "../lib/api-types.ts";
import { hasReason, unless } from "../lib/errors.ts";
import { assign, changes, type Fields, hasReference, isClientEncrypted, merge } from "../lib/fields.ts";
import { dataOf } from "../lib/knowledge.ts";
import {
  changeOfForm,
  encryptedRefusal,
  isConflict,
  patchSecret,
  type Place,
  readNewest,
  type Snapshot,
  writeSecret,
  type Written,
} from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { rightsOn } from "../lib/rights.ts";
import { type Grounds, propose, reasonInputs, type Target } from "../requests/ask.ts";
import { Button, Check, Masked, Notice } from "../ui/basics.tsx";
import { Dialog } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { Changes, KeyName, report, Value } from "./changes.tsx";
import { EnvironmentBand } from "./environment.tsx";
import { referrerWarning } from "./references.tsx";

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
type Props = {
  edit: Edit;
  versions: SecretMetadata["versions"] | undefined;
  onSaved: (written: Written) => void;
  onClose: (rebased: Edit | null) => void;
};
type Side = "mine" | "theirs";

export const taken = ({ path }: Place): Error => new Error(`${path} exists already. Choose another name, or edit that secret.`);

/** The fields that the edit leaves alone, and whose text begins or ceases to be a reference by it. Somebody else may have written them. */
function turned({ base, mine, references }: Edit): string[] {
  if (references === undefined || references === !!base.references) return [];
  const edited = new Set(changes(base.fields, mine).map(({ name }) => name));
  return [...mine].flatMap(([name, value]) => (hasReference(value) && !edited.has(name) ? name : []));
}

function TurnedReferences({ edit }: { edit: Edit }) {
  if (edit.references === false) return <Notice tone="warn">References are no longer expanded: readers get them as text.</Notice>;
  const names = turned(edit);
  if (names.length === 0) return null;
  return (
    <Notice tone="warn">You have not changed {names.join(", ")}, but the text there becomes a reference. Check where it leads.</Notice>
  );
}

/** `null`: it was proposed. */
async function send(edit: Edit, grounds: Grounds): Promise<Written | null> {
  const { place, base, mine, references, target } = edit;
  // A patch that turns references on or off keeps the meaning of the fields that it does not name.
  const fields = new Map(base.fields);
  for (const name of turned(edit)) fields.delete(name);
  if (target) {
    const edited = changes(fields, mine);
    const set = Object.fromEntries(edited.flatMap(({ name, after }) => (after === undefined ? [] : [[name, after]])));
    const remove = edited.filter(({ after }) => after === undefined).map(({ name }) => name);
    const warnings = await propose(target, [{ secret: target.secret, set, remove, base_version: base.version, references }], grounds);
    report(grounds.when === "emergency" ? "Saved, as an emergency" : "Proposed", warnings);
    return null;
  }
  const [data, exists] = [place.api("data"), place.isVersioned && base.fields.size > 0];
  const may = await rightsOn(exists ? [data] : []);
  if (may(data, "patch") && !may(data, "update")) return patchSecret(place, { ...base, fields }, mine, references);
  return writeSecret(place, mine, base.version, exists ? base.version : undefined, references ?? (base.references || undefined));
}

/** Returns what `send` does, or what another writer has made of the secret. */
async function attempt(edit: Edit, grounds: Grounds): Promise<Written | null | { theirs: Snapshot }> {
  const { place, base, mine, isBlind, references } = edit;
  const look = async () => {
    const theirs = isBlind ? null : await readNewest(place).catch(unless(null, "denied"));
    if (theirs && isClientEncrypted(theirs.fields)) throw new Error(encryptedRefusal(place));
    return theirs;
  };
  // If the secret is as it should be, an earlier attempt has arrived, and only its answer was lost.
  const outcome = (theirs: Snapshot) =>
    theirs.fields.size > 0 && changes(theirs.fields, mine).length === 0 && (references ?? theirs.references) === theirs.references
      ? { version: theirs.version, warnings: [] }
      : { theirs };
  // KV version 1 has no check-and-set. That of version 2 misses a deleted version, and a secret made anew up to the same number.
  const before = base.version === 0 ? null : await look();
  if (before && (before.version !== base.version || changes(base.fields, before.fields).length > 0)) return outcome(before);
  try {
    return await send(edit, grounds);
  } catch (error) {
    if (hasReason(error, "cas_required")) {
      const text = `A write here must name the version that it replaces. Ask for read on ${place.api("metadata")}, which shows no values.`;
      throw new Error(text, { cause: error });
    }
    if (!isConflict(error)) throw error;
    const theirs = await look();
    if (theirs) return outcome(theirs);
    if (base.version === 0) throw taken(place);
    throw new Error("Somebody else has written this secret, and you may not read it. Nothing was saved.", { cause: error });
  }
}

function Conflicts({
  edit,
  names,
  chosen,
  choose,
}: {
  edit: Edit;
  names: string[];
  chosen: Map<string, Side>;
  choose: (name: string, side: Side) => void;
}) {
  const [isShown, setShown] = useState(false);
  const option = (name: string, side: Side, text: string) => {
    const value = (side === "mine" ? edit.mine : edit.base.fields).get(name);
    return (
      <label class="check">
        <input type="radio" name={`side of ${name}`} required checked={chosen.get(name) === side} onChange={() => choose(name, side)} />
        {text}
        {value === undefined ? <em class="muted">removed</em> : isShown ? <Value of={value} isShown /> : <Masked />}
      </label>
    );
  };
  return (
    <>
      {names.map((name) => (
        <fieldset key={name} class="conflict">
          <legend>
            You have both changed <KeyName of={name} />
          </legend>
          {option(name, "mine", "Use mine")}
          {option(name, "theirs", "Keep theirs")}
        </fieldset>
      ))}
      <Check checked={isShown} onChange={setShown}>
        Show both values
      </Check>
    </>
  );
}

export function Review({ edit: first, versions, onSaved, onClose }: Props) {
  const [{ edit, conflicts }, setMerged] = useState({ edit: first, conflicts: [] as string[] });
  const [chosen, setChosen] = useState(new Map<string, Side>());
  const mine = new Map(edit.mine);
  for (const [name, side] of chosen) if (side === "theirs") assign(mine, name, edit.base.fields.get(name));
  const newForm = changeOfForm(versions?.[edit.base.version ?? 0], edit.base.fields, mine);
  const { place, target, references } = edit;
  const edited = changes(edit.base.fields, mine);
  const effect = edited.some(({ after }) => after === undefined) ? "remove" : "edit";
  const referrers = useLoad(effect, async () => edit.base.fields.size > 0 && referrerWarning(place, effect), { once: true });
  const submit = async (grounds: Grounds) => {
    const outcome = await attempt({ ...edit, mine }, grounds);
    if (!outcome) return;
    const isNews = (warning: string) => !newForm || !warning.includes("instead of");
    if ("version" in outcome) return onSaved({ ...outcome, warnings: outcome.warnings.filter(isNews) });
    // A merge with a secret that is gone would leave only the changed fields.
    const result = outcome.theirs.fields.size > 0 ? merge(edit.base.fields, mine, outcome.theirs.fields) : { merged: mine, conflicts: [] };
    setChosen(new Map());
    // My references stay references, also if their version has none, or is gone.
    const expands = references ?? ((edit.base.references && !outcome.theirs.references) || undefined);
    setMerged({ edit: { ...edit, base: outcome.theirs, mine: result.merged, references: expands }, conflicts: result.conflicts });
  };
  // With a conflict still open the editor keeps its old base, so that the next attempt asks again.
  const close = () => onClose(edit !== first && conflicts.every((name) => chosen.has(name)) ? { ...edit, mine } : null);
  const isGone = edit !== first && edit.base.fields.size === 0;
  return (
    <Dialog title={`${target ? "Propose a change of" : "Save"} ${place.path}`} kind="wide" onClose={close}>
      <Form
        inputs={target ? reasonInputs(target.project) : {}}
        verb={target ? "Propose" : isGone ? "Save all fields here" : "Save"}
        submit={submit}
        beside={<Button onClick={close}>Keep editing</Button>}
      >
        <EnvironmentBand path={place.path} />
        {edit.isBlind && !target && edit.base.version !== 0 && (
          <Notice tone="warn">You may not read this path. If a secret is there, this replaces all its fields.</Notice>
        )}
        {isGone && (
          <Notice tone="warn">
            This secret was moved or deleted meanwhile, and nothing was saved. You can save your whole draft at this path.
          </Notice>
        )}
        {edit !== first && !isGone && (
          <Notice tone="warn">
            Somebody else has saved {edit.base.version ? `version ${edit.base.version}` : "this secret"} meanwhile. Nothing is lost: your
            changes are now on top of theirs. Check them, and save again.
          </Notice>
        )}
        {newForm && <Notice tone="warn">This changes the form of the value: clients of AWS, Google and Azure will get {newForm}</Notice>}
        {conflicts.length > 0 && (
          <Conflicts edit={edit} names={conflicts} chosen={chosen} choose={(name, side) => setChosen(new Map(chosen).set(name, side))} />
        )}
        <TurnedReferences edit={{ ...edit, mine }} />
        <Changes changes={edited} expands={references ?? edit.base.references} isBlind={edit.isBlind} />
        {dataOf(referrers)}
      </Form>
    </Dialog>
  );
}
