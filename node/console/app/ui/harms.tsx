//! The harms for which the server refuses a change, unless the user accepts them.

import { messageOf } from "../lib/advice.ts";
import { Badge, type Children, Notice } from "./basics.tsx";

/** A dry run gives each harm's `kind`. A refusal gives only its text. */
export type Harm = { kind?: string; text: string };

const KINDS: Record<string, string> = {
  lockout: "breaks a service or a reference",
  "lost-keys": "loses keys",
  "wrong-value": "gives readers another value",
  "wider-audience": "lets more people read",
  "lifted-safeguard": "lifts a safeguard",
  "broken-credentials": "breaks credentials",
  "dropped-restriction": "drops a restriction",
  "last-administrator": "leaves no administrator",
};

/** `children` is the way to accept them. */
export function Harms({ of, children }: Children & { of: Harm[] }) {
  if (of.length === 0) return null;
  return (
    <Notice tone="bad">
      <div class="harms">
        <strong>This would do harm, so nothing is changed yet</strong>
        {of.map(({ kind, text }) => (
          <p key={text}>
            {kind && <Badge tone="bad">{KINDS[kind] ?? kind}</Badge>} {messageOf(text)}
          </p>
        ))}
        {children}
      </div>
    </Notice>
  );
}
