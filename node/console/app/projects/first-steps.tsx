//! What an administrator does with a new cluster. A step is done when the server shows its result, however that came about.

import { useState } from "preact/hooks";
import { addSchedule, scheduleNames } from "../cluster/backups.tsx";
import type { ReadSysAuditResponse } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import type { Data } from "../lib/derived.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { ifAllowed } from "../lib/rights.ts";
import { me } from "../lib/session.ts";
import { Button, Card, Failure } from "../ui/basics.tsx";
import { prompt } from "../ui/dialog.tsx";
import { Icon } from "../ui/icon.tsx";
import { post } from "./api.ts";
import { newProjects } from "./create.tsx";
import { invitations, invite, makeOwnAccount } from "./invitations.tsx";
import { addService } from "./services.tsx";

/** `isDone` is `null` if the caller may not find out. `run` is missing while an earlier step is needed. */
type Step = { title: string; text: string; afterwards?: string; verb: string; isDone: boolean | null; run: (() => void) | undefined };

const HIDDEN = "first steps hidden";

function enableAudit(): void {
  // Not *.log, which the Debian package has logrotate rotate as well.
  const options = { file_path: "audit.jsonl", rotate_bytes: "100000000", rotate_max_files: "10" };
  prompt("Turn on the audit log", {
    text: "Each node records every request in the file audit.jsonl of its audit folder, without values, and keeps about 1 GB. A node that cannot write the file stops answering.",
    verb: "Turn on",
    submit: async () => {
      await post("sys/audit/file", { type: "file", options });
      return "The audit log is on";
    },
  });
}

async function look() {
  const [devices, schedules, invited] = await Promise.all([
    ifAllowed("sys/audit", "sudo", () => read<Data<ReadSysAuditResponse>>("sys/audit")),
    scheduleNames(),
    invitations(),
  ]);
  return { devices, schedules, invited };
}

function stepsOf(projects: Project[], { devices, schedules, invited }: Awaited<ReturnType<typeof look>>): Step[] {
  const [first] = projects;
  const isInviting = invited && invited.some((one) => one.state === "open" && one.projects.length > 0);
  return [
    {
      title: "Work under your own name",
      text: "The root token has no second factor, and cannot approve requests.",
      afterwards: "If the root token is still valid, revoke it: conclave token revoke TOKEN",
      verb: "Create my account",
      isDone: me().self.entity_id !== "",
      run: makeOwnAccount,
    },
    {
      title: "Keep an audit log",
      text: "The log shows who has read or changed a secret.",
      verb: "Turn it on",
      isDone: devices && Object.keys(devices).length > 0,
      run: enableAudit,
    },
    {
      title: "Schedule backups",
      text: "Replication does not protect from mistakes, or from the loss of all nodes.",
      verb: "Schedule",
      isDone: schedules && schedules.length > 0,
      run: addSchedule,
    },
    {
      title: "Create your projects",
      text: "One for each application. Then drop its .env files on its page.",
      verb: "Create projects",
      isDone: !!first,
      run: newProjects,
    },
    {
      title: "Invite your team",
      text: "Developers work in dev and staging, and request access to production.",
      verb: "Invite",
      isDone: projects.some((one) => one.member_count > 0) || isInviting,
      run: first && (() => invite()),
    },
    {
      title: "Connect a service",
      text: "A machine, Kubernetes, GitHub Actions or GitLab CI. You get the commands to paste.",
      verb: "Add a service",
      isDone: projects.some((one) => one.service_count > 0),
      run: first && (() => addService(first)),
    },
  ];
}

export function FirstSteps({ projects }: { projects: Project[] }) {
  const [isHidden, setHidden] = useState(localStorage.getItem(HIDDEN) !== null);
  const answer = useLoad(isHidden, async () => (isHidden ? null : look()));
  const data = dataOf(answer);
  const error = failureOf(answer);
  if (!data) return <Failure error={error} />;
  const steps = stepsOf(projects, data).filter(({ isDone }) => isDone !== null);
  const open = steps.filter(({ isDone }) => !isDone);
  if (open.length === 0) return null;
  const hide = () => {
    localStorage.setItem(HIDDEN, "yes");
    setHidden(true);
  };
  const actions = (
    <>
      <output class="muted">
        {steps.length - open.length} of {steps.length} done
      </output>
      <Button kind="quiet" icon="close" label="Hide the first steps" onClick={hide} />
    </>
  );
  return (
    <Card title="First steps" actions={actions}>
      <ol class="first-steps">
        {steps.map(({ title, text, afterwards, verb, isDone, run }, at) => (
          <li key={title} class={isDone ? "good" : "plain"}>
            <span class="mark" aria-hidden="true">
              {isDone ? <Icon name="check" /> : at + 1}
            </span>
            <div>
              <strong>{title}</strong>
              {isDone && <span class="unseen">: done</span>}
              <small>{isDone ? afterwards : text}</small>
            </div>
            {!isDone && (
              <Button kind={title === open[0]?.title ? "primary" : undefined} disabled={!run} onClick={run}>
                {verb}
              </Button>
            )}
          </li>
        ))}
      </ol>
    </Card>
  );
}
