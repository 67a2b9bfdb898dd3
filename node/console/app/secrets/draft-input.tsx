//! The inputs of a draft: a row for each field, or one text.

import { useLayoutEffect, useRef } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import { type Fields, randomPassword } from "../lib/fields.ts";
import { isPastedKeys, readPasted } from "../lib/key-files.ts";
import { notify } from "../lib/notices.ts";
import { Button, Check, complain, PRIVATE } from "../ui/basics.tsx";
import { type Draft, draftOf, newRow, type Row } from "./draft.ts";

type RowProps = { row: Row; number: number; isShown: boolean; change: (row: Row | null) => void; paste: (fields: Fields) => void };

function FieldRow({ row, number, isShown, change, paste }: RowProps) {
  const label = row.name || `field ${number}`;
  // Names are never hidden, so NAME=value must not become one.
  const pasteName = (event: ClipboardEvent) => {
    const text = event.clipboardData?.getData("text/plain") ?? "";
    if (!isPastedKeys(text)) return;
    event.preventDefault();
    readPasted(text).then(({ fields, warnings }) => {
      paste(fields);
      notify(warnings);
    }, complain);
  };
  // The browser would copy the bullets that it shows.
  const copyValue = (event: ClipboardEvent & { currentTarget: HTMLTextAreaElement }) => {
    const { value, selectionStart, selectionEnd } = event.currentTarget;
    if (isShown || selectionStart === selectionEnd) return;
    event.preventDefault();
    event.clipboardData?.setData("text/plain", value.slice(selectionStart, selectionEnd));
    if (event.type === "cut") document.execCommand("delete");
  };
  return (
    <div class="field-row">
      <input
        {...PRIVATE}
        aria-label={`Name of field ${number}`}
        placeholder="Name"
        value={row.name}
        onPaste={pasteName}
        onInput={(event) => change({ ...row, name: event.currentTarget.value })}
      />
      <textarea
        {...PRIVATE}
        class={isShown ? "" : "concealed"}
        rows={1}
        aria-label={`Value of ${label}`}
        placeholder="Value"
        value={row.text}
        onCopy={copyValue}
        onCut={copyValue}
        onDragStart={(event) => isShown || event.preventDefault()}
        onInput={(event) => change({ ...row, text: event.currentTarget.value })}
      />
      <div class="actions">
        <button
          type="button"
          class="type"
          aria-label={`${row.isJson ? "JSON" : "Text"}: change the type of ${label}`}
          title="Text, or a JSON value such as a number"
          onClick={() => change({ ...row, isJson: !row.isJson })}
        >
          {row.isJson ? "JSON" : "Text"}
        </button>
        <Button
          kind="quiet"
          icon="generate"
          label={`Generate a password for ${label}`}
          onClick={() => change({ ...row, text: randomPassword(), isJson: false })}
        />
        <Button kind="quiet" icon="trash" label={`Remove ${label}`} onClick={() => change(null)} />
      </div>
    </div>
  );
}

/** `isOpen`: the values are shown from the start. */
export function DraftInput({ draft, change, isOpen = false }: { draft: Draft; change: (draft: Draft) => void; isOpen?: boolean }) {
  const [isShown, setShown] = useRevealed(isOpen);
  // The server reads what is pasted, and the user may type on meanwhile.
  const latest = useRef(draft);
  latest.current = draft;
  const list = useRef<HTMLDivElement>(null);
  const isAdded = useRef(false);
  useLayoutEffect(() => {
    if (isAdded.current) list.current?.querySelector<HTMLElement>(".field-row:last-of-type input")?.focus();
    isAdded.current = false;
  });
  if (draft.mode !== "Fields") {
    const onInput = (event: { currentTarget: HTMLTextAreaElement }) => change({ ...draft, text: event.currentTarget.value });
    return (
      <textarea
        {...PRIVATE}
        class="source"
        aria-label={`Fields as ${draft.mode}`}
        placeholder={draft.mode === "JSON" ? '{"name": "value"}' : "NAME=value"}
        value={draft.text}
        onInput={onInput}
      />
    );
  }
  const replace = (old: Row) => (row: Row | null) =>
    change({ ...draft, rows: draft.rows.flatMap((one) => (one === old ? (row ?? []) : one)) });
  const paste = (fields: Fields) => {
    const others = latest.current.rows.filter((row) => (row.name || row.text) && !fields.has(row.name));
    change({ ...latest.current, rows: [...others, ...draftOf(fields, "Fields").rows] });
  };
  const add = () => {
    isAdded.current = true;
    change({ ...draft, rows: [...draft.rows, newRow()] });
  };
  return (
    <>
      <div ref={list} class="field-rows">
        {draft.rows.map((row, at) => (
          <FieldRow key={row.id} row={row} number={at + 1} isShown={isShown} change={replace(row)} paste={paste} />
        ))}
      </div>
      <div class="toolbar below">
        <Button icon="plus" onClick={add}>
          Add a field
        </Button>
        <Check checked={isShown} onChange={setShown}>
          Show values
        </Check>
      </div>
    </>
  );
}
