//! The webhook that tells the approvers of all projects about requests.

import type { AlertWebhookResponse, WebhookKey } from "../lib/api-types.ts";
import { deletion, read, write } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { Await, Button, Card, Copyable } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";

const PATH = "sys/requests/webhook";

function edit(old: AlertWebhookResponse | null): void {
  prompt("Webhook", {
    inputs: {
      url: { label: "Address", value: old?.url, placeholder: "https://chat.example/hooks/…" },
      ca_cert: { label: "Its CA, as PEM", value: old?.ca_cert, type: "lines", optional: true, hint: "Only for a private CA." },
      console_url: {
        label: "Console address",
        value: old ? old.console_url : location.origin,
        optional: true,
        hint: "Messages link to the request at this address. Default: the leader's address.",
      },
    },
    verb: "Save",
    submit: async ({ url, ca_cert, console_url }) => {
      const made = await write<WebhookKey | undefined>(PATH, { url: url.trim(), ca_cert, console_url });
      if (!made?.secret_key) return "Saved the webhook";
      return (
        <>
          <p>The receiver can check the signatures of messages with this key. It is shown only now.</p>
          <Copyable secret name="key" text={made.secret_key} />
        </>
      );
    },
  });
}

const discard = () =>
  confirmThen("Remove the webhook", "Approvers will no longer be notified of requests.", "Remove", deletion(PATH), "Removed the webhook");

export function Webhook() {
  const may = useRights(PATH);
  const mayRead = may(PATH, "sudo") && may(PATH, "read");
  const loaded = useLoad(mayRead, async () => (mayRead ? read<AlertWebhookResponse>(PATH).catch(unless(null, "missing")) : null));
  const data = dataOf(loaded);
  if (!mayRead) return null;
  const actions = data !== undefined && may(PATH, "update") && (
    <>
      {data && <Button onClick={discard}>Remove</Button>}
      <Button onClick={() => edit(data)}>{data ? "Edit" : "Set up"}</Button>
    </>
  );
  // The path of a chat's webhook is its password.
  const text = (found: AlertWebhookResponse | null) =>
    found
      ? `Requests and decisions are sent to ${new URL(found.url).host}.`
      : "No webhook is set up, so approvers are not notified of requests.";
  return (
    <Card title="Webhook" actions={actions}>
      <Await of={loaded}>{(found) => <p class="padded muted">{text(found)}</p>}</Await>
    </Card>
  );
}
