//! The environments of a project, what they demand and what is shared with them, and renaming or deleting the project.

import { useState } from "preact/hooks";
import type { OutgoingShare, ProjectEnvironment } from "../lib/api-types.ts";
import { deletion, posting } from "../lib/api.ts";
import { permanentEnvironments, type Project } from "../lib/projects.ts";
import { go, link } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { type Grounds, reasonInputs } from "../requests/ask.ts";
import { Badge, Button, Card, Facts, Menu, Notice } from "../ui/basics.tsx";
import { confirmWrite } from "../ui/confirm.tsx";
import { prompt, show } from "../ui/dialog.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { type Input } from "../ui/form.tsx";
import { type Plan, planWrite, review, Reviewed, type ReviewedProps } from "../ui/reviewed.tsx";
import { Select } from "../ui/select.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, loadProject, projectPath } from "./api.ts";
import { addEnvironment, reorder } from "./order.tsx";
import { changeShare, updateProject } from "./parts.tsx";
import { releaseName, rename } from "./rename.ts";
import { trial } from "./trial.ts";

type List = "environments" | "production" | "approve_changes";

const SHARED = "Key, secret or folder";
const EMERGENCY = {
  nobody: "Nobody",
  maintainers: "Maintainers",
  "developers-read": "Maintainers, and developers to read",
  developers: "Maintainers and developers",
};

/** The review of a request that ends a share. `inputs` ask for the grounds, if the change may need approval. */
function unsharing(route: string, fields: object, inputs: Record<string, Input>): ReviewedProps<Plan, string> {
  const body = { ...fields, force: false };
  return {
    verb: "Stop sharing",
    isDanger: true,
    override: "Force: stop sharing although services lose their access",
    inputs,
    question: body,
    // The reason is not typed yet, and the harms do not depend on it.
    dryRun: () => planWrite(posting(route, { ...body, ...(inputs.reason && { reason: "a dry run" }) })),
    submit: (_, typed) => changeShare(route, body, typed),
  };
}

function Unshare({
  route,
  environment,
  shared,
  grounds,
}: {
  route: string;
  environment: string;
  shared: string[];
  grounds: Record<string, Input>;
}) {
  const [path, setPath] = useState(shared[0] ?? "");
  const above = (
    <>
      <p>The members and services of {environment} can then no longer read any secret that refers to it.</p>
      <Select label={SHARED} options={shared} value={path} onChange={setPath} />
    </>
  );
  return <Reviewed {...unsharing(route, { path, remove: true }, grounds)} above={above} />;
}

/** The server takes whole lists. They are made from its newest state, since the screen may lack a colleague's change. */
async function withListed(project: string, list: List, environment: string, isListed: boolean) {
  const names = new Set(
    permanentEnvironments(await loadProject(project)).flatMap((one) => (list === "environments" || one[list] ? one.name : [])),
  );
  names[isListed ? "add" : "delete"](environment);
  return { [list]: [...names] };
}

type Update = { title: string; text: string; verb: string; isDanger: boolean; body: () => Promise<object> };

/** Confirms an update by its dry run. */
function reviewUpdate(project: string, { title, text, body, ...button }: Update): void {
  review(title, {
    ...button,
    above: <p>{text}</p>,
    dryRun: async () => trial(projectPath(project), { mode: "update", ...(await body()) }),
    submit: async () => updateProject(project, await body()),
  });
}

function EnvironmentMenu({ of, environment }: { of: Project; environment: ProjectEnvironment }) {
  const project = of.name;
  const { name, production, approve_changes: needsApproval, shared } = environment;
  // Only administrators take a protection away.
  const item = (verb: string, list: List, isListed: boolean, text: string) =>
    (isListed || me().isAdministrator) && {
      name: `${verb}…`,
      isDanger: !isListed,
      run: () =>
        reviewUpdate(project, {
          title: `${project}/${name}`,
          text,
          verb,
          isDanger: !isListed,
          body: () => withListed(project, list, name, isListed),
        }),
    };
  const grounds = needsApproval ? reasonInputs(of) : {};
  const share = () =>
    prompt(`Share with ${project}/${name}`, {
      text: `Secrets in ${name} can then refer to what you share, and all members and services that read ${name} get its value. You must be a maintainer of the source's project, or an administrator.`,
      inputs: {
        path: {
          label: SHARED,
          placeholder: "secret/payments/prod/app#STRIPE_KEY",
          hint: "PATH#KEY shares one key. A path alone shares all keys of the secret. A folder ends in a slash.",
        },
        ...grounds,
      },
      verb: "Share",
      submit: (typed: Grounds & { path: string }) => changeShare(projectPath(project, "shared", name), { path: typed.path.trim() }, typed),
    });
  const unshare = () =>
    show(
      `Stop sharing with ${project}/${name}`,
      <Unshare route={projectPath(project, "shared", name)} environment={name} shared={shared} grounds={grounds} />,
    );
  const former = environment.former_names;
  const items = [
    { name: "Rename…", run: () => rename(project, name) },
    former.length > 0 && { name: "Release a former name…", run: () => releaseName(project, "environment", former) },
    { name: "Share a key with it…", run: share },
    shared.length > 0 && { name: "Stop sharing…", run: unshare },
    needsApproval
      ? item(
          "Stop requiring approval",
          "approve_changes",
          false,
          "Everybody with write access can then save changes without a second person.",
        )
      : item(
          "Require approval",
          "approve_changes",
          true,
          "Every change then needs a second person, also one by an administrator or a script. Only an administrator can undo this.",
        ),
    production
      ? item(
          "Unmark as production",
          "production",
          false,
          "Viewers and developers can then read its values, and developers can change them.",
        )
      : item(
          "Mark as production",
          "production",
          true,
          "Viewers and developers then see only its keys, and ask for access to its values. Only an administrator can undo this.",
        ),
    item("Remove", "environments", false, "Its secrets stay where they are, but are no longer part of the project."),
  ];
  return <Menu label={`More for ${name}`} items={items} />;
}

