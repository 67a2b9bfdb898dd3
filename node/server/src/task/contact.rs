//! Asks the other members for their status every second. Logs when one stops answering, when this node has
//! lost its leader, and when either is back: one line each, however long it lasts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::cluster::contacts::SILENCE_MAX;
use crate::cluster::pace::tick;
use crate::doctor::health::{self, Problem};
use crate::node::Node;
use crate::raft::Member;

/// Pause between rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut log = ContactLog::default();
    let began = Instant::now();
    loop {
        cluster.contacts.set_own_reasons(health::problems(&node).iter().map(Problem::to_reason).collect());
        probe_members(&cluster).await;
        node.jobs.review(cluster.leader() == Some(cluster.node_id), all_serve(&cluster));
        // Log nothing right after the start, when the first contact or proof of leadership may still be on
        // its way.
        if began.elapsed() > SILENCE_MAX && !cluster.fence.is_fenced() {
            log.update(&cluster);
        }
        tick(&cluster, PAUSE).await;
    }
}

/// Whether this node and all other members serve, as of the last round.
fn all_serve(cluster: &Cluster) -> bool {
    let serves = |member: &Member| {
        let contact = cluster.contacts.get(member.node_id);
        contact.is_some_and(|contact| contact.is_reached() && contact.reasons.is_empty())
    };
    cluster.own_reasons().is_empty()
        && cluster.members().iter().filter(|member| member.node_id != cluster.node_id).all(serves)
}

async fn probe_members(cluster: &Cluster) {
    let members = cluster.members().into_iter().map(|member| member.node_id);
    let others: Vec<u64> = members.filter(|node_id| *node_id != cluster.node_id).collect();
    cluster.contacts.keep(&others);

    let round = Instant::now();
    let deadline = round + TIMEOUT;
    // Probe concurrently, so that a member that hangs does not make the others look dead.
    futures::future::join_all(others.iter().map(|node_id| cluster.probe_member(*node_id, deadline))).await;
    cluster.measure_lags(round, &others);
}

/// What was last logged, so that only changes are logged.
#[derive(Default)]
struct ContactLog {
    /// Names of members that are silent, by id.
    silent: BTreeMap<u64, String>,
    cut_off_since: Option<Instant>,
    /// Whether the node was cut off in the last round. That is logged one round later, when the reason is
    /// clearer.
    was_cut_off: bool,
}

impl ContactLog {
    fn update(&mut self, cluster: &Cluster) {
        self.update_members(cluster);

        // A new node can confirm no leader until it has its snapshot, which may take minutes.
        let awaits_state = cluster.reader.applied_index() == 0 && cluster.leader().is_some();
        let is_catching_up = awaits_state || cluster.behind.get();
        let problem = if is_catching_up { None } else { health::without_leader(cluster) };
        let was_cut_off = std::mem::replace(&mut self.was_cut_off, problem.is_some());

        match (problem, self.cut_off_since) {
            (Some(problem), None) if was_cut_off => {
                self.cut_off_since = Some(Instant::now());
                let (reached, silent) = reached_and_silent_names(cluster);
                let what = match problem {
                    Problem::NoMajority { .. } => "the majority is lost",
                    _ => "there is no leader, though enough nodes can be reached",
                };
                tracing::error!(
                    reached,
                    silent,
                    "{what}: this node serves no request that needs the newest state"
                );
            }
            (None, Some(since)) => {
                self.cut_off_since = None;
                let leader = cluster.leader().and_then(|leader| cluster.node(leader));
                let leader = leader.map(|node| node.name).unwrap_or_default();
                let (reached, silent) = reached_and_silent_names(cluster);
                let after_s = since.elapsed().as_secs();
                tracing::info!(
                    leader,
                    reached,
                    silent,
                    after_s,
                    "the majority is back: this node serves again"
                );
            }
            _ => {}
        }
    }

    fn update_members(&mut self, cluster: &Cluster) {
        let members = cluster.members();
        // A removed member is not missed.
        self.silent.retain(|node_id, _| members.iter().any(|member| member.node_id == *node_id));

        for member in members.into_iter().filter(|member| member.node_id != cluster.node_id) {
            let node_id = member.node_id;
            let name = member.node.name;
            if cluster.contacts.is_reached(node_id) {
                if self.silent.remove(&node_id).is_some() {
                    tracing::info!(member = name, "a member answers again");
                }
            } else if let Entry::Vacant(silent) = self.silent.entry(node_id) {
                tracing::warn!(member = name, "a member does not answer any more");
                silent.insert(name);
            }
        }
    }
}

/// Returns the names of the members that this node reaches, itself included, and the names of the others.
fn reached_and_silent_names(cluster: &Cluster) -> (String, String) {
    let reaches = |node_id: u64| node_id == cluster.node_id || cluster.contacts.is_reached(node_id);
    let (reached, silent): (Vec<_>, Vec<_>) =
        cluster.members().into_iter().partition(|member| reaches(member.node_id));
    let list = |members: Vec<Member>| {
        members.into_iter().map(|member| member.node.name).collect::<Vec<_>>().join(", ")
    };
    (list(reached), list(silent))
}
