//! Confirmations of one write. Each shows the harms that the server's guard finds in a dry run of that very request.

import type { ComponentChildren } from "preact";
import { type Answer, perform, type Write } from "../lib/api.ts";
import { isHarm } from "../lib/errors.ts";
import { changed } from "../lib/live.ts";
import { planWrite, review, type ReviewedProps } from "./reviewed.tsx";

/** A text to tell, or a function that returns what the `submit` of a `DialogForm` does. */
type Done<T> = string | ((answer: Answer<T>) => unknown);
type Confirmation<T, Name extends string> = Pick<ReviewedProps<object, Name>, "inputs" | "override"> & {
  text: ComponentChildren;
  verb: string;
  write: Write;
  /** Throws if the inputs do not allow the write. */
  check?: (values: Record<Name, string>) => void;
  done: Done<T>;
};

export function confirmWrite<T = unknown, Name extends string = never>(
  title: string,
  confirmation: Confirmation<T, Name>,
  kind?: "wide",
): void {
  const { text, write, check, done, ...form } = confirmation;
  review<object, Name>(
    title,
    {
      ...form,
      above: typeof text === "string" ? <p>{text}</p> : text,
      isDanger: true,
      dryRun: () => planWrite(write),
      submit: async (_, values) => {
        check?.(values);
        const answer = await perform<T>(write).catch((error: unknown) => {
          // A failure may change something too, as that of a lease's revocation does.
          if (!isHarm(error)) changed.set(null);
          throw error;
        });
        return typeof done === "string" ? done : done(answer);
      },
    },
    kind,
  );
}

/** Asks before something that takes away. */
export function confirmThen<T = unknown>(title: string, text: ComponentChildren, verb: string, write: Write, done: Done<T>): void {
  confirmWrite(title, { text, verb, write, done });
}
