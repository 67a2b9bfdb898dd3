//! The keys of the transit engine, and what they do with a text.

import type { VNode } from "preact";
import type { TransitDecrypted, TransitEncrypted, TransitKeySummary, TransitSigned, TransitVerified } from "../lib/api-types.ts";
import { posting, write } from "../lib/api.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { Await, Button, Card, Copyable, Empty, Menu, Notice } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { create } from "../ui/create.ts";
import { prompt } from "../ui/dialog.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";
import { Enable } from "../ui/mounts.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { itemsIn, mountsOf } from "./engines.ts";

type Result = TransitEncrypted & TransitDecrypted & TransitSigned & TransitVerified;
type Use = { inputs: Record<string, Input>; body: (text: string, signature: string) => object; show: (result: Result) => VNode };

const TYPES = ["aes256-gcm96", "chacha20-poly1305", "ed25519", "ecdsa-p256", "rsa-3072"];
const TEXT = { label: "Text", type: "lines" } as const;
const CONTEXT = { label: "Context", hint: "Required for a derived key. Type it as text, not in Base64." };

const toBase64 = (text: string) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

function Plaintext({ base64 }: { base64: string }) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(base64), (sign) => sign.charCodeAt(0)));
    return <Copyable secret once={false} name="plaintext" text={text} />;
  } catch {
    return (
      <>
        <p>The result is binary, so it is shown in Base64.</p>
        <Copyable secret once={false} name="plaintext" text={base64} />
      </>
    );
  }
}

const USES: Record<string, Use> = {
  Encrypt: {
    inputs: { text: TEXT },
    body: (text) => ({ plaintext: toBase64(text) }),
    show: ({ ciphertext }) => <Copyable name="ciphertext" text={ciphertext} />,
  },
  Decrypt: {
    inputs: { text: { label: "Ciphertext", type: "lines", placeholder: "vault:v1:…" } },
    body: (text) => ({ ciphertext: text.trim() }),
    show: ({ plaintext }) => <Plaintext base64={plaintext} />,
  },
  Sign: {
    inputs: { text: TEXT },
    body: (text) => ({ input: toBase64(text) }),
    show: ({ signature }) => <Copyable name="signature" text={signature} />,
  },
  Verify: {
    inputs: { text: TEXT, signature: { label: "Signature" } },
    body: (text, signature) => ({ input: toBase64(text), signature: signature.trim() }),
    show: ({ valid }) => {
      if (!valid) throw new Error("The signature is not valid for this text.");
      return <Notice tone="good">The signature is valid.</Notice>;
    },
  },
};

function Actions({ mount, name, found }: { mount: string; name: string; found: TransitKeySummary | null }) {
  const at = (use: string) => `${mount}${use.toLowerCase()}/${name}`;
  const rotation = `${mount}keys/${name}/rotate`;
  const may = useRights(...Object.keys(USES).map(at), rotation);
  const isSupported = (use: string) => !found || (use.endsWith("crypt") ? found.supports_encryption : found.supports_signing);
  const uses = Object.entries(USES).filter(([use]) => isSupported(use) && may(at(use), "update"));
  const rotate = () =>
    confirmThen(
      `Rotate ${name}`,
      "New data is encrypted with a new version of the key. Existing ciphertext can still be decrypted.",
      "Rotate",
      posting(rotation),
      `Rotated ${name}`,
    );
  const open = (use: string, { inputs, body, show }: Use) =>
    prompt<string>(`${use} with ${name}`, {
      // Who may not read the key is offered a context in any case.
      inputs: { ...inputs, ...(found?.derived !== false && { context: { ...CONTEXT, optional: !found } }) },
      verb: use,
      submit: async ({ text = "", signature = "", context }) =>
        show(await write<Result>(at(use), { ...body(text, signature), ...(context && { context: toBase64(context) }) })),
    });
  return (
    <>
      {uses.map(([use, how]) => (
        <Button key={use} label={`${use} with ${name}`} onClick={() => open(use, how)}>
          {use}
        </Button>
      ))}
      <Menu label={`More for ${name}`} items={[may(rotation, "update") && { name: "Rotate…", run: rotate }]} />
    </>
  );
}

function Keys({ mount }: { mount: string }) {
  const loaded = useLoad(mount, () => itemsIn<TransitKeySummary>(mount, "keys", "encrypt", "decrypt", "sign", "verify"), POLLED);
  const may = useRights(`${mount}keys/*`);
  const add = () =>
    prompt("New key", {
      inputs: { name: { label: "Name" }, type: { label: "Type", options: optionsOf(TYPES) } },
      verb: "Create",
      submit: async ({ name, type }) => {
        await create(`${mount}keys`, name.trim(), { type });
        return `Created ${name}`;
      },
    });
  return (
    <Card
      title={mount}
      actions={
        may(`${mount}keys/*`, "create", "update") && (
          <Button icon="plus" onClick={add}>
            New key
          </Button>
        )
      }
    >
      <Await of={loaded}>
        {(keys) => (
          <Table
            rows={keys}
            keyOf={({ name }) => name}
            textOf={({ name }) => name}
            empty={<Empty icon="key" title="No keys that you may list" />}
            columns={[
              ["Key", ({ name }) => name],
              ["Type", ({ summary }) => (summary ? `${summary.type}, version ${summary.latest_version}` : "–")],
              [ACTIONS, ({ name, summary }) => <Actions mount={mount} name={name} found={summary} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}

export function Transit() {
  const mounts = mountsOf("transit");
  if (mounts.length > 0)
    return (
      <>
        {mounts.map(({ path }) => (
          <Keys key={path} mount={path} />
        ))}
      </>
    );
  const enable = <Enable type="transit" path="transit" name="Enable transit" />;
  return (
    <Card>
      <Empty icon="lock" title="Transit is not enabled" action={enable}>
        The transit engine encrypts and signs with keys that never leave the cluster.
      </Empty>
    </Card>
  );
}
