//! Compares two texts line by line.

import { diffArrays } from "diff";

/** `skipped` stands for `count` equal lines that are far from any change. */
export type Line = { kind: "same" | "added" | "removed"; text: string } | { kind: "skipped"; count: number };

const CONTEXT_LINES = 2;
/** Beyond so many changed lines the comparison gets slow, and the texts count as wholly different. */
const EDITS_MAX = 2000;

const linesOf = (kind: "same" | "added" | "removed", texts: string[]): Line[] => texts.map((text) => ({ kind, text }));

export function compareLines(before: string, after: string): Line[] {
  const old = before === "" ? [] : before.split("\n");
  const now = after === "" ? [] : after.split("\n");
  const parts = diffArrays(old, now, { maxEditLength: EDITS_MAX });
  if (!parts) return [...linesOf("removed", old), ...linesOf("added", now)];

  return parts.flatMap(({ added, removed, value }, at): Line[] => {
    if (added || removed) return linesOf(added ? "added" : "removed", value);
    const head = at === 0 ? 0 : CONTEXT_LINES;
    const tail = at === parts.length - 1 ? 0 : CONTEXT_LINES;
    const count = value.length - head - tail;
    if (count < 2) return linesOf("same", value);
    return [...linesOf("same", value.slice(0, head)), { kind: "skipped", count }, ...linesOf("same", value.slice(head + count))];
  });
}
