//! One-time codes for accounts that a team shares.

import { useEffect, useState } from "preact/hooks";
import { read, remove, write } from "../lib/api.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { Await, Button, Card, CopyButton, Empty, Menu } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { Enable } from "../ui/mounts.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { mountsOf, namesIn } from "./engines.ts";

type Code = { code: string; generated: number; expire_time: number };

/** A code goes when it ends, and the next needs a click: each is a read in the audit log. */
function Actions({ mount, name }: { mount: string; name: string }) {
  const [path, key] = [`${mount}code/${name}`, `${mount}keys/${name}`];
  const may = useRights(path, key);
  const [shown, setShown] = useState<{ code: string; seconds: number } | null>(null);
  useEffect(() => {
    const timer = shown && setTimeout(() => setShown(shown.seconds > 1 ? { ...shown, seconds: shown.seconds - 1 } : null), 1000);
    return () => clearTimeout(timer ?? undefined);
  }, [shown]);
  const reveal = async () => {
    const { code, generated, expire_time: ends } = await read<Code>(path);
    setShown({ code, seconds: ends - generated });
  };
  const discard = () =>
    confirmThen(
      `Delete ${name}`,
      "Its codes can no longer be made. This cannot be undone.",
      "Delete",
      () => remove(key),
      `Deleted ${name}`,
    );
  return (
    <>
      <output class="passcode">{shown?.code}</output>
      {shown && <span class="muted">{shown.seconds} s</span>}
      {may(path, "read") && <Button kind="quiet" icon="show" label={`Show the code of ${name}`} onClick={reveal} />}
      {may(path, "read") && <CopyButton label={`Copy the code of ${name}`} text={async () => (await read<Code>(path)).code} />}
      <Menu label={`More for ${name}`} items={[may(key, "delete") && { name: "Delete…", isDanger: true, run: discard }]} />
    </>
  );
}

function Keys({ mount }: { mount: string }) {
  const loaded = useLoad(mount, () => namesIn(mount, "keys", "code"), POLLED);
  const may = useRights(`${mount}keys/*`);
  const add = () =>
    prompt("New account", {
      inputs: {
        name: { label: "Name" },
        key: { label: "Setup key, or otpauth:// address", type: "password", hint: "The other service shows it beside its QR code." },
      },
      verb: "Add",
      submit: async ({ name, key }) => {
        if (loaded.data?.includes(name.trim())) throw new Error(`There is an account ${name} already.`);
        await write(`${mount}keys/${name.trim()}`, { [key.trim().startsWith("otpauth:") ? "url" : "key"]: key.trim() });
        return `Added ${name}`;
      },
    });
  return (
    <Card
      title={mount}
      actions={
        may(`${mount}keys/*`, "create", "update") && (
          <Button icon="plus" onClick={add}>
            New account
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
            empty={<Empty icon="clock" title="No accounts that you may list" />}
            columns={[
              ["Account", (name) => name],
              [ACTIONS, (name) => <Actions mount={mount} name={name} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}

export function Totp() {
  const mounts = mountsOf("totp");
  if (mounts.length > 0)
    return (
      <>
        {mounts.map(({ path }) => (
          <Keys key={path} mount={path} />
        ))}
      </>
    );
  const enable = <Enable type="totp" path="totp" name="Enable TOTP" />;
  return (
    <Card>
      <Empty icon="clock" title="TOTP is not enabled" action={enable}>
        It makes the one-time codes of accounts that a team shares, as an authenticator app does.
      </Empty>
    </Card>
  );
}
