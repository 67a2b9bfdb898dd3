//! The platforms at which a project's environments are kept, and how each one stands.

import type { SyncList } from "../lib/api-types.ts";
import { cutOff, deletion, posting, read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { shownName } from "../lib/key-name.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { Await, Badge, Card, Copyable, Empty, Menu, Time, type Tone } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, projectPath } from "./api.ts";
import { Named } from "./parts.tsx";

type Sync = SyncList["syncs"][number];

const STATES: Record<string, [text: string, tone: Tone, meaning?: string]> = {
  synced: ["synced", "good"],
  pending: ["pending", "accent"],
  undeployed: ["not deployed", "warn", "The values are written. No deployment that has them is live yet."],
  drifted: ["drifted", "warn"],
  failing: ["failing", "bad"],
  held: ["held", "warn", "Nothing is synced until an operator activates this cluster."],
};

const listed = (keys: string[]) => keys.map(shownName).join(", ");

function State({ of }: { of: Sync }) {
  const [text, tone, meaning] = STATES[of.state] ?? [of.state, "plain"];
  return (
    <>
      <Badge tone={tone}>{text}</Badge>
      {meaning && <small>{meaning}</small>}
      {of.failure && <small>{of.failure}</small>}
      {of.failure && of.next_attempt_time && (
        <small>
          Next attempt <Time at={of.next_attempt_time} />
        </small>
      )}
      {of.drifted.length > 0 && <small>Changed at the platform: {listed(of.drifted)}</small>}
    </>
  );
}

function Keys({ of }: { of: Sync }) {
  return (
    <>
      {counted(of.key_count, "key")}
      {of.guarded.length > 0 && <small>Guarded, and so left out: {listed(of.guarded)}</small>}
      {of.skipped.length > 0 && <small>Skipped: {listed(of.skipped)}</small>}
    </>
  );
}

function SyncMenu({ project, of }: { project: string; of: Sync }) {
  const { environment, name, destination, drifted } = of;
  const path = projectPath(project, "syncs", environment, name);
  const run = () => {
    const overwritten = drifted.length > 0 ? `, such as ${listed(drifted)}` : "";
    const text = `${destination} gets the values of ${environment}. That overwrites the synced keys that were changed there${overwritten}.`;
    confirmThen(`Sync ${environment} now`, text, "Sync", posting(`${path}/run`), `The sync to ${destination} has begun`);
  };
  const remove = () => {
    const text = `${destination} keeps the keys that it has, and gets no more changes.`;
    confirmThen(`Remove the sync ${name}`, text, "Remove", deletion(path), `Removed the sync ${name}`);
  };
  const items = [
    { name: "Sync now…", run },
    { name: "Remove…", isDanger: true, run: remove },
  ];
  return <Menu label={`More for ${name} of ${environment}`} items={items} />;
}

export function Syncs({ project }: { project: Details }) {
  const path = projectPath(project.name, "syncs");
  const loaded = useLoad(path, () => read<SyncList>(path), POLLED);
  const last = project.environments.findLast(({ preview }) => !preview)?.name;
  const command = `conclave project sync add -vercel=TEAM/PROJECT/production ${project.name}/${last}`;
  const empty = (
    <Empty icon="share" title="No syncs" action={<Copyable name="the command" text={command} />}>
      A sync keeps an environment at GitHub Actions, Vercel, Cloudflare Workers, Render or Heroku. Add one on the command line.
    </Empty>
  );
  return (
    <Card title="Syncs">
      <Await of={loaded}>
        {({ syncs }) => (
          <Table
            rows={syncs}
            keyOf={({ environment, name }) => `${environment}/${name}`}
            empty={empty}
            columns={[
              ["Environment", ({ environment }) => <Named project={project} environment={environment} />],
              ["Destination", ({ destination }) => destination],
              ["State", (sync) => <State of={sync} />],
              ["Last success", (sync) => <Time at={sync.last_success_time} otherwise="never" />],
              ["Keys", (sync) => <Keys of={sync} />],
              !cutOff.value && [ACTIONS, (sync) => <SyncMenu project={project.name} of={sync} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
