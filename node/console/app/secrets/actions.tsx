//! What can be done with a secret or a folder as a whole: move, copy, delete, label and share.

import { messageOf } from "../lib/advice.ts";
import type { SecretMetadata, TrashList } from "../lib/api-types.ts";
import { call, callForAll, deletion, perform, read, write } from "../lib/api.ts";
import { ApiError, hasReason, isHarm } from "../lib/errors.ts";
import { assign, merge } from "../lib/fields.ts";
import { counted, duration } from "../lib/format.ts";
import { currentIntention } from "../lib/intention.ts";
import { listFolder, nameOf, parentOf, type Place, placeOf, readSecret, secretLink } from "../lib/kv.ts";
import { go } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Copyable, Notice } from "../ui/basics.tsx";
import { prompt, show } from "../ui/dialog.tsx";
import { type Plan, planOf } from "../ui/reviewed.tsx";
import { confirmChange } from "./environment.tsx";
import { PathReview } from "./path-review.tsx";
import { harmsOfDeleting, planDeletion, referrerWarning } from "./references.tsx";

const withoutSlash = (path: string) => path.replace(/\/$/, "");

/** A secret that is sent to a folder keeps its name. A space at the end stays only as a part of that name. */
export function destination(from: string, typed: string): string {
  const to = typed.endsWith(`/${nameOf(from)}`) ? typed.trimStart() : typed.trim();
  if (from.endsWith("/")) return `${withoutSlash(to)}/`;
  return to.endsWith("/") ? to + nameOf(from) : to;
}

/** Returns how many secrets were moved or copied, or would be, and the harms of a dry run. */
export async function transferTo(verb: "move" | "copy", from: string, to: string, isDryRun = false) {
  const isFolder = from.endsWith("/");
  const body = { to: withoutSlash(to), recursive: isFolder, folder_only: isFolder, dry_run: isDryRun };
  const batches = await callForAll<{ written: number; next: string | null }>("POST", `sys/secrets/${verb}/${withoutSlash(from)}`, body);
  return { ...planOf(batches), count: batches.reduce((sum, { data }) => sum + data.written, 0) };
}

export async function transfer(verb: "move" | "copy", place: Place): Promise<void> {
  const { path } = place;
  const [word, done] = verb === "move" ? ["Move", "Moved"] : ["Copy", "Copied"];
  const referrers = verb === "move" && (await referrerWarning(place, "move"));
  const dryRun = async (typed: string): Promise<Plan & { to: string; count: number }> => {
    const to = destination(path, typed);
    return to === path ? { to, count: 0, obstacle: "Type the new path." } : { to, ...(await transferTo(verb, path, to, true)) };
  };
  const submit = async ({ to }: { to: string }) => {
    const { count } = await transferTo(verb, path, to);
    go(secretLink(to));
    return `${done} ${counted(count, "secret")}`;
  };
  const hint = "Versions, authors and labels are kept. Nothing is overwritten.";
  show(
    `${word} ${path}`,
    <PathReview label="New path" first={path} hint={hint} verb={word} dryRun={dryRun} submit={submit}>
      {({ to, count }) => (
        <>
          {count > 0 && (
            <p>
              {counted(count, "secret")} will be {done.toLowerCase()} to <code>{to}</code>.
            </p>
          )}
          {referrers}
        </>
      )}
    </PathReview>,
  );
}

async function secretsIn(place: Place): Promise<Place[]> {
  if (!place.path.endsWith("/")) return [place];
  const found = [];
  for (const name of await listFolder(place)) found.push(await secretsIn(placeOf(place.path + name)));
  return found.flat();
}

/**
 * Has the server judge the deletion of a whole folder, so that it is not refused halfway. Returns whether the single deletions
 * may be forced, which they need because a secret may refer to another that goes first.
 */
async function judgeFolder(place: Place): Promise<boolean> {
  const harms = place.path.endsWith("/") ? await harmsOfDeleting(place) : null;
  if (harms?.length && !currentIntention()?.accepts(harms)) throw new ApiError("invalid", place.path, harms.join("\n"), "force_required");
  return harms !== null;
}

async function wayBack(): Promise<string> {
  if (!me().may("sys/trash", "read")) return "If the cluster has a trash, an operator can restore from there.";
  const { retention } = await read<TrashList>("sys/trash", { limit: 1 });
  return retention > 0 ? `The trash keeps them for ${duration(retention)}.` : "The trash is off: this is final.";
}

export function discard(place: Place): void {
  const dryRun = async () => {
    const [secrets, undo, plan] = await Promise.all([secretsIn(place), wayBack(), planDeletion(place)]);
    const what = place.path.endsWith("/") ? `${counted(secrets.length, "secret")} in this folder` : "the secret";
    const shown = (
      <>
        <p>
          This deletes {what}, with all versions. {undo}
        </p>
        {plan.shown}
      </>
    );
    return { ...plan, shown, secrets };
  };
  const run = async ({ secrets }: { secrets: Place[] }) => {
    const isJudged = await judgeFolder(place);
    for (const [done, secret] of secrets.entries()) {
      await call("DELETE", secret.api("metadata"), { isJudged, expectedWarnings: /^It is in the trash/ }).catch((error: unknown) => {
        if (done === 0 || isHarm(error)) throw error;
        throw new Error(`Stopped at ${secret.path}, after ${counted(done, "secret")}. ${messageOf(error)}`, { cause: error });
      });
    }
    go(secretLink(parentOf(place.path)));
    return `Deleted ${counted(secrets.length, "secret")}`;
  };
  const single = !place.path.endsWith("/") && { write: deletion(place.api("metadata")) };
  confirmChange(place, { title: `Delete ${place.path}`, verb: "Delete", isDanger: true, dryRun, ...single, run });
}

