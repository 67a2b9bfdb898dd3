//! What a request would change, or has changed. Values are fetched only when somebody asks for them.

import { useRevealed } from "../lib/access-end.ts";
import type { ProposedValues } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { findPlace, placeOf, readWithInherited, secretLink } from "../lib/kv.ts";
import { useRights } from "../lib/load.ts";
import { Badge, Button, Card, Notice, Warnings } from "../ui/basics.tsx";
import { type ChangedSecret, type Request, requestPath } from "./api.ts";
import { Entries, type Sides, underPresentNames } from "./entries.tsx";

async function fetchSides({ id, state, changes = [] }: Request, mayRead: boolean): Promise<Sides[]> {
  const proposed = state === "pending" ? (await read<ProposedValues>(`${requestPath(id)}/values`)).values : {};
  const sides = async (one: ChangedSecret) => {
    const at = async (version: number) =>
      mayRead ? readWithInherited(placeOf(one.path), version).catch(unless(undefined, "missing")) : undefined;
    const old = (one.action === "destroy" && one.version) || one.base_version;
    const stored = one.written_version ?? (one.action === "rollback" && one.version);
    return {
      before: old ? await at(old) : undefined,
      after: stored ? underPresentNames(await at(stored), one) : new Map(Object.entries(proposed[one.secret] ?? {})),
    };
  };
  return Promise.all(changes.map(sides));
}

function summaryOf({ action, from, version, base_version: base, rotation }: ChangedSecret): string {
  if (rotation) return rotation.replace(/\.?$/, ".");
  if (action === "delete") return `Deletes version ${base}, so that nobody can read the secret.`;
  if (action === "destroy") return `Erases version ${version} permanently.`;
  if (action === "rotate") return "Rotates the secret ahead of schedule.";
  if (action === "confirm-rotation") return "Revokes the value that the last rotation replaced.";
  if (action === "rollback") return `Rolls these keys back to version ${version}.`;
  return `${base ? `Based on version ${base}` : "A new secret"}${from ? `, with values of ${from}` : ""}.`;
}

function Secret({ of, sides, isPending }: { of: ChangedSecret; sides: Sides | undefined; isPending: boolean }) {
  return (
    <section class="changes padded">
      <div>
        <div>
          <a href={secretLink(of.path)}>{of.path}</a>
          <small>
            {summaryOf(of)} {!!of.written_version && `Written as version ${of.written_version}. `}
            {!of.compared && of.changed.length > 0 && "The author could not read the old values."}
          </small>
        </div>
        {of.stale ? (
          <Badge tone="warn">conflict</Badge>
        ) : (
          ["delete", "destroy"].includes(of.action) && <Badge tone="bad">{of.action}</Badge>
        )}
      </div>
      <Entries row={of} {...sides} isShown={!!sides} isPlanned={isPending} />
      <Warnings texts={of.warnings} />
      {of.unguarded_targets.length > 0 && (
        <Notice tone="warn">The secret will refer to {of.unguarded_targets.join(", ")}, whose changes need no approval.</Notice>
      )}
    </section>
  );
}

export function Proposal({ of }: { of: Request }) {
  const [sides, setSides] = useRevealed<Sides[] | null>(null);
  const changes = of.changes ?? [];
  const paths = changes.map(({ path }) => findPlace(path)?.api("data") ?? path);
  const may = useRights(...paths);
  const mayRead = paths.every((path) => may(path, "read"));
  const hasValues = changes.some(({ action }) => action !== "rename");
  // The server forgets the values of a proposal that was not approved.
  const mayShow = of.state === "pending" ? mayRead || of.is_mine : of.state === "applied" && mayRead;
  const toggle = hasValues && mayShow && (
    <Button icon={sides ? "hide" : "show"} onClick={async () => setSides(sides ? null : await fetchSides(of, mayRead))}>
      {sides ? "Hide values" : "Show values"}
    </Button>
  );
  return (
    <Card
      title={
        of.state === "applied"
          ? "What was written"
          : of.state === "pending" && !changes.some(({ stale }) => stale)
            ? "What will be written"
            : "What was proposed"
      }
      actions={toggle}
    >
      {changes.map((one, at) => (
        <Secret key={one.path} of={one} sides={sides?.[at]} isPending={of.state === "pending"} />
      ))}
    </Card>
  );
}
