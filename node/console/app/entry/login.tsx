//! The login: by password, LDAP, OIDC or GitHub, with a second factor, or with a token. The address stays, so the view that was asked for follows.

import { useEffect, useState } from "preact/hooks";
import { useAction } from "../lib/action.ts";
import { messageOf } from "../lib/advice.ts";
import type { Auth, MfaRequirement } from "../lib/api-types.ts";
import { call, cutOff } from "../lib/api.ts";
import { hasReason } from "../lib/errors.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { revocationRefusal, unrevoked } from "../lib/revocation.ts";
import { route } from "../lib/router.ts";
import { expired, logIn, type Mount, visibleMounts } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Button, Choice, Failure, Loading, Notice } from "../ui/basics.tsx";
import { Form, type Input } from "../ui/form.tsx";
import { Frame } from "./frame.tsx";
import { beginOidc, completeOidc, type Device, isCallback } from "./oidc.ts";

const METHODS = ["Password", "LDAP", "OIDC", "GitHub", "Token"] as const;
/** The first of these that is listed for the login page is offered. */
const PREFERRED = { oidc: "OIDC", ldap: "LDAP", userpass: "Password", github: "GitHub" } as const;
type Method = (typeof METHODS)[number];
type Accept = (auth: Auth) => Promise<void>;

const post = async (path: string, body: object) => (await call("POST", path, { body, token: "" })).auth;
const trimmed = (mount: string) => mount.trim().replace(/^auth\/|\/$/g, "");

/** The mount that was used last, or one that is listed for the login page, or the usual one. */
function mountInput(method: Method, listed: Mount[], types: string[]): Input {
  const value = localStorage.getItem(`mount ${method}`) ?? listed.find((mount) => types.includes(mount.type))?.path ?? types[0] ?? "";
  return { label: "Login method's path", value: trimmed(value) };
}

export function remember(method: Method, mount = ""): void {
  localStorage.setItem("method", method);
  if (mount) localStorage.setItem(`mount ${method}`, mount);
}

function SecondFactor({ needed, accept, cancel }: { needed: MfaRequirement; accept: Accept; cancel: () => void }) {
  const methods = new Map(Object.values(needed.mfa_constraints).flatMap(({ any }) => any.slice(0, 1).map(({ id, name }) => [id, name])));
  const inputOf = (name = ""): Input => ({ label: methods.size > 1 ? `Code ${name}` : "Code", autocomplete: "one-time-code" });
  const submit = async (codes: Record<string, string>) => {
    const payload = Object.fromEntries(Object.entries(codes).map(([id, code]) => [id, [code.replace(/\s/g, "")]]));
    const body = { mfa_request_id: needed.mfa_request_id, mfa_payload: payload };
    await accept(await post("sys/mfa/validate", body));
  };
  const inputs = Object.fromEntries([...methods].map(([id, name]) => [id, inputOf(name)]));
  return (
    <Form focuses inputs={inputs} verb="Verify" submit={submit} beside={<Button onClick={cancel}>Back</Button>}>
      <p>Enter the code that your authenticator app shows.</p>
    </Form>
  );
}

function DeviceLogin({ device, accept, cancel }: { device: Device; accept: Accept; cancel: () => void }) {
  const submit = async () => {
    const auth = await post(`auth/${device.mount}/oidc/poll`, { state: device.state, client_nonce: device.nonce }).catch(
      (error: unknown) => {
        throw hasReason(error, "login_pending", "login_slow_down") ? new Error("Your provider has not confirmed the login yet.") : error;
      },
    );
    await accept(auth);
  };
  return (
    <Form verb="Continue" submit={submit} beside={<Button onClick={cancel}>Back</Button>}>
      <p>
        <a href={device.auth_url} target="_blank" rel="noreferrer">
          Log in at your provider
        </a>
        {device.user_code && (
          <>
            {" "}
            with the code <code>{device.user_code}</code>
          </>
        )}
        , then continue here.
      </p>
    </Form>
  );
}

