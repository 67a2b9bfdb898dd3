//! Editing a secret, or writing a new one: as fields, JSON or `.env`.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAction } from "../lib/action.ts";
import type { SecretMetadata } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { unless } from "../lib/errors.ts";
import { changes, type Fields, fromPasted, hasReference, isClientEncrypted, randomPassword } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { plain } from "../lib/json.ts";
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
  type Written,
} from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { ifAllowed, rightsOn } from "../lib/rights.ts";
import { go } from "../lib/router.ts";
import { proposalTarget } from "../requests/ask.ts";
import { Await, Button, Card, Check, Choice, complain, Failure, Notice, PRIVATE, tell } from "../ui/basics.tsx";
import { report } from "./changes.tsx";
import { type Draft, draftOf, fieldsOf, type Mode, MODES, newRow, type Row } from "./draft.ts";
import { handed, Import, warnOfDialects } from "./drop.tsx";
import { askForReference } from "./references.tsx";
import { type Edit, Review, taken } from "./review.tsx";

type RowProps = { row: Row; number: number; isShown: boolean; change: (row: Row | null) => void; paste: (fields: Fields) => void };

function FieldRow({ row, number, isShown, change, paste }: RowProps) {
  const label = row.name || `field ${number}`;
  // Names are never hidden, so NAME=value must not become one.
  const pasteName = (event: ClipboardEvent) => {
    try {
      const text = event.clipboardData?.getData("text/plain") ?? "";
      const fields = fromPasted(text);
      if (!fields) return;
      paste(fields);
      if (!text.trimStart().startsWith("{")) warnOfDialects([text]);
    } catch {
      complain(new Error("This is neither a name, nor lines of NAME=value, nor a JSON object. Paste a value into its own box."));
    }
    event.preventDefault();
  };
  // The browser would copy the bullets that it shows.
  const copyValue = (event: ClipboardEvent & { currentTarget: HTMLTextAreaElement }) => {
    const { value, selectionStart, selectionEnd } = event.currentTarget;
    if (isShown || selectionStart === selectionEnd) return;
    event.preventDefault();
    event.clipboardData?.setData("text/plain", value.slice(selectionStart, selectionEnd));
    if (event.type === "cut") document.execCommand("delete");
  };
  return (
    <div class="field-row">
      <input
        {...PRIVATE}
        aria-label={`Name of field ${number}`}
        placeholder="Name"
        value={row.name}
        onPaste={pasteName}
        onInput={(event) => change({ ...row, name: event.currentTarget.value })}
      />
      <textarea
        {...PRIVATE}
        class={isShown ? "" : "concealed"}
        rows={1}
        aria-label={`Value of ${label}`}
        placeholder="Value"
        value={row.text}
        onCopy={copyValue}
        onCut={copyValue}
        onDragStart={(event) => isShown || event.preventDefault()}
        onInput={(event) => change({ ...row, text: event.currentTarget.value })}
      />
      <div class="actions">
        <button
          type="button"
          class="type"
          aria-label={`${row.isJson ? "JSON" : "Text"}: change the type of ${label}`}
          title="Text, or a JSON value such as a number"
          onClick={() => change({ ...row, isJson: !row.isJson })}
        >
          {row.isJson ? "JSON" : "Text"}
        </button>
        <Button
          kind="quiet"
          icon="generate"
          label={`Generate a password for ${label}`}
          onClick={() => change({ ...row, text: randomPassword(), isJson: false })}
        />
        <Button kind="quiet" icon="trash" label={`Remove ${label}`} onClick={() => change(null)} />
      </div>
    </div>
  );
}

/** `isOpen`: the values are shown from the start. */
export function DraftInput({ draft, change, isOpen = false }: { draft: Draft; change: (draft: Draft) => void; isOpen?: boolean }) {
  const [isShown, setShown] = useState(isOpen);
  const list = useRef<HTMLDivElement>(null);
  const isAdded = useRef(false);
  useLayoutEffect(() => {
    if (isAdded.current) list.current?.querySelector<HTMLElement>(".field-row:last-of-type input")?.focus();
    isAdded.current = false;
  });
  if (draft.mode !== "Fields") {
    const onInput = (event: { currentTarget: HTMLTextAreaElement }) => change({ ...draft, text: event.currentTarget.value });
    return (
      <textarea
        {...PRIVATE}
        class="source"
        aria-label={`Fields as ${draft.mode}`}
        placeholder={draft.mode === "JSON" ? '{"name": "value"}' : "NAME=value"}
        value={draft.text}
        onInput={onInput}
      />
    );
  }
  const replace = (old: Row) => (row: Row | null) =>
    change({ ...draft, rows: draft.rows.flatMap((one) => (one === old ? (row ?? []) : one)) });
  const paste = (fields: Fields) => {
    const others = draft.rows.filter((row) => (row.name || row.text) && !fields.has(row.name));
    change({ ...draft, rows: [...others, ...draftOf(fields, "Fields").rows] });
  };
  const add = () => {
    isAdded.current = true;
    change({ ...draft, rows: [...draft.rows, newRow()] });
  };
  return (
    <>
      <div ref={list} class="field-rows">
        {draft.rows.map((row, at) => (
          <FieldRow key={row.id} row={row} number={at + 1} isShown={isShown} change={replace(row)} paste={paste} />
        ))}
      </div>
      <div class="toolbar below">
        <Button icon="plus" onClick={add}>
          Add a field
        </Button>
        <Check checked={isShown} onChange={setShown}>
          Show values
        </Check>
      </div>
    </>
  );
}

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
  isOffered.current ||= isOn || hasReference(draft.text) || draft.rows.some((row) => hasReference(row.text));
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
    const followsAnother = written === undefined || hasReference(written);
    return followsAnother && expanded !== undefined && plain(expanded) === plain(value) ? key : [];
  });
}

