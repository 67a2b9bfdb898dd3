//! Editing a secret, or writing a new one: as fields, JSON or `.env`.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { accessEnded } from "../lib/access-end.ts";
import { useAction } from "../lib/action.ts";
import type { SecretMetadata } from "../lib/api-types.ts";
import { cutOff, read } from "../lib/api.ts";
import { hasDrafts, useDraft } from "../lib/drafts.ts";
import { unless } from "../lib/errors.ts";
import { changes, type Fields, isClientEncrypted } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { plain } from "../lib/json.ts";
import { type ReadKeys } from "../lib/key-files.ts";
import { shownName } from "../lib/key-name.ts";
import {
  encryptedRefusal,
  isListed,
  type Place,
  placeOf,
  readNames,
  readNewest,
  readSecret,
  secretLink,
  type Snapshot,
} from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { ifAllowed, rightsOn } from "../lib/rights.ts";
import { go } from "../lib/router.ts";
import { proposalTarget } from "../requests/ask.ts";
import { Author } from "../ui/author.tsx";
import { Await, Button, Card, Check, Choice, Failure, Notice, PRIVATE, tell } from "../ui/basics.tsx";
import { DraftInput } from "./draft-input.tsx";
import { type Draft, draftIn, draftOf, fieldsOf, type Mode, MODES } from "./draft.ts";
import { handed, Import } from "./drop.tsx";
import { isOnRequest } from "./environment.tsx";
import { askForReference } from "./references.tsx";
import { Review } from "./review.tsx";
import { type Edit, taken } from "./saving.ts";
import { useWithheld, Withheld } from "./withheld.tsx";

type Props = {
  /** The secret, or the folder of a new one. */
  place: Place;
  start: Snapshot;
  isBlind?: boolean;
  /** The edit will be proposed. */
  proposes?: boolean;
  /** The name of a field to add. */
  adds?: string | null;
  newest?: number | undefined;
  versions?: SecretMetadata["versions"];
};

/** Completes the edit of a secret that is to be made in the folder `edit.place`. */
async function asNew(edit: Edit, name: string): Promise<Edit> {
  if (name === "") throw new Error("Give the secret a name, such as db or shop/db.");
  if (name.split("/").includes("")) throw new Error("A name cannot begin or end with a slash, or have two in a row.");
  const place = placeOf(edit.place.path + name);
  const data = place.api("data");
  const [may, there] = await Promise.all([rightsOn([data]), ifAllowed(data, "read", () => readNewest(place))]);
  const target = proposalTarget(place, may(data, "create"));
  // Without the right to read, check-and-set guards a secret that exists. Version 1 has none, but a listing may tell.
  const exists = there ? there.fields.size > 0 : (!place.isVersioned || !!target) && (await isListed(place));
  if (exists) throw taken(place);
  return { ...edit, place, target, base: there ?? edit.base, isBlind: exists === null };
}

function checked(edit: Edit): Edit {
  const edited = changes(edit.base.fields, edit.mine);
  if (edited.length === 0 && edit.references === undefined) throw new Error("Nothing has changed yet.");
  const empty = edit.isBlind && edit.target && edited.find(({ after }) => after === "");
  if (empty) throw new Error(`Give ${empty.name} a value. A field that you cannot read does not keep its value under a new name.`);
  return edit;
}

function BlindNotice({ proposes }: { proposes: boolean }) {
  if (proposes)
    return <Notice>You may not read these values. Fill in those that should change: a field that stays empty keeps its value.</Notice>;
  return <Notice tone="warn">You may write this secret, but not read it. What you save replaces all its fields.</Notice>;
}

/** Offered as soon as the draft has something that looks like a reference. */
function Expansion({ draft, checked: isOn, onChange }: { draft: Draft; checked: boolean; onChange: (isOn: boolean) => void }) {
  const isOffered = useRef(false);
  isOffered.current ||= isOn || [draft, ...draft.rows].some(({ text }) => text.includes("${"));
  if (!isOffered.current) return null;
  return (
    <div class="toolbar below">
      <Check checked={isOn} onChange={onChange}>
        Expand references
      </Check>
      <small>
        A reference looks like <code>{"${secret/shared/db#password}"}</code>. Write <code>{"$${…}"}</code> for the text itself.
      </small>
    </div>
  );
}