function FirstFactor({ method, listed, accept }: { method: Method; listed: Mount[]; accept: Accept }) {
  const [device, setDevice] = useState<Device | null>(null);
  if (device) return <DeviceLogin device={device} accept={accept} cancel={() => setDevice(null)} />;
  if (method === "Token") {
    const submit = async ({ token }: { token: string }) => {
      await logIn(token.trim(), false).catch((error: unknown) => {
        throw hasReason(error, "denied") ? new Error("This token is not valid: it is mistyped, has expired or was revoked.") : error;
      });
      remember(method);
    };
    return <Form focuses inputs={{ token: { label: "Token", type: "password" } }} verb="Log in" submit={submit} />;
  }
  if (method === "OIDC") {
    const role = { label: "Role", optional: true, hint: "Leave it empty for the default role." };
    const submit = async (values: { role: string; mount: string }) => {
      setDevice(await beginOidc(trimmed(values.mount), values.role.trim()));
      remember(method, values.mount);
    };
    return (
      <Form focuses inputs={{ role, mount: mountInput(method, listed, ["oidc", "jwt"]) }} verb="Go to your provider" submit={submit} />
    );
  }
  const send = async (mount: string, path: string, body: object) => {
    const auth = await post(`auth/${trimmed(mount)}/${path}`, body).catch((error: unknown) => {
      const by = method === "Password" ? "password" : method;
      throw hasReason(error, "no_token") ? new Error(`There is no login by ${by} at ${mount}. Check the path.`) : error;
    });
    remember(method, mount);
    await accept(auth);
  };
  if (method === "GitHub") {
    const token = { label: "GitHub token", type: "password", hint: "A personal access token with the scope read:org." } as const;
    const submit = (values: { token: string; mount: string }) => send(values.mount, "login", { token: values.token });
    return <Form focuses inputs={{ token, mount: mountInput(method, listed, ["github"]) }} verb="Log in" submit={submit} />;
  }
  const inputs = {
    username: { label: "Username", autocomplete: "username" },
    password: { label: "Password", type: "password", autocomplete: "current-password" },
    mount: mountInput(method, listed, [method === "LDAP" ? "ldap" : "userpass"]),
  } as const;
  const submit = ({ username, password, mount }: Record<keyof typeof inputs, string>) =>
    send(mount, `login/${username.trim()}`, { password });
  return <Form focuses inputs={inputs} verb="Log in" submit={submit} />;
}

/** Says so if the last logout has not ended its token. */
function Unrevoked() {
  const count = useStore(unrevoked);
  const refusal = useStore(revocationRefusal);
  if (refusal)
    return <Notice tone="bad">You are logged out here, but your token stays valid until it expires. {messageOf(refusal)}</Notice>;
  if (count === 0) return null;
  return (
    <Notice tone="warn">
      You are logged out here, but your token is still valid, because the cluster has not confirmed its revocation. Leave this tab open: it
      revokes the token as soon as it can.
    </Notice>
  );
}

export function Login() {
  const [chosen, setChosen] = useState(METHODS.find((one) => one === localStorage.getItem("method")));
  const [needed, setNeeded] = useState<MfaRequirement | null>(null);
  const isCutOff = useStore(cutOff);
  const listed = dataOf(useLoad("logins", async () => (await visibleMounts("").catch(() => null))?.logins ?? [], { once: true }));
  const callback = useAction("Log in");
  const accept: Accept = async (auth) => (auth.mfa_requirement ? setNeeded(auth.mfa_requirement) : logIn(auth.client_token, true));
  useEffect(() => {
    if (isCallback(route.value.path)) void callback.run(async () => accept(await completeOidc()));
  }, []);
  const preferred = Object.entries(PREFERRED).find(([type]) => !isCutOff && listed?.some((mount) => mount.type === type));
  const method = chosen ?? preferred?.[1] ?? "Token";
  return (
    <Frame title="Log in">
      {expired.value && (
        <Notice>
          Your session has ended.{" "}
          {method === "OIDC"
            ? "Going to your provider leaves this page, with anything that is not saved."
            : "What you have typed is kept only if you log in as the same user, or with a token that has the same name and policies."}
        </Notice>
      )}
      <Unrevoked />
      {isCutOff && <Notice>Until the cluster has a quorum again, only a token can log in.</Notice>}
      <Failure error={callback.error} />
      {needed ? (
        <SecondFactor needed={needed} accept={accept} cancel={() => setNeeded(null)} />
      ) : (!listed && !isCutOff) || callback.busy ? (
        <Loading />
      ) : (
        <>
          <Choice label="Login method" options={METHODS} value={method} onChange={setChosen} />
          <FirstFactor key={method} method={method} listed={listed ?? []} accept={accept} />
        </>
      )}
    </Frame>
  );
}
