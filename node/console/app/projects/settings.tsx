//! The environments of a project, what they demand and what is shared with them, and the project's end.

import type { OutgoingShare, ProjectEnvironment, ProposedShare, SharedPaths } from "../lib/api-types.ts";
import { remove } from "../lib/api.ts";
import type { Project } from "../lib/projects.ts";
import { go, link } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { type Grounds, reasonInputs } from "../requests/ask.ts";
import { Badge, Button, Card, Facts, Menu, Notice } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { optionsOf } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, loadProject, post, projectPath } from "./api.ts";
import { done } from "./parts.tsx";

type List = "environments" | "production" | "approve_changes";

const EMERGENCY = {
  nobody: "Nobody",
  maintainers: "Maintainers",
  "developers-read": "Maintainers, and developers to read",
  developers: "Maintainers and developers",
};

async function update(project: string, body: object) {
  const answer = await post(projectPath(project), { mode: "update", ...body });
  await refreshSession();
  return done("Saved", answer);
}

/** The server takes whole lists. They are made from its newest state, since the screen may lack a colleague's change. */
async function setListed(project: string, list: List, environment: string, isListed: boolean) {
  const names = new Set((await loadProject(project)).environments.flatMap((one) => (list === "environments" || one[list] ? one.name : [])));
  names[isListed ? "add" : "delete"](environment);
  return update(project, { [list]: [...names] });
}

async function changeShare(route: string, body: object, { reason, when }: Grounds) {
  const answer = await post<Partial<SharedPaths & ProposedShare> | undefined>(route, {
    ...body,
    ...(reason && { reason, emergency: when === "emergency" }),
  });
  return done(answer.data?.id ? `Proposed as ${answer.data.id}` : "Saved", answer);
}

function EnvironmentMenu({ of, environment }: { of: Project; environment: ProjectEnvironment }) {
  const project = of.name;
  const { name, production, approve_changes: needsApproval, shared } = environment;
  // Only administrators take a protection away.
  const item = (verb: string, list: List, isListed: boolean, text: string) =>
    (isListed || me().isAdministrator) && {
      name: `${verb}…`,
      isDanger: !isListed,
      run: () => prompt(`${project}/${name}`, { text, verb, isDanger: !isListed, submit: () => setListed(project, list, name, isListed) }),
    };
  const grounds = needsApproval ? reasonInputs(of) : {};
  const setShared = (typed: Grounds & { path: string }, isRemoved: boolean) =>
    changeShare(projectPath(project, "shared", name), { path: typed.path.trim(), remove: isRemoved }, typed);
  const share = () =>
    prompt(`Share with ${project}/${name}`, {
      text: `All members and services that read ${name} can then read this too, so that its secrets can refer to it. You must manage the source.`,
      inputs: { path: { label: "Secret or folder", placeholder: "secret/shared/smtp", hint: "A folder ends in a slash." }, ...grounds },
      verb: "Share",
      submit: (typed) => setShared(typed, false),
    });
  const unshare = () =>
    prompt(`Stop sharing with ${project}/${name}`, {
      text: "Its members and services can then no longer read the secrets that refer to this.",
      inputs: { path: { label: "Secret or folder", options: optionsOf(shared) }, ...grounds },
      verb: "Stop sharing",
      isDanger: true,
      submit: (typed) => setShared(typed, true),
    });
  const items = [
    { name: "Share a secret with it…", run: share },
    shared.length > 0 && { name: "Stop sharing…", run: unshare },
    needsApproval
      ? item("Stop requiring approval", "approve_changes", false, "All who may write here can then do so alone.")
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

function addEnvironment(project: string): void {
  prompt("Add an environment", {
    inputs: { name: { label: "Name", placeholder: "qa" } },
    verb: "Add",
    submit: ({ name }) => setListed(project, "environments", name.trim(), true),
  });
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
      update(name, { description: values.description, ...(values.emergency !== emergency && { emergency: values.emergency }) }),
  });
}

function discard({ name, mount }: Project): void {
  prompt(`Delete ${name}`, {
    text: `Its members lose their access at once. Remove its services first. The secrets stay in ${mount}${name}/.`,
    inputs: { typed: { label: "The project's name" } },
    verb: "Delete",
    isDanger: true,
    submit: async ({ typed }) => {
      if (typed.trim() !== name) throw new Error(`Type ${name} to delete it.`);
      const answer = await remove(projectPath(name));
      go(link("projects"));
      await refreshSession();
      return done(`Deleted ${name}`, answer);
    },
  });
}

export function Drift({ project: { name, drift } }: { project: Details }) {
  const repair = () =>
    confirmThen(`Repair ${name}`, "Its roles get their standard rights again. Changes made by hand are replaced.", "Repair", () =>
      update(name, { repair: true }),
    );
  if (drift.length === 0) return null;
  return (
    <Notice tone="warn">
      The rights in this project were changed by hand: {drift.join("; ")}.{" "}
      {me().isAdministrator ? <Button onClick={repair}>Repair</Button> : "An administrator can repair that."}
    </Notice>
  );
}

function Shares({ project }: { project: Details }) {
  const shares = project.shared_with;
  const reason = { label: "Reason", optional: true, hint: "Only if changes need approval there. Otherwise the share ends at once." };
  const stop = (share: OutgoingShare) =>
    prompt<string>(`Stop sharing with ${share.environment}`, {
      text: `Its members and services can then read neither ${share.path} nor the secrets that refer to it.`,
      inputs: { ...reasonInputs(project), reason },
      verb: "Stop sharing",
      isDanger: true,
      submit: (typed) => changeShare(projectPath(project.name, "unshare"), share, typed),
    });
  if (shares.length === 0) return null;
  return (
    <Card title="Shared with others">
      <Table
        rows={shares}
        columns={[
          ["Secret or folder", ({ path }) => <code>{path}</code>],
          ["Read by", ({ environment }) => environment],
          [ACTIONS, (share) => <Button onClick={() => stop(share)}>Stop sharing</Button>],
        ]}
      />
    </Card>
  );
}

export function Settings({ project }: { project: Details }) {
  const actions = (
    <>
      <Button icon="edit" onClick={() => edit(project)}>
        Edit
      </Button>
      <Menu
        label="More actions"
        items={[me().isAdministrator && { name: "Delete the project…", isDanger: true, run: () => discard(project) }]}
      />
    </>
  );
  return (
    <>
      <Card
        title="Environments"
        actions={
          <Button icon="plus" onClick={() => addEnvironment(project.name)}>
            Add an environment
          </Button>
        }
      >
        <Table
          rows={project.environments}
          keyOf={({ name }) => name}
          columns={[
            ["Name", (one) => <EnvironmentBadge of={one} />],
            ["Values for", (one) => (one.production ? "maintainers; others on request" : "all members")],
            ["Changes", (one) => (one.approve_changes ? <Badge tone="accent">need approval</Badge> : "are saved at once")],
            ["Also reads", ({ shared }) => (shared.length > 0 ? <pre>{shared.join("\n")}</pre> : "–")],
            [ACTIONS, (one) => <EnvironmentMenu of={project} environment={one} />],
          ]}
        />
      </Card>
      <Shares project={project} />
      <Card title="Project" actions={actions}>
        <Facts
          of={[
            ["Description", project.description || "–"],
            ["Its secrets are in", <code key="folder">{`${project.mount}${project.name}/`}</code>],
            ["May skip approval in an emergency", project.emergency && EMERGENCY[project.emergency]],
          ]}
        />
      </Card>
    </>
  );
}