/** The imported keys that would only replace a reference or an inherited key of `own` by its present value. */
async function unchangedReferences(place: Place, own: Fields, imported: Fields): Promise<string[]> {
  const present = await readSecret(place).catch(unless(null, "broken_reference", "reference_denied", "reference_limit", "missing"));
  return [...imported].flatMap(([key, value]) => {
    const [written, expanded] = [own.get(key), present?.fields.get(key)];
    if (expanded === undefined) return [];
    const followsAnother = written === undefined || plain(written) !== plain(expanded);
    return followsAnother && plain(expanded) === plain(value) ? key : [];
  });
}

/** Holds a draft whose fields the server may have to read, while the user types on. */
function useFieldsDraft(first: Fields) {
  const [state, setState] = useState(() => ({ draft: draftOf(first), isTouched: false }));
  const latest = useRef(state.draft);
  const change = (draft: Draft, isTouched = true) => {
    latest.current = draft;
    setState({ draft, isTouched });
  };
  /** Returns what `work` makes of the fields. If the draft changes meanwhile, `work` runs again, so that nothing typed is left out. */
  const withFields = async <T,>(work: (fields: Fields) => T): Promise<Awaited<T>> => {
    for (;;) {
      const draft = latest.current;
      const result = await work(await fieldsOf(draft));
      if (draft === latest.current) return result;
    }
  };
  return { ...state, change, withFields };
}

export function Editor({ place, start, isBlind = false, proposes = false, adds, newest, versions }: Props) {
  const isNew = place.path.endsWith("/");
  const [given] = useState(() => ({ ...handed }));
  useLayoutEffect(() => void Object.assign(handed, { name: "", fields: null, references: false }), []);
  const [base, setBase] = useState(start);
  const [name, setName] = useState(given.name);
  const { draft, isTouched, change, withFields } = useFieldsDraft(
    given.fields ?? (adds ? new Map([[adds, ""], ...start.fields]) : start.fields),
  );
  const [expands, setExpands] = useState(!!start.references || given.references);
  const [edit, setEdit] = useState<Edit | null>(null);
  const action = useAction("Review");
  useDraft(isTouched || given.fields !== null || name !== given.name);
  const isWithheld = useWithheld(place, isBlind ? null : base.fields);
  if (isWithheld) return <Withheld place={place} start={base.fields} draft={draft} />;

  const review = async () => {
    const prepare = (mine: Fields) => {
      if (mine.size === 0) throw new Error("A secret needs at least one field.");
      const made = { place, base, mine, isBlind, references: expands === !!base.references ? undefined : expands };
      return isNew ? asNew(made, name.trim()) : checked({ ...made, target: proposalTarget(place, !proposes) });
    };
    setEdit(await withFields(prepare));
  };
  const refer = async (field: string, text: string) => {
    const add = (fields: Fields) => {
      if (fields.get(field)) throw new Error(`${field} has a value here. Choose another name, or empty that field first.`);
      return draftIn(fields.set(field, text), draft.mode);
    };
    change(await withFields(add));
    setExpands(true);
  };
  const closeReview = (rebased: Edit | null) => {
    setEdit(null);
    if (!rebased || isNew) return;
    setBase(rebased.base);
    setExpands(rebased.references ?? !!rebased.base.references);
    change(draftOf(rebased.mine));
  };
  const saved = (version: number | undefined) => {
    go(secretLink(edit?.place.path ?? place.path), true);
    tell(version ? `Saved as version ${version}` : "Saved");
  };
  const take = async ({ fields, references }: ReadKeys, fileNames: string[]) => {
    const kept = base.references && !isBlind ? await unchangedReferences(place, base.fields, fields) : [];
    const taking = [...fields].filter(([key]) => !kept.includes(key));
    change(await withFields((own) => draftIn(new Map([...own, ...taking]), draft.mode)));
    if (references) setExpands(true);
    const note = kept.length > 0 ? `. Unchanged values keep their references: ${kept.map(shownName).join(", ")}` : "";
    tell(`Took ${counted(fields.size, "field")} from ${fileNames.join(", ")}${note}`);
  };
  const switchTo = (mode: Mode) => action.run(async () => change(await withFields((fields) => draftIn(fields, mode)), isTouched));
  const author = versions?.[newest ?? 0]?.created_by?.actor;
  return (
    <>
      {isBlind && <BlindNotice proposes={proposes} />}
      {(newest ?? 0) > (base.version ?? Infinity) && !edit && !isBlind && (
        <Notice>
          {author ? <Author of={author} /> : "Somebody"} has saved version {newest} meanwhile. Keep editing: both edits are merged when you
          save.
        </Notice>
      )}
      {isNew && (
        <label class="named">
          <span>Name</span>
          <input
            {...PRIVATE}
            placeholder="db, or shop/db for a folder"
            value={name}
            onInput={(event) => setName(event.currentTarget.value)}
          />
        </label>
      )}
      <Card>
        <div class="toolbar">
          <Choice label="Edit as" options={MODES} value={draft.mode} onChange={switchTo} />
          <div class="actions">
            {place.isVersioned && (
              <Button icon="link" onClick={() => askForReference(refer)}>
                Add a reference
              </Button>
            )}
            <Import path={place.path} present={() => fieldsOf(draft)} references={expands} take={take} />
          </div>
        </div>
        <DraftInput draft={draft} change={change} />
        {place.isVersioned && !(isBlind && base.references) && <Expansion draft={draft} checked={expands} onChange={setExpands} />}
      </Card>
      <Failure error={action.error} />
      <div class="actions">
        <Button href={secretLink(place.path)}>Cancel</Button>
        <Button kind="primary" busy={action.busy} onClick={() => void action.run(review)}>
          {proposes ? "Review and propose" : "Review and save"}
        </Button>
      </div>
      {edit && <Review edit={edit} versions={versions} onSaved={saved} onClose={closeReview} />}
    </>
  );
}

