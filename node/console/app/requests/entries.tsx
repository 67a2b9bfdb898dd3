//! The keys that a change adds, replaces or removes in one secret: for its author's review, and for its approver.

import type { ChangeRow, Destination } from "../lib/api-types.ts";
import type { Fields } from "../lib/fields.ts";
import { shownName, visibleText } from "../lib/key-name.ts";
import { hostsOf } from "../projects/key-state.tsx";
import { ChangeEntry } from "../secrets/changes.tsx";
import { Badge } from "../ui/basics.tsx";

/** A side is missing if it was not fetched, or cannot be read. */
export type Sides = { before?: Fields | undefined; after?: Fields | undefined };
type Props = Sides & {
  row: ChangeRow;
  isShown: boolean;
  /** The change is not decided yet. Only then does the server say which of its keys are expanded. */
  isPlanned: boolean;
  pick?: ((key: string) => { checked: boolean; onChange: () => void }) | undefined;
};

export const KINDS = ["added", "changed", "removed"] as const;

/** Returns the fields of the version that a rollback goes back to, with the keys that were renamed since under their present names. */
export function underPresentNames(fields: Fields | undefined, { former_names: names = {} }: ChangeRow): Fields | undefined {
  const renamed = Object.entries(names).map(([name, former]) => [name, fields?.get(former) ?? null] as const);
  return fields && new Map([...fields, ...renamed]);
}

function Promoted({ from, to }: { from: string; to: string }) {
  if (from === to)
    return (
      <small>
        Still refers to <code>{visibleText(to)}</code>
      </small>
    );
  return (
    <small>
      Refers to <code>{visibleText(to)}</code> instead of <code>{visibleText(from)}</code>
    </small>
  );
}

/** Says where a guarded key may be sent after the change. */
function Guarded({ to }: { to: Destination | undefined }) {
  if (!to) return null;
  const { headers, allow = [], deny = [] } = to;
  const rules = [...(allow.length > 0 ? allow : ["all requests"]).map((rule) => `allow ${rule}`), ...deny.map((rule) => `deny  ${rule}`)];
  return (
    <details>
      <summary>
        Guarded: sent only to <strong>{hostsOf(to)}</strong>, in the header {headers.join(" or ")}
      </summary>
      <pre>{rules.map(visibleText).join("\n")}</pre>
    </details>
  );
}

export function Entries({ row, before, after, isShown, isPlanned, pick }: Props) {
  if (row.action === "rename")
    return (
      <ul>
        <li>
          <div>
            <code class="key-name">
              {shownName(row.removed[0] ?? "")} → {shownName(row.added[0] ?? "")}
            </code>
            <Badge tone="warn">renamed</Badge>
          </div>
        </li>
      </ul>
    );
  const entries = KINDS.flatMap((kind) =>
    row[kind].map((name) => {
      const change = { name, before: before?.get(name), after: after?.get(name) };
      const expands = isPlanned && row.action !== "rollback" ? !!row.expanded?.includes(name) : undefined;
      return (
        <ChangeEntry key={name} kind={kind} change={change} isShown={isShown} expands={expands} pick={pick?.(name)}>
          <Guarded to={row.guarded?.[name]} />
          {row.promoted_references
            ?.filter(({ key }) => key === name)
            .map(({ from, to }) => (
              <Promoted key={from} from={from} to={to} />
            ))}
        </ChangeEntry>
      );
    }),
  );
  return entries.length > 0 ? <ul>{entries}</ul> : null;
}
