//! A dialog for a change that the server may refuse unless it is forced.

import { useState } from "preact/hooks";
import { hasReason } from "../lib/errors.ts";
import { messageOf } from "../lib/format.ts";
import { Check } from "./basics.tsx";
import { DialogForm, show } from "./dialog.tsx";
import type { FormProps } from "./form.tsx";

type Props<Name extends string> = Omit<FormProps<Name>, "submit"> & {
  text: string;
  /** The label of the checkbox, or `false` if the caller may not force this. */
  override: string | false;
  submit: (values: Record<Name, string>, forced: { force?: true }) => Promise<unknown>;
};

function ForceForm<Name extends string>({ text, override, submit, ...props }: Props<Name>) {
  const [refusedInput, setRefusedInput] = useState<string | null>(null);
  const [isForced, setForced] = useState(false);
  const run = async (values: Record<Name, string>) => {
    const input = JSON.stringify(values);
    try {
      // The tick holds only for the input whose refusal was shown.
      return await submit(values, isForced && input === refusedInput ? { force: true } : {});
    } catch (error) {
      const message = messageOf(error);
      if (!override || !hasReason(error, "force_required", "locks_out_services")) throw error;
      setRefusedInput(input);
      setForced(false);
      throw new Error(message.replace("add -force", "tick “Force”"), { cause: error });
    }
  };
  const checkbox = refusedInput !== null && (
    <Check checked={isForced} onChange={setForced}>
      {override}
    </Check>
  );
  return (
    <DialogForm {...props} submit={run} below={checkbox}>
      <p>{text}</p>
    </DialogForm>
  );
}

/** The checkbox appears only after the server has said what would break. */
export function promptWithForce<Name extends string>(title: string, props: Props<Name>): void {
  show(title, <ForceForm {...props} />);
}
