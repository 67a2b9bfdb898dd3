//! Dialogs, one at a time. The browser's own element keeps the focus inside, and gives it back.

import { type ComponentChildren, isValidElement, type VNode } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { changed } from "../lib/live.ts";
import { Store, useStore } from "../lib/store.ts";
import { Button, type Children, tell } from "./basics.tsx";
import { Form, type FormProps } from "./form.tsx";

export const dialog = new Store<VNode | null>(null);
/** The login is in front of the views. Their dialogs wait, since an open one would block it. */
export const covered = new Store(false);
export const closeDialog = (): void => dialog.set(null);

type Props = Children & { title: string; kind?: "wide" | "palette"; onClose?: () => void };

export function Dialog({ title, kind, onClose = closeDialog, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  const isCovered = useStore(covered);
  useLayoutEffect(() => {
    if (isCovered) return undefined;
    const [shown, opener] = [element.current, document.activeElement];
    shown?.showModal();
    shown?.querySelector<HTMLElement>("input, select, textarea")?.focus();
    return () => {
      shown?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, [isCovered]);
  return (
    <dialog ref={element} class={kind} aria-labelledby={id} onCancel={onClose}>
      <div class="bar">
        <h2 id={id}>{title}</h2>
        <Button kind="quiet" icon="close" label="Close" onClick={onClose} />
      </div>
      {children}
    </dialog>
  );
}

let opened = 0;

export function show(title: string, content: ComponentChildren, kind?: "wide"): void {
  dialog.set(
    <Dialog key={opened++} title={title} {...(kind && { kind })}>
      {content}
    </Dialog>,
  );
}

/** `submit` returns a text, which is told as the dialog closes, or something to show in place of the form. */
export function DialogForm<Name extends string>({ submit, ...props }: FormProps<Name>) {
  const [result, setResult] = useState<VNode | null>(null);
  const run = async (values: Record<Name, string>) => {
    const outcome = await submit(values);
    changed.set(null);
    if (isValidElement(outcome)) return setResult(outcome);
    closeDialog();
    if (typeof outcome === "string") tell(outcome);
  };
  if (result) return <Outcome>{result}</Outcome>;
  return <Form {...props} submit={run} beside={<Button onClick={closeDialog}>Cancel</Button>} />;
}

export function Outcome({ children }: Children) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => element.current?.focus(), []);
  return (
    <div class="form" ref={element} tabIndex={-1}>
      {children}
      <div class="actions">
        <Button onClick={closeDialog}>Done</Button>
      </div>
    </div>
  );
}

export function prompt<Name extends string>(title: string, { text, ...props }: FormProps<Name> & { text?: ComponentChildren }): void {
  show(title, <DialogForm {...props}>{text && <p>{text}</p>}</DialogForm>);
}

/** Asks before something that takes away. */
export function confirmThen(title: string, text: ComponentChildren, verb: string, work: () => Promise<unknown>, done?: string): void {
  const submit = async () => {
    const outcome = await work();
    return done ?? outcome;
  };
  prompt(title, { text, verb, isDanger: true, submit });
}

/** Tells what a button without a dialog has done, and has the views load again. */
export function succeed(text: string): void {
  changed.set(null);
  tell(text);
}
