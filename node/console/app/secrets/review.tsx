//! The last look before a write. If somebody else has written meanwhile, both edits are merged, and shown again.

import { useState } from "preact/hooks";
import { unless } from "../lib/api.ts";
import { assign, changes, type Fields, merge } from "../lib/fields.ts";
import { changeOfForm, isConflict, type Metadata, type Place, readNewest, type Snapshot, writeSecret, type Written } from "../lib/kv.ts";
import { Button, Check, Masked, Notice } from "../ui/basics.tsx";
import { Dialog } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { Changes, Value } from "./changes.tsx";

/** `isBlind`: the caller may not read the secret, so `base` has no fields. */
export type Edit = { place: Place; base: Snapshot; mine: Fields; isBlind: boolean };
type Props = {
  edit: Edit;
  versions: Metadata["versions"] | undefined;
  onSaved: (written: Written) => void;
  onClose: (rebased: Edit | null) => void;
};
type Side = "mine" | "theirs";

export const taken = ({ path }: Place): Error => new Error(`${path} exists already. Choose another name, or edit that secret.`);

/** Returns the version that has the edit, or what another writer has made of the secret. */
async function attempt({ place, base, mine, isBlind }: Edit): Promise<Written | { theirs: Snapshot }> {
  const look = async () => (isBlind ? null : readNewest(place).catch(unless(null, 403)));
  // If the secret is as it should be, an earlier attempt has arrived, and only its answer was lost.
  const outcome = (theirs: Snapshot) =>
    theirs.fields.size > 0 && changes(theirs.fields, mine).length === 0 ? { version: theirs.version, warnings: [] } : { theirs };
  // KV version 1 has no check-and-set. That of version 2 misses a deleted version, and a secret made anew up to the same number.
  const before = base.version === 0 ? null : await look();
  if (before && changes(base.fields, before.fields).length > 0) return outcome(before);
  try {
    return await writeSecret(place, mine, base.version, base.fields.size > 0 ? base.version : undefined);
  } catch (error) {
    if (String(error).includes("check-and-set parameter required")) {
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
            You have both changed <code>{name}</code>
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
  const submit = async () => {
    const outcome = await attempt({ ...edit, mine });
    if ("version" in outcome) return onSaved(newForm ? { ...outcome, warnings: [] } : outcome);
    // A merge with a secret that is gone would leave only the changed fields.
    const result = outcome.theirs.fields.size > 0 ? merge(edit.base.fields, mine, outcome.theirs.fields) : { merged: mine, conflicts: [] };
    setChosen(new Map());
    setMerged({ edit: { ...edit, base: outcome.theirs, mine: result.merged }, conflicts: result.conflicts });
  };
  // With a conflict still open the editor keeps its old base, so that the next attempt asks again.
  const close = () => onClose(edit !== first && conflicts.every((name) => chosen.has(name)) ? { ...edit, mine } : null);
  const isGone = edit !== first && edit.base.fields.size === 0;
  return (
    <Dialog title={`Save ${edit.place.path}`} kind="wide" onClose={close}>
      <Form verb={isGone ? "Save all fields here" : "Save"} submit={submit} beside={<Button onClick={close}>Keep editing</Button>}>
        {edit.isBlind && edit.base.version !== 0 && (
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
        <Changes changes={changes(edit.base.fields, mine)} />
      </Form>
    </Dialog>
  );
}
