//! Two long texts, compared line by line.

import { useMemo } from "preact/hooks";
import { counted } from "../lib/format.ts";
import { visibleText } from "../lib/key-name.ts";
import { compareLines } from "../lib/lines.ts";

const TAGS = { same: "div", added: "ins", removed: "del" } as const;

export function LineDiff({ before, after }: { before: string; after: string }) {
  const lines = useMemo(() => compareLines(before, after), [before, after]);
  return (
    <section class="line-diff">
      {lines.map((line, at) => {
        if (line.kind === "skipped") return <small key={at}>{counted(line.count, "equal line")}</small>;
        const Tag = TAGS[line.kind];
        return (
          <Tag key={at}>
            <pre>{visibleText(line.text)}</pre>
          </Tag>
        );
      })}
    </section>
  );
}
