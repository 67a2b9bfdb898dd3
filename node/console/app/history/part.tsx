//! Restores one secret, mount or object from a backup, after showing what would come back.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { RestoredPart } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { refreshSession } from "../lib/session.ts";
import { Button } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { Form } from "../ui/form.tsx";
import { planOf, Reviewed } from "../ui/reviewed.tsx";

export const PART = "sys/storage/raft/snapshot-part";

const described = ({ to, mount, secrets, objects }: RestoredPart) =>
  `${mount ? "the mount" : secrets > 0 ? counted(secrets, "secret") : counted(objects, "object")} at ${to}`;

function Part() {
  const [file, setFile] = useState<File>();
  const [step, setStep] = useState<VNode | null>(null);
  const check = ({ path }: { path: string }) => {
    const send = (isDryRun: boolean) =>
      call<RestoredPart>("POST", `${PART}/${path.trim().replace(/^\/+|\/+$/g, "")}`, {
        body: file,
        query: { dry_run: isDryRun },
        signal: null,
      });
    const dryRun = async () => {
      const answer = await send(true);
      const { data } = answer;
      const isComplete = !data.mount && !data.secrets && !data.objects;
      return { ...planOf([answer]), data, obstacle: isComplete && `Nothing is missing at ${data.to}.` };
    };
    const restore = async () => {
      const done = await send(false);
      await refreshSession();
      return `Restored ${described(done.data)}`;
    };
    setStep(
      <Reviewed dryRun={dryRun} verb="Restore" submit={restore} beside={<Button onClick={() => setStep(null)}>Back</Button>}>
        {({ data, obstacle }) => !obstacle && <p>This restores {described(data)}.</p>}
      </Reviewed>,
    );
  };
  const hint = "A secret, folder or mount, or the API path of a policy, role, group, connection, key or issuer.";
  return (
    <>
      {/* The form stays, with its file, for the way back. */}
      <div hidden={step !== null}>
        <Form inputs={{ path: { label: "Path", hint } }} verb="Check" submit={check}>
          <div class="control">
            <label htmlFor="backup">Backup of this cluster</label>
            <input id="backup" type="file" required onChange={(event) => setFile(event.currentTarget.files?.[0])} />
          </div>
        </Form>
      </div>
      {step}
    </>
  );
}

export const askForPart = (): void => show("Restore from a backup", <Part />);
