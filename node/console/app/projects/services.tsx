//! The services of a project: listing, adding and removing them.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import { type Answer, call, deletion } from "../lib/api.ts";
import { useRights } from "../lib/load.ts";
import { permanentEnvironments, type Project } from "../lib/projects.ts";
import { Author } from "../ui/author.tsx";
import { Badge, Button, Card, Check, Choice, Empty, Failure, Menu, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { DialogForm, Outcome, show } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, finished, post, projectPath, type Service } from "./api.ts";
import { replaceCredentials, showCredentials } from "./credentials.tsx";
import { Lines, type Setup } from "./lines.tsx";
import { Named, PickEnvironments } from "./parts.tsx";

type Method = Service["method"];

const METHODS: Record<Method, string> = { approle: "AppRole", kubernetes: "Kubernetes", github: "GitHub Actions", gitlab: "GitLab CI" };
const ABOUT: Record<Method, string> = {
  approle: "For any machine or container. The service logs in with a role ID and a secret ID.",
  kubernetes: "Pods log in with their service account, so there is no secret to keep.",
  github: "Jobs log in with GitHub's own token, so there is no secret to keep.",
  gitlab: "Jobs log in with GitLab's ID token, so there is no secret to keep. For production, name a protected branch, tag or environment.",
};

/** By the server's fields. Those named `FIELD ENVIRONMENT` are asked for each, so that no pod or job of dev can log in as production. */
function inputsOf(project: Project, method: Method, environments: string[]): Record<string, Input> {
  const inputs: Record<string, Input> = { name: { label: "Name", value: project.name } };
  if (method === "kubernetes") {
    inputs.service_account = { label: "Service account", optional: true, placeholder: "the same as the name" };
    for (const one of environments) inputs[`namespace ${one}`] = { label: `Namespace for ${one}` };
    inputs.mount = { label: "Login method's path", optional: true, placeholder: "kubernetes" };
  }
  if (method === "github") {
    inputs.repository = { label: "Repository", placeholder: "owner/name" };
    inputs.repository_id = { label: "Repository's ID", optional: true, placeholder: "taken from the first login" };
    inputs.repository_owner_id = { label: "Owner's ID", optional: true, placeholder: "taken from the first login" };
  }
  if (method === "gitlab") {
    inputs.gitlab_project_id = { label: "GitLab project ID", type: "number", placeholder: "the value of CI_PROJECT_ID" };
    inputs.gitlab_url = { label: "GitLab address", optional: true, placeholder: "https://gitlab.com" };
    inputs.mount = { label: "Login method's path", optional: true, placeholder: "gitlab-ci" };
  }
  if (method === "github" || method === "gitlab") {
    const platform = method === "github" ? "GitHub" : "GitLab";
    for (const one of environments) {
      const value = project.environments.some(({ name, production }) => name === one && production) ? "main" : "";
      inputs[`branch ${one}`] = { label: `Branch for ${one}`, value, optional: true, placeholder: "any; or refs/tags/NAME" };
      inputs[`${method}_environment ${one}`] = { label: `${platform} environment for ${one}`, optional: true, placeholder: "any" };
    }
  }
  return inputs;
}

