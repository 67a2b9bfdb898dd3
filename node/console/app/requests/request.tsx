//! The page of one request: what is asked, the decision, and what has come of it.

import { useState } from "preact/hooks";
import { useAction } from "../lib/action.ts";
import { messageOf } from "../lib/advice.ts";
import { posting, read, write } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { harmsOf, isHarm } from "../lib/errors.ts";
import { duration } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { secretLink } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { useLoad } from "../lib/load.ts";
import { projectLink } from "../lib/projects.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import {
  Await,
  Badge,
  Button,
  Card,
  CopyButton,
  Empty,
  Facts,
  Failure,
  Notice,
  PRIVATE,
  tell,
  Time,
  type Tone,
  Warnings,
} from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { Harms } from "../ui/harms.tsx";
import { Page } from "../ui/page.tsx";
import { type Plan, planWrite } from "../ui/reviewed.tsx";
import { Table } from "../ui/table.tsx";
import { describeChange, type Request, requestLink, requestPath, type State } from "./api.ts";
import { Proposal } from "./proposal.tsx";

type Of = { of: Request };

const REFRESH_MS = 5000;
const TONES: Partial<Record<State, Tone>> = { pending: "warn", active: "accent", applied: "good", refused: "bad" };

export const StateBadge = ({ of }: Of) => (
  <span class="badges">
    <Badge tone={TONES[of.state] ?? "plain"}>{of.state}</Badge>
    {of.emergency && <Badge tone="bad">emergency</Badge>}
  </span>
);

const environmentIn = (of: Request) =>
  me()
    .projects.find(({ name }) => name === of.project)
    ?.environments.find(({ name }) => name === of.environment);

export function Where({ of }: Of) {
  const environment = environmentIn(of);
  return (
    <>
      <a href={projectLink(of.project)}>{of.project}</a> {environment ? <EnvironmentBadge of={environment} /> : of.environment}
    </>
  );
}

const isStale = ({ state, changes = [] }: Request) => state === "pending" && changes.some((one) => one.stale);

/** What happens next, and who can make it happen. */
function Standing({ of }: Of) {
  if (of.state === "active")
    return (
      <Notice tone="accent">
        {of.is_mine ? "You" : of.requester} can read{" "}
        <a href={projectLink(of.project)}>
          {of.project}/{of.environment}
        </a>{" "}
        now. The access ends <Time at={of.end_time} />.
      </Notice>
    );
  if (of.state === "expired") return <Notice>This request expired without a decision. Ask again if you still need it.</Notice>;
  if (isStale(of)) {
    const conflicts = of.changes?.flatMap((one) => (one.stale ? (one.conflicts ?? one.path) : [])) ?? [];
    return (
      <Notice tone="warn">
        {conflicts.join(", ")} changed after this request was made, so it cannot be approved.{" "}
        {of.is_mine
          ? "If you still need the change, propose it again. Then cancel this request."
          : `Ask ${of.requester} to propose the change again.`}
      </Notice>
    );
  }
  if (of.state !== "pending" || of.can_approve) return null;
  return (
    <Notice tone={of.approvers?.length ? "plain" : "warn"}>
      {of.approvers?.length
        ? `This waits for ${new Intl.ListFormat("en", { type: "disjunction" }).format(of.approvers)}.`
        : "No maintainer of this project can approve this. Send its link to an administrator."}{" "}
      {!of.is_mine && of.cannot_approve && `${messageOf(of.cannot_approve)}.`}
    </Notice>
  );
}

function Decision({ of }: Of) {
  const [comment, setComment] = useState("");
  const action = useAction("Decide");
  useDraft(comment !== "" && of.state === "pending");
  const mayApprove = of.state === "pending" && of.can_approve && !isStale(of);
  const tryApproval = async () => (mayApprove ? planWrite(posting(`${requestPath(of.id)}/approve`)) : {});
  const plan: Plan | undefined = dataOf(useLoad([of.id, mayApprove], tryApproval, { once: true }));
  // A refusal is newer than the dry run.
  const harms = isHarm(action.error) ? harmsOf(action.error) : (plan?.harms?.map(({ text }) => text) ?? []);
  const decide = (verb: string, accepted?: string[]) => () =>
    action.run(async () => {
      // Also after a failure: somebody else may have been faster.
      const { state } = await write<Request>(`${requestPath(of.id)}/${verb}`, { comment }).finally(() => changed.set(null));
      setComment("");
      tell(`The request is ${state}`);
    }, accepted);
  const decides = of.state === "pending" && of.can_refuse && !of.is_mine;
  return (
    <>
      <Failure error={isHarm(action.error) ? null : action.error} />
      <Warnings texts={plan?.warnings} />
      <Harms of={harms.map((text) => ({ text }))} />
      {decides && (
        <div class="decision">
          <input
            {...PRIVATE}
            aria-label="Comment"
            placeholder="Comment (optional)"
            value={comment}
            onInput={(event) => setComment(event.currentTarget.value)}
          />
          <Button busy={action.busy} onClick={decide("refuse")}>
            Refuse
          </Button>
          {mayApprove && (
            <Button kind="primary" icon="check" busy={action.busy} disabled={harms.length > 0} onClick={decide("approve")}>
              {of.kind === "change" ? "Approve and write" : "Approve"}
            </Button>
          )}
          {mayApprove && harms.length > 0 && (
            <Button kind="danger" onClick={decide("approve", harms)}>
              Approve despite the harm
            </Button>
          )}
        </div>
      )}
      {!decides && of.can_cancel && (
        <div class="actions">
          <Button onClick={decide("cancel")}>{of.state === "active" ? "Revoke the access now" : "Cancel the request"}</Button>
        </div>
      )}
    </>
  );
}

