//! The fields of one version. A value is fetched when somebody asks for it, so the audit log tells who has really seen it.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { hasStatus, read, unless } from "../lib/api.ts";
import { envWarnings, type Fields, toEnv, toJson } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { plain } from "../lib/json.ts";
import { type Place, readSecret } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { me } from "../lib/session.ts";
import { copy } from "../lib/transfer.ts";
import { Await, Button, Card, CopyButton, Empty, Menu } from "../ui/basics.tsx";
import { share } from "./actions.tsx";
import { report, Value } from "./changes.tsx";

/** `missing` is shown if a read finds no secret. It is given only where nothing has told yet that there is one. */
type Props = { place: Place; version: number | undefined; mayRead: boolean; mayName: boolean; missing: VNode | null };

export function Values({ place, version, mayRead, mayName, missing }: Props) {
  const loadNames = async () => {
    const found = mayName && (await read<{ subkeys: object }>(place.api("subkeys"), { version, depth: 1 }).catch(unless(null, 403)));
    return found ? Object.keys(found.subkeys) : null;
  };
  const listed = useLoad([place.path, version], loadNames, version ? {} : { watch: place.path });
  const [seen, setSeen] = useState<string[] | null>(null);
  const [shown, setShown] = useState<Fields>(new Map());
  const [isAbsent, setAbsent] = useState(false);
  const fetched = async () => {
    const { fields } = await readSecret(place, version).catch((error: unknown) => {
      setAbsent(hasStatus(error, 404));
      setShown(new Map());
      throw error;
    });
    setSeen([...fields.keys()]);
    // What is on the screen must be what is copied.
    setShown((old) => new Map([...fields].filter(([name]) => old.has(name))));
    return fields;
  };
  const valueOf = async (name: string) => {
    const value = (await fetched()).get(name);
    if (value === undefined) throw new Error(`The secret no longer has the field ${name}.`);
    return value;
  };
  const toggle = async (name: string) => {
    const value = shown.has(name) ? undefined : await valueOf(name);
    setShown((old) => new Map(value === undefined ? [...old].filter(([one]) => one !== name) : [...old, [name, value]]));
  };
  const copyAs = (form: string, write: (fields: Fields) => string, warn?: typeof envWarnings) => ({
    name: `Copy as ${form}`,
    run: async () => {
      const fields = fetched();
      await copy(fields.then(write));
      report(`Copied as ${form}`, warn?.(await fields) ?? []);
    },
  });
  if (missing && (isAbsent || hasStatus(listed.error, 404))) return missing;
  const names = listed.data ?? seen;
  const actions = mayRead && (
    <>
      <Button icon={shown.size > 0 ? "hide" : "show"} onClick={async () => setShown(shown.size > 0 ? new Map() : await fetched())}>
        {shown.size > 0 ? "Hide all" : "Show all"}
      </Button>
      {me().may("sys/wrapping/wrap", "update") && (
        <Button icon="share" onClick={() => share(place, version, names ?? [])}>
          Share
        </Button>
      )}
      <Menu label="Copy all fields" items={[copyAs(".env", toEnv, envWarnings), copyAs("JSON", toJson)]} />
    </>
  );
  const closed = mayRead ? (
    <Empty
      icon="lock"
      title="Nothing was fetched yet"
      action={
        <Button kind="primary" onClick={fetched}>
          List the fields
        </Button>
      }
    >
      This counts as a read of the secret. Its values stay hidden.{missing && " Only a read tells you whether it exists."}
    </Empty>
  ) : (
    <Empty icon="lock" title="You may not read this secret" />
  );
  const row = (name: string) => (
    <li key={name}>
      <code>{name}</code>
      <Value of={shown.get(name) ?? null} isShown={shown.has(name)} />
      {mayRead && (
        <div class="actions">
          <Button
            kind="quiet"
            icon={shown.has(name) ? "hide" : "show"}
            label={`${shown.has(name) ? "Hide" : "Show"} ${name}`}
            onClick={() => toggle(name)}
          />
          <CopyButton label={`Copy ${name}`} text={async () => plain(await valueOf(name))} />
        </div>
      )}
    </li>
  );
  return (
    <Card title={names ? counted(names.length, "field") : "Fields"} actions={actions}>
      <Await of={listed}>{() => (names ? <ul class="values">{names.map(row)}</ul> : closed)}</Await>
    </Card>
  );
}
