//! Dialogs. The browser's own element keeps the focus inside, and gives it back. No dialog with a draft closes without its author.

import { type ComponentChildren, isValidElement, type VNode } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { drafts, DraftScope, isWork, mayDiscard } from "../lib/drafts.ts";
import { changed } from "../lib/live.ts";
import { lastNoticeId } from "../lib/notices.ts";
import { Store, useStore } from "../lib/store.ts";
import { Button, type Children, Notices, tell } from "./basics.tsx";
import { Form, type FormProps } from "./form.tsx";

type Kind = "wide" | "palette";
type Shown = { scope: string; title: string; content: ComponentChildren; kind: Kind | undefined };
type Props = Children & { title: string; kind?: Kind | undefined; scope?: string; onClose: () => void };

/** The dialogs that `show` has opened. The last one is in front. */
const dialogs = new Store<Shown[]>([]);
/** The login is in front of the views. Their dialogs wait, since an open one would block it. */
export const covered = new Store(false);
let opened = 0;

const close = (scope: string | null) => dialogs.set(dialogs.value.filter((one) => one.scope !== scope));
/** Closes the dialog in front without asking: for its “Cancel”, and for the end of its work. */
export const closeDialog = (): void => dialogs.set(dialogs.value.slice(0, -1));
export const closeAllDialogs = (): void => dialogs.set([]);

export function Dialog({ title, kind, scope, onClose, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  const [lastNotice] = useState(lastNoticeId);
  const isCovered = useStore(covered);
  const askToClose = useRef(onClose);
  askToClose.current = () => {
    if (mayDiscard((draft) => draft.scope === (scope ?? id))) onClose();
  };

  useLayoutEffect(() => {
    const [shown, opener] = [element.current, document.activeElement];
    if (isCovered || !shown) return undefined;
    shown.showModal();
    shown.querySelector<HTMLElement>("input, select, textarea")?.focus();

    // Browsers let a page refuse only two requests to close in a row. So Escape does not become one, and any other is undone.
    const listening = new AbortController();
    const onKeyDown = (event: KeyboardEvent) => {
      const isInFront = [...document.querySelectorAll("dialog[open]")].at(-1) === shown;
      if (event.key !== "Escape" || event.isComposing || event.defaultPrevented || !isInFront) return;
      if (shown.querySelector(":popover-open")) return;
      event.preventDefault();
      askToClose.current();
    };
    const onCancel = (event: Event) => {
      // A file input also sends this event, when its picker is closed.
      if (event.target !== shown) return;
      event.preventDefault();
      askToClose.current();
    };
    addEventListener("keydown", onKeyDown, listening);
    shown.addEventListener("cancel", onCancel, listening);
    shown.addEventListener("close", () => shown.open || shown.showModal(), listening);
    return () => {
      listening.abort();
      shown.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, [isCovered]);

  return (
    <dialog ref={element} class={kind} aria-labelledby={id}>
      <div class="bar">
        <h2 id={id}>{title}</h2>
        <Button kind="quiet" icon="close" label="Close" onClick={() => askToClose.current()} />
      </div>
      <Notices after={lastNotice} />
      <DraftScope value={scope ?? id}>{children}</DraftScope>
    </dialog>
  );
}

export function Dialogs() {
  return useStore(dialogs).map(({ scope, title, kind, content }) => (
    <Dialog key={scope} scope={scope} title={title} kind={kind} onClose={() => close(scope)}>
      {content}
    </Dialog>
  ));
}

/** Opens a dialog in place of the one in front. If that one has a draft, it stays behind, unless its own form is taking the next step. */
export function show(title: string, content: ComponentChildren, kind?: Kind): void {
  const inFront = drafts.value.filter(({ scope }) => scope === dialogs.value.at(-1)?.scope);
  const isKept = inFront.length > 0 && !inFront.some(isWork);
  dialogs.set([...(isKept ? dialogs.value : dialogs.value.slice(0, -1)), { scope: `dialog ${opened++}`, title, content, kind }]);
}

/** `submit` returns a text, which is told as the dialog closes, or something to show in place of the form. */
export function DialogForm<Name extends string>({ submit, beside, ...props }: FormProps<Name> & { beside?: ComponentChildren }) {
  const [result, setResult] = useState<VNode | null>(null);
  const scope = useContext(DraftScope);
  const run = async (values: Record<Name, string>) => {
    const outcome = await submit(values);
    changed.set(null);
    if (isValidElement(outcome)) return setResult(outcome);
    close(scope);
    if (typeof outcome === "string") tell(outcome);
  };
  if (result) return <Outcome>{result}</Outcome>;
  return <Form {...props} submit={run} beside={beside ?? <Button onClick={closeDialog}>Cancel</Button>} />;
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

/** Tells what a button without a dialog has done, and has the views load again. */
export function succeed(text: string): void {
  changed.set(null);
  tell(text);
}
