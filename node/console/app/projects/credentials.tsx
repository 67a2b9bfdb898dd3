//! Rotating the credential of an AppRole service: add one, see that the old one is idle, retire it.

import type { ServiceCredential, ServiceCredentials } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Button, Time, type Tone } from "../ui/basics.tsx";
import { DialogForm, prompt, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { finished, post } from "./api.ts";
import { Lines, type Setup } from "./lines.tsx";

/** `path` is that of the service in the API. */
type Target = { project: string; path: string; title: string };

const STATES: Record<string, [string, Tone]> = {
  "in-use": ["in use", "good"],
  unknown: ["unknown", "warn"],
  retiring: ["interrupted: retire it again", "bad"],
};

function State({ credential }: { credential: ServiceCredential }) {
  const [text, tone] = STATES[credential.state] ?? [credential.state, "plain"];
  return (
    <>
      <Badge tone={tone}>{text}</Badge>
      {credential.token_count > 0 && (
        <small>
          {counted(credential.token_count, "token")}, expiring <Time at={credential.tokens_expire_time} otherwise="never" />
        </small>
      )}
    </>
  );
}

function retire({ path, title }: Target, id: string): void {
  prompt(`Retire a credential of ${title}`, {
    text: `The credential ${id} can no longer log in, and its tokens are revoked. The service's other credentials keep working.`,
    verb: "Retire",
    isDanger: true,
    override: "Force: retire it although the service may lose its access",
    submit: async () => {
      finished(await post(`${path}/credentials/${id}/retire`, {}));
      return `Retired ${id}`;
    },
  });
}

function CredentialList({ target }: { target: Target }) {
  // Not polled, since the server scans all tokens for it.
  const loaded = useLoad(target.path, () => read<ServiceCredentials>(`${target.path}/credentials`), { once: true });
  const creation = ({ creation_time, created_by }: ServiceCredential) => (
    <>
      <Time at={creation_time} />
      {created_by && (
        <small>
          by <Author of={created_by} />
        </small>
      )}
    </>
  );
  const action = ({ id }: ServiceCredential) => (
    <Button label={`Retire ${id}`} onClick={() => retire(target, id)}>
      Retire
    </Button>
  );
  return (
    <Await of={loaded}>
      {({ credentials }) => (
        <>
          <div class="spread">
            <strong>{counted(credentials.length, "credential")}</strong>
            <Button icon="generate" onClick={loaded.reload}>
              Refresh
            </Button>
          </div>
          <Table
            rows={credentials}
            keyOf={({ id }) => id}
            columns={[
              ["ID", ({ id }) => <code title={id}>{id.slice(0, 8)}</code>],
              ["Created", creation],
              ["State", (row) => <State credential={row} />],
              ["Last used", (row) => <Time at={row.last_used_time} otherwise={row.state === "unused" ? "never" : "unknown"} />],
              [ACTIONS, action],
            ]}
          />
        </>
      )}
    </Await>
  );
}

async function newCredential({ project, path }: Target, keepsOld: boolean) {
  const answer = finished(await post<Setup>(`${path}/secret`, { address: location.origin, keep_old: keepsOld }));
  return <Lines project={project} answers={[answer]} />;
}

export function showCredentials(target: Target): void {
  show(
    `Credentials of ${target.title}`,
    <DialogForm verb="Add a credential" submit={() => newCredential(target, true)}>
      <p>
        To rotate without downtime, add a credential and deploy it to every machine. Retire the old credential when it is idle. A service
        that reads its secrets only at startup also looks idle.
      </p>
      <CredentialList target={target} />
    </DialogForm>,
    "wide",
  );
}

export function replaceCredentials(target: Target): void {
  show(
    `Replace all credentials of ${target.title}`,
    <DialogForm isDanger verb="Revoke and replace" submit={() => newCredential(target, false)}>
      <p>Use this after a leak. All credentials and tokens are revoked now, and the service has no access until you deploy the new one.</p>
    </DialogForm>,
    "wide",
  );
}
