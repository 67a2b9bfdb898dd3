//! What a request would change, or has changed. Values are fetched only when somebody asks for them.

import { useState } from "preact/hooks";
import type { ProposedValues } from "../lib/api-types.ts";
import { read, unless } from "../lib/api.ts";
import type { Fields } from "../lib/fields.ts";
import { findPlace, placeOf, readRaw, secretLink } from "../lib/kv.ts";
import { useRights } from "../lib/load.ts";
import { ChangeEntry } from "../secrets/changes.tsx";
import { Badge, Button, Card, Notice, Warnings } from "../ui/basics.tsx";
import { type ChangedSecret, type Request, requestPath } from "./api.ts";

/** `null`: that version cannot be read any more, or not yet. */
type Sides = { before: Fields | null; after: Fields | null };

async function fetchSides({ id, state, changes = [] }: Request): Promise<Sides[]> {
  const proposed = state === "pending" ? (await read<ProposedValues>(`${requestPath(id)}/values`)).values : {};
  const sides = async (one: ChangedSecret) => {
    const at = async (version: number) => (await readRaw(placeOf(one.path), version).catch(unless(null, 404)))?.fields ?? null;
    const old = (one.action === "destroy" && one.version) || one.base_version;
    const stored = one.written_version ?? (one.action === "rollback" && one.version);
    return { before: old ? await at(old) : null, after: stored ? await at(stored) : new Map(Object.entries(proposed[one.secret] ?? {})) };
  };
  return Promise.all(changes.map(sides));
}

function summaryOf({ action, from, version, base_version: base }: ChangedSecret): string {
  if (action === "delete") return `Deletes version ${base}, so that nobody can read the secret.`;
  if (action === "destroy") return `Erases version ${version} for good.`;
  if (action === "rotate") return "Begins its rotation, ahead of the schedule.";
  if (action === "confirm-rotation") return "Ends the value that the last rotation has replaced.";
  if (action === "rollback") return `Goes back from version ${base} to the values of version ${version}.`;
  return `${base ? `Changes version ${base}` : "A new secret"}${from ? `, with values of ${from}` : ""}.`;
}

function Secret({ of, sides }: { of: ChangedSecret; sides: Sides | undefined }) {
  const entries = (["changed", "added", "removed"] as const).flatMap((kind) =>
    of[kind].map((name) => {
      const change = { name, before: sides?.before?.get(name), after: sides?.after?.get(name) };
      return <ChangeEntry key={name} kind={kind} change={change} isShown={!!sides} expands={of.references} />;
    }),
  );
  return (
    <section class="changes padded">
      <div>
        <div>
          <a href={secretLink(of.path)}>{of.path}</a>
          <small>
            {summaryOf(of)} {!!of.written_version && `Written as version ${of.written_version}. `}
            {of.references && "Its references are expanded for readers. "}
            {!of.compared && of.changed.length > 0 && "Its author could not read the old values."}
          </small>
        </div>
        {of.stale ? (
          <Badge tone="warn">changed since</Badge>
        ) : (
          ["delete", "destroy"].includes(of.action) && <Badge tone="bad">{of.action}</Badge>
        )}
      </div>
      {entries.length > 0 && <ul>{entries}</ul>}
      <Warnings texts={of.warnings} />
      {of.unguarded_targets.length > 0 && (
        <Notice tone="warn">With this change it follows {of.unguarded_targets.join(", ")}, whose changes need no approval.</Notice>
      )}
    </section>
  );
}

export function Proposal({ of }: { of: Request }) {
  const [sides, setSides] = useState<Sides[] | null>(null);
  const changes = of.changes ?? [];
  const paths = changes.map(({ path }) => findPlace(path)?.api("data") ?? path);
  const may = useRights(...paths);
  // The server forgets the values of a proposal that was not approved.
  const toggle = (of.state === "pending" || of.state === "applied") && paths.every((path) => may(path, "read")) && (
    <Button icon={sides ? "hide" : "show"} onClick={async () => setSides(sides ? null : await fetchSides(of))}>
      {sides ? "Hide values" : "Show values"}
    </Button>
  );
  return (
    <Card
      title={of.state === "applied" ? "What was written" : of.state === "pending" ? "What will be written" : "What was proposed"}
      actions={toggle}
    >
      {changes.map((one, at) => (
        <Secret key={one.path} of={one} sides={sides?.[at]} />
      ))}
    </Card>
  );
}
