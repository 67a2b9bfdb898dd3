//! Ending everything that a person has, with the list of the secrets to rotate.

import type { AuditQueryResponse, CredentialTally, OffboardReport } from "../lib/api-types.ts";
import { call, write } from "../lib/api.ts";
import type { MayLack, With } from "../lib/derived.ts";
import { counted } from "../lib/format.ts";
import { me } from "../lib/session.ts";
import { download } from "../lib/transfer.ts";
import { Badge, Button, Card, Facts, Notice, Warnings } from "../ui/basics.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { Table } from "../ui/table.tsx";

type Plan = MayLack<OffboardReport, "held" | "created" | "without_maker" | "could_read_other">;
type Reads = With<AuditQueryResponse, "summary">;

/** The status after which the request is repeated. */
const UNFINISHED = 202;

/** It is made first: once the person is gone, what they could read cannot be worked out. */
async function survey(name: string, mount: string | undefined) {
  const page = (after: string | null) =>
    call<Plan>("POST", `identity/offboard/${name}`, { body: { dry_run: true, limit: 50_000, mount, ...(after && { after }) } });
  const { data: plan, warnings } = await page(null);
  let couldRead = plan.could_read.concat(plan.could_read_other?.map((row) => row.path) ?? []);
  for (let { next } = plan; next;) {
    const { data } = await page(next);
    [couldRead, next] = [couldRead.concat(data.could_read), data.next];
  }
  const query = { paths: ["*"], by: name, reads: true, summary: true, limit: 50_000 };
  const reads = me().may("sys/audit-query", "sudo") ? await write<Reads>("sys/audit-query", query).catch(() => null) : null;
  const hasRead = new Set(reads?.summary.map((row) => row.path));
  const knows = new Map(Object.entries(plan.knows ?? {}));
  const secrets = [...new Set([...hasRead, ...knows.keys(), ...couldRead])].map((path) => ({
    path,
    why: hasRead.has(path) ? "has read" : (knows.get(path) ?? "could read"),
  }));
  const isCovered = reads && reads.lacking.length === 0 && !reads.truncated;
  const knowsMakers = plan.without_maker && Object.keys(plan.without_maker).length === 0;
  return {
    plan,
    secrets,
    warnings: [
      ...(warnings ?? []),
      ...(isCovered ? [] : ["The audit log could not be searched in full, so “has read” may lack secrets."]),
      ...(knowsMakers ? [] : ["Some credentials or grants have no recorded maker, so this person may have made more."]),
    ],
  };
}

function Created({ name, tally }: { name: string; tally: CredentialTally | undefined }) {
  if (!tally?.total) return null;
  return (
    <Card title={`Still valid: credentials and access given to others (${tally.total})`}>
      <Table
        rows={tally.credentials}
        columns={[
          ["Type", ({ type }) => type],
          ["ID", ({ id }) => <code>{id}</code>],
          ["What", ({ description }) => description],
        ]}
      />
      <p class="padded">
        To end them: <code>conclave identity offboard -revoke-created {name}</code>
      </p>
    </Card>
  );
}

async function offboard(name: string, mount: string | undefined): Promise<void> {
  const { plan, secrets, warnings } = await survey(name, mount);
  const save = () => download(`rotate-after-${name}.txt`, new Blob(secrets.map(({ path, why }) => `${path}\t${why}\n`)));
  const toRotate = secrets.length > 0 && (
    <Card title={`${counted(secrets.length, "secret")} to rotate`} actions={<Button onClick={save}>Download the list</Button>}>
      <Table
        rows={secrets}
        columns={[
          ["Secret", ({ path }) => <code>{path}</code>],
          ["Why", ({ why }) => <Badge tone={why === "could read" ? "warn" : "bad"}>{why}</Badge>],
        ]}
      />
    </Card>
  );
  const held = Object.entries(plan.held?.counts ?? {}).map(([type, count]) => `${type}: ${count}`);
  const submit = async () => {
    let answer;
    do answer = await call<Plan>("POST", `identity/offboard/${name}`, { body: { mount } });
    while (answer.status === UNFINISHED);
    return (
      <>
        <Notice tone="good">
          {name} is offboarded. {toRotate && "Keep this list: it cannot be made again."}
        </Notice>
        <Warnings texts={answer.warnings} />
        <Created name={plan.entity_id ?? name} tally={answer.data.created} />
        {toRotate}
      </>
    );
  };
  const form = (
    <DialogForm isDanger verb="Offboard" submit={submit}>
      <p>This ends at once, and cannot be undone:</p>
      <Facts
        of={[
          plan.users.length > 0 && ["Logins", plan.users.map((user) => `${user.name} at ${user.mount}`).join(", ")],
          !!plan.entity_name && ["Entity", `${plan.entity_name}, with its memberships and second factors`],
          ["Tokens", `${plan.more_tokens ? "more than " : ""}${plan.tokens}, with their leases`],
          held.length > 0 && ["Credentials", held.join(", ")],
        ]}
      />
      <Warnings texts={warnings} />
      <Created name={plan.entity_id ?? name} tally={plan.created} />
      {toRotate}
    </DialogForm>
  );
  show(`Offboard ${name}`, form, "wide");
}

export function Offboard({ name, mount = "" }: { name: string; mount?: string | undefined }) {
  return (
    <Button label={`Offboard ${name}`} onClick={() => offboard(name, mount.replace(/^auth\/|\/$/g, "") || undefined)}>
      Offboard
    </Button>
  );
}
