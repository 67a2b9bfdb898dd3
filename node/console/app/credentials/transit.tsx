//! The keys of the transit engine, and what they do with a text.

import { write } from "../lib/api.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { readIfAllowed } from "../lib/rights.ts";
import { Await, Button, Card, Copyable, Empty, Menu, Notice } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import { Enable } from "../ui/mounts.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { mountsOf, namesIn } from "./engines.ts";

type Key = { type: string; latest_version: number; supports_encryption: boolean; supports_signing: boolean };

const TYPES = ["aes256-gcm96", "chacha20-poly1305", "ed25519", "ecdsa-p256", "rsa-3072"];
const TEXT = { label: "Text", type: "lines" } as const;

const toBase64 = (text: string) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

function Plaintext({ base64 }: { base64: string }) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(base64), (sign) => sign.charCodeAt(0)));
    return <Copyable secret name="plaintext" text={text} />;
  } catch {
    return (
      <>
        <p>It is no text, so here it is in Base64.</p>
        <Copyable secret name="plaintext" text={base64} />
      </>
    );
  }
}

const USES = {
  Encrypt: (title: string, path: string) =>
    prompt(title, {
      inputs: { text: TEXT },
      verb: "Encrypt",
      submit: async ({ text }) => (
        <Copyable name="ciphertext" text={(await write<{ ciphertext: string }>(path, { plaintext: toBase64(text) })).ciphertext} />
      ),
    }),
  Decrypt: (title: string, path: string) =>
    prompt(title, {
      inputs: { text: { label: "Ciphertext", type: "lines", placeholder: "vault:v1:…" } },
      verb: "Decrypt",
      submit: async ({ text }) => <Plaintext base64={(await write<{ plaintext: string }>(path, { ciphertext: text.trim() })).plaintext} />,
    }),
  Sign: (title: string, path: string) =>
    prompt(title, {
      inputs: { text: TEXT },
      verb: "Sign",
      submit: async ({ text }) => (
        <Copyable name="signature" text={(await write<{ signature: string }>(path, { input: toBase64(text) })).signature} />
      ),
    }),
  Verify: (title: string, path: string) =>
    prompt(title, {
      inputs: { text: TEXT, signature: { label: "Signature" } },
      verb: "Verify",
      submit: async ({ text, signature }) => {
        const { valid } = await write<{ valid: boolean }>(path, { input: toBase64(text), signature: signature.trim() });
        if (!valid) throw new Error("The signature is not valid for this text.");
        return <Notice tone="good">The signature is valid.</Notice>;
      },
    }),
};

function Actions({ mount, name, found }: { mount: string; name: string; found: Key | null }) {
  const at = (use: string) => `${mount}${use.toLowerCase()}/${name}`;
  const rotation = `${mount}keys/${name}/rotate`;
  const may = useRights(...Object.keys(USES).map(at), rotation);
  const isSupported = (use: string) => !found || (use.endsWith("crypt") ? found.supports_encryption : found.supports_signing);
  const uses = Object.entries(USES).filter(([use]) => isSupported(use) && may(at(use), "update"));
  const rotate = () =>
    confirmThen(
      `Rotate ${name}`,
      "New data gets a new version of the key. What the old ones have encrypted stays readable.",
      "Rotate",
      () => write(rotation),
      `Rotated ${name}`,
    );
  return (
    <>
      {uses.map(([use, open]) => (
        <Button key={use} label={`${use} with ${name}`} onClick={() => open(`${use} with ${name}`, at(use))}>
          {use}
        </Button>
      ))}
      <Menu label={`More for ${name}`} items={[may(rotation, "update") && { name: "Rotate…", run: rotate }]} />
    </>
  );
}

function Described({ mount, name, part }: { mount: string; name: string; part: "type" | "actions" }) {
  const { data } = useLoad([mount, name], () => readIfAllowed<Key>(`${mount}keys/${name}`));
  if (part === "type")
    return data ? (
      <>
        {data.type}
        <small>version {data.latest_version}</small>
      </>
    ) : null;
  return data === undefined ? null : <Actions mount={mount} name={name} found={data} />;
}

function Keys({ mount }: { mount: string }) {
  const loaded = useLoad(mount, () => namesIn(mount, "keys", "encrypt", "decrypt", "sign", "verify"), POLLED);
  const may = useRights(`${mount}keys/*`);
  const add = () =>
    prompt("New key", {
      inputs: { name: { label: "Name" }, type: { label: "Type", options: optionsOf(TYPES) } },
      verb: "Create",
      submit: async ({ name, type }) => {
        if (loaded.data?.includes(name.trim())) throw new Error(`There is a key ${name} already.`);
        await write(`${mount}keys/${name.trim()}`, { type });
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
        {(names) => (
          <Table
            rows={names}
            keyOf={(name) => name}
            textOf={(name) => name}
            empty={<Empty icon="key" title="No keys that you may list" />}
            columns={[
              ["Key", (name) => name],
              ["Type", (name) => <Described mount={mount} name={name} part="type" />],
              [ACTIONS, (name) => <Described mount={mount} name={name} part="actions" />],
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
        It encrypts and signs with keys that never leave the cluster.
      </Empty>
    </Card>
  );
}
