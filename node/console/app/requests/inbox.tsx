//! The requests that wait for the caller, those that are open, and the earlier ones.

import { cutOff } from "../lib/api.ts";
import { duration } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { manages, type Project } from "../lib/projects.ts";
import { me } from "../lib/session.ts";
import { Await, Button, Card, Empty, Notice, Time } from "../ui/basics.tsx";
import { Page } from "../ui/page.tsx";
import { Table } from "../ui/table.tsx";
import { describeChange, listRequests, type Request, requestLink } from "./api.ts";
import { askForAccess } from "./ask.ts";
import { StateBadge, Where } from "./request.tsx";
import { Webhook } from "./webhook.tsx";

const COUNT_MS = 30_000;

/** How many requests the caller can approve. */
export function useWaiting(): number {
  const isApprover = me().projects.some(manages);
  const load = async () => (isApprover ? (await listRequests(undefined, "pending")).requests : []);
  return dataOf(useLoad(isApprover, load, { ...POLLED, everyMs: COUNT_MS }))?.filter((one) => one.can_approve).length ?? 0;
}

function subjectOf(request: Request): string {
  const { kind, ttl, share, sync } = request;
  if (sync) return `Send all values to ${sync}`;
  if (share) return `${share.remove ? "Stop sharing" : "Share"} ${share.path}`;
  if (kind === "access") return `Access for ${duration(ttl ?? 0)}`;
  return describeChange(request).replace(/^./, (first) => first.toUpperCase());
}

function groupOf({ state, can_approve }: Request): string {
  return can_approve ? "Waiting for you" : state === "pending" || state === "active" ? "Open" : "Earlier";
}

function Group({ title, requests }: { title: string; requests: Request[] }) {
  if (requests.length === 0) return null;
  const subject = (one: Request) => (
    <>
      <a href={requestLink(one.id)}>{subjectOf(one)}</a>
      <small>{one.reason}</small>
    </>
  );
  const asked = (one: Request) => (
    <>
      {one.is_mine ? "you" : one.requester}
      <small>
        <Time at={one.creation_time} />
      </small>
    </>
  );
  return (
    <Card title={title}>
      <Table
        rows={requests}
        keyOf={({ id }) => id}
        textOf={(one) =>
          [
            one.id,
            `${one.project}/${one.environment}`,
            subjectOf(one),
            one.requester,
            one.reason,
            one.state,
            one.emergency ? "emergency" : "",
          ].join(" ")
        }
        columns={[
          ["Request", subject],
          ["Where", (one) => <Where of={one} />],
          ["Asked by", asked],
          ["State", (one) => <StateBadge of={one} />],
        ]}
      />
    </Card>
  );
}

/** Those of one project, or of all. */
export function Requests({ project }: { project?: Project }) {
  const loaded = useLoad(["requests", project?.name], () => listRequests(project?.name), POLLED);
  const offers = (project ? [project] : me().projects)
    .filter((one) => one.role && !manages(one) && !cutOff.value)
    .flatMap((one) =>
      one.environments
        .filter(({ production }) => production)
        .map(({ name }) => (
          <Button
            key={`${one.name}/${name}`}
            icon="clock"
            label={`Ask for access to ${one.name}/${name}`}
            onClick={() => askForAccess(one, name)}
          >
            {one.name}/{name}
          </Button>
        )),
    );
  return (
    <Await of={loaded}>
      {({ requests, truncated }) => (
        <div class="stack requests">
          {offers.length > 0 && (
            <div class="chips">
              <span class="muted">Ask for access to</span>
              {offers}
            </div>
          )}
          {["Waiting for you", "Open", "Earlier"].map((title) => (
            <Group key={title} title={title} requests={requests.filter((one) => groupOf(one) === title)} />
          ))}
          {truncated && <Notice>There are more requests than these {requests.length}.</Notice>}
          {requests.length === 0 && (
            <Card>
              <Empty icon="inbox" title="No requests">
                Members ask to read production for a time, or propose a change to it. Another maintainer decides here.
              </Empty>
            </Card>
          )}
        </div>
      )}
    </Await>
  );
}

export const Inbox = () => (
  <Page title="Requests">
    <Requests />
    <Webhook />
  </Page>
);
