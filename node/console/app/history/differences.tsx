//! What differs between two versions of an object, field by field and line by line.

import type { FieldChange } from "../lib/api-types.ts";
import { type Json, stringify } from "../lib/json.ts";

type Line = [sign: "-" | "+" | " ", text: string];

/** Unchanged lines that are shown around a change. */
const CONTEXT = 3;
/** Of the table of common lines. Beyond it, lines are matched greedily. */
const CELLS_MAX = 30_000_000;

function linesOf(value: Json): string[] {
  if (value === null || value === "") return [];
  if (Array.isArray(value)) return value.flatMap(linesOf);
  return typeof value === "string" ? value.replace(/\n$/, "").split("\n") : [stringify(value)];
}

/** By the longest common subsequence. */
function compare(from: string[], to: string[]): Line[] {
  const width = to.length + 1;
  const table = new Uint16Array(from.length * width <= CELLS_MAX ? from.length * width : 0);
  const common = (row: number, column: number) => table[row * width + column] ?? 0;
  for (let row = table.length / width - 1; row >= 0; row--)
    for (let column = to.length - 1; column >= 0; column--)
      table[row * width + column] =
        from[row] === to[column] ? common(row + 1, column + 1) + 1 : Math.max(common(row + 1, column), common(row, column + 1));
  const lines: Line[] = [];
  for (let [row, column] = [0, 0]; row < from.length || column < to.length;) {
    const isRemoved = row < from.length && (column === to.length || common(row + 1, column) >= common(row, column + 1));
    const sign = from[row] === to[column] ? " " : isRemoved ? "-" : "+";
    lines.push([sign, (sign === "+" ? to[column] : from[row]) ?? ""]);
    [row, column] = [row + Number(sign !== "+"), column + Number(sign !== "-")];
  }
  return lines;
}

function Field({ change: { field, from, to } }: { change: FieldChange }) {
  let lines = compare(linesOf(from), linesOf(to));
  // They differ in their type, or in the end of their last line.
  if (lines.every(([sign]) => sign === " ")) lines = compare([stringify(from)], [stringify(to)]);
  const isNear = (at: number) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(([sign]) => sign !== " ");
  return (
    <div class="lines">
      <strong>{field}</strong>
      <pre>
        {lines.map(([sign, text], at) => {
          if (!isNear(at)) return (at === 0 || isNear(at - 1)) && <span key={at}>…</span>;
          const Tag = sign === "-" ? "del" : sign === "+" ? "ins" : "span";
          return <Tag key={at}>{`${sign} ${text}`}</Tag>;
        })}
      </pre>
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
