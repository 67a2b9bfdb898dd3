//! Forms, from a description of their inputs.

import type { ComponentChildren } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAction } from "../lib/action.ts";
import { DraftScope, isWork, mayDiscard, useDraft } from "../lib/drafts.ts";
import { harmsOf, hasReason, isHarm } from "../lib/errors.ts";
import { items } from "../lib/format.ts";
import { Button, Check, type Children, Failure, PRIVATE } from "./basics.tsx";
import { type Harm, Harms } from "./harms.tsx";

export type Input = {
  label: string;
  value?: string | null | undefined;
  hint?: string;
  placeholder?: string;
  type?: "password" | "number" | "lines";
  /** Pairs of value and text. */
  options?: [string, string][];
  optional?: boolean;
  autocomplete?: string;
  /** For a list with commas: the items that can be picked. */
  suggestions?: string[];
  above?: ComponentChildren;
};
export type FormProps<Name extends string> = Children & {
  inputs?: Record<Name, Input>;
  verb: string;
  isDanger?: boolean;
  /** The label of the checkbox that accepts the harms of a refused change, or `false` if the user may not accept them. */
  override?: string | false;
  /** The harms that a dry run has found. The user must accept them before the form is sent. */
  harms?: Harm[];
  /** The form cannot be sent yet. */
  disabled?: boolean;
  /** Whether typed text is a draft. By default it is in a dialog. */
  isDraft?: boolean;
  submit: (values: Record<Name, string>) => unknown;
};
type Layout = {
  isRow?: boolean;
  focuses?: boolean;
  clears?: boolean;
  beside?: ComponentChildren;
  /** The fields return to their inputs' values whenever those change. */
  follows?: boolean;
  onEdit?: () => void;
};

export const optionsOf = (values: string[]): [string, string][] => values.map((value) => [value, value]);

const SUGGESTED_MAX = 12;
const OVERRIDE = "Force: do it although it does this harm";
const TYPED = "textarea, input:not([type=checkbox], [type=radio], [type=search])";

function Picker({ all, ...attributes }: { all: string[]; defaultValue: string }) {
  const [text, setText] = useState(attributes.defaultValue);
  const input = useRef<HTMLInputElement>(null);
  const chosen = items(text);
  const begun = /,\s*$/.test(text) || text === attributes.defaultValue ? "" : (chosen.pop() ?? "");
  const offered = all.filter((one) => one.includes(begun.toLowerCase()) && !chosen.includes(one)).slice(0, SUGGESTED_MAX);
  const pick = (one: string) => {
    setText([...chosen, one, ""].join(", "));
    input.current?.focus();
  };
  return (
    <>
      <input {...attributes} ref={input} type="text" value={text} onInput={(event) => setText(event.currentTarget.value)} />
      <div class="suggestions">
        {offered.map((one) => (
          <button key={one} type="button" class="badge accent" aria-label={`Add ${one}`} onClick={() => pick(one)}>
            {one}
          </button>
        ))}
      </div>
    </>
  );
}

