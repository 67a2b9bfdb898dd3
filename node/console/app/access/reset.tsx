//! The link for a person who has lost their password or phone.

import type { ResetLink } from "../lib/api-types.ts";
import { posting } from "../lib/api.ts";
import { Copyable, Notice, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";

/** `mount` is the whole path of the login method, with its slash. */
export function reset(mount: string, name: string): void {
  const text = `For a lost password or phone. Both stop working at once, and so do all sessions, tokens and access keys of ${name}. You get a link with which they set a new password and second factor.`;
  const path = `identity/reset/${mount.replace(/^auth\//, "")}${name}`;
  confirmThen<ResetLink>(`Reset the login of ${name}`, text, "Reset", posting(path), ({ status, data, warnings }) => {
    if (status === 202) throw new Error(`${name} is locked out, and there is no link yet. Press the button again.`);
    return (
      <>
        <Notice tone="warn">
          Send this link to {name} only, and not to a lost phone: anybody who has it gets the account. It is shown only now, works once, and
          expires <Time at={data.expire_time} />.
        </Notice>
        <Warnings texts={warnings} />
        <Copyable secret name={`the link for ${name}`} text={location.origin + data.link} />
      </>
    );
  });
}
