//! What a secret or a folder owes to its environment: the look of production, the way to ask for access, and approval of changes.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { accessEnded, expectAccessEnd } from "../lib/access-end.ts";
import { messageOf } from "../lib/advice.ts";
import type { ChangeResult } from "../lib/api-types.ts";
import { call, cutOff, type Write } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { dataOf } from "../lib/knowledge.ts";
import type { Place } from "../lib/kv.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { environmentOf, manages, type Project, projectLink } from "../lib/projects.ts";
import { useStore } from "../lib/store.ts";
import { listRequests, requestLink } from "../requests/api.ts";
import { askForAccess, proposalTarget, propose, type Proposed, reasonInputs, type Target } from "../requests/ask.ts";
import { Button, Time } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";
import { type Plan, planOf, planWrite, review } from "../ui/reviewed.tsx";

const SOON_MS = 60_000;

/** Whether the caller reads here only on request, so that their rights come and go. */
export function isOnRequest(path: string): boolean {
  const found = environmentOf(path);
  return !!found?.project.role && found.environment.production && !manages(found.project);
}

/** The caller's access for a time, their request for it, or the button to ask. */
export function Access({ project, environment }: { project: Project; environment: string }) {
  const loaded = useLoad(project.name, () => listRequests(project.name), POLLED);
  const [active, pending] = ["active", "pending"].map((state) =>
    dataOf(loaded)?.requests.find((one) => one.is_mine && one.kind === "access" && one.environment === environment && one.state === state),
  );
  const end = active?.end_time;
  useEffect(() => void (end && expectAccessEnd(Date.parse(end))), [end]);
  useStore(accessEnded);

  if (active && !(end && Date.parse(end) <= Date.now()))
    return (
      <a href={requestLink(active.id)}>
        Your access ends {end && Date.parse(end) - Date.now() < SOON_MS ? "within a minute" : <Time at={end} />}
      </a>
    );
  if (pending) return <a href={requestLink(pending.id)}>Your request for access is waiting</a>;
  if (loaded.state === "loading" || cutOff.value) return null;
  return (
    <>
      {loaded.state === "failed" && <small>Your requests could not be loaded.</small>}
      <Button onClick={() => askForAccess(project, environment)}>Ask for access</Button>
    </>
  );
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

/** Has the server try a proposal. Its harms are for the approver to accept, so the author sees them as what goes with the change. */
export async function planProposal({ project, environment, secret }: Target, change: Omit<Proposed, "secret">): Promise<Plan> {
  const body = { environment, changes: [{ ...change, secret }], dry_run: true };
  const answer = await call<ChangeResult>("POST", `sys/projects/${project.name}/changes`, { body }).catch(unless(null, "cas_mismatch"));
  // Sending the proposal merges what was saved meanwhile, or names the conflict.
  if (!answer) return {};
  const { harms, warnings } = planOf([answer]);
  return {
    also: harms.map(({ text }) => messageOf(text)),
    warnings: warnings.filter((warning) => !harms.some(({ text }) => warning.endsWith(text))),
  };
}

type Change<P> = {
  title: string;
  verb: string;
  isDanger?: boolean;
  /** Finds out what the change does. `shown` is displayed below the dialog's text. */
  dryRun?: () => Promise<P & Plan & { shown?: ComponentChildren }>;
  /** The request that `run` sends, if it is a single one. The guard's dry run of it finds the harms. */
  write?: Write;
  /** Makes the change directly. */
  run: (plan: P) => Promise<unknown>;
  /** What is asked for instead, where the change needs approval or the caller may not make it. */
  proposed?: Omit<Proposed, "secret">;
  mayRun?: boolean;
};

export function confirmChange<P = unknown>(place: Place, change: Change<P>, ...content: ComponentChildren[]): void {
  const { title, verb, isDanger = false, dryRun, write, run, proposed, mayRun } = change;
  const target = proposed && proposalTarget(place, mayRun);
  const above = [
    <EnvironmentBand key="band" path={place.path} />,
    ...content.map((part) => (typeof part === "string" ? <p key={part}>{part}</p> : part)),
  ];
  const tryOut = async () => {
    const own = (await dryRun?.()) as P & Plan & { shown?: ComponentChildren };
    if (target) return { ...(await planProposal(target, proposed)), own };
    return { ...own, ...(write && (await planWrite(write))), own };
  };
  review(
    title,
    {
      above,
      dryRun: tryOut,
      children: ({ own }) => own?.shown,
      verb: target ? "Propose" : verb,
      isDanger: isDanger && !target,
      inputs: target ? reasonInputs(target.project, proposed.action) : {},
      submit: async ({ own }, grounds) => {
        if (!target) return run(own);
        await propose(target, [{ ...proposed, secret: target.secret }], grounds);
        return grounds.when === "emergency" ? "Done, as an emergency" : "Proposed";
      },
    },
    isDanger ? undefined : "wide",
  );
}
