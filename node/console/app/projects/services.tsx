//! The services of a project. The lines to paste come from the server, as those of the command line do.

import { useState } from "preact/hooks";
import type { ServiceSetup } from "../lib/api-types.ts";
import { type Answer, call, remove } from "../lib/api.ts";
import { messageOf } from "../lib/format.ts";
import { useRights } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { download } from "../lib/transfer.ts";
import { Button, Card, Check, Choice, CopyButton, Empty, Failure, Facts, Menu, Notice, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen, DialogForm, Outcome, prompt, show } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { type Details, post, projectPath, type Service } from "./api.ts";
import { done, Named, PickEnvironments, warningsOf } from "./parts.tsx";

type Setup = Service & ServiceSetup;
type Method = Service["method"];

const METHODS: Record<Method, string> = { approle: "AppRole", kubernetes: "Kubernetes", github: "GitHub Actions" };
const ABOUT: Record<Method, string> = {
  approle: "For any machine or container. It logs in with an ID and a secret.",
  kubernetes: "Its pods log in with their service account, so there is no secret to keep.",
  github: "Its jobs log in with GitHub's own token, so there is no secret to keep.",
};

function Lines({ project, answers }: { project: string; answers: Answer<Setup>[] }) {
  const all = answers.map(({ data }) => data);
  const [environment, setEnvironment] = useState(all[0]?.environment ?? "");
  const [isShown, setShown] = useState(false);
  const { name, secret_id: secret, instructions = [] } = all.find((one) => one.environment === environment) ?? {};
  const save = () => {
    const parts = all.flatMap((one) => one.instructions.map(({ title, text }) => `# ${project}/${one.environment}: ${title}\n${text}\n`));
    download(`${project}-${name}.txt`, new Blob([parts.join("\n")], { type: "text/plain" }));
  };
  const block = (title: string, text: string) => (
    <div class="copyable" key={environment}>
      <pre>{secret && !isShown ? text.replaceAll(secret, "<hidden>") : text}</pre>
      <CopyButton text={text} label={`Copy: ${title}`} />
    </div>
  );
  return (
    <>
      {secret && (
        <Notice tone="warn">
          The secret in these lines is shown only now
          {all.length > 1 && ". The download has those of all these environments: give it to no developer"}. Keep it out of git.
        </Notice>
      )}
      <Warnings texts={warningsOf(answers)} />
      <div class="spread">
        <Choice label="Environment" options={all.map((one) => one.environment)} value={environment} onChange={setEnvironment} />
        {secret && (
          <Check checked={isShown} onChange={setShown}>
            Show the secret
          </Check>
        )}
        <Button onClick={save}>{all.length > 1 ? "Download all" : "Download"}</Button>
      </div>
      <Facts of={instructions.map(({ title, text }) => [title, block(title, text)])} />
    </>
  );
}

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
    inputs.repository_id = { label: "Repository's ID", optional: true, placeholder: "that of the first login" };
    inputs.repository_owner_id = { label: "Owner's ID", optional: true, placeholder: "that of the first login" };
    for (const one of environments) {
      const value = project.environments.some(({ name, production }) => name === one && production) ? "main" : "";
      inputs[`branch ${one}`] = { label: `Branch for ${one}`, value, optional: true, placeholder: "any; or refs/tags/NAME" };
      inputs[`github_environment ${one}`] = { label: `GitHub environment for ${one}`, optional: true, placeholder: "any" };
    }
  }
  return inputs;
}

function AddService({ project }: { project: Project }) {
  const [method, setMethod] = useState<Method>("approle");
  const [environments, choose] = useState(project.environments.map(({ name }) => name));
  const submit = async ({ name = "", ...values }: Record<string, string>) => {
    if (environments.length === 0) throw new Error("Choose at least one environment.");
    const [answers, failures]: [Answer<Setup>[], string[]] = [[], []];
    // Production is mostly last, and has the strictest rules: if it is refused, nothing is made yet.
    for (const environment of environments.toReversed()) {
      const fields = Object.entries(values).flatMap(([input, value]) => {
        const [field, only = environment] = input.split(" ");
        return only === environment && value.trim() ? [[field, value.trim()]] : [];
      });
      const body = { method, address: location.origin, ...Object.fromEntries(fields) };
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
        <p class="muted">{ABOUT[method]} Each environment gets a login of its own, which can only read.</p>
        <PickEnvironments project={project} chosen={environments} choose={choose} />
      </DialogForm>
    </div>
  );
}

export const addService = (project: Project): void => show(`Add a service to ${project.name}`, <AddService project={project} />, "wide");

function finished<T>(answer: Answer<T>): Answer<T> {
  if (answer.status === 202) throw new Error("Not all of the service's logins have ended yet. Press the button again.");
  return answer;
}

function ServiceMenu({ project, service: { name, environment, method } }: { project: string; service: Service }) {
  const [path, title, address] = [projectPath(project, "services", environment, name), `${name} in ${environment}`, location.origin];
  const showLines = async () => {
    const answer = await call<Setup>("GET", path, { query: { address } });
    show(
      title,
      <Outcome>
        <Lines project={project} answers={[answer]} />
      </Outcome>,
      "wide",
    );
  };
  const options: [string, string][] = [
    ["end", "End them now"],
    ["keep", "Keep them working"],
  ];
  const renew = () =>
    prompt(`A new secret for ${title}`, {
      inputs: {
        old: { label: "Its earlier secrets", options, hint: "If they end, the service loses its access until it has the new one." },
      },
      verb: "Make a new secret",
      submit: async ({ old }) => (
        <Lines project={project} answers={[finished(await post<Setup>(`${path}/secret`, { address, keep_old: old === "keep" }))]} />
      ),
    });
  const discard = () =>
    confirmThen(`Remove ${title}`, "It loses its access at once, also where it is running.", "Remove", async () =>
      done(`Removed ${title}`, finished(await remove(path))),
    );
  return (
    <Menu
      label={`More for ${title}`}
      items={[
        { name: "Lines to paste", run: showLines },
        method === "approle" && { name: "New secret…", run: renew },
        { name: "Remove…", isDanger: true, run: discard },
      ]}
    />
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
            A service is a program that reads one environment: on a machine, in Kubernetes or in GitHub Actions.
          </Empty>
        }
        columns={[
          ["Name", ({ name }) => name],
          ["Reads", ({ environment }) => <Named project={project} environment={environment} />],
          [
            "Logs in by",
            ({ method, bound }) => (
              <>
                {METHODS[method]}
                <small>
                  {Object.entries(bound)
                    .map(([name, value]) => `${name.replaceAll("_", " ")} ${value}`)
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
                <small>by {row.created_by}</small>
              </>
            ),
          ],
          mayManage && [ACTIONS, (service) => <ServiceMenu project={project.name} service={service} />],
        ]}
      />
    </Card>
  );
}