function Reads({ of: { reads, state } }: Of) {
  if (!reads) return <Notice tone="warn">The list of reads is not available. Look in the audit log.</Notice>;
  return (
    <Card title="What was read">
      <Table
        rows={reads}
        textOf={({ path }) => path}
        empty={<Empty icon="hide" title={state === "active" ? "Nothing so far" : "Nothing"} />}
        columns={[
          ["Secret", ({ path, version }) => <a href={secretLink(path, { version: version || null })}>{path}</a>],
          ["Keys", ({ keys }) => keys?.join(", ") ?? "all"],
          ["Version", ({ version }) => version || "–"],
          ["First read", ({ time }) => new Date(time).toLocaleString()],
          ["Copied to", ({ copied_to: copies }) => copies?.join(", ") ?? "–"],
        ]}
      />
    </Card>
  );
}

function Course({ of }: Of) {
  const step = (at: string | null, by: string | null) => (
    <>
      <Time at={at} />
      {by && ` by ${by}`}
    </>
  );
  const shared = (of.kind === "access" && ["pending", "active"].includes(of.state) && environmentIn(of)?.shared) || [];
  const decided = of.state === "refused" ? "Refused" : of.state === "cancelled" ? "Cancelled" : "Approved";
  return (
    <Card>
      <Facts
        of={[
          ["Where", <Where key="where" of={of} />],
          shared.length > 0 && ["Includes these shares", <pre key="shared">{shared.join("\n")}</pre>],
          ["Asked", step(of.creation_time, of.requester)],
          of.state === "pending" && ["Expires if nobody decides", step(of.expire_time, null)],
          !!of.decision_time && !of.emergency && [decided, step(of.decision_time, of.decided_by)],
          !!of.comment && ["Comment", of.comment],
          !!of.end_time && [of.state === "active" ? "Ends" : "Ended", step(of.end_time, of.ended_by)],
          ["ID", <code key="id">{of.id}</code>],
        ]}
      />
    </Card>
  );
}

function wishOf(of: Request): string {
  if (of.kind === "access") return `to read all secrets of ${of.environment} for ${duration(of.ttl ?? 0)}`;
  if (of.share) return `to ${of.share.remove ? "stop sharing" : "share"} ${of.share.path} with ${of.environment}`;
  if (of.sync) return `to send all values of ${of.environment} to ${of.sync}, now and after each change`;
  return `for the ${describeChange(of)}`;
}

function Details({ of }: Of) {
  return (
    <>
      {of.emergency && <Notice tone="warn">This was an emergency: it took effect without an approval, and raised an alert.</Notice>}
      <Standing of={of} />
      <div class="split">
        <div class="stack">
          <div class="card padded">
            <strong>{of.requester}</strong> {of.state === "pending" ? "asks" : "asked"} {wishOf(of)}:
            <blockquote class="reason">{of.reason}</blockquote>
          </div>
          {of.share?.warning && <Notice tone="warn">{of.share.warning}.</Notice>}
          {of.kind === "change" && !of.share && !of.sync && <Proposal key={of.state} of={of} />}
          {(of.state === "active" || of.state === "ended") && <Reads of={of} />}
          <Decision key={`decision when ${of.state}`} of={of} />
        </div>
        <Course of={of} />
      </div>
    </>
  );
}

export function RequestPage({ id }: { id: string }) {
  const loaded = useLoad(id, () => read<Request>(requestPath(id)), { everyMs: REFRESH_MS });
  const found = dataOf(loaded);
  const beside = found && (
    <>
      <StateBadge of={found} />
      <CopyButton label="Copy the link to this request" text={location.origin + requestLink(id)} />
    </>
  );
  return (
    <Page
      title={found ? `${found.kind === "access" ? "Access to" : "Change in"} ${found.project}/${found.environment}` : "Request"}
      above={[{ name: "Requests", href: link("requests") }]}
      beside={beside}
    >
      <Await of={loaded}>{(request) => <Details of={request} />}</Await>
    </Page>
  );
}