/** A caller who may not delete proposes it. */
export function discardNewest(place: Place, newest: number | undefined, mayRun: boolean): void {
  const request = deletion(place.api("data"));
  const run = async () => {
    await perform(request);
    go(secretLink(parentOf(place.path)));
    return "Deleted the newest version";
  };
  const proposed = { action: "delete", base_version: newest } as const;
  confirmChange(
    place,
    {
      title: `Delete ${place.path}`,
      verb: "Delete",
      isDanger: true,
      dryRun: () => planDeletion(place),
      write: request,
      run,
      proposed,
      mayRun,
    },
    "This deletes the newest version. Nobody can read it until it is undeleted. Older versions and the name stay.",
  );
}

/** A line that was not changed stays the label of `old` that it was, even with a `=` in its name or a space at its end. */
function labelsOf(text: string, old: [string, string][]): Map<string, string> {
  const labels = new Map<string, string>();
  for (const line of text.split(/\r?\n/).filter((one) => one.trim())) {
    const [name, value] = old.find((label) => label.join("=") === line) ?? line.split(/=(.*)/s).map((part) => part.trim());
    if (!name || !value) throw new Error(`Write “${line}” as name=value, or remove the line.`);
    if (labels.has(name)) throw new Error(`Two labels are named ${name}.`);
    labels.set(name, value);
  }
  return labels;
}

/** Returns all labels of a secret, including those that the server shows apart from the custom metadata. */
export const labelsIn = (metadata: SecretMetadata): [string, string][] =>
  Object.entries({ ...metadata.custom_metadata, ...metadata.kept_labels });

/** Puts my changes of `base` on top of the labels as they are now. A patch would do that too, but needs another capability. */
export async function saveLabels(place: Place, base: Map<string, string>, mine: Map<string, string>): Promise<void> {
  const now = await read<SecretMetadata>(place.api("metadata"));
  const theirs = new Map(labelsIn(now));
  const { merged, conflicts } = merge(base, mine, theirs);
  if (conflicts.length > 0) {
    const lines = conflicts.map((name) => (theirs.has(name) ? `set ${name}=${theirs.get(name)}` : `removed ${name}`));
    for (const name of conflicts) assign(base, name, theirs.get(name));
    throw new Error(`Somebody else has ${lines.join(" and ")} meanwhile. Save again to replace that.`);
  }
  // The server keeps the labels of keys that a write leaves out, so each removal is named.
  const removed = [...theirs.keys()].filter((name) => !merged.has(name)).map((name): [string, null] => [name, null]);
  const body = { custom_metadata: Object.fromEntries([...merged, ...removed]), metadata_cas: now.current_metadata_version };
  await write(place.api("metadata"), body).catch((error: unknown) => {
    if (!hasReason(error, "cas_mismatch")) throw error;
    return saveLabels(place, base, mine);
  });
}

export function editLabels(place: Place, metadata: SecretMetadata): void {
  const old = labelsIn(metadata);
  const base = new Map(old);
  prompt("Labels", {
    inputs: {
      labels: {
        label: "One name=value on each line",
        type: "lines",
        value: old.map((label) => `${label.join("=")}\n`).join(""),
        optional: true,
        hint: "Labels are searchable, and not secret.",
      },
    },
    verb: "Save",
    submit: async ({ labels }) => {
      await saveLabels(place, base, labelsOf(labels, old));
      return "Saved the labels";
    },
  });
}

export function share(place: Place, version: number | undefined, names: string[]): void {
  const choices = names.map((name, at): [string, string] => [String(at), name]);
  prompt("Share once", {
    text: "The link opens once, without a login, and then never again.",
    inputs: {
      field: { label: "What", options: [["", "All fields"], ...choices] },
      ttl: {
        label: "Unopened, it expires after",
        value: "24h",
        options: [
          ["10m", "10 minutes"],
          ["1h", "1 hour"],
          ["24h", "1 day"],
          ["168h", "7 days"],
        ],
      },
    },
    verb: "Create link",
    submit: async ({ field, ttl }) => {
      const chosen = [...(await readSecret(place, version)).fields].filter(([name]) => field === "" || name === names[Number(field)]);
      const answer = await call("POST", "sys/wrapping/wrap", { body: Object.fromEntries(chosen), headers: { "X-Vault-Wrap-TTL": ttl } });
      return (
        <>
          <Copyable once name="link" text={`${location.origin}/ui/shared#${answer.wrap_info.token}`} />
          <Notice>Anybody who has the link can open it. If it does not work for the receiver, replace the secret.</Notice>
        </>
      );
    },
  });
}
