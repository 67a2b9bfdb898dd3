//! What a secret or a folder owes to its environment: the look of production, the way to ask for access, and approval of changes.

import type { ComponentChildren } from "preact";
import { cutOff } from "../lib/api.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import type { Place } from "../lib/kv.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { environmentOf, manages, type Project, projectLink } from "../lib/projects.ts";
import { listRequests, requestLink } from "../requests/api.ts";
import { askForAccess, proposalTarget, propose, type Proposed, reasonInputs } from "../requests/ask.ts";
import { Button, Time, Warnings } from "../ui/basics.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { Icon } from "../ui/icon.tsx";

/** Whether the caller reads here only on request, so that their rights come and go. */
export function isOnRequest(path: string): boolean {
  const found = environmentOf(path);
  return !!found?.project.role && found.environment.production && !manages(found.project);
}

/** The caller's access for a time, their request for it, or the button to ask. */
export function Access({ project, environment }: { project: Project; environment: string }) {
  const answer = useLoad(project.name, () => listRequests(project.name), POLLED);
  const data = dataOf(answer);
  const error = failureOf(answer);
  const [active, pending] = ["active", "pending"].map((state) =>
    data?.requests.find((one) => one.is_mine && one.kind === "access" && one.environment === environment && one.state === state),
  );
  if (active)
    return (
      <a href={requestLink(active.id)}>
        Your access ends <Time at={active.end_time} />
      </a>
    );
  if (pending) return <a href={requestLink(pending.id)}>Your request for access is waiting</a>;
  return (data || error) && !cutOff.value ? <Button onClick={() => askForAccess(project, environment)}>Ask for access</Button> : null;
}

export function EnvironmentBand({ path, offersAccess = false }: { path: string; offersAccess?: boolean }) {
  const found = environmentOf(path);
  if (!found || !(found.environment.production || found.environment.approve_changes)) return null;
  const { project, environment } = found;
  return (
    <div class={environment.production ? "band production" : "band plain"}>
      <Icon name={environment.production ? "shield" : "info"} />
      <p>
        <strong>{environment.production ? "Production" : environment.name}</strong> of{" "}
        {offersAccess ? <a href={projectLink(project.name)}>{project.name}</a> : project.name}.
        {environment.approve_changes && " Changes need approval."}
      </p>
      {offersAccess && isOnRequest(path) && <Access project={project} environment={environment.name} />}
    </div>
  );
}

/** `run` makes the change directly. Where it needs approval, `proposed` is asked for instead. */
type Change = { title: string; verb: string; isDanger?: boolean; run: () => Promise<unknown>; proposed?: Omit<Proposed, "secret"> };

export function confirmChange(
  place: Place,
  { title, verb, isDanger = false, run, proposed }: Change,
  ...content: ComponentChildren[]
): void {
  const target = proposed && proposalTarget(place);
  const body = [
    <EnvironmentBand key="band" path={place.path} />,
    ...content.map((part) => (typeof part === "string" ? <p key={part}>{part}</p> : part)),
  ];
  const form = target ? (
    <DialogForm
      verb="Propose"
      inputs={reasonInputs(target.project, proposed.action)}
      submit={(grounds) =>
        propose(target, [{ ...proposed, secret: target.secret }], grounds).then((texts) => texts.length > 0 && <Warnings texts={texts} />)
      }
    >
      {body}
    </DialogForm>
  ) : (
    <DialogForm verb={verb} isDanger={isDanger} submit={run}>
      {body}
    </DialogForm>
  );
  show(title, form, isDanger ? undefined : "wide");
}
