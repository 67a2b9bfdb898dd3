//! Looks at the nodes that `retry_join` lists, and joins their cluster, founds one, or says what this node waits for.

mod founding;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::certificates::{ClusterId, PeerIdentity};
use crate::membership::Findings;
use crate::membership::config::Target;
use crate::membership::routes::handshake::{Peer, enabled_seals, greet};
use crate::membership::routes::init::FIRST_NODE_ID;
use crate::membership::routes::seal_join::{apply, await_shares, bound_by};
use crate::membership::vote::Vote;
use crate::node::Node;
use crate::raft::PeerBook;

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(300);
/// The pause once a node has waited for the same thing for [`PATIENCE`]. It is longer because each round
/// makes new TLS connections.
const SLOW_PAUSE: Duration = Duration::from_millis(1500);
const PATIENCE: Duration = Duration::from_secs(10);
/// The longest pause after refused applications. The pause grows because each application leaves audit
/// records.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often a member looks for nodes of another cluster.
const WATCH_PERIOD: Duration = Duration::from_secs(10);

const REMOVED: &str =
    "it was removed while it ran, so it does not ask to be admitted again before it is restarted";

struct Rounds {
    node: Arc<Node>,
    next_watch: Instant,
    /// How many applications to join were refused in a row.
    refusals: u32,
    has_forgotten_vote: bool,
}

pub async fn run(node: Arc<Node>) {
    let mut rounds = Rounds { node, next_watch: Instant::now(), refusals: 0, has_forgotten_vote: false };
    let mut last_news = Instant::now();
    loop {
        let waiting = rounds.round().await.err();
        let last = std::mem::replace(&mut rounds.node.formation.findings.lock().waiting, waiting.clone());
        if let Some(reason) = waiting.filter(|reason| Some(reason) != last.as_ref()) {
            tracing::warn!(reason, "this node is waiting");
            last_news = Instant::now();
        }

        let pause = if last_news.elapsed() < PATIENCE { PAUSE } else { SLOW_PAUSE };
        sleep((PAUSE * rounds.refusals).clamp(pause, REFUSED_PAUSE_MAX)).await;
    }
}

impl Rounds {
    /// Runs one round. The error says what the node waits for.
    async fn round(&mut self) -> Result<(), String> {
        let node = Arc::clone(&self.node);
        let formation = &node.config.formation;
        let own = node.tls.peer().ok();
        let mut targets = formation.listed.clone();

        let Some(own) = own else {
            targets.extend(node.formation.retried.lock().clone());
            if targets.is_empty() && !formation.founds {
                return Ok(());
            }
            node.clear_cluster_port();
            let peers = survey(&node, &targets, None).await;
            return self.round_of_empty_node(&peers).await;
        };

        if !self.has_forgotten_vote && founding::finish(&node, own).await? {
            Vote::forget(&node.config.data_dir)?;
            self.has_forgotten_vote = true;
        }

        let must_join = node.must_join_anew.load(Ordering::Relaxed);
        if must_join && targets.is_empty() {
            targets = last_known_members(&node, own)?;
        }
        if targets.is_empty() || node.is_duplicate() {
            return Ok(());
        }

        let cluster = node.cluster();
        if cluster.as_ref().is_some_and(|cluster| cluster.parting_reason().is_some()) {
            // The node rejoins with its certificate instead.
            return Ok(());
        }
        let is_fenced = cluster.as_ref().is_some_and(|cluster| cluster.fence.is_fenced());
        if cluster.is_some_and(|cluster| cluster.read_index.age().is_some()) {
            // A leader has confirmed this node as a member since it started.
            if is_fenced {
                return Err(REMOVED.to_owned());
            }
            if self.next_watch <= Instant::now() {
                survey(&node, &targets, Some(own.cluster_id)).await;
                self.next_watch = Instant::now() + WATCH_PERIOD;
            }
            node.formation.pending.lock().take();
            return Ok(());
        }

        let mut peers = survey(&node, &targets, Some(own.cluster_id)).await;
        // Ignore the members of an earlier epoch, such as an old site that is not fenced yet. They must not
        // decide whether this node is still a member.
        let began_ms = node.epoch_began_ms().map_err(|error| error.to_string())?;
        peers.retain(|peer| {
            !peer.state.as_ref().is_ok_and(|state| state.members.is_some() && state.epoch_began_ms < began_ms)
        });

        let has_expired = node.tls.identity().validity().is_ok_and(|(_, until)| until < SystemTime::now());
        let mut states = peers.iter().filter_map(|peer| peer.state.as_ref().ok());
        let is_left_out = states.any(|state| {
            state.cluster_id == Some(own.cluster_id)
                && state.members.as_ref().is_some_and(|members| !members.contains(&own.node_id))
        });
        // A leader may have confirmed this node, and then removed it, while the others were asked.
        let was_confirmed = node.cluster().is_some_and(|cluster| cluster.read_index.age().is_some());
        if !was_confirmed && (must_join || is_fenced || has_expired || is_left_out) {
            return self.join(&peers, own.cluster_id, Some(own)).await;
        }

        if own.node_id != FIRST_NODE_ID && node.cluster().is_some_and(|cluster| cluster.members().is_empty())
        {
            return Err(format!("for the leader to reach it at {}", node.address().cluster_addr));
        }
        Ok(())
    }

