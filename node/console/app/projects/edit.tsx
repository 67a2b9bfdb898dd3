//! The ways to change the grid: typing keys, importing files, and promoting an environment.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { changes, type Fields, fromFiles } from "../lib/fields.ts";
import { messageOf } from "../lib/format.ts";
import { readNewest } from "../lib/kv.ts";
import { useLoad, useSettled } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { mayLeave, useUnsaved } from "../lib/router.ts";
import { draftOf, fieldsOf } from "../secrets/draft.ts";
import { DraftInput } from "../secrets/editor.tsx";
import { Await, Button, Card, Notice, PRIVATE } from "../ui/basics.tsx";
import { closeDialog, Dialog, dialog, show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { environmentsOfFiles } from "./file-names.ts";
import type { Held } from "./keys.ts";
import { Named, PickEnvironments } from "./parts.tsx";
import { type Batch, Review } from "./review.tsx";

/** One key in one environment. `sources` are the other environments in which the caller can read it. */
export type Spot = { project: Project; secret: string; name: string; held: Held; sources: string[] };

/** Escape asks before it discards what was typed. */
function showEditor(title: string, content: VNode): void {
  const close = (event?: Event) => (mayLeave() ? closeDialog() : event?.preventDefault());
  dialog.set(
    <Dialog key={title} title={title} kind="wide" onClose={close}>
      {content}
    </Dialog>,
  );
}

function SecretName({ value, onChange }: { value: string; onChange: (value: string) => void }) {
  return (
    <label class="named">
      <span>In the secret</span>
      <input {...PRIVATE} placeholder="the environment's own" value={value} onInput={(event) => onChange(event.currentTarget.value)} />
    </label>
  );
}

function AddKeys({ project, first }: { project: Project; first: string }) {
  const [draft, setDraft] = useState(() => draftOf(new Map(), "Fields"));
  const [secret, setSecret] = useState(first);
  const [environments, choose] = useState(project.environments.slice(0, 1).map(({ name }) => name));
  const [batches, setBatches] = useState<Batch[] | null>(null);
  useUnsaved(draft.rows.some((row) => row.text !== ""));
  const submit = () => {
    const fields = fieldsOf(draft);
    if (fields.size === 0 || environments.length === 0) throw new Error("Give at least one key, and choose at least one environment.");
    setBatches(environments.map((environment) => ({ environment, changes: [{ secret: secret.trim(), set: Object.fromEntries(fields) }] })));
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

/** Only this key, as it was written. Empty if it is missing, or the caller may not read it. */
async function present({ held, name }: Spot): Promise<Fields> {
  if (!held.mayRead || !held.keys?.includes(name)) return new Map();
  return new Map([...(await readNewest(held.place)).fields].filter(([one]) => one === name));
}

function EditKey({ spot, start }: { spot: Spot; start: Fields }) {
  const { project, secret, name, held, sources } = spot;
  const [environment, exists] = [held.environment.name, held.keys?.includes(name)];
  const [first] = useState(() => draftOf(start.size > 0 ? start : new Map([[name, ""]]), "Fields"));
  const [draft, setDraft] = useState(first);
  const [batch, setBatch] = useState<Batch | null>(null);
  const [isOvertaken, setOvertaken] = useState(false);
  useUnsaved(draft !== first);
  const submit = async () => {
    const fields = fieldsOf(draft);
    if (exists && !held.mayRead && [...fields.values()].includes("")) throw new Error("Type the new value: it replaces the present one.");
    setOvertaken(changes(start, await present(spot)).length > 0);
    setBatch({ environment, changes: [{ secret, set: Object.fromEntries(fields), remove: exists && !fields.has(name) ? [name] : [] }] });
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
          {sources.map((from) => (
            <Button key={from} onClick={() => take(from)}>
              Take from {from}
            </Button>
          ))}
        </div>
      </div>
      {exists && !held.mayRead && <Notice>You may not read the present value. You can propose a new one.</Notice>}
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

function ImportFiles({ project, files, first }: { project: Project; files: File[]; first: string }) {
  const [targets, setTargets] = useState(() =>
    environmentsOfFiles(
      files.map(({ name }) => name),
      project.environments,
    ),
  );
  const [typed, setTyped] = useState(first);
  const secret = useSettled(typed.trim(), 300);
  const batchOf = async (environment: string): Promise<Batch> => {
    const own = files.filter((_, at) => targets[at] === environment);
    const names = own.map(({ name }) => name).join(", ");
    const fields = await fromFiles(own).catch((error: unknown) => {
      throw new Error(`${names}: ${messageOf(error)}`, { cause: error });
    });
    if (fields.size === 0) throw new Error(`There are no keys in ${names}. Choose “leave out” for it.`);
    return { environment, changes: [{ secret, set: Object.fromEntries(fields) }] };
  };
  const used = project.environments.flatMap(({ name }) => (targets.includes(name) ? name : []));
  const loaded = useLoad([targets, secret], () => Promise.all(used.map(batchOf)), { once: true });
  return (
    <div class="form">
      <div class="columns">
        {files.map((file, at) => (
          <label key={at} class="named">
            <span>{file.name}</span>
            <select value={targets[at]} onChange={(event) => setTargets(targets.with(at, event.currentTarget.value))}>
              <option value="">leave out</option>
              {project.environments.map(({ name }) => (
                <option key={name} value={name}>
                  to {name}
                </option>
              ))}
            </select>
          </label>
        ))}
        <SecretName value={typed} onChange={setTyped} />
      </div>
      {targets.includes("") && (
        <Notice tone="warn">
          Left out, unless you choose an environment: {files.flatMap(({ name }, at) => (targets[at] ? [] : name)).join(", ")}
        </Notice>
      )}
      {used.length > 0 && secret === typed.trim() && (
        <Await of={loaded}>{(batches) => <Review project={project} batches={batches} />}</Await>
      )}
    </div>
  );
}

export function importFiles(project: Project, secret: string, files: File[]): void {
  show(`Import into ${project.name}`, <ImportFiles project={project} files={files} first={secret} />, "wide");
}

export function promote(project: Project, from: string, environment: string): void {
  show(
    `Promote ${from} to ${environment}`,
    <div class="form">
      <p>
        The ticked keys are copied. Tick one that {environment} has already only if it should get the value of {from}.
      </p>
      <Review project={project} batches={[{ environment, from }]} />
    </div>,
    "wide",
  );
}
