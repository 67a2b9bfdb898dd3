//! The menu of a key's row: history, renaming, sharing, and the note.

import { useState } from "preact/hooks";
import { cutOff } from "../lib/api.ts";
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
import { hasHistory, showHistory } from "./key-history.tsx";
import { type Held, type Key, labelOf, mayChange, noteLabel, noteOf } from "./keys.ts";
import { changeShare, PickSome } from "./parts.tsx";
import { type Batch, Review } from "./review.tsx";

const namesOf = (held: Held[]) => held.map(({ environment }) => environment.name);

/** The environments that have the key, without the previews that follow one of them. */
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

/** Each environment gets the note, so that removing the key from one does not lose it. */
function editNote(key: Key): void {
  const label = noteLabel(key.name);
  const labelsWith = (note: string | undefined) => new Map(note ? [[label, note]] : []);
  const holders = holdersOf(key);
  const noted = key.secret.held.filter((held) => holders.includes(held) || held.labels[label]);
  prompt(`Note on ${key.name}`, {
    inputs: {
      note: { label: "Note", value: noteOf(key), optional: true, hint: "All members and services can read notes. Put no secret here." },
    },
    verb: "Save",
    submit: async ({ note }) => {
      for (const { place, labels } of noted) {
        await saveLabels(place, labelsWith(labels[label]), labelsWith(note.trim())).catch((error: unknown) => {
          if (!hasReason(error, "invalid_metadata")) throw error;
          const limits = "A secret holds 64 notes and labels, of up to 512 bytes each. Shorten this note, or remove another.";
          throw new Error(`The note does not fit into ${place.path}. ${limits}`, { cause: error });
        });
      }
      return "Saved the note";
    },
  });
}

export function KeyMenu(key: Key) {
  const { project, secret, name } = key;
  const isManaged = manages(project) && !cutOff.value;
  const sources = holdersOf(key).filter(({ environment }) => !environment.preview);
  const rename = () => {
    show(`Rename ${name}`, <Rename {...key} />, "wide");
    requestAnimationFrame(() => document.querySelector<HTMLElement>("dialog input[name=to]")?.focus());
  };
  return (
    <Menu
      label={`More for ${labelOf(secret.name, name)}`}
      items={[
        hasHistory(secret) && { name: "History…", run: () => showHistory(key) },
        mayChange(project) && { name: "Rename…", run: rename },
        isManaged &&
          sources.length > 0 && { name: "Share with a project…", run: () => show(`Share ${name}`, <Share {...key} sources={sources} />) },
        isManaged && { name: "Note…", run: () => editNote(key) },
      ]}
    />
  );
}
