//! What differs between two versions of an object, field by field and line by line.

import type { FieldChange } from "../lib/api-types.ts";
import { type Json, stringify } from "../lib/json.ts";
import { LineDiff } from "../ui/line-diff.tsx";

function linesOf(value: Json): string[] {
  if (value === null || value === "") return [];
  if (Array.isArray(value)) return value.flatMap(linesOf);
  return typeof value === "string" ? value.replace(/\n$/, "").split("\n") : [stringify(value)];
}

function Field({ change: { field, from, to } }: { change: FieldChange }) {
  const before = linesOf(from).join("\n");
  const after = linesOf(to).join("\n");
  return (
    <div>
      <strong>{field}</strong>
      {/* With equal lines, they differ in their type, or in the end of their last line. */}
      {before === after ? <LineDiff before={stringify(from)} after={stringify(to)} /> : <LineDiff before={before} after={after} />}
    </div>
  );
}

export function Differences({ changes }: { changes: FieldChange[] }) {
  if (changes.length === 0) return <p class="muted">No field differs.</p>;
  return (
    <>
      {changes.map((change) => (
        <Field key={change.field} change={change} />
      ))}
    </>
  );
}
