//! Changing the grid by typing keys.

import { useState } from "preact/hooks";
import { useDraft } from "../lib/drafts.ts";
import type { Fields } from "../lib/fields.ts";
import { readNewest, type Snapshot } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { type Draft, draftAs, draftOf, fieldsOf } from "../secrets/draft.ts";
import { DraftInput } from "../secrets/draft-input.tsx";
import { useWithheld, Withheld } from "../secrets/withheld.tsx";
import { Button, Card, Choice, complain, Notice, PRIVATE } from "../ui/basics.tsx";
import { closeDialog, show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { type Batch, editOf, type SeenAt } from "./batches.ts";
import { guardKey } from "./guard.tsx";
import { type Held, overrides, ownGuard, parentName, type Spot } from "./keys.ts";
import { Named, PickEnvironments } from "./parts.tsx";
import { Review } from "./review.tsx";

export function SecretName({ value, onChange }: { value: string; onChange: (value: string) => void }) {
  return (
    <label class="named">
      <span>In the secret</span>
      <input
        {...PRIVATE}
        placeholder="none: the environment's path"
        value={value}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </label>
  );
}

function AddKeys({ project, first, seenAt }: { project: Project; first: string; seenAt: SeenAt }) {
  const [draft, setDraft] = useState(() => draftOf(new Map(), "Fields"));
  const [secret, setSecret] = useState(first);
  const [environments, choose] = useState(project.environments.slice(0, 1).map(({ name }) => name));
  const [batches, setBatches] = useState<Batch[] | null>(null);
  useDraft(draft.rows.some((row) => row.text !== ""));
  const submit = async () => {
    const fields = await fieldsOf(draft);
    if (fields.size === 0 || environments.length === 0) throw new Error("Give at least one key, and choose at least one environment.");
    const change = { secret: secret.trim(), set: Object.fromEntries(fields), references: false };
    setBatches(environments.map((environment) => ({ environment, changes: [change] })));
  };
  if (batches) return <Review project={project} batches={batches} seenAt={seenAt} back={() => setBatches(null)} />;
  return (
    <Form verb="Review" submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <p class="muted">You can paste lines of NAME=value into a name.</p>
      <Card>
        <DraftInput draft={draft} change={setDraft} />
      </Card>
      <PickEnvironments project={project} chosen={environments} choose={choose} />
      <SecretName value={secret} onChange={setSecret} />
    </Form>
  );
}

export function addKeys(project: Project, secret: string, seenAt: SeenAt): void {
  show("Add keys", <AddKeys project={project} first={secret} seenAt={seenAt} />, "wide");
}

/** Says that the user has seen this version of the secret that `held` is. */
function seenOf({ place }: Held, { fields, version = 0, writtenAt }: Snapshot): SeenAt {
  const seen = fields.size > 0 ? { version, time: writtenAt } : { version: 0 };
  return (path) => (path === place.path ? seen : undefined);
}

/** Returns the keys of `start` whose names were typed over, and are gone from the draft. */
function renamedIn(first: Draft, { mode, rows }: Draft, start: Fields): string[] {
  if (mode !== "Fields") return [];
  const isRenamed = ({ id, name }: Draft["rows"][number]) =>
    start.has(name) && rows.some((row) => row.id === id && row.name !== "") && rows.every((row) => row.name !== name);
  return first.rows.filter(isRenamed).map(({ name }) => name);
}

/** The other environments to take the key from. Production's values are not offered for one that developers read. */
function sourcesOf({ secret, name, held }: Spot): string[] {
  return secret.held
    .filter((one) => one !== held && one.mayRead && one.keys?.has(name) && !one.inherited.has(name) && !one.guarded.has(name))
    .filter(({ environment }) => held.environment.production || !environment.production)
    .map(({ environment }) => environment.name);
}

/** `stored` is the secret as it was written, if the caller may read the key. */
function EditKey({ spot, stored }: { spot: Spot; stored: Snapshot | null }) {
  const { project, name, held } = spot;
  const secret = spot.secret.name;
  const environment = held.environment.name;
  const exists = held.keys?.has(name);
  const value = stored?.fields.get(name);
  const start: Fields = new Map(exists ? [[name, value === undefined ? "" : value]] : []);
  const [first] = useState(() => draftOf(exists ? start : new Map([[name, ""]]), "Fields"));
  const [draft, setDraft] = useState(first);
  const [batch, setBatch] = useState<Batch | null>(null);
  useDraft(draft !== first);
  const isWithheld = useWithheld(held.place, stored?.fields);
  if (isWithheld) return <Withheld place={held.place} start={start} draft={draft} />;

  const submit = async () => {
    const fields = await fieldsOf(draft);
    if (exists && value === undefined && fields.get(name) === "") throw new Error("Type the new value: it replaces the current one.");
    const edit = editOf(secret, start, fields, renamedIn(first, draft, start));
    // The user has seen the inheritance, so a value replaces it even if the two are equal.
    setBatch({ environment, changes: [edit.set && held.inherited.has(name) ? { ...edit, replace_references: true } : edit] });
  };
  const take = (from: string) => setBatch({ environment, from, changes: [{ secret, action: "promote", keys: [name] }] });
  // The value that is taken from another environment is first seen in the review.
  const seenAt: SeenAt = stored ? seenOf(held, stored) : (path) => (path === held.place.path ? spot.seenAt(path) : undefined);
  if (batch) return <Review project={project} batches={[batch]} seenAt={seenAt} back={() => setBatch(null)} />;
  return (
    <Form verb="Review" submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <div class="spread">
        <h3>
          <Named project={project} environment={environment} /> {secret}
        </h3>
        <div class="actions">
          {sourcesOf(spot).map((from) => (
            <Button key={from} onClick={() => take(from)}>
              Take from {from}
            </Button>
          ))}
          <Button icon="lock" onClick={() => guardKey(spot)}>
            Guard…
          </Button>
          {overrides(spot) && (
            <Button onClick={() => setBatch({ environment, changes: [{ secret, remove: [name] }] })}>Remove the override</Button>
          )}
        </div>
      </div>
      {held.inherited.has(name) && (
        <Notice>
          This key is inherited from {parentName(held)}. A value here overrides it in {environment} only.
        </Notice>
      )}
      {exists && !held.mayRead && <Notice>You may not read the current value. You can propose a new one.</Notice>}
      <Card>
        <DraftInput draft={draft} change={setDraft} />
      </Card>
    </Form>
  );
}

export async function editKey(spot: Spot): Promise<void> {
  const { held, name } = spot;
  const guard = ownGuard(spot);
  if (guard) return guardKey(spot, guard);

  const stored = held.mayRead && held.keys?.has(name) ? await readNewest(held.place) : null;
  show(name, <EditKey spot={spot} stored={stored} />, "wide");
  requestAnimationFrame(() => document.querySelector<HTMLElement>("dialog textarea")?.focus());
}

function EditAll({ project, secret, held, stored }: { project: Project; secret: string; held: Held; stored: Snapshot }) {
  const environment = held.environment.name;
  // The keys that a preview inherits or hides are left out.
  const start = held.parent ? new Map([...stored.fields].filter(([name, value]) => name !== "*" && value !== null)) : stored.fields;
  const [first] = useState(() => draftOf(start, "Fields"));
  const [draft, setDraft] = useState(first);
  const [batch, setBatch] = useState<Batch | null>(null);
  useDraft(draft !== first);
  const isWithheld = useWithheld(held.place, stored.fields);
  if (isWithheld) return <Withheld place={held.place} start={start} draft={draft} />;

  const switchTo = (form: "Keys" | ".env") => void draftAs(draft, form === "Keys" ? "Fields" : form).then(setDraft, complain);
  const submit = async () => {
    setBatch({ environment, changes: [editOf(secret, start, await fieldsOf(draft), renamedIn(first, draft, start))] });
  };

  if (batch) return <Review project={project} batches={[batch]} seenAt={seenOf(held, stored)} back={() => setBatch(null)} />;
  return (
    <Form verb="Review" submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <div class="spread">
        <h3>
          <Named project={project} environment={environment} /> {secret}
        </h3>
        <Choice label="Edit as" options={["Keys", ".env"]} value={draft.mode === ".env" ? ".env" : "Keys"} onChange={switchTo} />
      </div>
      {held.parent && <Notice>These keys override those of {parentName(held)}. All others are inherited.</Notice>}
      <Card>
        <DraftInput draft={draft} change={setDraft} />
      </Card>
    </Form>
  );
}

export async function editAll(project: Project, secret: string, held: Held): Promise<void> {
  show("Edit all keys", <EditAll project={project} secret={secret} held={held} stored={await readNewest(held.place)} />, "wide");
}
