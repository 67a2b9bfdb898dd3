//! The nodes as a live picture: who leads, who follows how closely, and who is sealed or gone.

import type { AutopilotState, ClusterMember, ClusterMembers, HoldResponse, NewJoinToken, Zone } from "../lib/api-types.ts";
import { cutOff, read, write } from "../lib/api.ts";
import { counted, shellWord } from "../lib/format.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { health } from "../lib/live.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { me } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Await, Badge, Button, Card, Copyable, Facts, Menu, Notice, Time, type Tone, Warnings } from "../ui/basics.tsx";
import { confirmThen, DialogForm, prompt, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { Picture } from "./picture.tsx";
import { Traffic } from "./traffic.tsx";

/** `title` is its role, but tells a learner that will vote from a non-voter and a spare. */
type Node = ClusterMember & { title: string; version: string; state: string; tone: Tone };

async function load(): Promise<{ nodes: Node[]; zones: Zone[]; tolerance: number | undefined }> {
  const mayAsk = !cutOff.value && me().may("sys/storage/raft/autopilot/state", "read");
  const [{ members, zones }, progress] = await Promise.all([
    read<ClusterMembers>("sys/cluster/members"),
    mayAsk ? read<AutopilotState>("sys/storage/raft/autopilot/state").catch(() => null) : null,
  ]);
  const nodes = members.map((member): Node => {
    const server = progress?.servers[member.id];
    const [state, tone] = stateOf(member);
    const { role, suffrage } = member;
    const title = role === "learner" && suffrage !== "voter" ? suffrage : role;
    return Object.assign({ title, version: server?.version ?? "", state, tone }, member);
  });
  nodes.sort((one, other) => one.id.localeCompare(other.id, "en", { numeric: true }));
  return { nodes, zones, tolerance: progress?.failure_tolerance };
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
          <Copyable name="command" text={`conclave join --addr ${shellWord(made.api_addr ?? location.origin)} --token ${made.token}`} />
        </>
      );
    },
  });
}

const useNodes = () => useLoad("nodes", load, { everyMs: 2000 });

/** What the cluster is left with. It stays current, since a node may die while the dialog is open. The server decides. */
function Remaining({ id, initial }: { id: string; initial: Node[] }) {
  const nodes = dataOf(useNodes())?.nodes ?? initial;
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
      () => write("sys/step-down"),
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
  const data = dataOf(useLoad("hold", () => read<HoldResponse>("sys/hold"), POLLED));
  return data?.held ? (
    <Notice tone="warn">
      This cluster is held: revocations, rotations and backups wait until somebody runs <code>conclave operator activate</code>.
    </Notice>
  ) : null;
}

export function Nodes() {
  const loaded = useNodes();
  const { status, node: here } = useStore(health);
  const { may } = me();
  return (
    <>
      {may("sys/hold", "read") && <Hold />}
      <Await of={loaded}>
        {({ nodes, zones, tolerance }) => (
          <>
            {!!failureOf(loaded) && <Notice tone="warn">This is the last known state of the cluster.</Notice>}
            <Warnings texts={nodes.flatMap(({ id, warnings }) => warnings.map(({ message }) => `The node ${id} has a ${message}.`))} />
            <Card
              title={`${nodes.filter((node) => node.tone === "good").length} of ${counted(nodes.length, "node")} serving`}
              actions={
                !cutOff.value &&
                may("sys/cluster/join-token", "sudo") && (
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
                    ["Leader", nodes.find((node) => node.role === "leader")?.id ?? "none"],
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
                    zones.length > 0 && ["Zones", <ZoneLoss key="zones" zones={zones} />],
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
                        <small>
                          {node.dead_since ? <Time at={node.dead_since} /> : node.reasons.map(({ message }) => message).join("; ")}
                        </small>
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
        )}
      </Await>
      {may("sys/metrics", "read") && (
        <>
          <h2>Now at {here}</h2>
          <Traffic />
        </>
      )}
    </>
  );
}
