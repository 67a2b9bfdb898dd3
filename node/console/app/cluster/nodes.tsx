//! The nodes as a live picture: who leads, who follows how closely, and who is sealed or gone.

import { messageOf } from "../lib/advice.ts";
import type { AutopilotState, ClusterMember, ClusterMembers, HoldResponse, NewJoinToken, Zone } from "../lib/api-types.ts";
import { call, cutOff, posting, read, write } from "../lib/api.ts";
import { counted, shellWord } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { health } from "../lib/live.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { me } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Await, Badge, Button, Card, Copyable, Facts, Menu, Notice, Time, type Tone, Warnings } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { DialogForm, prompt, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { Picture } from "./picture.tsx";
import { Traffic } from "./traffic.tsx";

/** `title` is its role, but tells a learner that will vote from a non-voter and a spare. */
type Node = ClusterMember & { title: string; version: string; state: string; tone: Tone };

/** `isConfirmed`: a majority has confirmed the answer. Otherwise it says only whom the answering node reaches. */
type Overview = { nodes: Node[]; zones: Zone[]; tolerance: number | undefined; isConfirmed: boolean };

/** Only the leader knows the autopilot's state, and the list of members must not wait for an election. */
const AUTOPILOT_TIMEOUT_MS = 2500;

async function load(): Promise<Overview> {
  const mayAsk = !cutOff.value && me().may("sys/storage/raft/autopilot/state", "read");
  const signal = AbortSignal.timeout(AUTOPILOT_TIMEOUT_MS);
  const [answer, autopilot] = await Promise.all([
    call<ClusterMembers>("GET", "sys/cluster/members"),
    mayAsk ? call<AutopilotState>("GET", "sys/storage/raft/autopilot/state", { signal }).catch(() => null) : null,
  ]);
  const isConfirmed = !answer.isStale;
  const nodes = answer.data.members.map((member): Node => {
    const [state, tone] = isConfirmed ? stateOf(member) : stateWithoutMajority(member);
    const { role, suffrage } = member;
    const title = role === "learner" && suffrage !== "voter" ? suffrage : role;
    return Object.assign({ title, version: autopilot?.data.servers[member.id]?.version ?? "", state, tone }, member);
  });
  nodes.sort((one, other) => one.id.localeCompare(other.id, "en", { numeric: true }));
  return { nodes, zones: answer.data.zones, tolerance: isConfirmed ? autopilot?.data.failure_tolerance : undefined, isConfirmed };
}

/** A node that is cut off cannot tell a dead peer from one that serves beyond a broken link. */
function stateWithoutMajority({ id, status }: ClusterMember): [string, Tone] {
  if (id === health.value.node) return ["cut off", "bad"];
  return status === "alive" ? ["unknown", "plain"] : ["no reply", "bad"];
}

const withoutLeadership = (node: Node): Node => (node.role === "leader" ? { ...node, role: "voter", title: "voter" } : node);

/** What remains true of an overview that could not be loaded again: the members, and nothing about their health. */
function withoutHealth({ nodes, zones }: Overview): Overview {
  const unknown = { state: "unknown", tone: "plain", lag_entries: null, dead_since: null } as const;
  return { nodes: nodes.map((node) => ({ ...node, ...unknown, reasons: [] })), zones, tolerance: undefined, isConfirmed: false };
}

function stateOf({ status, sealed, serving, warnings }: ClusterMember): [string, Tone] {
  if (status !== "alive") return [status, "bad"];
  if (warnings.some(({ code }) => code === "hung_disk")) return ["hung disk", "bad"];
  if (sealed) return ["sealed", "warn"];
  return serving ? ["serving", "good"] : ["not serving", "warn"];
}

function lagOf({ lag_entries: entries, lag_ms: ms }: ClusterMember): string {
  if (entries === 0) return "none";
  return entries ? `${counted(entries, "entry", "entries")}, ${Math.floor((ms ?? 0) / 1000)} s` : "–";
}

function ZoneLoss({ zones }: { zones: Zone[] }) {
  const needed = zones.filter((zone) => !zone.survives_loss).map((zone) => zone.name);
  return needed.length > 0 ? <Badge tone="warn">stops without {needed.join(" or ")}</Badge> : <>any one zone may fail</>;
}

function addNode(): void {
  prompt("Add a node", {
    text: "A join token admits one node. The other nodes unseal the new node. It becomes a voter once it has caught up, unless you add it as a non-voter.",
    verb: "Create a join token",
    submit: async () => {
      const made = await write<NewJoinToken>("sys/cluster/join-token");
      return (
        <>
          <p>
            Start <code>conclave server</code> on the new machine, and run this there. The token expires <Time at={made.expire_time} />.
          </p>
          <Copyable
            once
            name="command"
            text={`conclave join --addr ${shellWord(made.api_addr ?? location.origin)} --token ${made.token}`}
          />
        </>
      );
    },
  });
}

const useNodes = () => useLoad("nodes", load, { everyMs: 2000 });

/** What the cluster is left with. It stays current, since a node may die while the dialog is open. The server decides. */
function Remaining({ id, initial }: { id: string; initial: Node[] }) {
  const loaded = useNodes();
  if (loaded.state !== "loading" && (loaded.state !== "known" || !loaded.data.isConfirmed))
    return <Notice tone="warn">What the cluster would be left with is not known, because its state cannot be confirmed.</Notice>;
  const nodes = dataOf(loaded)?.nodes ?? initial;
  const voters = nodes.filter((node) => node.id !== id && node.role !== "learner");
  const down = voters.filter((node) => node.tone === "bad").map((node) => node.id);
  const working = voters.length - down.length;
  const spare = working - Math.floor(voters.length / 2) - 1;
  const outcome =
    spare < 0
      ? "That is not a quorum, so the removal will be refused."
      : spare === 0
        ? "One more failure would stop the cluster."
        : `The cluster would survive the loss of ${counted(spare, "node")}.`;
  return (
    <Notice tone={spare < 0 ? "bad" : spare === 0 ? "warn" : "plain"}>
      Without {id}, {working} of {counted(voters.length, "voter")} would work. {outcome}{" "}
      {down.length > 0 && `Repair or remove ${down.join(" and ")} first.`}
    </Notice>
  );
}

