//! A form that asks the server something, and its answer. The answer shows only while the fields have its question.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { Form, type Input } from "./form.tsx";

type Props<Name extends string> = {
  /** Each input's `value` is its part of the question that was asked last. The fields follow it, as after the browser's Back. */
  inputs: Record<Name, Input>;
  verb: string;
  /** Makes `values` the question that was asked last, in the address or in a state. */
  ask: (values: Record<Name, string>) => unknown;
  /** The answer, as a component that loads it. It is made anew each time the user asks, also for the same question. */
  children: ComponentChildren;
};

export function Question<Name extends string>({ inputs, verb, ask, children }: Props<Name>) {
  const asked = JSON.stringify(Object.values<Input>(inputs).map(({ value }) => value ?? ""));
  const [round, setRound] = useState(0);
  const [isEdited, setEdited] = useState(false);
  useLayoutEffect(() => setEdited(false), [asked, round]);
  const submit = async (values: Record<Name, string>) => {
    await ask(values);
    setRound(round + 1);
  };
  return (
    <>
      <Form isRow follows isDraft={false} inputs={inputs} verb={verb} submit={submit} onEdit={() => setEdited(true)} />
      {isEdited ? (
        <p class="muted">Press “{verb}” for the answer.</p>
      ) : (
        <div key={`${asked} ${round}`} class="stack">
          {children}
        </div>
      )}
    </>
  );
}
