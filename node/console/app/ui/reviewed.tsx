//! The last step before a change: shows the server's dry run, and then makes the change that was shown.

import type { ComponentChildren } from "preact";
import { messageOf } from "../lib/advice.ts";
import { tryOut, type Write } from "../lib/api.ts";
import { hasReason } from "../lib/errors.ts";
import { Abandoned } from "../lib/intention.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { Await, Notice, Warnings } from "./basics.tsx";
import { DialogForm, show } from "./dialog.tsx";
import type { FormProps } from "./form.tsx";
import type { Harm } from "./harms.tsx";

/** What a dry run has found. */
export type Plan = {
  harms?: Harm[] | null | undefined;
  /** What else goes with the change, each as a sentence. */
  also?: string[] | null | undefined;
  warnings?: string[] | null | undefined;
  /** Why the change cannot be made, or that there is nothing to do. */
  obstacle?: string | false | null | undefined;
};

/** Collects the harms and warnings of a dry run's answers, of which there is one for each batch. */
export function planOf(answers: { data: object; warnings?: string[] | null }[]): { harms: Harm[]; warnings: string[] } {
  const harms = answers.flatMap(({ data }) => (data as Plan).harms ?? []);
  return {
    harms: [...new Map(harms.map((harm) => [harm.text, harm])).values()],
    warnings: [...new Set(answers.flatMap(({ warnings }) => warnings ?? []))],
  };
}

/** Returns the guard's dry run of a write. Its failure is only a warning, because it must never hold up a revocation. */
export async function planWrite(write: Write): Promise<Plan> {
  try {
    return { harms: (await tryOut(write))?.map((text) => ({ text })) };
  } catch (error) {
    if (error instanceof Abandoned) throw error;
    // The write itself merges what was saved meanwhile, or names the conflict.
    return hasReason(error, "cas_mismatch") ? {} : { warnings: [`The trial of this change has failed. ${messageOf(error)}`] };
  }
}

export type ReviewedProps<P extends Plan, Name extends string> = Pick<FormProps<Name>, "isDanger" | "override" | "inputs"> & {
  /** All that the dry run depends on. When it changes, the server is asked again, and nothing can be sent until it has answered. */
  question?: unknown;
  dryRun: () => Promise<P>;
  verb: string | ((plan: P | undefined) => string);
  /** Returns what the `submit` of a `DialogForm` does. It passes no `force`: the harms that the user has accepted are forced for it. */
  submit: (plan: P, values: Record<Name, string>) => unknown;
  /** What stays above the plan while that loads, such as the controls that change `question`. */
  above?: ComponentChildren;
  /** In place of “Cancel”. */
  beside?: ComponentChildren;
  children?: (plan: P) => ComponentChildren;
};

export function Reviewed<P extends Plan, Name extends string = never>(props: ReviewedProps<P, Name>) {
  const { question = null, dryRun, verb, submit, above, children, ...form } = props;
  const loaded = useLoad(question, dryRun, { once: true });
  const plan = dataOf(loaded);
  const send = async (values: Record<Name, string>) => {
    try {
      return plan && (await submit(plan, values));
    } catch (error) {
      // Only a conflict asks for a new plan. After a lost answer, a new one would find the user's own change, and nothing to do.
      if (hasReason(error, "cas_mismatch")) loaded.askAgain();
      throw error;
    }
  };
  return (
    <DialogForm
      {...form}
      verb={typeof verb === "string" ? verb : verb(plan)}
      harms={plan?.harms ?? []}
      disabled={!plan || !!plan.obstacle}
      submit={send}
    >
      {above}
      <Await of={loaded}>
        {(found) => (
          <>
            {children?.(found)}
            {found.obstacle && <Notice>{found.obstacle}</Notice>}
            {!!found.also?.length && (
              <Notice tone="warn">
                <strong>What else goes with it</strong>
                <ul class="paths">
                  {found.also.map((text) => (
                    <li key={text}>{text}</li>
                  ))}
                </ul>
              </Notice>
            )}
            <Warnings texts={found.warnings?.filter((text) => !found.harms?.some((harm) => text.endsWith(harm.text)))} />
          </>
        )}
      </Await>
    </DialogForm>
  );
}

/** Opens a dialog that confirms a change by its dry run. */
export function review<P extends Plan, Name extends string = never>(title: string, props: ReviewedProps<P, Name>, kind?: "wide"): void {
  show(title, <Reviewed {...props} />, kind);
}
