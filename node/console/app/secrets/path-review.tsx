//! A dialog that asks for a path, and shows the server's dry run for what is typed.

import { useRef, useState } from "preact/hooks";
import { PRIVATE } from "../ui/basics.tsx";
import { type Plan, Reviewed, type ReviewedProps } from "../ui/reviewed.tsx";

type Props<P extends Plan> = Pick<ReviewedProps<P, never>, "verb" | "submit" | "children"> & {
  label: string;
  first: string;
  hint: string;
  dryRun: (typed: string) => Promise<P>;
};

/** A path that is half typed is not worth a request, whose refusal would be audited. */
const TYPING_MS = 400;

export function PathReview<P extends Plan>({ label, first, hint, dryRun, ...review }: Props<P>) {
  const [typed, setTyped] = useState(first);
  const latest = useRef(typed);
  latest.current = typed;
  const tryOut = async () => {
    if (typed !== first) await new Promise((resume) => setTimeout(resume, TYPING_MS));
    if (latest.current !== typed) throw new Error("The path has changed.");
    return dryRun(typed);
  };
  const input = (
    <div class="control">
      <label class="named">
        <span>{label}</span>
        <input {...PRIVATE} required value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
      </label>
      <small>{hint}</small>
    </div>
  );
  return <Reviewed {...review} question={typed} dryRun={tryOut} above={input} />;
}
