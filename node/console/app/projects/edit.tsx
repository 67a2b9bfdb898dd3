//! Changing the grid by typing keys, or by promoting an environment.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useDraft } from "../lib/drafts.ts";
import { changes, type Fields } from "../lib/fields.ts";
import { plain } from "../lib/json.ts";
import { readNewest } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { draftOf, fieldsOf } from "../secrets/draft.ts";
import { DraftInput } from "../secrets/editor.tsx";
import { Button, Card, Choice, complain, Notice, PRIVATE } from "../ui/basics.tsx";
import { closeDialog, show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { type Held, overrides, parentName, type Spot } from "./keys.ts";
import { Named, PickEnvironments } from "./parts.tsx";
import { type Batch, Review } from "./review.tsx";

const showEditor = (title: string, content: VNode) => show(title, content, "wide");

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

function AddKeys({ project, first }: { project: Project; first: string }) {
  const [draft, setDraft] = useState(() => draftOf(new Map(), "Fields"));
  const [secret, setSecret] = useState(first);
  const [environments, choose] = useState(project.environments.slice(0, 1).map(({ name }) => name));
  const [batches, setBatches] = useState<Batch[] | null>(null);
  useDraft(draft.rows.some((row) => row.text !== ""));
  const submit = () => {
    const fields = fieldsOf(draft);
    if (fields.size === 0 || environments.length === 0) throw new Error("Give at least one key, and choose at least one environment.");
    const change = { secret: secret.trim(), set: Object.fromEntries(fields), references: false };
    setBatches(environments.map((environment) => ({ environment, changes: [change] })));
  };
  if (batches) return <Review project={project} batches={batches} back={() => setBatches(null)} />;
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

export const addKeys = (project: Project, secret: string): void => showEditor("Add keys", <AddKeys project={project} first={secret} />);

/** Only this key, as it was written. Empty if it is missing or inherited, or the caller may not read it. */
async function present({ held, name }: Spot): Promise<Fields> {
  if (!held.mayRead || !held.keys?.has(name)) return new Map();
  return new Map([...(await readNewest(held.place)).fields].filter(([one]) => one === name));
}

/** The other environments to take the key from. Production's values are not offered for one that developers read. */
function sourcesOf({ secret, name, held }: Spot): string[] {
  return secret.held
    .filter((one) => one !== held && one.mayRead && one.keys?.has(name) && !one.inherited.has(name))
    .filter(({ environment }) => held.environment.production || !environment.production)
    .map(({ environment }) => environment.name);
}

function EditKey({ spot, start }: { spot: Spot; start: Fields }) {
  const { project, name, held } = spot;
  const secret = spot.secret.name;
  const environment = held.environment.name;
  const exists = held.keys?.has(name);
  const [first] = useState(() => draftOf(start.size > 0 ? start : new Map([[name, ""]]), "Fields"));
  const [draft, setDraft] = useState(first);
  const [batch, setBatch] = useState<Batch | null>(null);
  const [isOvertaken, setOvertaken] = useState(false);
  useDraft(draft !== first);
  const submit = async () => {
    const fields = fieldsOf(draft);
    if (exists && !held.mayRead && [...fields.values()].includes("")) throw new Error("Type the new value: it replaces the current one.");
    setOvertaken(changes(start, await present(spot)).length > 0);
    // The editor shows stored references and escapes as they are written, so such a value keeps its meaning.
    const isLiteral = !plain([...start.values()]).includes("${");
    const remove = exists && !fields.has(name) ? [name] : [];
    const change = { secret, set: Object.fromEntries(fields), remove, ...(isLiteral && { references: false }) };
    // The user has seen the reference or the inheritance, so a value replaces it even if the two are equal.
    setBatch({ environment, changes: [isLiteral && !held.inherited.has(name) ? change : { ...change, replace_references: true }] });
  };
  const take = (from: string) => setBatch({ environment, from, changes: [{ secret, action: "promote", keys: [name] }] });
  if (batch)
    return (
      <div class="form">
        {isOvertaken && <Notice tone="warn">Somebody else has changed {name} while you typed. Saving replaces their value.</Notice>}
        <Review project={project} batches={[batch]} back={() => setBatch(null)} />
      </div>
    );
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
  showEditor(spot.name, <EditKey spot={spot} start={await present(spot)} />);
  requestAnimationFrame(() => document.querySelector<HTMLElement>("dialog textarea")?.focus());
}

/** The keys of a secret as they were written, without those that a preview inherits or hides. */
async function ownKeys({ place, parent }: Held): Promise<Fields> {
  const { fields } = await readNewest(place);
  return parent ? new Map([...fields].filter(([name, value]) => name !== "*" && value !== null)) : fields;
}

function EditAll({ project, secret, held, start }: { project: Project; secret: string; held: Held; start: Fields }) {
  const environment = held.environment.name;
  const [first] = useState(() => draftOf(start, "Fields"));
  const [draft, setDraft] = useState(first);
  const [batch, setBatch] = useState<Batch | null>(null);
  const [overtaken, setOvertaken] = useState<string[]>([]);
  useDraft(draft !== first);

  const switchTo = (form: "Keys" | ".env") => {
    try {
      setDraft(draftOf(fieldsOf(draft), form === "Keys" ? "Fields" : form));
    } catch (error) {
      complain(error);
    }
  };

  // Only the keys that differ are sent, so that a colleague's changes of other keys stay.
  const submit = async () => {
    const mine = changes(start, fieldsOf(draft));
    if (mine.length === 0) throw new Error("Nothing was changed.");
    const theirs = changes(start, await ownKeys(held)).map(({ name }) => name);
    setOvertaken(mine.map(({ name }) => name).filter((name) => theirs.includes(name)));

    const set = Object.fromEntries(mine.flatMap(({ name, after }) => (after === undefined ? [] : [[name, after]])));
    const remove = mine.flatMap(({ name, after }) => (after === undefined ? name : []));
    // The editor shows stored references and escapes as they are written, so such a value keeps its meaning.
    const isLiteral = !plain(mine.map(({ before }) => before ?? "")).includes("${");
    setBatch({ environment, changes: [{ secret, set, remove, ...(isLiteral ? { references: false } : { replace_references: true }) }] });
  };

  if (batch)
    return (
      <div class="form">
        {overtaken.length > 0 && (
          <Notice tone="warn">Somebody else has changed {overtaken.join(", ")} while you typed. Saving replaces that.</Notice>
        )}
        <Review project={project} batches={[batch]} back={() => setBatch(null)} />
      </div>
    );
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
  showEditor("Edit all keys", <EditAll project={project} secret={secret} held={held} start={await ownKeys(held)} />);
}

export function promote(project: Project, from: string, environment: string): void {
  show(
    `Promote ${from} to ${environment}`,
    <div class="form">
      <p>The ticked keys are copied. Ticking a changed key overwrites its value in {environment}.</p>
      <Review project={project} batches={[{ environment, from }]} />
    </div>,
    "wide",
  );
}
