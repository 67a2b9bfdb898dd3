//! Ending everything that a person has, with the list of the secrets to rotate.

import type { CredentialTally, Exposure, OffboardReport } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { counted } from "../lib/format.ts";
import { shownName } from "../lib/key-name.ts";
import { me } from "../lib/session.ts";
import { download } from "../lib/transfer.ts";
import { Badge, Button, Card, Facts, Notice } from "../ui/basics.tsx";
import { review } from "../ui/reviewed.tsx";
import { Table } from "../ui/table.tsx";
import { COULD_READ, mergeExposures } from "./exposures.ts";

/** The status after which the request is repeated. */
const UNFINISHED = 202;
/** The server searches both the state and the audit logs. */
const SURVEY_TIMEOUT_MS = 180_000;

const request = (name: string, body: object) =>
  call<OffboardReport>("POST", `identity/offboard/${name}`, {
    body: { limit: 50_000, ...body },
    signal: AbortSignal.timeout(SURVEY_TIMEOUT_MS),
  });

async function survey(name: string, mount: string | undefined) {
  const dryRun = (fields: object) => request(name, { dry_run: true, mount, ...fields });
  // A policy may refuse the field, which must not prevent the offboarding.
  const listing = await dryRun({ to_rotate: true }).catch(unless(null, "invalid", "denied"));
  const { data: plan, warnings } = listing ?? (await dryRun({}));
  const lists = [];
  let page = listing?.data;
  while (page) {
    lists.push(page.to_rotate ?? []);
    page = page.next ? (await dryRun({ to_rotate: true, after: page.next })).data : undefined;
  }
  const secrets = mergeExposures(...lists);
  const noList = `The secrets to rotate cannot be listed here. Before you go on, list them with a dry run on the command line.`;
  const knowsMakers = plan.without_maker && Object.keys(plan.without_maker).length === 0;
  return {
    plan,
    secrets,
    warnings: [
      ...(warnings ?? []),
      ...(plan.to_rotate ? [] : [noList]),
      ...(knowsMakers ? [] : ["Some credentials or grants have no recorded creator, so this person may have created more."]),
    ],
  };
}

function Created({ name, tally }: { name: string; tally: CredentialTally }) {
  if (!tally.total) return null;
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
        To revoke them: <code>conclave identity offboard -revoke-created {name}</code>
      </p>
    </Card>
  );
}

function ToRotate({ name, secrets }: { name: string; secrets: Exposure[] }) {
  const lines = secrets.map(({ path, reason, advice, keys }) => `${path}\t${reason}\t${advice ?? ""}\t${keys?.join(",") ?? ""}\n`);
  const save = <Button onClick={() => download(`rotate-after-${name}.txt`, new Blob(lines))}>Download the list</Button>;
  const why = ({ reason, reads, advice }: Exposure) => (
    <>
      <Badge tone={reason === COULD_READ ? "warn" : "bad"}>{reason}</Badge>
      {reads?.moved_to && <small>moved to {reads.moved_to.join(", ")}</small>}
      {advice && <small>{advice}</small>}
    </>
  );
  if (secrets.length === 0) return null;
  return (
    <Card title={`${counted(secrets.length, "secret")} to rotate`} actions={save}>
      <Table
        rows={secrets}
        textOf={({ path }) => path}
        columns={[
          ["Secret", ({ path }) => <code>{path}</code>],
          ["Keys", ({ keys }) => keys?.map(shownName).join(", ") ?? <span class="muted">not known</span>],
          ["Why", why],
        ]}
      />
    </Card>
  );
}

function Belongings({ name, plan }: { name: string; plan: OffboardReport }) {
  const held = Object.entries(plan.held.counts).map(([type, count]) => `${type}: ${count}`);
  return (
    <>
      <p>The following is removed or revoked immediately. This cannot be undone:</p>
      <Facts
        of={[
          plan.users.length > 0 && ["Logins", plan.users.map((user) => `${user.name} at ${user.mount}`).join(", ")],
          !!plan.entity_name && ["Entity", `${plan.entity_name}, with its memberships and second factors`],
          ["Tokens", `${plan.more_tokens ? "more than " : ""}${plan.tokens}, with their leases`],
          held.length > 0 && ["Credentials", held.join(", ")],
        ]}
      />
      <Created name={plan.entity_id ?? name} tally={plan.created} />
    </>
  );
}

/** The last answer adds what the person has read and written since the survey. */
async function offboard(name: string, mount: string | undefined, { plan, secrets: surveyed }: Awaited<ReturnType<typeof survey>>) {
  let answer;
  do answer = await request(name, { mount, ...(plan.to_rotate && { to_rotate: true }) });
  while (answer.status === UNFINISHED);
  const secrets = mergeExposures(answer.data.to_rotate ?? [], surveyed);
  return (
    <>
      <Notice tone="good">
        {name} is offboarded.{" "}
        {secrets.length > 0 && (
          <>
            To see later what is left to rotate: <code>conclave identity offboard -dry-run {name}</code>
          </>
        )}
      </Notice>
      <Created name={plan.entity_id ?? name} tally={answer.data.created} />
      <ToRotate name={name} secrets={secrets} />
    </>
  );
}

/** Whether the caller has logged in as `name` at this login mount. The server refuses to offboard the caller. */
export function isOwnLogin(name: string, mount: string): boolean {
  const displayName = mount.replace(/^auth\//, "").replaceAll("/", "-") + name;
  return mount !== "" && me().self.display_name.toLowerCase() === displayName.toLowerCase();
}

export function Offboard({ name, mount = "" }: { name: string; mount?: string | undefined }) {
  const path = mount.replace(/^auth\/|\/$/g, "") || undefined;
  const open = () =>
    review(
      `Offboard ${name}`,
      {
        dryRun: () => survey(name, path),
        verb: "Offboard",
        isDanger: true,
        children: ({ plan, secrets }) => (
          <>
            <Belongings name={name} plan={plan} />
            <ToRotate name={name} secrets={secrets} />
          </>
        ),
        submit: (surveyed) => offboard(name, path, surveyed),
      },
      "wide",
    );
  return (
    <Button label={`Offboard ${name}`} onClick={open}>
      Offboard
    </Button>
  );
}
