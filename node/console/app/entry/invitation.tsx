//! The page that an invitation or a reset link opens. Looking at it changes nothing, so previews do not use the link up.

import type { AcceptedInvitation, OpenInvitation } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { logIn, logOut } from "../lib/session.ts";
import { Authenticator, NEW_PASSWORD, PASSCODE, requireSame } from "../ui/authenticator.tsx";
import { Button, complain, Failure, Loading, Notice, tell } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Frame, useFragment } from "./frame.tsx";
import { remember } from "./login.tsx";

const post = <T,>(path: string, body: object) => call<T>("POST", path, { body, token: "" });

async function firstLogin(path: string, password: string, passcode: string): Promise<void> {
  const needed = (await post(path, { password })).auth.mfa_requirement;
  const codes = Object.values(needed?.mfa_constraints ?? {}).map(({ any }) => [any[0]?.id, [passcode]]);
  const { auth } = await post("sys/mfa/validate", { mfa_request_id: needed?.mfa_request_id, mfa_payload: Object.fromEntries(codes) });
  await logIn(auth.client_token, true);
}

function Join({ code, invited: { name, role, projects, teams = [], invited_by, totp, reset } }: { code: string; invited: OpenInvitation }) {
  const inputs = {
    password: { ...NEW_PASSWORD, label: "Password", hint: "At least 12 characters." },
    again: { ...NEW_PASSWORD, label: "Password again" },
    passcode: { ...PASSCODE, above: <Authenticator offer={totp} /> },
  };
  const submit = async ({ password, again, passcode }: Record<keyof typeof inputs, string>) => {
    requireSame(password, again);
    const { data } = await post<AcceptedInvitation>("sys/invitation/accept", { code, password, passcode, totp_secret: totp.secret });
    remember("Password", data.login_path.replace(/^auth\/|\/login\/[^/]+$/g, ""));
    // The sender may be logged in in this tab.
    logOut();
    await firstLogin(data.login_path, password, data.first_passcode).then(
      () => tell(`Welcome, ${name}`),
      () => complain(`Your account is ready, but the first login failed. Log in as ${name}.`),
    );
    go(link(""), true);
  };
  const list = new Intl.ListFormat("en");
  const positions = teams.map((team) => `a member of the team ${team}`);
  if (projects.length > 0) positions.unshift(`a ${role} of ${list.format(projects)}`);
  const position = list.format(positions) || "an administrator";
  const purpose = reset
    ? "has reset your login. Choose a new password, and set up your authenticator app again"
    : `invites you as ${position}`;
  return (
    <Form focuses inputs={inputs} verb={reset ? "Save" : "Join"} submit={submit}>
      <p>
        {invited_by} {purpose}. Your username is <strong>{name}</strong>.
      </p>
      {/* Password managers store it with the password. */}
      <input hidden readOnly autocomplete="username" value={name} />
    </Form>
  );
}

export function Invitation() {
  const code = useFragment();
  const lookUp = async () => (code ? (await post<OpenInvitation>("sys/invitation/lookup", { code })).data : null);
  const answer = useLoad(code, lookUp, { once: true });
  const data = dataOf(answer);
  const error = failureOf(answer);
  const { askAgain } = answer;
  return (
    <Frame title={data?.reset ? "Reset your login" : data ? "Your invitation" : "Your link"}>
      {data && <Join key={code} code={code} invited={data} />}
      {data === null && <Notice>Open the whole link that you were sent. This page does not keep it through a reload.</Notice>}
      {data === undefined && (error ? <Failure error={error} /> : <Loading />)}
      {(data === null || !!error) && (
        <div class="actions">
          <Button href={link("")}>Go to the login</Button>
          {!!error && <Button onClick={askAgain}>Try again</Button>}
        </div>
      )}
    </Frame>
  );
}