    async fn round_of_empty_node(&mut self, peers: &[Peer]) -> Result<(), String> {
        let node = Arc::clone(&self.node);
        let vote = Vote::load(&node.config.data_dir)?;
        let has_seal = enabled_seals(&node).next().is_some();

        // Without a seal, go by the cluster that a peer claims. The key shares will prove the claim later.
        let cluster_of = |peer: &Peer| match has_seal {
            true => peer.state.as_ref().ok()?.cluster_id,
            false => peer.challenge.as_ref()?.cluster_id,
        };
        let clusters: BTreeSet<_> = peers.iter().filter_map(cluster_of).collect();

        match (clusters.first(), &vote) {
            (Some(_), Some(vote)) if clusters.contains(&vote.cluster_id) => {
                self.join(peers, vote.cluster_id, None).await
            }
            (Some(_), Some(vote)) => Err(format!("{}; {}", describe(&node, peers), bound_by(vote))),
            (Some(cluster_id), None) if clusters.len() == 1 => self.join(peers, *cluster_id, None).await,
            (Some(_), None) => {
                Err(format!("the listed nodes belong to several clusters: {}", describe(&node, peers)))
            }
            (None, _) if !node.config.formation.founds => Err(format!(
                "for 'operator init' at one node, or a member to join: {}",
                describe(&node, peers)
            )),
            (None, _) if !has_seal => {
                Err("founding needs an automatic seal: configure one, or run 'operator init'".to_owned())
            }
            (None, _) => founding::found(&node, peers, vote).await,
        }
    }

    async fn join(
        &mut self,
        peers: &[Peer],
        cluster_id: ClusterId,
        former: Option<PeerIdentity>,
    ) -> Result<(), String> {
        let node = &self.node;
        let mut others = peers.iter().filter(|peer| !is_this_node(node, peer));
        if !joins_by_seal(node, peers) {
            let awaits = others.any(|peer| {
                let challenge = peer.challenge.as_ref().filter(|found| found.cluster_id == Some(cluster_id));
                challenge.is_some_and(|challenge| await_shares(node, &peer.target, challenge, former))
            });
            return Err(match awaits {
                true => format!(
                    "for key shares, to join cluster {cluster_id}: run 'operator unseal' at this node"
                ),
                false => format!("for an unsealed member of cluster {cluster_id}: {}", describe(node, peers)),
            });
        }

        let has_majority = |peer: &&Peer| {
            peer.state
                .as_ref()
                .is_ok_and(|state| state.cluster_id == Some(cluster_id) && state.members.is_some())
        };
        let members: Vec<_> = others.filter(has_majority).collect();
        if members.is_empty() {
            return Err(format!(
                "cluster {cluster_id} has no majority that could admit this node. Start its other nodes; \
                 if their data is lost, run 'conclave operator site promote' at a second site, or else \
                 'conclave operator recover' at a node that still has its data. {}",
                describe(node, peers)
            ));
        }

        // Ask the members in turn, because one may be sealed or have an older list.
        let member = &members[self.refusals as usize % members.len()].target;
        let applied = apply(node, member, cluster_id, former, None).await;
        self.refusals = if applied.is_ok() { 0 } else { self.refusals.saturating_add(1) };
        applied.map(drop).map_err(|reason| format!("to be admitted by {}: {reason}", member.url()))
    }
}