function AddService({ project }: { project: Project }) {
  const [method, setMethod] = useState<Method>("approle");
  const [environments, choose] = useState(permanentEnvironments(project).map(({ name }) => name));
  const [mayWrite, setMayWrite] = useState(false);
  const submit = async ({ name = "", ...values }: Record<string, string>) => {
    if (environments.length === 0) throw new Error("Choose at least one environment.");
    const [answers, failures]: [Answer<Setup>[], string[]] = [[], []];
    // Production is mostly last, and has the strictest rules: if it is refused, nothing is made yet.
    for (const environment of environments.toReversed()) {
      const fields = Object.entries(values).flatMap(([input, value]) => {
        const [field, only = environment] = input.split(" ");
        return only === environment && value.trim() ? [[field, value.trim()]] : [];
      });
      const body = { method, address: location.origin, ...(mayWrite && { write: true }), ...Object.fromEntries(fields) };
      try {
        answers.unshift(await post<Setup>(projectPath(project.name, "services", environment, name.trim()), body));
      } catch (error) {
        // Secrets that were made must still be shown.
        if (answers.length === 0) throw error;
        failures.push(`Failed for ${environment}: ${messageOf(error)}`);
      }
    }
    return (
      <>
        <Failure error={failures.join(" ")} />
        <Lines project={project.name} answers={answers} />
      </>
    );
  };
  const methods = Object.keys(METHODS) as Method[];
  return (
    <div class="paired">
      <DialogForm inputs={inputsOf(project, method, environments)} verb="Add" submit={submit}>
        <Choice
          label="Logs in by"
          options={Object.values(METHODS)}
          value={METHODS[method]}
          onChange={(text) => setMethod(methods.find((one) => METHODS[one] === text) ?? method)}
        />
        <p class="muted">{ABOUT[method]} Each environment gets its own login.</p>
        <PickEnvironments project={project} chosen={environments} choose={choose} />
        <Check checked={mayWrite} onChange={setMayWrite}>
          May also create and change secrets in these environments
        </Check>
      </DialogForm>
    </div>
  );
}

export const addService = (project: Project): void => show(`Add a service to ${project.name}`, <AddService project={project} />, "wide");

function ServiceActions({ project, service: { name, environment, method } }: { project: string; service: Service }) {
  const path = projectPath(project, "services", environment, name);
  const title = `${name} in ${environment}`;
  const target = { project, path, title };
  const showLines = async () => {
    const answer = await call<Setup>("GET", path, { query: { address: location.origin } });
    show(
      title,
      <Outcome>
        <Lines project={project} answers={[answer]} />
      </Outcome>,
      "wide",
    );
  };
  const discard = () =>
    confirmThen(
      `Remove ${title}`,
      "The service's tokens are revoked, so running instances lose their access immediately.",
      "Remove",
      deletion(path),
      (answer) => finished(answer) && `Removed ${title}`,
    );
  return (
    <>
      {method === "approle" && (
        <Button label={`Credentials of ${title}`} onClick={() => showCredentials(target)}>
          Credentials
        </Button>
      )}
      <Menu
        label={`More for ${title}`}
        items={[
          { name: "Lines to paste", run: showLines },
          method === "approle" && { name: "Replace all credentials…", isDanger: true, run: () => replaceCredentials(target) },
          { name: "Remove…", isDanger: true, run: discard },
        ]}
      />
    </>
  );
}

export function Services({ project }: { project: Details }) {
  const path = projectPath(project.name, "services", "*");
  const mayManage = useRights(path)(path, "update");
  const order = (service: Service) => project.environments.findIndex(({ name }) => name === service.environment);
  return (
    <Card>
      <Table
        rows={project.services.toSorted((one, other) => one.name.localeCompare(other.name) || order(one) - order(other))}
        keyOf={({ name, environment }) => `${environment}/${name}`}
        textOf={({ name, environment }) => `${name} ${environment}`}
        empty={
          <Empty icon="terminal" title="No services yet">
            A service is a program that reads one environment: on a machine, in Kubernetes, in GitHub Actions or in GitLab CI.
          </Empty>
        }
        columns={[
          ["Name", ({ name }) => name],
          ["Environment", ({ environment }) => <Named project={project} environment={environment} />],
          ["Access", ({ write }) => (write ? <Badge tone="warn">read/write</Badge> : "read")],
          [
            "Logs in by",
            ({ method, bound }) => (
              <>
                {METHODS[method]}
                <small>
                  {Object.entries(bound)
                    .map(([name, value]) => `${name.replace("gitlab_", "").replaceAll("_", " ")} ${value}`)
                    .join(", ")}
                </small>
              </>
            ),
          ],
          [
            "Added",
            (row) => (
              <>
                <Time at={row.creation_time} />
                <small>
                  by <Author of={row.created_by} />
                </small>
              </>
            ),
          ],
          mayManage && [ACTIONS, (service) => <ServiceActions project={project.name} service={service} />],
        ]}
      />
    </Card>
  );
}
