//! The login: by password with a second factor, by OIDC, or with a token. The address stays, so the view that was asked for follows.

import { useEffect, useState } from "preact/hooks";
import { type Auth, call, cutOff, hasStatus } from "../lib/api.ts";
import { useAction, useLoad } from "../lib/load.ts";
import { route } from "../lib/router.ts";
import { expired, logIn, type Mount, visibleMounts } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Button, Choice, Failure, Loading, Notice } from "../ui/basics.tsx";
import { Form, type Input } from "../ui/form.tsx";
import { Frame } from "./frame.tsx";
import { beginOidc, completeOidc, isCallback } from "./oidc.ts";

const METHODS = ["Password", "OIDC", "Token"] as const;
type Method = (typeof METHODS)[number];
type Requirement = NonNullable<Auth["mfa_requirement"]>;
type Accept = (auth: Auth) => Promise<void>;

const post = async (path: string, body: object) => (await call("POST", path, { body, token: "" })).auth;
const trimmed = (mount: string) => mount.trim().replace(/^auth\/|\/$/g, "");

/** The mount that was used last, or one that is listed for the login page, or the usual one. */
function mountInput(method: Method, listed: Mount[], types: string[]): Input {
  const value = localStorage.getItem(`mount ${method}`) ?? listed.find((mount) => types.includes(mount.type))?.path ?? types[0] ?? "";
  return { label: "Login method's path", value: trimmed(value) };
}

function remember(method: Method, mount = ""): void {
  localStorage.setItem("method", method);
  if (mount) localStorage.setItem(`mount ${method}`, mount);
}

function SecondFactor({ needed, accept, cancel }: { needed: Requirement; accept: Accept; cancel: () => void }) {
  const methods = new Map(Object.values(needed.mfa_constraints).flatMap(({ any }) => any.slice(0, 1).map(({ id, name }) => [id, name])));
  const inputOf = (name = ""): Input => ({ label: methods.size > 1 ? `Code ${name}` : "Code", autocomplete: "one-time-code" });
  const submit = async (codes: Record<string, string>) => {
    const payload = Object.fromEntries(Object.entries(codes).map(([id, code]) => [id, [code.replace(/\s/g, "")]]));
    await accept(await post("sys/mfa/validate", { mfa_request_id: needed.mfa_request_id, mfa_payload: payload }));
  };
  const inputs = Object.fromEntries([...methods].map(([id, name]) => [id, inputOf(name)]));
  return (
    <Form focuses inputs={inputs} verb="Verify" submit={submit} beside={<Button onClick={cancel}>Back</Button>}>
      <p>Enter the code that your authenticator app shows.</p>
    </Form>
  );
}

function FirstFactor({ method, listed, accept }: { method: Method; listed: Mount[]; accept: Accept }) {
  if (method === "Token") {
    const submit = async ({ token }: { token: string }) => {
      await logIn(token.trim(), false).catch((error: unknown) => {
        throw hasStatus(error, 403) ? new Error("This token is not valid: it is mistyped, has expired or was revoked.") : error;
      });
      remember(method);
    };
    return <Form focuses inputs={{ token: { label: "Token", type: "password" } }} verb="Log in" submit={submit} />;
  }
  if (method === "OIDC") {
    const role = { label: "Role", optional: true, hint: "Leave it empty for the default role." };
    const submit = async (values: { role: string; mount: string }) => {
      await beginOidc(trimmed(values.mount), values.role.trim());
      remember(method, values.mount);
    };
    return (
      <Form focuses inputs={{ role, mount: mountInput(method, listed, ["oidc", "jwt"]) }} verb="Go to your provider" submit={submit} />
    );
  }
  const inputs = {
    username: { label: "Username", autocomplete: "username" },
    password: { label: "Password", type: "password", autocomplete: "current-password" },
    mount: mountInput(method, listed, ["userpass"]),
  } as const;
  const submit = async ({ username, password, mount }: Record<keyof typeof inputs, string>) => {
    const auth = await post(`auth/${trimmed(mount)}/login/${username.trim()}`, { password }).catch((error: unknown) => {
      throw String(error).includes("has no token") ? new Error(`There is no login by password at ${mount}. Check the path.`) : error;
    });
    remember(method, mount);
    await accept(auth);
  };
  return <Form focuses inputs={inputs} verb="Log in" submit={submit} />;
}

export function Login() {
  const [chosen, setChosen] = useState(METHODS.find((one) => one === localStorage.getItem("method")));
  const [needed, setNeeded] = useState<Requirement | null>(null);
  const isCutOff = useStore(cutOff);
  const listed = useLoad("logins", async () => (await visibleMounts("").catch(() => null))?.logins ?? [], { once: true }).data;
  const callback = useAction();
  const accept: Accept = async (auth) => (auth.mfa_requirement ? setNeeded(auth.mfa_requirement) : logIn(auth.client_token, true));
  useEffect(() => {
    if (isCallback(route.value.path)) void callback.run(async () => accept(await completeOidc()));
  }, []);
  const has = (...types: string[]) => listed?.some((mount) => types.includes(mount.type));
  const method = chosen ?? (isCutOff ? "Token" : has("oidc") ? "OIDC" : has("userpass") ? "Password" : "Token");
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
      {isCutOff && <Notice>Until the cluster serves again, only a token can log in.</Notice>}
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