function edit({ name, description, emergency }: Project): void {
  prompt(`Edit ${name}`, {
    inputs: {
      description: { label: "Description", value: description, optional: true },
      emergency: {
        label: "May skip approval in an emergency",
        value: emergency,
        options: Object.entries(EMERGENCY),
        hint: "Each use raises an alert. Only an administrator can allow it to more people.",
      },
    },
    verb: "Save",
    submit: (values) =>
      updateProject(name, { description: values.description, ...(values.emergency !== emergency && { emergency: values.emergency }) }),
  });
}

function discard({ name, mount }: Project): void {
  confirmWrite(`Delete ${name}`, {
    text: `Its members lose their access at once. Remove its services first. The secrets stay in ${mount}${name}/.`,
    inputs: { typed: { label: "The project's name" } },
    verb: "Delete",
    write: deletion(projectPath(name)),
    check: ({ typed }) => {
      if (typed.trim() !== name) throw new Error(`Type ${name} to delete it.`);
    },
    done: async () => {
      go(link("projects"));
      await refreshSession();
      return `Deleted ${name}`;
    },
  });
}

export function Drift({ project: { name, drift } }: { project: Details }) {
  const repair = () =>
    reviewUpdate(name, {
      title: `Repair ${name}`,
      text: "The project's roles get their standard permissions again. Changes made by hand are replaced.",
      verb: "Repair",
      isDanger: true,
      body: async () => ({ repair: true }),
    });
  if (drift.length === 0) return null;
  return (
    <Notice tone="warn">
      The permissions in this project were changed by hand: {drift.join("; ")}.{" "}
      {me().isAdministrator ? <Button onClick={repair}>Repair</Button> : "An administrator can repair that."}
    </Notice>
  );
}

function SharedPath({ path }: { path: string }) {
  return (
    <div>
      <code>{path}</code> {!path.includes("#") && <Badge>all keys</Badge>}
    </div>
  );
}

function EnvironmentName({ environment }: { environment: ProjectEnvironment }) {
  const former = environment.former_names;
  return (
    <>
      <EnvironmentBadge of={environment} />
      {former.length > 0 && <small>formerly {former.join(", ")}</small>}
    </>
  );
}

function Shares({ project }: { project: Details }) {
  const shares = project.shared_with;
  const reason = {
    label: "Reason",
    optional: true,
    hint: "Needed if changes to that environment need approval. Otherwise the share is removed immediately.",
  };
  const stop = (share: OutgoingShare) =>
    review(`Stop sharing with ${share.environment}`, {
      ...unsharing(projectPath(project.name, "unshare"), share, { ...reasonInputs(project), reason }),
      above: <p>Its members and services can then read neither {share.path} nor the secrets that refer to it.</p>,
    });
  if (shares.length === 0) return null;
  return (
    <Card title="Shared with others">
      <Table
        rows={shares}
        columns={[
          [SHARED, ({ path }) => <SharedPath path={path} />],
          ["Read by", ({ environment }) => environment],
          [ACTIONS, (share) => <Button onClick={() => stop(share)}>Stop sharing</Button>],
        ]}
      />
    </Card>
  );
}

export function Settings({ project }: { project: Details }) {
  const former = project.former_names;
  const environments = permanentEnvironments(project);
  const items = [
    { name: "Rename the project…", run: () => rename(project.name) },
    former.length > 0 && { name: "Release a former name…", run: () => releaseName(project.name, "project", former) },
    { name: "Delete the project…", isDanger: true, run: () => discard(project) },
  ];
  const actions = (
    <>
      <Button icon="edit" onClick={() => edit(project)}>
        Edit
      </Button>
      <Menu label="More actions" items={me().isAdministrator ? items : []} />
    </>
  );
  return (
    <>
      <Card
        title="Environments"
        actions={
          <>
            {environments.length > 1 && <Button onClick={() => reorder(project)}>Reorder</Button>}
            <Button icon="plus" onClick={() => addEnvironment(project)}>
              Add an environment
            </Button>
          </>
        }
      >
        <Table
          rows={environments}
          keyOf={({ name }) => name}
          columns={[
            ["Name", (one) => <EnvironmentName environment={one} />],
            ["Readable by", (one) => (one.production ? "maintainers; others on request" : "all members")],
            ["Changes", (one) => (one.approve_changes ? <Badge tone="accent">need approval</Badge> : "are saved at once")],
            ["Also reads", ({ shared }) => (shared.length > 0 ? shared.map((path) => <SharedPath key={path} path={path} />) : "–")],
            [ACTIONS, (one) => <EnvironmentMenu of={project} environment={one} />],
          ]}
        />
      </Card>
      <Shares project={project} />
      <Card title="Project" actions={actions}>
        <Facts
          of={[
            ["Description", project.description || "–"],
            former.length > 0 && ["Former names that still work", former.join(", ")],
            ["Its secrets are in", <code key="folder">{`${project.mount}${project.name}/`}</code>],
            ["May skip approval in an emergency", project.emergency && EMERGENCY[project.emergency]],
          ]}
        />
      </Card>
    </>
  );
}
