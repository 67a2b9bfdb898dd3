//! Preview environments, which inherit the keys of another environment and expire.

import { useState } from "preact/hooks";
import type { ProjectEnvironment } from "../lib/api-types.ts";
import { type Answer, cutOff, posting, queryText } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { manages, permanentEnvironments, projectLink } from "../lib/projects.ts";
import { route } from "../lib/router.ts";
import { refreshSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Author } from "../ui/author.tsx";
import { Button, Card, Empty, Menu, Notice, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt, show } from "../ui/dialog.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";
import { Reviewed } from "../ui/reviewed.tsx";
import { Select } from "../ui/select.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, finished, postExactly } from "./api.ts";
import { Grid } from "./grid.tsx";
import { Named } from "./parts.tsx";
import { trial } from "./trial.ts";

const PATH = "sys/previews";
const TTLS = [1, 3, 7, 14, 30, 90].map((days): [string, string] => [`${days}d`, counted(days, "day")]);
const TTL: Input = { label: "Expires in", value: "7d", options: TTLS };

async function conclude(answer: Answer<unknown>, outcome: string) {
  finished(answer);
  await refreshSession();
  return outcome;
}

const send = async (path: string, body: object, outcome: string) => conclude(await postExactly(path, body), outcome);

function create(project: string, parents: string[]): void {
  prompt("New preview environment", {
    text: "A preview inherits all keys of another environment, also later changes. Set only the keys that differ.",
    inputs: { name: { label: "Name", placeholder: "pr-12" }, from: { label: "Inherits from", options: optionsOf(parents) }, ttl: TTL },
    verb: "Create",
    submit: (values) => {
      const name = values.name.trim();
      return send(PATH, { ...values, project, name, create_only: true }, `Created ${name}`);
    },
  });
}

function Extend({ project, name }: { project: string; name: string }) {
  const [span, setSpan] = useState(counted(7, "day"));
  const body = { project, name, ttl: TTLS.find(([, text]) => text === span)?.[0], extend_only: true };
  return (
    <Reviewed
      question={span}
      above={<Select label="Expires in" options={TTLS.map(([, text]) => text)} value={span} onChange={setSpan} />}
      dryRun={() => trial<ProjectEnvironment>(PATH, body)}
      verb="Extend"
      submit={() => send(PATH, body, `Extended ${name}`)}
    >
      {({ data: { preview } }) => (
        <p>
          {name} then expires <Time at={preview?.expire_time} />, and also inherits the secrets that {preview?.parent} has got since.
        </p>
      )}
    </Reviewed>
  );
}

function PreviewMenu({ project, name }: { project: string; name: string }) {
  const extend = () => show(`Extend ${name}`, <Extend project={project} name={name} />);
  const discard = () =>
    confirmThen(
      `Remove ${name}`,
      "The preview's own secrets go to the trash, and its own services are removed.",
      "Remove",
      posting(`${PATH}/remove`, { project, name }),
      (answer) => conclude(answer, `Removed ${name}`),
    );
  const items = [
    { name: "Extend…", run: extend },
    { name: "Remove…", isDanger: true, run: discard },
  ];
  return <Menu label={`More for ${name}`} items={items} />;
}

function PreviewList({ project }: { project: Details }) {
  const mayChange = (manages(project) || project.role === "developer") && !cutOff.value;
  const parents = permanentEnvironments(project).flatMap(({ name, production }) => (production ? [] : name));
  const actions = mayChange && parents.length > 0 && (
    <Button icon="plus" onClick={() => create(project.name, parents)}>
      New preview
    </Button>
  );
  return (
    <Card title="Previews" actions={actions}>
      <Table
        rows={project.environments.flatMap(({ name, preview }) => (preview ? { name, preview } : []))}
        keyOf={({ name }) => name}
        empty={
          <Empty icon="clock" title="No previews">
            A preview is a temporary environment for a branch or pull request. It inherits from a non-production environment, and expires.
          </Empty>
        }
        columns={[
          ["Name", ({ name }) => <a href={projectLink(project.name, "previews") + queryText({ name })}>{name}</a>],
          ["Inherits from", ({ preview }) => <Named project={project} environment={preview.parent} />],
          ["Expires", ({ preview }) => <Time at={preview.expire_time} />],
          ["Created by", ({ preview }) => <Author of={preview.created_by} />],
          mayChange && [ACTIONS, ({ name }) => <PreviewMenu project={project.name} name={name} />],
        ]}
      />
    </Card>
  );
}

/** The list of previews, or the keys of the preview that the address names. */
export function Previews({ project }: { project: Details }) {
  const name = useStore(route).query.get("name");
  const chosen = project.environments.find((one) => one.preview && one.name === name);
  if (chosen)
    return (
      <>
        <a href={projectLink(project.name, "previews")}>All previews</a>
        <Grid key={name} project={project} preview={chosen} />
      </>
    );
  return (
    <>
      {name !== null && <Notice>There is no such preview. It may have expired.</Notice>}
      <PreviewList project={project} />
    </>
  );
}
