//! The caller's own password and second factor.

import type { UserpassAuthSecondFactor } from "../lib/api-types.ts";
import { read, write } from "../lib/api.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { readIfAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { Authenticator, NEW_PASSWORD, PASSCODE, requireSame } from "../ui/authenticator.tsx";
import { Await, Badge, Button, Card, Empty } from "../ui/basics.tsx";
import { prompt } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { Page } from "../ui/page.tsx";

const CURRENT = { label: "Current password", type: "password", autocomplete: "current-password" } as const;

function changePassword(mount: string): void {
  prompt("Change your password", {
    inputs: {
      current: CURRENT,
      password: { ...NEW_PASSWORD, label: "New password" },
      again: { ...NEW_PASSWORD, label: "New password again" },
    },
    verb: "Change",
    submit: async ({ current, password, again }) => {
      requireSame(password, again);
      await write(`${mount}change-password`, { current_password: current, password });
      return "Changed your password";
    },
  });
}

async function setUp(path: string): Promise<void> {
  const { required, totp } = await read<UserpassAuthSecondFactor>(path);
  const inputs: Record<string, Input> = {
    current_password: CURRENT,
    ...(required && { current_passcode: { label: "Passcode of the old device" } }),
    passcode: { ...PASSCODE, above: <Authenticator offer={totp} /> },
  };
  prompt(required ? "Move to a new device" : "Set up a second factor", {
    inputs,
    verb: "Save",
    submit: async (values) => {
      await write(path, { ...values, totp_secret: totp.secret });
      return "Your logins now ask for this device's passcode";
    },
  });
}

function SecondFactor({ path }: { path: string }) {
  const loaded = useLoad(path, () => readIfAllowed<UserpassAuthSecondFactor>(path));
  const present = dataOf(loaded);
  const action = present && <Button onClick={() => setUp(path)}>{present.required ? "Move to a new device" : "Set up"}</Button>;
  return (
    <Card title="Second factor" actions={action}>
      <Await of={loaded}>
        {(factor) =>
          factor ? (
            <p class="padded">
              <Badge tone={factor.required ? "good" : "warn"}>{factor.required ? "on" : "off"}</Badge>{" "}
              {factor.required
                ? "Your logins need a passcode from your authenticator app. If you lose the device, ask an administrator for a reset link."
                : "Your password alone is enough to log in."}
            </p>
          ) : (
            <p class="padded">
              To set one up yourself, ask an administrator to allow read and update at <code>{path}</code>.
            </p>
          )
        }
      </Await>
    </Card>
  );
}

export function Account() {
  const { self, logins } = me();
  const login = logins.find(({ path, type }) => type === "userpass" && self.path?.startsWith(`auth/${path}login/`));
  const mount = `auth/${login?.path}`;
  return (
    <Page title="Your account">
      {login ? (
        <>
          <Card title="Password" actions={<Button onClick={() => changePassword(mount)}>Change password</Button>}>
            <p class="padded">
              You log in as <strong>{self.path?.split("/").pop()}</strong>.
            </p>
          </Card>
          <SecondFactor path={`${mount}second-factor`} />
        </>
      ) : (
        <Card>
          <Empty icon="key" title="No password to change here">
            You did not log in with a password that you may change in Conclave. With single sign-on, change it at your identity provider.
          </Empty>
        </Card>
      )}
    </Page>
  );
}