function Control({ name, input }: { name: string; input: Input }) {
  const id = useId();
  const { label, value, hint, placeholder, type, options, optional, autocomplete = "off" } = input;
  const shared = { id, name, required: !optional && !options, "aria-describedby": hint && `${id}-hint` };
  const typed = { ...shared, ...PRIVATE, autocomplete, placeholder, defaultValue: value ?? "" };
  const select = useRef<HTMLSelectElement>(null);
  useLayoutEffect(() => {
    if (select.current && value) select.current.value = value;
  }, [value]);
  return (
    <div class="control">
      {input.above}
      <label for={id}>{label}</label>
      {options && (
        <select {...shared} ref={select}>
          {options.map(([one, text]) => (
            <option key={one} value={one}>
              {text}
            </option>
          ))}
        </select>
      )}
      {type === "lines" && <textarea {...typed} rows={4} />}
      {type === "password" && <input {...typed} type="password" />}
      {type === "number" && <input {...typed} type="number" min={0} />}
      {!options && !type && (input.suggestions?.length ? <Picker {...typed} all={input.suggestions} /> : <input {...typed} type="text" />)}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** A failure is shown in the form, which keeps what was typed. Harms are listed, and a checkbox accepts exactly those. */
export function Form<Name extends string>(props: FormProps<Name> & Layout) {
  const { inputs, verb, isDanger, submit, isRow, focuses, clears, beside, override = OVERRIDE, disabled, onEdit, children } = props;
  const scope = useContext(DraftScope);
  const action = useAction(verb);
  const form = useRef<HTMLFormElement>(null);
  useLayoutEffect(() => {
    if (focuses) form.current?.querySelector<HTMLElement>("input:not([hidden]), select, textarea")?.focus();
  }, [focuses]);
  const given = Object.entries<Input>(inputs ?? {});
  useLayoutEffect(() => {
    if (!props.follows) return;
    for (const [name, { value, options }] of given) {
      const control = form.current?.elements.namedItem(name);
      if (control && "value" in control) control.value = value || (options?.[0]?.[0] ?? "");
    }
  }, [JSON.stringify(given.map(([, { value }]) => value))]);

  const [isTyped, setTyped] = useState(false);
  const isDraft = props.isDraft ?? scope !== null;
  useDraft(isDraft && isTyped);

  // A refusal is newer than the dry run. Its harms hold until the user changes the form, or another dry run comes.
  const foreseen = props.harms ?? [];
  const [refused, setRefused] = useState<string[]>([]);
  useLayoutEffect(() => setRefused([]), [JSON.stringify(foreseen)]);
  const harms = [...foreseen, ...refused.filter((text) => !foreseen.some((harm) => harm.text.includes(text))).map((text) => ({ text }))];
  const [accepted, setAccepted] = useState<string[]>([]);
  const isAccepted = harms.every(({ text }) => accepted.includes(text));

  const onInput = ({ target }: Event) => {
    if (!(target instanceof Element) || target.closest(".harms")) return;
    if (target.matches(TYPED)) setTyped(true);
    // The tick holds only for the input whose refusal was shown.
    if (refused.length > 0) setAccepted([]);
    onEdit?.();
  };
  const onSubmit = (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.currentTarget)) as Record<Name, string>;
    const work = async () => {
      if (foreseen.length > 0 && !isAccepted) throw new Error("Nothing was changed. Resolve the harm first, or accept it.");
      try {
        await submit(values);
      } catch (error) {
        if (!hasReason(error, "unknown")) setRefused(harmsOf(error));
        throw error;
      }
      setRefused([]);
      setTyped(false);
      if (clears) form.current?.reset();
    };
    void action.run(work, isAccepted ? harms.map(({ text }) => text) : []);
  };
  // Every button beside the form's own leaves it, which cannot call back a request that is already sent.
  const confirmLeaving = (event: MouseEvent) => {
    const isLeaving = event.target instanceof Element && event.target.closest("button[type=button], a");
    if (!isLeaving || !action.busy || mayDiscard((draft) => draft.scope === scope && isWork(draft))) return;
    event.stopPropagation();
    event.preventDefault();
  };
  return (
    <form
      ref={form}
      class={isRow ? "form row" : "form"}
      onSubmit={onSubmit}
      onInput={onInput}
      // Text that is typed during the request would not be saved, and would go with the form.
      onBeforeInput={(event) => isDraft && action.busy && event.preventDefault()}
    >
      {children}
      {given.map(([name, input]) => (
        <Control key={name} name={name} input={input} />
      ))}
      <Failure error={isHarm(action.error) ? null : action.error} />
      <Harms of={harms}>
        {override && (
          <Check checked={isAccepted} onChange={(isOn) => setAccepted(isOn ? harms.map(({ text }) => text) : [])}>
            {override}
          </Check>
        )}
      </Harms>
      <div class="actions" onClickCapture={confirmLeaving}>
        {beside}
        <Button submits kind={isDanger ? "danger" : "primary"} busy={action.busy} disabled={disabled}>
          {verb}
        </Button>
      </div>
    </form>
  );
}