fn last_known_members(node: &Node, own: PeerIdentity) -> Result<Vec<Target>, String> {
    let mut members = PeerBook::members_at(&node.config.data_dir).map_err(|error| error.to_string())?;
    members.remove(&own.node_id);
    let urls =
        members.values().map(|member| &member.api_addr).chain(node.config.join.iter().map(|join| &join.addr));
    Ok(urls.filter_map(|url| Target::at(url).ok()).collect())
}

/// Greets all `targets`, and records the findings that other parts of the node need. `own` is this node's
/// cluster, if it has one.
async fn survey(node: &Node, targets: &[Target], own: Option<ClusterId>) -> Vec<Peer> {
    let greetings = targets.iter().map(|target| async move {
        let peer = greet(node, target, None).await;
        // Note the entry at once instead of after the slowest target, because an operator may initialize this
        // node meanwhile.
        if node.entry.is_missing() {
            note_entry(node, std::slice::from_ref(&peer));
        }
        peer
    });
    let peers = join_all(greetings).await;
    note_entry(node, &peers);

    let proven = |peer: &Peer| peer.state.as_ref().ok()?.cluster_id;
    let has_seal = enabled_seals(node).next().is_some();
    let ours = own.or_else(|| peers.iter().find_map(proven));
    let is_foreign = |peer: &&Peer| {
        let claimed = peer.challenge.as_ref().and_then(|challenge| challenge.cluster_id);
        claimed.is_some() && claimed != ours && (has_seal || own.is_some())
    };
    let foreign: Vec<_> = peers.iter().filter(is_foreign).map(|peer| peer.target.url()).collect();

    let mut findings = node.formation.findings.lock();
    if !foreign.is_empty() && foreign.len() != findings.foreign_peers {
        tracing::error!(
            peers = foreign.join(", "),
            "a listed node belongs to another cluster, and is refused: correct retry_join, or stop that node and \
             empty its data directory"
        );
    }
    *findings = Findings {
        waiting: findings.waiting.take(),
        own_url: peers.iter().find(|peer| is_this_node(node, peer)).map(|peer| peer.target.url().to_owned()),
        foreign_peers: foreign.len(),
        has_seen_cluster: own.is_none() && ours.is_some(),
    };
    drop(findings);
    peers
}

fn note_entry(node: &Node, peers: &[Peer]) {
    let own: Vec<_> =
        peers.iter().filter(|peer| is_this_node(node, peer)).map(|peer| peer.target.url()).collect();
    if let Err(error) = node.entry.note(&node.config, &own) {
        tracing::error!(%error, "this node's entry in retry_join cannot be saved");
    }
}

/// Whether this node joins by its seal: it has one, and the listed members do not all ask for key shares instead.
fn joins_by_seal(node: &Node, peers: &[Peer]) -> bool {
    let proven = peers.iter().filter(|peer| !is_this_node(node, peer) && peer.state.is_ok());
    let challenges = proven.filter_map(|peer| peer.challenge.as_ref());
    let mut with_shares = challenges.filter(|challenge| challenge.share_lock.is_some()).peekable();
    let needs_shares = with_shares.peek().is_some() && with_shares.all(|challenge| challenge.needs_shares);
    enabled_seals(node).next().is_some() && !needs_shares
}

fn is_this_node(node: &Node, peer: &Peer) -> bool {
    let instance = match &peer.state {
        Ok(state) => Some(&state.instance),
        Err(_) => peer.challenge.as_ref().map(|challenge| &challenge.instance),
    };
    instance == Some(&node.formation.prover.instance)
}

/// Describes the state of each of the other peers, for messages to operators.
fn describe<'a>(node: &Node, peers: impl IntoIterator<Item = &'a Peer>) -> String {
    let has_seal = enabled_seals(node).next().is_some();
    let describe_peer = |peer: &Peer| {
        let claimed = peer.challenge.as_ref().map(|challenge| challenge.cluster_id);
        let condition = match (&peer.state, claimed) {
            (Ok(_), _) if is_this_node(node, peer) => return None,
            (Err(reason), Some(Some(id))) if has_seal => {
                format!("it says that it belongs to cluster {id}, and {reason}")
            }
            (Err(reason), _) if has_seal || claimed.is_none() => reason.clone(),
            (_, Some(Some(id))) => format!("it belongs to cluster {id}"),
            _ => "it is empty".to_owned(),
        };
        Some(format!("{}: {condition}", peer.target.url()))
    };

    let all: Vec<_> = peers.into_iter().filter_map(describe_peer).collect();
    if all.is_empty() { "no other node is listed".to_owned() } else { all.join("; ") }
}
