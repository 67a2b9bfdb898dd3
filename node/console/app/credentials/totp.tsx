//! One-time codes for accounts that a team shares.

import { useEffect, useState } from "preact/hooks";
import type { TotpCode } from "../lib/api-types.ts";
import { deletion, read } from "../lib/api.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { Await, Button, Card, CopyButton, Empty, Menu } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { create } from "../ui/create.ts";
import { prompt } from "../ui/dialog.tsx";
import { Enable } from "../ui/mounts.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { mountsOf, namesIn } from "./engines.ts";

const SECONDS_TO_USE = 4;

/** Waits for the next code if this one would end before anybody can use it. */
async function usableCode(path: string): Promise<TotpCode> {
  const first = await read<TotpCode>(path);
  const seconds = first.expire_time - first.generated;
  if (seconds >= SECONDS_TO_USE) return first;
  await new Promise((resolve) => setTimeout(resolve, 1000 * seconds));
  return read<TotpCode>(path);
}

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
    const { code, generated, expire_time: ends } = await usableCode(path);
    setShown({ code, seconds: ends - generated });
  };
  const discard = () =>
    confirmThen(
      `Delete ${name}`,
      "Its codes can no longer be generated. If the trash is enabled, the account can be restored from there.",
      "Delete",
      deletion(key),
      `Deleted ${name}`,
    );
  return (
    <>
      <output class="passcode">{shown?.code}</output>
      {shown && <span class="muted">{shown.seconds} s</span>}
      {may(path, "read") && <Button kind="quiet" icon="show" label={`Show the code of ${name}`} onClick={reveal} />}
      {may(path, "read") && <CopyButton label={`Copy the code of ${name}`} text={async () => (await usableCode(path)).code} />}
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
        await create(`${mount}keys`, name.trim(), { [key.trim().startsWith("otpauth:") ? "url" : "key"]: key.trim() });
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
        The TOTP engine generates the one-time codes of accounts that a team shares, as an authenticator app does.
      </Empty>
    </Card>
  );
}
