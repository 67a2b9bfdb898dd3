//! The last step of every change in the grid: the server's dry run, and then one transaction for all environments.
//!
//! The write names the versions that the user has seen, so it replaces no colleague's value unless the user agrees to that.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import type { ChangeResult, KeyChange } from "../lib/api-types.ts";
import { hasReason } from "../lib/errors.ts";
import { counted } from "../lib/format.ts";
import { environmentPath, type Project } from "../lib/projects.ts";
import { go } from "../lib/router.ts";
import { requestLink } from "../requests/api.ts";
import { type Grounds, reasonInputs } from "../requests/ask.ts";
import { KeyName } from "../secrets/changes.tsx";
import { Button, Check, Notice, Time } from "../ui/basics.tsx";
import { closeDialog } from "../ui/dialog.tsx";
import { type Plan, Reviewed } from "../ui/reviewed.tsx";
import { post, projectPath } from "./api.ts";
import { type Batch, type Seen, type SeenAt, seenIn, withSeen } from "./batches.ts";
import { Diffs, keysOf, type Part } from "./diff.tsx";

type Preview = Plan & { parts: Part[]; overtaken: KeyChange[]; discarded: KeyChange[] };
type Props = {
  project: Project;
  batches: Batch[];
  /** What the user saw before the review. For any other secret, the review's first diff counts. */
  seenAt?: SeenAt | undefined;
  back?: () => void;
  /** A diff that the caller shows, in place of the review's own. */
  diff?: ComponentChildren;
  onConflict?: () => void;
};

const expanding = (batch: Batch): Batch => ({
  ...batch,
  changes: batch.changes.map((edit) => (edit.set ? { ...edit, references: true } : edit)),
});

function previewOf(batches: Batch[], result: ChangeResult, warnings: string[]): Preview {
  const { changes, environments = [], harms, overtaken = [], discarded = [], refusals = [], updated } = result;
  const all = [...warnings, ...changes.flatMap((row) => row.warnings)];
  const refusal = refusals.length > 0 && `This cannot be saved in any environment. ${refusals.map(messageOf).join(" ")}`;
  return {
    parts: environments.map((one, at) => ({ ...one, from: batches[at]?.from, edits: batches[at]?.changes ?? [] })),
    overtaken,
    discarded,
    harms,
    also: updated?.map((name) => `The new name is also put into ${name}.`),
    warnings: [...new Set(all)].filter((text) => !refusals.some((reason) => text.endsWith(reason))),
    obstacle: changes.length === 0 ? "Nothing differs, so there is nothing to save." : refusal,
  };
}

function summaryOf({ environments = [] }: ChangeResult): string {
  const parts = environments.flatMap(({ environment, outcome, changes }) => {
    const keys = counted(changes.flatMap(keysOf).length, "key");
    if (outcome === "unchanged") return [];
    return outcome === "proposed" ? `${keys} proposed for ${environment}` : `${keys} saved in ${environment}`;
  });
  return parts.join(", ") || "A colleague has already made this change";
}

function verbOf(plan: Preview | undefined): string {
  const changing = plan?.parts.filter(({ changes }) => changes.length > 0) ?? [];
  const asking = changing.filter((part) => part.needs_approval).length;
  if (asking === 0) return "Save";
  return asking === changing.length ? "Ask for approval" : "Save and ask for approval";
}

function PastChanges({ project, of }: { project: Project; of: KeyChange[] }) {
  return (
    <ul>
      {of.map(({ path, key, version, by, time }) => (
        <li key={`${path} ${key} ${version}`}>
          {by ?? "Somebody"} has changed <KeyName of={key} /> in {path.slice(environmentPath(project, "").length)}{" "}
          {time && <Time at={time} />}
        </li>
      ))}
    </ul>
  );
}

export function Review({ project, batches: typed, seenAt: seenBefore, back, diff, onConflict }: Props) {
  const [shown] = useState(new Map<string, Seen>());
  const [expands, setExpands] = useState(false);
  const [mayExpand, setMayExpand] = useState(false);
  const [needsReason, setNeedsReason] = useState(false);
  // The colleagues' changes that the user has agreed to replace. Any other needs a new tick.
  const [agreed, agree] = useState("");

  const batches = expands ? typed.map(expanding) : typed;
  const seenAt: SeenAt = (path) => seenBefore?.(path) ?? shown.get(path);
  const named = (batch: Batch, seen: SeenAt) => withSeen(batch, seen, (environment) => environmentPath(project, environment));
  const send = (body: object) => post<ChangeResult>(projectPath(project.name, "changes"), body);

  const dryRun = async (): Promise<Preview> => {
    if (batches.length === 0) return { parts: [], overtaken: [], discarded: [], obstacle: "Tick at least one key." };
    const { data, warnings } = await send({ environments: batches.map((batch) => named(batch, seenAt)), dry_run: true });
    const { changes, environments = [] } = data;
    for (const [path, seen] of seenIn(changes)) if (!shown.has(path)) shown.set(path, seen);
    if (changes.some((row) => row.action === "patch" && row.unexpanded)) setMayExpand(true);
    setNeedsReason(environments.some((one) => one.needs_approval && one.changes.length > 0));

    return previewOf(batches, data, warnings ?? []);
  };

  const submit = async ({ parts, overtaken }: Preview, { reason, when }: Grounds) => {
    if (overtaken.length > 0 && agreed !== JSON.stringify(overtaken))
      throw new Error("Nothing was saved. Look at the other change first, and tick “Go ahead” if yours is still right.");
    const replaced = new Map(overtaken.map(({ path, current_version: version }) => [path, { version }]));
    const environments = batches.map((batch, at) => ({
      ...named(batch, (path) => replaced.get(path) ?? seenAt(path)),
      direct: !parts[at]?.needs_approval || parts[at].changes.length === 0,
    }));
    const grounds = needsReason && { reason, [when === "emergency" ? "emergency" : "propose"]: true };
    const { data } = await send({ environments, ...grounds }).catch((error: unknown) => {
      if (hasReason(error, "cas_mismatch")) onConflict?.();
      throw error;
    });

    const request = data.environments?.find((one) => one.request)?.request;
    if (request) {
      closeDialog();
      go(requestLink(request.id));
    }
    return summaryOf(data);
  };

  const above = (
    <>
      {diff}
      {mayExpand && (
        <Check checked={expands} onChange={setExpands}>
          Expand references for readers
        </Check>
      )}
    </>
  );
  return (
    <div class="form review">
      <Reviewed
        question={batches}
        dryRun={dryRun}
        verb={verbOf}
        submit={submit}
        inputs={needsReason ? reasonInputs(project) : {}}
        above={above}
        beside={back && <Button onClick={back}>Keep editing</Button>}
      >
        {({ parts, overtaken, discarded }) => (
          <>
            {overtaken.length > 0 && (
              <Notice tone="warn">
                <strong>Somebody else has changed {overtaken.length > 1 ? "these keys" : "this key"} meanwhile</strong>
                <PastChanges project={project} of={overtaken} />
                <Check checked={agreed === JSON.stringify(overtaken)} onChange={(isOn) => agree(isOn ? JSON.stringify(overtaken) : "")}>
                  Go ahead with the change that is shown here
                </Check>
              </Notice>
            )}
            {!diff && <Diffs project={project} parts={parts} />}
            {discarded.length > 0 && (
              <Notice tone="warn">
                <strong>This discards {counted(discarded.length, "change")}</strong>
                <PastChanges project={project} of={discarded} />
              </Notice>
            )}
          </>
        )}
      </Reviewed>
    </div>
  );
}
