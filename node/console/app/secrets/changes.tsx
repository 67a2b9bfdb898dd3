//! The difference between two sets of fields. Values are hidden until they are asked for.

import { useState } from "preact/hooks";
import { type Change, notesOn } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { type Json, plain, stringify } from "../lib/json.ts";
import { Badge, Check, Masked, tell, Warnings } from "../ui/basics.tsx";
import { Outcome, show } from "../ui/dialog.tsx";

/** Tells what was done. Warnings stay until they are closed. */
export function report(done: string, warnings: string[]): void {
  if (warnings.length === 0) return tell(done);
  show(
    done,
    <Outcome>
      <Warnings texts={warnings} />
    </Outcome>,
  );
}

export function Value({ of, isShown }: { of: Json; isShown: boolean }) {
  if (!isShown) return <Masked />;
  return of === "" ? <em class="muted">empty</em> : <pre>{plain(of)}</pre>;
}

function Entry({ change, isShown }: { change: Change; isShown: boolean }) {
  const { name, before, after } = change;
  const notes = notesOn(change);
  const [word, tone] =
    before === undefined
      ? (["added", "good"] as const)
      : after === undefined
        ? (["removed", "bad"] as const)
        : (["changed", "warn"] as const);
  // The number 1 and the text "1" would look the same.
  const isRetyped = before !== undefined && after !== undefined && plain(before) === plain(after);
  const shown = (value: Json) => <Value of={isRetyped ? stringify(value) : value} isShown />;
  return (
    <li>
      <div>
        <code>{name}</code>
        <Badge tone={tone}>{word}</Badge>
      </div>
      {notes.length > 0 && <small>{notes.join(" ")}</small>}
      {isShown && before !== undefined && <del>{shown(before)}</del>}
      {isShown && after !== undefined && <ins>{shown(after)}</ins>}
    </li>
  );
}

export function Changes({ changes }: { changes: Change[] }) {
  const [isShown, setShown] = useState(false);
  if (changes.length === 0) return <p class="muted">No field differs.</p>;
  return (
    <div class="changes">
      <div>
        <span class="muted">{counted(changes.length, "field differs", "fields differ")}</span>
        <Check checked={isShown} onChange={setShown}>
          Show values
        </Check>
      </div>
      <ul>
        {changes.map((change) => (
          <Entry key={change.name} change={change} isShown={isShown} />
        ))}
      </ul>
    </div>
  );
}
