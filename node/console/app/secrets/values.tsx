//! The fields of one version. A value is fetched when somebody asks for it, so the audit log tells who has really seen it.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import type { VersionMetadata } from "../lib/api-types.ts";
import { hasReason, unless } from "../lib/errors.ts";
import { type Fields, toJson, withoutGuarded } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { type Json, plain } from "../lib/json.ts";
import { writeEnv } from "../lib/key-files.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { type Place, readNames, readRaw, readSecret, type Snapshot } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { notify } from "../lib/notices.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { copy, download } from "../lib/transfer.ts";
import { Await, Button, Card, Check, complain, CopyButton, Empty, Menu, tell } from "../ui/basics.tsx";
import { share } from "./actions.tsx";
import { KeyName, Value } from "./changes.tsx";
import { isOnRequest } from "./environment.tsx";

const NONE: Fields = new Map();

/** `missing` is shown if a read finds no secret. It is given only where nothing has told yet that there is one. */
type Props = {
  place: Place;
  version: number | undefined;
  state: VersionMetadata | undefined;
  mayRead: boolean;
  mayName: boolean;
  missing: VNode | null;
};
type RowProps = {
  name: string;
  value: Json | undefined;
  mayRead: boolean;
  isBinary: boolean;
  toggle: () => unknown;
  fetch: () => Promise<Json>;
};

function Row({ name, value, mayRead, isBinary, toggle, fetch }: RowProps) {
  const isShown = value !== undefined;
  const save = async () => {
    const text = plain(await fetch());
    const content = isBinary ? Uint8Array.from(atob(text), (sign) => sign.charCodeAt(0)) : text;
    // With any other type, browsers add an extension to the name.
    download(name, new Blob([content], { type: "application/octet-stream" }));
  };
  return (
    <li>
      <KeyName of={name} />
      <Value of={value ?? null} isShown={isShown} />
      {mayRead && (
        <div class="actions">
          <Button kind="quiet" icon={isShown ? "hide" : "show"} label={`${isShown ? "Hide" : "Show"} ${name}`} onClick={toggle} />
          <CopyButton label={`Copy ${name}`} text={async () => plain(await fetch())} />
          <Button kind="quiet" icon="download" label={`Download ${name}`} onClick={save} />
        </div>
      )}
    </li>
  );
}

function CopyAll({ fetch }: { fetch: () => Promise<Snapshot> }) {
  const copyAs = (form: string, write: (fields: Fields) => Promise<{ text: string; warnings: string[] }>) => ({
    name: `Copy as ${form}`,
    run: async () => {
      const kept = fetch().then(({ fields, guarded }) => withoutGuarded(fields, guarded));
      const written = kept.then(({ fields }) => write(fields));
      await copy(written.then(({ text }) => text));
      tell(`Copied as ${form}`);
      notify([...(await written).warnings, ...(await kept).warnings]);
    },
  });
  const writeJson = async (fields: Fields) => ({ text: toJson(fields), warnings: [] });
  return <Menu label="Copy all fields" items={[copyAs(".env", writeEnv), copyAs("JSON", writeJson)]} />;
}

function Why({ place }: { place: Place }) {
  if (isOnRequest(place.path)) return <>Your role shows no values of production.</>;
  return (
    <>
      Your policies give no access to its values.{" "}
      {me().may("sys/policies/explain", "update") && <a href={link("access/explain", { path: place.path })}>See why</a>}
    </>
  );
}

export function Values({ place, version, state, mayRead, mayName, missing }: Props) {
  const loadNames = async () => (mayName ? readNames(place, version).catch(unless(null, "denied")) : null);
  const listed = useLoad([place.path, version], loadNames, version ? {} : { watch: place.path });
  const [seen, setSeen] = useState<string[] | null>(null);
  const [shown, setShown] = useRevealed<Fields>(NONE);
  const [isAbsent, setAbsent] = useState(false);
  const [hasReferences, setReferences] = useState(!!state?.references);
  const [isRaw, setRaw] = useState(false);
  const load = async (raw = isRaw) => {
    const snapshot = await (raw ? readRaw : readSecret)(place, version).catch((error: unknown) => {
      if (hasReason(error, "broken_reference", "reference_denied", "reference_limit")) setReferences(true);
      setAbsent(hasReason(error, "missing"));
      setShown(NONE);
      throw error;
    });
    setReferences(!!snapshot.references);
    setSeen([...snapshot.fields.keys()]);
    // What is on the screen must be what is copied.
    setShown((old) => (old.size === 0 ? NONE : new Map([...snapshot.fields].filter(([name]) => old.has(name)))));
    return snapshot;
  };
  const fetched = async (raw = isRaw) => (await load(raw)).fields;
  const valueOf = async (name: string) => {
    const value = (await fetched()).get(name);
    if (value === undefined && isRaw)
      throw new Error(`${name} is inherited or was removed. Turn off “Show references as they are written”.`);
    if (value === undefined) throw new Error(`The secret no longer has the field ${name}.`);
    return value;
  };
  const toggle = async (name: string) => {
    const value = shown.has(name) ? undefined : await valueOf(name);
    setShown((old) => new Map(value === undefined ? [...old].filter(([one]) => one !== name) : [...old, [name, value]]));
  };
  if (missing && (isAbsent || hasReason(failureOf(listed), "missing"))) return missing;
  const names = dataOf(listed) ?? seen;
  const actions = mayRead && (
    <>
      <Button icon={shown.size > 0 ? "hide" : "show"} onClick={async () => setShown(shown.size > 0 ? NONE : await fetched())}>
        {shown.size > 0 ? "Hide all" : "Show all"}
      </Button>
      {me().may("sys/wrapping/wrap", "update") && (
        <Button icon="share" onClick={() => share(place, version, names ?? [])}>
          Share
        </Button>
      )}
      <CopyAll fetch={load} />
    </>
  );
  const closed = mayRead ? (
    <Empty
      icon="lock"
      title="Nothing was fetched yet"
      action={
        <Button kind="primary" onClick={() => fetched()}>
          List the fields
        </Button>
      }
    >
      This counts as a read of the secret. Its values stay hidden.{missing && " Only a read tells you whether it exists."}
    </Empty>
  ) : (
    <Empty icon="lock" title="You may not read this secret">
      <Why place={place} />
    </Empty>
  );
  const row = (name: string) => (
    <Row
      key={name}
      name={name}
      value={shown.get(name)}
      mayRead={mayRead}
      isBinary={name === "value" && !!state?.encoding}
      toggle={() => toggle(name)}
      fetch={() => valueOf(name)}
    />
  );
  const turn = (raw: boolean) => {
    setRaw(raw);
    if (shown.size > 0) fetched(raw).catch(complain);
  };
  return (
    <Card title={names ? counted(names.length, "field") : "Fields"} actions={actions}>
      <Await of={listed}>{() => (names ? <ul class="values">{names.map(row)}</ul> : closed)}</Await>
      {!mayRead && names && (
        <div class="toolbar below">
          <p class="muted">
            <Why place={place} />
          </p>
        </div>
      )}
      {mayRead && hasReferences && (
        <div class="toolbar below">
          <Check checked={isRaw} onChange={turn}>
            Show references as they are written
          </Check>
        </div>
      )}
    </Card>
  );
}
