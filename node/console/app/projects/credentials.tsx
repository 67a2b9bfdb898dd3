//! Rotating the credential of an AppRole service: add one, see that the old one is idle, retire it.

import type { ServiceCredential, ServiceCredentials } from "../lib/api-types.ts";
import { type Answer, perform, posting, read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Button, Time, type Tone } from "../ui/basics.tsx";
import { confirmWrite } from "../ui/confirm.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { finished } from "./api.ts";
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
  confirmWrite(`Retire a credential of ${title}`, {
    text: `The credential ${id} can no longer log in, and its tokens are revoked. The service's other credentials keep working.`,
    verb: "Retire",
    override: "Force: retire it although the service may lose its access",
    write: posting(`${path}/credentials/${id}/retire`),
    done: (answer) => finished(answer) && `Retired ${id}`,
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

const credentialWrite = ({ path }: Target, keepsOld: boolean) =>
  posting(`${path}/secret`, { address: location.origin, keep_old: keepsOld });
const linesOf = ({ project }: Target, answer: Answer<Setup>) => <Lines project={project} answers={[finished(answer)]} />;

export function showCredentials(target: Target): void {
  show(
    `Credentials of ${target.title}`,
    <DialogForm verb="Add a credential" submit={async () => linesOf(target, await perform(credentialWrite(target, true)))}>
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
  const text =
    "Use this after a leak. All credentials and tokens are revoked now, and the service has no access until you deploy the new one.";
  const write = credentialWrite(target, false);
  confirmWrite<Setup>(
    `Replace all credentials of ${target.title}`,
    { text, verb: "Revoke and replace", write, done: (answer) => linesOf(target, answer) },
    "wide",
  );
}