/** What an edit starts from if the secret may not be read. A proposal changes single fields, so it gets their names. */
async function withoutValues(place: Place, proposes: boolean): Promise<Snapshot> {
  const metadata = place.isVersioned
    ? await read<SecretMetadata>(place.api("metadata")).catch(unless(null, "missing")).catch(unless(undefined, "denied"))
    : undefined;
  const version = metadata === null ? 0 : metadata?.current_version;
  const names = proposes ? await readNames(place, version).catch(unless([], "denied", "missing")) : [];
  return {
    fields: new Map(names.map((name) => [name, ""])),
    version,
    references: names.length > 0 && !!metadata?.versions[version ?? 0]?.references,
  };
}

/** `asked` is the version that was on the screen before. */
export function EditExisting({ place, asked, ...known }: Omit<Props, "start" | "isBlind" | "proposes"> & { asked: number | undefined }) {
  const load = async () => {
    const data = place.api("data");
    const [may, start] = await Promise.all([rightsOn([data]), ifAllowed(data, "read", () => readNewest(place))]);
    // A node that is cut off grants no change, so the role decides there.
    const proposes = !!proposalTarget(place, cutOff.value ? !isOnRequest(place.path) : may(data, "update", "patch"));
    const names =
      !start && place.isVersioned ? await ifAllowed(place.api("subkeys"), "read", () => readNames(place).catch(unless([], "missing"))) : [];
    if (isClientEncrypted(start?.fields ?? new Set(names))) return null;
    return { start: start ?? (await withoutValues(place, proposes)), isBlind: !start, proposes };
  };
  const origin = ({ fields, version }: Snapshot) => {
    if (!version) return null;
    const older = asked && asked !== version && `To start from version ${asked}, roll back to it first.`;
    if (fields.size === 0)
      return (
        <Notice tone="warn">
          The newest version, {version}, is deleted or empty, so you start with no fields. {older}
        </Notice>
      );
    return (
      older && (
        <Notice tone="warn">
          You are editing the newest version, {version}. {older}
        </Notice>
      )
    );
  };
  const loaded = useLoad(place.path, load, { once: true });
  // The values that the editor started from go with the access to them, unless they have become a draft.
  useLayoutEffect(() => accessEnded.subscribe(() => hasDrafts() || loaded.askAgain()), []);
  return (
    <Await of={loaded}>
      {(found) =>
        found === null ? (
          <Notice tone="warn">{encryptedRefusal(place)}</Notice>
        ) : (
          <>
            {!found.isBlind && origin(found.start)}
            <Editor place={place} {...known} {...found} />
          </>
        )
      }
    </Await>
  );
}