export function Editor({ place, start, isBlind = false, proposes = false, adds, newest, versions }: Props) {
  const isNew = place.path.endsWith("/");
  const [given] = useState(() => ({ ...handed }));
  useLayoutEffect(() => void Object.assign(handed, { name: "", fields: null }), []);
  const [base, setBase] = useState(start);
  const [name, setName] = useState(given.name);
  const [draft, setDraft] = useState(() =>
    draftOf(given.fields ?? (adds ? new Map([[adds, ""], ...start.fields]) : start.fields), "Fields"),
  );
  const [expands, setExpands] = useState(!!start.references);
  const [isTouched, setTouched] = useState(given.fields !== null);
  const [edit, setEdit] = useState<Edit | null>(null);
  const action = useAction("Review");
  useDraft(isTouched);
  const change = (next: Draft) => {
    setDraft(next);
    setTouched(true);
  };
  const review = () =>
    action.run(async () => {
      const made = { place, base, mine: fieldsOf(draft), isBlind, references: expands === !!base.references ? undefined : expands };
      if (made.mine.size === 0) throw new Error("A secret needs at least one field.");
      setEdit(isNew ? await asNew(made, name.trim()) : checked({ ...made, target: proposalTarget(place, !proposes) }));
    });
  const refer = (field: string, text: string) => {
    if (fieldsOf(draft).get(field)) throw new Error(`${field} has a value here. Choose another name, or empty that field first.`);
    change(draftOf(fieldsOf(draft).set(field, text), draft.mode));
    setExpands(true);
  };
  const closeReview = (rebased: Edit | null) => {
    setEdit(null);
    if (!rebased || isNew) return;
    setBase(rebased.base);
    setExpands(rebased.references ?? !!rebased.base.references);
    setDraft(draftOf(rebased.mine, "Fields"));
  };
  const saved = ({ version, warnings }: Written) => {
    go(secretLink(edit?.place.path ?? place.path), true);
    report(version ? `Saved as version ${version}` : "Saved", warnings);
  };
  const take = async (fields: Fields, fileNames: string[]) => {
    const own = fieldsOf(draft);
    const kept = base.references && !isBlind ? await unchangedReferences(place, own, fields) : [];
    change(draftOf(new Map([...own, ...[...fields].filter(([key]) => !kept.includes(key))]), draft.mode));
    const note = kept.length > 0 ? `. Unchanged values keep their references: ${kept.map(shownName).join(", ")}` : "";
    tell(`Took ${counted(fields.size, "field")} from ${fileNames.join(", ")}${note}`);
  };
  const switchTo = (mode: Mode) => action.run(() => setDraft(draftOf(fieldsOf(draft), mode)));
  return (
    <>
      {isBlind && <BlindNotice proposes={proposes} />}
      {(newest ?? 0) > (base.version ?? Infinity) && !edit && !isBlind && (
        <Notice>Somebody has saved version {newest} meanwhile. Keep editing: both edits are merged when you save.</Notice>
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
            <Import path={place.path} present={() => fieldsOf(draft)} take={take} />
          </div>
        </div>
        <DraftInput draft={draft} change={change} />
        {place.isVersioned && !(isBlind && base.references) && <Expansion draft={draft} checked={expands} onChange={setExpands} />}
      </Card>
      <Failure error={action.error} />
      <div class="actions">
        <Button href={secretLink(place.path)}>Cancel</Button>
        <Button kind="primary" onClick={review}>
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
    const proposes = !!proposalTarget(place, may(data, "update", "patch"));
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
  return (
    <Await of={useLoad(place.path, load, { once: true })}>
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
