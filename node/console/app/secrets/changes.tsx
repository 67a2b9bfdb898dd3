//! The difference between two sets of fields. Values are hidden until they are asked for.

import { useRevealed } from "../lib/access-end.ts";
import { type Change, notesOn } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { type Json, plain, stringify } from "../lib/json.ts";
import { shownName, visibleText } from "../lib/key-name.ts";
import { Badge, Check, type Children, Masked } from "../ui/basics.tsx";
import { LineDiff } from "../ui/line-diff.tsx";

export const KeyName = ({ of }: { of: string }) => <code class="key-name">{shownName(of)}</code>;

export function Value({ of, isShown }: { of: Json; isShown: boolean }) {
  if (!isShown) return <Masked />;
  if (typeof of === "string" && /^ErasedAsLeaked[0-9a-f]+$/.test(of)) return <em class="muted">erased, because it has leaked</em>;
  return of === "" ? <em class="muted">empty</em> : <pre>{plain(of)}</pre>;
}

export const TONES = { added: "good", removed: "bad", changed: "warn" } as const;

/** `change` may lack a side that its `kind` has: that value is not known. */
type EntryProps = Children & {
  kind: keyof typeof TONES;
  change: Change;
  isShown: boolean;
  /** Whether readers get this key expanded. `undefined`: its version has references, and no dry run has said which keys. */
  expands: boolean | undefined;
  /** Lets the user leave this change out. */
  pick?: { checked: boolean; onChange: (isPicked: boolean) => void };
};

export function ChangeEntry({ kind, change, isShown, expands, pick, children }: EntryProps) {
  const { name, before, after } = change;
  const notes = notesOn(change, expands);
  if (expands === undefined && after !== undefined && plain(after).includes("${")) notes.push("References in it are expanded for readers.");
  // The number 1 and the text "1" would look the same.
  const isRetyped = before !== undefined && after !== undefined && plain(before) === plain(after);
  const isLong = before !== undefined && after !== undefined && !isRetyped && `${plain(before)}${plain(after)}`.includes("\n");
  const shown = (value: Json | undefined) =>
    value === undefined ? (
      <em class="muted">cannot be read</em>
    ) : (
      <Value of={visibleText(isRetyped ? stringify(value) : plain(value))} isShown />
    );
  return (
    <li>
      <div>
        {pick ? (
          <Check {...pick}>
            <KeyName of={name} />
          </Check>
        ) : (
          <KeyName of={name} />
        )}
        <Badge tone={TONES[kind]}>{kind}</Badge>
      </div>
      {notes.length > 0 && <small>{notes.join(" ")}</small>}
      {children}
      {isShown && isLong && <LineDiff before={plain(before)} after={plain(after)} />}
      {isShown && !isLong && kind !== "added" && <del>{shown(before)}</del>}
      {isShown && !isLong && kind !== "removed" && <ins>{shown(after)}</ins>}
    </li>
  );
}

/** `expands`: the new version has references. `isBlind`: of the old fields only the names are known. */
export function Changes({ changes, expands = false, isBlind }: { changes: Change[]; expands?: boolean | undefined; isBlind?: boolean }) {
  const [isShown, setShown] = useRevealed(false);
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
          <ChangeEntry
            key={change.name}
            kind={change.before === undefined ? "added" : change.after === undefined ? "removed" : "changed"}
            change={isBlind ? { ...change, before: undefined } : change}
            isShown={isShown}
            expands={expands && undefined}
          />
        ))}
      </ul>
    </div>
  );
}
