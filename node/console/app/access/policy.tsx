//! The policies, and their editor. While one is typed, the server checks it, and tells who would gain or lose by it.

import { useState } from "preact/hooks";
import { HistoryButton } from "../history/history.tsx";
import { useAction } from "../lib/action.ts";
import { messageOf } from "../lib/advice.ts";
import type { AclPolicy, PolicyDryRun, PrincipalChanges } from "../lib/api-types.ts";
import { call, deletion, list, read } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { harmsOf, hasReason, isHarm, unless } from "../lib/errors.ts";
import type { With } from "../lib/derived.ts";
import { counted } from "../lib/format.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { stores } from "../lib/kv.ts";
import { POLLED, useLoad, useRights, useSettled } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { Await, Badges, Button, Card, CopyButton, Empty, Failure, Menu, Notice, tell, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { Harms } from "../ui/harms.tsx";
import { LineDiff } from "../ui/line-diff.tsx";
import { Page } from "../ui/page.tsx";
import { Table } from "../ui/table.tsx";
import { ExplainBeside } from "./explain.tsx";
import { askForRules, type Reach } from "./grant.ts";
import { folded, Named, PolicyLink } from "./principals.tsx";
import { Source } from "./source.tsx";

/** The version of a new policy is -1, which is what check-and-set takes for it. */
type Stored = With<Partial<AclPolicy>, "policy" | "version">;

const load = (name: string) => read<Stored>(`sys/policies/acl/${name}`).catch(unless({ policy: "", version: -1 }, "missing"));

/** The server's rule, which it would apply only when the policy is saved. */
const isName = (name: string) => /^[ -~]{1,128}$/.test(name) && !/[,"'\\*%?#]| \/|\/ |(^|\/)\.{0,2}(\/|$)/.test(name);

export function PolicyList() {
  const loaded = useLoad("policies", () => list("sys/policies/acl"), POLLED);
  const add = () =>
    prompt("New policy", {
      inputs: { name: { label: "Name" } },
      verb: "Write it",
      submit: (values) => {
        const name = values.name.trim().toLowerCase();
        if (!isName(name))
          throw new Error("Choose a name such as shop-rw: up to 128 ASCII characters, without commas, quotes or wildcards.");
        if (dataOf(loaded)?.includes(name)) throw new Error(`There is a policy ${name} already.`);
        go(link(`access/policies/${name}`));
      },
    });
  return (
    <Card
      title="Policies"
      actions={
        me().may("sys/policies/acl/*", "create", "update") && (
          <Button icon="plus" onClick={add}>
            New policy
          </Button>
        )
      }
    >
      <Await of={loaded}>
        {(names) => <Table rows={names} textOf={(name) => name} columns={[["Name", (name) => <PolicyLink name={name} />]]} />}
      </Await>
    </Card>
  );
}

function Effects({ trial }: { trial: PolicyDryRun }) {
  const rows = folded(trial.principals);
  const none = (
    <Empty icon="people" title={trial.holders === 0 ? "Nobody has this policy" : "Nobody gains or loses"}>
      {trial.holders > 0 &&
        `The policy is attached to ${counted(trial.holders, "user, role, group or token", "users, roles, groups and tokens")}.`}
    </Empty>
  );
  const effect = ({ path, gains, loses, except, conditions_change: isConditional }: PrincipalChanges["changes"][number]) => (
    <div key={path} class="effect">
      <code>{path}</code> <Badges names={gains.map((one) => `gains ${one}`)} tone="good" />{" "}
      <Badges names={loses.map((one) => `loses ${one}`)} tone="bad" />
      {except.length > 0 && <small>except {except.join(", ")}</small>}
      {isConditional && <small>the conditions change</small>}
    </div>
  );
  return (
    <Card
      title={`Who gains or loses${trial.total > trial.principals.length ? `: the first ${trial.principals.length} of ${trial.total}` : ""}`}
    >
      <Table
        rows={rows}
        empty={none}
        columns={[
          ["Who", ({ row, count }) => <Named principal={row} count={count} />],
          ["Change", ({ row }) => row.changes.map(effect)],
        ]}
      />
    </Card>
  );
}

function Conflict({ theirs, text }: { theirs: string; text: string }) {
  return (
    <Notice tone="warn">
      Somebody else has saved the policy meanwhile, so your text is not saved. Merge their changes into it, and save again. This is what
      saving would change in their text:
      <LineDiff before={theirs} after={text} />
      <CopyButton label="Copy their text" text={theirs}>
        Copy their text
      </CopyButton>
    </Notice>
  );
}

function Editor({ name, first }: { name: string; first: Stored }) {
  const [path, dryRun] = [`sys/policies/acl/${name}`, `sys/policies/dry-run/${name}`];
  const may = useRights(path, dryRun);
  const [stored, setStored] = useState(first);
  const [text, setText] = useState(first.policy);
  const [theirs, setTheirs] = useState<string | null>(null);
  const [reach, setReach] = useState<Reach | null>(null);
  const action = useAction("Save");
  useDraft(text !== stored.policy);
  const tried = useSettled(text, 400);
  const mayTry = may(dryRun, "update") && tried.trim() !== "";
  const trial = useLoad([tried, mayTry, stored.version], async () =>
    mayTry ? call<PolicyDryRun>("POST", dryRun, { body: { policy: tried } }) : null,
  );
  const answer = dataOf(trial);
  const findings = hasReason(failureOf(trial), "invalid") ? [messageOf(failureOf(trial))] : (dataOf(trial)?.warnings ?? []);
  const harms = harmsOf(action.error);
  const mayWrite = may(path, "create", "update");
  const save = async () => {
    try {
      // A write resets the settings that it does not name.
      await call("POST", path, {
        body: { policy: text, cas: stored.version, cas_required: stored.cas_required ?? false, expiration: stored.expiration ?? null },
      });
    } catch (error) {
      if (!hasReason(error, "cas_mismatch", "cas_required")) throw error;
    }
    const now = await load(name);
    // One that was deleted meanwhile is written again with the settings that it had.
    setStored(now.version < 0 ? { ...stored, ...now } : now);
    setTheirs(now.policy === text ? null : now.policy);
    if (now.policy === text) tell(`Saved the policy ${name}`);
    void refreshSession().catch(() => null);
  };
  const discard = () =>
    confirmThen(
      `Delete the policy ${name}`,
      "Everybody with this policy loses its permissions immediately. If the trash is enabled, the policy can be restored from there.",
      "Delete",
      deletion(path),
      () => {
        go(link("access/policies"));
        return `Deleted ${name}`;
      },
    );
  const grant = (rules: string, reached: Reach) => {
    setText(text ? `${text.trimEnd()}\n\n${rules}` : rules);
    setReach(reached);
  };
  const actions = (
    <>
      {mayWrite && stores().length > 0 && (
        <Button icon="plus" onClick={() => askForRules(grant)}>
          Grant secrets
        </Button>
      )}
      {mayWrite && (
        <Button kind="primary" busy={action.busy} disabled={text === stored.policy} onClick={() => action.run(save)}>
          Save
        </Button>
      )}
      <Menu
        label="More actions"
        items={[stored.version > 0 && name !== "default" && may(path, "delete") && { name: "Delete…", isDanger: true, run: discard }]}
      />
    </>
  );
  return (
    <>
      <Failure error={isHarm(action.error) ? null : action.error} />
      <Harms of={harms.map((harm) => ({ text: harm }))}>
        <Button kind="danger" onClick={() => action.run(save, harms)}>
          Save anyway
        </Button>
      </Harms>
      {stored.expiration && (
        <Notice>
          This policy expires <Time at={stored.expiration} />, at {new Date(stored.expiration).toLocaleString()}. Saving does not change
          that.
        </Notice>
      )}
      {theirs !== null && <Conflict theirs={theirs} text={text} />}
      {reach && text !== stored.policy && <Notice tone={reach.isUseful ? "plain" : "warn"}>{reach.text}</Notice>}
      <Card title={text === stored.policy ? "Rules" : "Rules, not saved"} actions={actions}>
        <Source text={text} isReadOnly={!mayWrite} change={setText} marked={findings.map((one) => Number(/line (\d+)/i.exec(one)?.[1]))} />
      </Card>
      <div class={failureOf(trial) ? "stack pinned" : "stack"}>
        <Failure error={failureOf(trial)} />
        <Warnings texts={dataOf(trial)?.warnings} />
        {answer && tried === text && findings.length === 0 && <Notice tone="good">No problems found.</Notice>}
      </div>
      <div class="split even">
        {answer && tried === text && <Effects trial={answer.data} />}
        {me().may("sys/policies/explain", "update") && <ExplainBeside />}
      </div>
    </>
  );
}

export function Policy({ name }: { name: string }) {
  return (
    <Page
      title={name}
      actions={<HistoryButton path={`sys/policies/acl/${name}`} name={name} />}
      above={[
        { name: "Access", href: link("access") },
        { name: "Policies", href: link("access/policies") },
      ]}
    >
      <Await of={useLoad(name, () => load(name), { once: true })}>{(first) => <Editor name={name} first={first} />}</Await>
    </Page>
  );
}
