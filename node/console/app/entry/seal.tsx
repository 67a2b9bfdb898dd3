//! Initialising a new cluster, and unsealing a sealed one.

import { useState } from "preact/hooks";
import type { InitResult, SealStatus } from "../lib/api-types.ts";
import { send } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { counted } from "../lib/format.ts";
import { checkHealth } from "../lib/live.ts";
import { Store } from "../lib/store.ts";
import { download } from "../lib/transfer.ts";
import { Button, Check, Copyable, Facts, Notice } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Frame } from "./frame.tsx";

/** What the initialisation has returned. It stays in front of everything until it is stored. */
export const newKeys = new Store<InitResult | null>(null);

export function Initialise({ status }: { status: SealStatus }) {
  const kind = status.recovery_seal ? "recovery" : "secret";
  const submit = async ({ shares, threshold, token }: Record<"shares" | "threshold" | "token", string>) => {
    const body = { [`${kind}_shares`]: Number(shares), [`${kind}_threshold`]: Number(threshold) };
    newKeys.set(await (await send("POST", "sys/init", { body, token: token.trim() })).json());
    await checkHealth();
  };
  const inputs = {
    shares: { label: "Key shares", type: "number", value: "5", hint: "One for each person who keeps a part of the key." },
    threshold: { label: "Shares needed", type: "number", value: "3", hint: "The threshold: how many shares it takes to unseal." },
    token: {
      label: "Node's token",
      type: "password",
      optional: true,
      hint: "The file init-token in its data directory. Not needed on its own machine.",
    },
  } as const;
  return (
    <Frame title="Set up a new cluster">
      <Form inputs={inputs} verb="Initialise" submit={submit}>
        <p>This node belongs to no cluster yet. To add it to one that exists, use “Add a node” there instead.</p>
      </Form>
    </Frame>
  );
}

export function NewKeys({ keys }: { keys: InitResult }) {
  const [isStored, setStored] = useState(false);
  useDraft(true, "secret");
  const shares = [...(keys.keys_base64 ?? []), ...(keys.recovery_keys_base64 ?? [])];
  const named = [...shares.map((share, at) => [`Key share ${at + 1}`, share] as const), ["Root token", keys.root_token] as const];
  const save = () => download("conclave-keys.json", new Blob([JSON.stringify(keys, null, 2)], { type: "application/json" }));
  return (
    <Frame title="Store these keys">
      <Notice tone="warn">The keys are shown only now. Without enough shares, nobody can decrypt the cluster's data or its backups.</Notice>
      <Facts of={named.map(([name, text]) => [name, <Copyable key={name} secret name={name.toLowerCase()} text={text} />])} />
      <Check checked={isStored} onChange={setStored}>
        I have stored the shares and the token
      </Check>
      <div class="actions">
        <Button onClick={save}>Download</Button>
        <Button kind="primary" disabled={!isStored} onClick={() => newKeys.set(null)}>
          Continue
        </Button>
      </div>
    </Frame>
  );
}

async function unseal(body: object): Promise<void> {
  await send("POST", "sys/unseal", { body, token: "" }).finally(checkHealth);
}

export function Unseal({ status }: { status: SealStatus }) {
  const reset = status.progress > 0 && <Button onClick={() => unseal({ reset: true })}>Start again</Button>;
  return (
    <Frame title="Unseal this node">
      <Form
        focuses
        clears
        inputs={{ key: { label: "Key share", type: "password" } }}
        verb="Submit share"
        submit={({ key }) => unseal({ key: key.trim() })}
        beside={reset}
      >
        <p>
          {status.recovery_seal
            ? "This node is sealed. It unseals automatically when it reaches its KMS or an unsealed node."
            : `This node is sealed. It needs ${counted(status.t, "key share")} of ${status.n}, which may come from different people, and then unseals the other nodes.`}
        </p>
        <progress aria-label="Key shares given" max={status.t} value={status.progress} />
        <output>
          {status.progress} of {status.t} given
        </output>
      </Form>
    </Frame>
  );
}