function Actions({ node: { id, role }, nodes }: { node: Node; nodes: Node[] }) {
  const stepDown = () =>
    confirmThen(
      `Have ${id} step down`,
      "Another node becomes the leader. Requests wait for a moment.",
      "Step down",
      posting("sys/step-down"),
      `${id} has stepped down`,
    );
  const removeNode = () =>
    show(
      `Remove ${id}`,
      <DialogForm
        verb="Remove"
        isDanger
        submit={() => write("sys/storage/raft/remove-peer", { server_id: id }).then(() => `Removed ${id}`)}
      >
        <p>The node leaves the cluster, and needs a new join token to come back.</p>
        <Remaining id={id} initial={nodes} />
      </DialogForm>,
    );
  return (
    <Menu
      label={`Actions for ${id}`}
      items={
        nodes.length === 1 || cutOff.value
          ? []
          : [
              role === "leader" && me().may("sys/step-down", "sudo") && { name: "Step down…", run: stepDown },
              me().may("sys/storage/raft/remove-peer", "sudo") && { name: "Remove…", isDanger: true, run: removeNode },
            ]
      }
    />
  );
}

function Hold() {
  const loaded = useLoad("hold", () => read<HoldResponse>("sys/hold"), POLLED);
  if (loaded.state === "failed") return <Notice>Whether this cluster is held is not known. {messageOf(loaded.error)}</Notice>;
  return dataOf(loaded)?.held ? (
    <Notice tone="warn">
      This cluster is held: revocations, rotations and backups wait until somebody runs <code>conclave operator activate</code>.
    </Notice>
  ) : null;
}

function Members({ of, isCurrent }: { of: Overview; isCurrent: boolean }) {
  const { nodes: listed, zones, tolerance, isConfirmed } = isCurrent ? of : withoutHealth(of);
  const nodes = isConfirmed ? listed : listed.map(withoutLeadership);
  const { status, node: here } = health.value;
  const all = counted(nodes.length, "node");
  const unconfirmed = isCurrent ? `${here} reaches no majority of the ${all}` : `The state of the ${all} is unknown`;
  return (
    <>
      <Warnings texts={nodes.flatMap(({ id, warnings }) => warnings.map(({ message }) => `The node ${id} has a ${message}.`))} />
      <Card
        title={isConfirmed ? `${nodes.filter((node) => node.tone === "good").length} of ${all} serving` : unconfirmed}
        actions={
          isConfirmed &&
          me().may("sys/cluster/join-token", "sudo") && (
            <Button icon="plus" onClick={addNode}>
              Add a node
            </Button>
          )
        }
      >
        <div class="overview">
          <Picture nodes={nodes} />
          <Facts
            of={[
              ["Leader", isConfirmed ? (nodes.find((node) => node.role === "leader")?.id ?? "none") : "unknown"],
              tolerance !== undefined && [
                "Survives the loss of",
                tolerance > 0 ? (
                  counted(tolerance, "node")
                ) : (
                  <Badge key="none" tone="warn">
                    no node
                  </Badge>
                ),
              ],
              isConfirmed && zones.length > 0 && ["Zones", <ZoneLoss key="zones" zones={zones} />],
              status && [
                "Seal",
                `${status.type === "shamir" ? "Key" : `${status.type}; recovery`} shares: ${status.t} of ${status.n} needed`,
              ],
              !!status?.cluster_name && ["Cluster", status.cluster_name],
            ]}
          />
        </div>
        <Table
          rows={nodes}
          keyOf={(node) => node.id}
          columns={[
            [
              "Node",
              (node) => (
                <>
                  <strong>{node.id}</strong> {node.id === here && <Badge>serves this page</Badge>}
                  <small class="address">{node.api_addr}</small>
                </>
              ),
            ],
            zones.length > 0 && ["Zone", (node) => node.zone || "–"],
            [
              "Role",
              (node) => (
                <>
                  {node.title} {node.pending && <Badge tone="warn">{node.pending} pending</Badge>}
                </>
              ),
            ],
            [
              "State",
              (node) => (
                <>
                  <Badge tone={node.tone}>{node.state}</Badge>
                  <small>{node.dead_since ? <Time at={node.dead_since} /> : node.reasons.map(({ message }) => message).join("; ")}</small>
                </>
              ),
            ],
            ["Lag", lagOf],
            ["Release", (node) => node.version || "–"],
            [ACTIONS, (node) => <Actions node={node} nodes={nodes} />],
          ]}
        />
      </Card>
    </>
  );
}

export function Nodes() {
  const loaded = useNodes();
  const { answers, node: here } = useStore(health);
  const isCutOff = useStore(cutOff);
  const { may } = me();
  // The check of the node's health may notice an outage before the next load does.
  const isCurrent = (overview: Overview) => loaded.state === "known" && answers && !(isCutOff && overview.isConfirmed);
  return (
    <>
      {may("sys/hold", "read") && <Hold />}
      <Await of={loaded}>{(overview) => <Members of={overview} isCurrent={isCurrent(overview)} />}</Await>
      {may("sys/metrics", "read") && (
        <>
          <h2>Now at {here}</h2>
          <Traffic />
        </>
      )}
    </>
  );
}
