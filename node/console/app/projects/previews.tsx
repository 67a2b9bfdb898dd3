//! Preview environments, which inherit the keys of another environment and expire.

import { cutOff, queryText } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { manages, permanentEnvironments, projectLink } from "../lib/projects.ts";
import { route } from "../lib/router.ts";
import { refreshSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Author } from "../ui/author.tsx";
import { Button, Card, Empty, Menu, Notice, Time } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, finished, loadProject, post } from "./api.ts";
import { Grid } from "./grid.tsx";
import { done, Named } from "./parts.tsx";

const PATH = "sys/previews";
const TTL: Input = { label: "Expires in", value: "7d", options: [1, 3, 7, 14, 30, 90].map((days) => [`${days}d`, counted(days, "day")]) };

async function send(path: string, body: object, outcome: string) {
  const answer = finished(await post(path, body));
  await refreshSession();
  return done(outcome, answer);
}

function create(project: string, parents: string[]): void {
  prompt("New preview environment", {
    text: "A preview inherits all keys of another environment, also later changes. Set only the keys that differ.",
    inputs: { name: { label: "Name", placeholder: "pr-12" }, from: { label: "Inherits from", options: optionsOf(parents) }, ttl: TTL },
    verb: "Create",
    submit: async (values) => {
      const name = values.name.trim();
      // The route would change the expiry of a colleague's preview.
      if ((await loadProject(project)).environments.some((one) => one.name === name))
        throw new Error(`${name} exists already. Choose another name.`);
      return send(PATH, { ...values, project, name }, `Created ${name}`);
    },
  });
}

function PreviewMenu({ project, name }: { project: string; name: string }) {
  const extend = () =>
    prompt(`Extend ${name}`, {
      inputs: { ttl: { ...TTL, hint: "Counted from now." } },
      verb: "Extend",
      submit: ({ ttl }) => send(PATH, { project, name, ttl, extend_only: true }, `Changed the expiry of ${name}`),
    });
  const discard = () =>
    confirmThen(`Remove ${name}`, "The preview's own secrets go to the trash, and its own services are removed.", "Remove", () =>
      send(`${PATH}/remove`, { project, name }, `Removed ${name}`),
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
