//! The last look before a write. If somebody else has changed the same field meanwhile, the author chooses.

import { useState } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import type { SecretMetadata } from "../lib/api-types.ts";
import { assign, changes } from "../lib/fields.ts";
import { changeOfForm } from "../lib/kv.ts";
import { type Grounds, reasonInputs } from "../requests/ask.ts";
import { Author } from "../ui/author.tsx";
import { Button, Check, Masked, Notice, tell } from "../ui/basics.tsx";
import { Dialog } from "../ui/dialog.tsx";
import { planWrite, Reviewed } from "../ui/reviewed.tsx";
import { Changes, KeyName, Value } from "./changes.tsx";
import { EnvironmentBand, planProposal } from "./environment.tsx";
import { referrerWarning } from "./references.tsx";
import { type Conflict, type Edit, proposalOf, type Rebased, save, turned, writeOf } from "./saving.ts";

type Props = {
  edit: Edit;
  versions: SecretMetadata["versions"] | undefined;
  onSaved: (version: number | undefined) => void;
  onClose: (rebased: Edit | null) => void;
};
type Side = "mine" | "theirs";

function TurnedReferences({ edit }: { edit: Edit }) {
  if (edit.references === false) return <Notice tone="warn">References are no longer expanded: readers get them as text.</Notice>;
  const names = turned(edit);
  if (names.length === 0) return null;
  return (
    <Notice tone="warn">You have not changed {names.join(", ")}, but a reference there will be expanded. Check where it leads.</Notice>
  );
}

function Conflicts({
  edit,
  conflicts,
  chosen,
  choose,
}: {
  edit: Edit;
  conflicts: Conflict[];
  chosen: Map<string, Side>;
  choose: (name: string, side: Side) => void;
}) {
  const [isShown, setShown] = useRevealed(false);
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
      {conflicts.map(({ name, by }) => (
        <fieldset key={name} class="conflict">
          <legend>
            {by ? <Author of={by} /> : "Somebody else"} has also changed <KeyName of={name} />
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
  const [{ edit, conflicts }, setRebased] = useState<Rebased>({ edit: first, conflicts: [] });
  const [chosen, setChosen] = useState(new Map<string, Side>());
  const mine = new Map(edit.mine);
  for (const [name, side] of chosen) if (side === "theirs") assign(mine, name, edit.base.fields.get(name));
  const { place, target, references, base } = edit;
  const newForm = changeOfForm(versions?.[base.version ?? 0], base.fields, mine);
  const edited = changes(base.fields, mine);
  const isGone = edit !== first && base.fields.size === 0;

  const plan = async (whole: Edit) => {
    if (!target) return planWrite(await writeOf(whole));
    return edited.length > 0 ? planProposal(target, proposalOf(whole)) : null;
  };
  const dryRun = async () => {
    const effect = edited.some(({ after }) => after === undefined) ? "remove" : "edit";
    const [found, referrers] = await Promise.all([plan({ ...edit, mine }), base.fields.size > 0 && referrerWarning(place, effect)]);
    return { ...found, referrers };
  };
  const submit = async (_: unknown, grounds: Grounds) => {
    const outcome = await save({ ...edit, mine }, grounds, (rebased) => {
      setChosen(new Map());
      setRebased(rebased);
    });
    if (outcome.kind === "saved") onSaved(outcome.version);
    if (outcome.kind === "proposed") tell(grounds.when === "emergency" ? "Saved, as an emergency" : "Proposed");
  };
  // With a conflict still open the editor keeps its old base, so that the next attempt asks again.
  const close = () => onClose(edit !== first && conflicts.every(({ name }) => chosen.has(name)) ? { ...edit, mine } : null);

  const above = (
    <>
      <EnvironmentBand path={place.path} />
      {edit.isBlind && !target && base.version !== 0 && (
        <Notice tone="warn">You may not read this path. If a secret is there, this replaces all its fields.</Notice>
      )}
      {isGone && (
        <Notice tone="warn">
          This secret was moved or deleted meanwhile, and nothing was saved. You can save your whole draft at this path.
        </Notice>
      )}
      {edit !== first && !isGone && (
        <Notice tone="warn">
          {base.version ? `Version ${base.version}` : "This secret"} was saved meanwhile. Nothing is lost: your changes are now on top of
          it.
        </Notice>
      )}
      {newForm && <Notice tone="warn">This changes the form of the value: clients of AWS, Google and Azure will get {newForm}</Notice>}
      {conflicts.length > 0 && (
        <Conflicts edit={edit} conflicts={conflicts} chosen={chosen} choose={(name, side) => setChosen(new Map(chosen).set(name, side))} />
      )}
      <TurnedReferences edit={{ ...edit, mine }} />
      <Changes changes={edited} expands={references ?? base.references} isBlind={edit.isBlind} />
    </>
  );
  return (
    <Dialog title={`${target ? "Propose a change of" : "Save"} ${place.path}`} kind="wide" onClose={close}>
      <Reviewed
        question={[base.version, edited.map(({ name }) => name)]}
        dryRun={dryRun}
        inputs={target ? reasonInputs(target.project) : {}}
        verb={target ? "Propose" : isGone ? "Save all fields here" : "Save"}
        submit={submit}
        above={above}
        beside={<Button onClick={close}>Keep editing</Button>}
      >
        {({ referrers }) => referrers}
      </Reviewed>
    </Dialog>
  );
}
