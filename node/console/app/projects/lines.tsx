//! The lines that start a service. They come from the server, as those of the command line do.

import { useState } from "preact/hooks";
import type { ServiceSetup } from "../lib/api-types.ts";
import type { Answer } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { download } from "../lib/transfer.ts";
import { Button, Check, Choice, CopyButton, Facts, Notice } from "../ui/basics.tsx";
import type { Service } from "./api.ts";

export type Setup = Service & ServiceSetup;

export function Lines({ project, answers }: { project: string; answers: Answer<Setup>[] }) {
  const all = answers.map(({ data }) => data);
  const [environment, setEnvironment] = useState(all[0]?.environment ?? "");
  const [isShown, setShown] = useState(false);
  const { name, secret_id: secret, instructions = [] } = all.find((one) => one.environment === environment) ?? {};
  useDraft(!!secret, "secret");
  const save = () => {
    const parts = all.flatMap((one) => one.instructions.map(({ title, text }) => `# ${project}/${one.environment}: ${title}\n${text}\n`));
    download(`${project}-${name}.txt`, new Blob([parts.join("\n")], { type: "text/plain" }));
  };
  const block = (title: string, text: string) => (
    <div class="copyable" key={environment}>
      <pre>{secret && !isShown ? text.replaceAll(secret, "<hidden>") : text}</pre>
      <CopyButton text={text} label={`Copy: ${title}`} />
    </div>
  );
  return (
    <>
      {secret && (
        <Notice tone="warn">
          The secret in these lines is shown only now
          {all.length > 1 && ". The download has the secrets of all these environments, so do not give it to developers"}. Keep it out of
          git.
        </Notice>
      )}
      <div class="spread">
        <Choice label="Environment" options={all.map((one) => one.environment)} value={environment} onChange={setEnvironment} />
        {secret && (
          <Check checked={isShown} onChange={setShown}>
            Show the secret
          </Check>
        )}
        <Button onClick={save}>{all.length > 1 ? "Download all" : "Download"}</Button>
      </div>
      <Facts of={instructions.map(({ title, text }) => [title, block(title, text)])} />
    </>
  );
}
