//! Restores one secret, mount or object from a backup, after showing what would come back.

import type { RestoredPart } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { refreshSession } from "../lib/session.ts";
import { Notice, Warnings } from "../ui/basics.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";

export const PART = "sys/storage/raft/snapshot-part";

const described = ({ to, mount, secrets, objects }: RestoredPart) =>
  `${mount ? "the mount" : secrets > 0 ? counted(secrets, "secret") : counted(objects, "object")} at ${to}`;

/** For a dialog's end: a warning must stay until it is read. */
export function outcomeOf(text: string, warnings: string[] | null | undefined) {
  if (!warnings?.length) return text;
  return (
    <>
      <Notice tone="good">{text}</Notice>
      <Warnings texts={warnings} />
    </>
  );
}

export function askForPart(): void {
  let file: File | undefined;
  const check = async ({ path }: { path: string }) => {
    const send = (isDryRun: boolean) =>
      call<RestoredPart>("POST", `${PART}/${path.trim().replace(/^\/+|\/+$/g, "")}`, {
        body: file,
        query: { dry_run: isDryRun },
        signal: null,
      });
    const { data, warnings } = await send(true);
    if (!data.mount && !data.secrets && !data.objects)
      throw new Error([`Nothing is missing at ${data.to}`, ...(warnings ?? [])].join(". "));
    const restore = async () => {
      const done = await send(false);
      await refreshSession();
      return outcomeOf(`Restored ${described(done.data)}`, done.warnings);
    };
    show(
      "Restore from a backup",
      <DialogForm verb="Restore" submit={restore}>
        <p>This restores {described(data)}.</p>
        <Warnings texts={warnings} />
      </DialogForm>,
    );
  };
  const hint = "A secret, folder or mount, or the API path of a policy, role, group, connection, key or issuer.";
  show(
    "Restore from a backup",
    <Form inputs={{ path: { label: "Path", hint } }} verb="Check" submit={check}>
      <div class="control">
        <label htmlFor="backup">Backup of this cluster</label>
        <input id="backup" type="file" required onChange={(event) => (file = event.currentTarget.files?.[0])} />
      </div>
    </Form>,
  );
}
