//! The menu of a key's row: history, renaming, sharing, the note, its environments, and removal.

import { useState } from "preact/hooks";
import { hasReason } from "../lib/errors.ts";
import { manages, type Project } from "../lib/projects.ts";
import { me } from "../lib/session.ts";
import { type Grounds, reasonInputs } from "../requests/ask.ts";
import { saveLabels } from "../secrets/actions.tsx";
import { Button, Copyable, Menu, Notice } from "../ui/basics.tsx";
import { closeDialog, DialogForm, prompt, show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { Select } from "../ui/select.tsx";
import { projectPath } from "./api.ts";
import type { Batch } from "./batches.ts";
import { hasHistory, showHistory } from "./key-history.tsx";
import { type Held, type Key, labelOf, mayChange, noteLabel, noteOf, onlyIn, onlyLabel, showsPreview } from "./keys.ts";
import { changeShare, PickSome } from "./parts.tsx";
import { Review } from "./review.tsx";

const namesOf = (held: Held[]) => held.map(({ environment }) => environment.name);

/** The environments that have the key, without those that inherit from one of them. */
function holdersOf({ secret, name }: Key): Held[] {
  const holders = secret.held.filter(({ keys }) => keys?.has(name));
  return holders.filter(({ parent }) => !holders.some(({ place }) => place.path === parent));
}

function Rename(key: Key) {
  const { project, secret, name } = key;
  const holders = namesOf(holdersOf(key));
  const unknown = namesOf(secret.held.filter(({ keys }) => keys === null));
  const [chosen, choose] = useState(holders);
  const [newName, setNewName] = useState(name);
  const [batches, setBatches] = useState<Batch[] | null>(null);
  const submit = (typed: { to: string }) => {
    const to = typed.to.trim();
    if (to === "" || to === name) throw new Error("Type a new name.");
    if (chosen.length === 0) throw new Error("Choose at least one environment.");
    setNewName(to);
    setBatches(chosen.map((environment) => ({ environment, changes: [{ secret: secret.name, action: "rename", key: name, to }] })));
  };
  if (batches) return <Review project={project} batches={batches} back={() => setBatches(null)} />;
  const inputs = { to: { label: "New name", value: newName, hint: `Programs that still read ${name} will not find the value.` } };
  return (
    <Form verb="Review" inputs={inputs} submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <p>Each environment keeps its value. The next step lists the references that are updated.</p>
      {unknown.length > 0 && (
        <Notice tone="warn">Nothing is renamed in {unknown.join(", ")}, because you cannot see the keys there.</Notice>
      )}
      <PickSome label="Environments" names={holders} chosen={chosen} choose={choose} />
    </Form>
  );
}

function Remove(key: Key) {
  const { project, secret, name } = key;
  const holders = namesOf(holdersOf(key));
  const unknown = namesOf(secret.held.filter(({ keys }) => keys === null));
  const [chosen, choose] = useState(holders);
  const [batches, setBatches] = useState<Batch[] | null>(null);
  const submit = () => {
    if (chosen.length === 0) throw new Error("Choose at least one environment.");
    setBatches(chosen.map((environment) => ({ environment, changes: [{ secret: secret.name, remove: [name] }] })));
  };
  if (batches) return <Review project={project} batches={batches} seenAt={key.seenAt} back={() => setBatches(null)} />;
  return (
    <Form verb="Review" submit={submit} beside={<Button onClick={closeDialog}>Cancel</Button>}>
      <p>The key stays in the history, from which you can bring it back. A preview that overrides it keeps its own value.</p>
      {unknown.length > 0 && (
        <Notice tone="warn">Nothing is removed in {unknown.join(", ")}, because you cannot see the keys there.</Notice>
      )}
      <PickSome label="Environments" names={holders} chosen={chosen} choose={choose} />
    </Form>
  );
}

/** The environments that the caller may share with. The likeliest comes first: the same name in another project. */
function receiversOf(owner: Project, source: string) {
  const all = me()
    .projects.filter(manages)
    .flatMap((project) =>
      project.environments.map((environment) => ({ project, environment, name: `${project.name}/${environment.name}` })),
    )
    .filter(({ name, environment }) => name !== `${owner.name}/${source}` && !environment.preview);
  return all.toSorted((one, other) => Number(other.environment.name === source) - Number(one.environment.name === source));
}

function Share({ project, name, sources }: Key & { sources: Held[] }) {
  const [from, setFrom] = useState("");
  const [to, setTo] = useState("");
  const source = sources.find(({ environment }) => environment.name === from) ?? sources[0];
  const receivers = source ? receiversOf(project, source.environment.name) : [];
  const receiver = receivers.find((one) => one.name === to) ?? receivers[0];
  if (!source || !receiver) return <Notice>Sharing needs a maintainer of both projects. Ask an administrator.</Notice>;
  const path = `${source.place.path}#${name}`;
  const submit = async (grounds: Grounds) => (
    <>
      <div>{await changeShare(projectPath(receiver.project.name, "shared", receiver.environment.name), { path }, grounds)}</div>
      <p>To use the key, add a key with this value in {receiver.name}, and let references be expanded:</p>
      <Copyable name="the reference" text={`\${${path}}`} />
    </>
  );
  return (
    <DialogForm verb="Share" inputs={receiver.environment.approve_changes ? reasonInputs(receiver.project) : {}} submit={submit}>
      <div class="columns">
        <Select label="From" options={namesOf(sources)} value={source.environment.name} onChange={setFrom} />
        <Select label="With" options={receivers.map((one) => one.name)} value={receiver.name} onChange={setTo} />
      </div>
      <p>
        The members and services that read {receiver.name} can then read {name} through a reference. No other key is shared.
      </p>
      {source.environment.production && !receiver.environment.production && (
        <Notice tone="warn">Every member of {receiver.project.name} will be able to read this production value.</Notice>
      )}
    </DialogForm>
  );
}

/**
 * Sets a key's label in `wanted` and wherever it is already, so that removing the key from one environment does not lose the label.
 * An empty `text` removes the label.
 */
async function saveLabel({ secret }: Key, label: string, text: string, wanted: Held[]): Promise<void> {
  const labelsWith = (value: string | undefined) => new Map(value ? [[label, value]] : []);
  for (const { place, labels } of secret.held.filter((held) => wanted.includes(held) || held.labels[label])) {
    await saveLabels(place, labelsWith(labels[label]), labelsWith(text)).catch((error: unknown) => {
      if (!hasReason(error, "invalid_metadata")) throw error;
      const limits = "A secret holds 64 notes and labels, of up to 512 bytes each. Shorten this one, or remove another.";
      throw new Error(`This does not fit into ${place.path}. ${limits}`, { cause: error });
    });
  }
}

function editNote(key: Key): void {
  prompt(`Note on ${key.name}`, {
    inputs: {
      note: { label: "Note", value: noteOf(key), optional: true, hint: "All members and services can read notes. Put no secret here." },
    },
    verb: "Save",
    submit: async ({ note }) => {
      await saveLabel(key, noteLabel(key.name), note.trim(), holdersOf(key));
      return "Saved the note";
    },
  });
}

function Environments(key: Key) {
  const { secret, name } = key;
  const [chosen, choose] = useState(namesOf(onlyIn(key) ?? secret.held.filter(({ keys }) => keys?.has(name))));
  const submit = async () => {
    if (chosen.length === 0) throw new Error("Choose at least one environment.");
    const isEverywhere = chosen.length === secret.held.length;
    // A promotion reads the label of its source, so each secret that may get the key needs the label too.
    const wanted = secret.held.filter(({ keys, environment }) => keys?.has(name) || (keys?.size && chosen.includes(environment.name)));
    await saveLabel(key, onlyLabel(name), isEverywhere ? "" : chosen.join(","), wanted);
    return isEverywhere ? `${name} belongs to all environments` : `${name} belongs only to ${chosen.join(", ")}`;
  };
  return (
    <DialogForm verb="Save" submit={submit}>
      <p>In the other environments, the key does not count as missing, and promotions leave it out. No value is removed.</p>
      <PickSome label="Environments" names={namesOf(secret.held)} chosen={chosen} choose={choose} />
    </DialogForm>
  );
}

export function KeyMenu(key: Key) {
  const { project, secret, name } = key;
  // Most items act on all permanent environments, of which the grid of a preview knows only one.
  const isChangeable = mayChange(project) && !showsPreview(secret);
  const isManaged = isChangeable && manages(project);
  const sources = holdersOf(key);
  const rename = () => {
    show(`Rename ${name}`, <Rename {...key} />, "wide");
    requestAnimationFrame(() => document.querySelector<HTMLElement>("dialog input[name=to]")?.focus());
  };
  return (
    <Menu
      label={`More for ${labelOf(secret.name, name)}`}
      items={[
        hasHistory(secret) && { name: "History…", run: () => showHistory(key) },
        isChangeable && { name: "Rename…", run: rename },
        isManaged && { name: "Share with a project…", run: () => show(`Share ${name}`, <Share {...key} sources={sources} />) },
        isManaged && { name: "Note…", run: () => editNote(key) },
        isManaged && { name: "Only in some environments…", run: () => show(`Where ${name} belongs`, <Environments {...key} />) },
        isChangeable && { name: "Remove…", isDanger: true, run: () => show(`Remove ${name}`, <Remove {...key} />, "wide") },
      ]}
    />
  );
}
