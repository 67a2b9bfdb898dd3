//! The text of a policy, with numbered lines and colours: a text area without ink lies over a coloured copy that wraps alike.

import { PRIVATE } from "../ui/basics.tsx";

type Props = { text: string; marked: number[]; isReadOnly: boolean; change: (text: string) => void };

const TOKEN = /("(?:[^"\\]|\\.)*"?|(?:#|\/\/).*)/;

function toneOf(token: string): string {
  if (!token.startsWith('"')) return "plain";
  if (/^"(deny|sudo)"$/i.test(token)) return "bad";
  if (/^"(create|update|patch|delete)"$/.test(token)) return "warn";
  return /^"(read|list|scan|allow)"$/i.test(token) ? "good" : "accent";
}

export function Source({ text, marked, isReadOnly, change }: Props) {
  const coloured = (part: string, at: number) => (at % 2 === 0 ? part : <span class={toneOf(part)}>{part}</span>);
  return (
    <div class="code">
      <div aria-hidden="true">
        {text.split(/\r\n?|\n/).map((line, at) => (
          <div key={at} class={marked.includes(at + 1) ? "marked" : ""}>
            {line.split(TOKEN).map(coloured)}
          </div>
        ))}
      </div>
      <textarea
        {...PRIVATE}
        aria-label="Text of the policy"
        readOnly={isReadOnly}
        value={text}
        onInput={(event) => change(event.currentTarget.value)}
      />
    </div>
  );
}
