//! Tells other nodes which data this node has, and asks them for theirs. [`recovery`] decides what follows, and
//! [`crate::recovery::task::rejoin`] acts on that.
//!
//! A node asks all others at its start, while it has no leader, while it misses a member, and before it
//! accepts a snapshot. A node that has withdrawn still answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_kernel::crypto::RootKey;
use conclave_proto::peer::{CompareRequest, DataReport, DataSummary, KnownMember, Participation};
use conclave_runtime::blocking::run_blocking;
use conclave_storage::types::Node as Address;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Node;
use crate::certificates::KeyPin;
use crate::certificates::tls::Dates;
use crate::cluster::{Cluster, history};
use crate::membership::config::Target;
use crate::membership::discovery;
use crate::raft::comparison::recovery::{self, Answer, Survey, Verdict};
use crate::raft::comparison::{Compared, Route};
use crate::raft::transport::rollback_check::ROLLBACK_CHECK_WAIT;
use crate::raft::{PeerBook, Rejection};
use crate::recovery::record;
use crate::seal::ticket::Ticket;

/// How long a node may take to answer, on a new connection over a long link.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member that is silent on the cluster port may take to answer at its API.
const API_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an operator's order to recover holds. It must not act by surprise in a later outage.
const ORDER_HOLDS: Duration = Duration::from_secs(60);
/// How long a node does not recover the cluster after it has seen newer data. The node with that data is
/// silent for a moment while it begins the recovery itself.
const OUTRANKED_FOR: Duration = Duration::from_secs(5);
/// The most addresses that are asked because other nodes have named them.
const HEARSAY_MAX: usize = 32;

/// The state of a node's comparisons with the others.
#[derive(Default)]
pub struct Comparisons {
    source: Mutex<Source>,
    proposes_recovery: AtomicBool,
    ordered_until: Mutex<Option<Instant>>,
    outranked_until: Mutex<Option<Instant>>,
    /// Notified when a proposal or an order asks for a survey of all nodes.
    pub is_asked: Notify,
    /// The addresses from which members have last called or answered, by name.
    seen_at: Mutex<BTreeMap<String, String>>,
    /// The addresses of members that the last answers have named.
    hearsay: Mutex<BTreeSet<String>>,
    /// What an operator can do, as of the last survey.
    pub advice: Mutex<Option<Advice>>,
    /// The root key from before Raft was stopped. It unseals this node when Raft next starts.
    root_key: Mutex<Option<Arc<RootKey>>>,
    pub ticket: Ticket,
}

/// Where the report's description of the data comes from.
#[derive(Clone, Default)]
enum Source {
    #[default]
    None,
    Running(Weak<Cluster>),
    /// The data of a node that has withdrawn does not change any more.
    Withdrawn(Option<DataSummary>),
}

/// What a node that does not serve waits for. Unauthenticated clients may read it.
#[derive(Clone)]
pub struct Advice {
    pub waits_for: String,
    pub commands: Vec<String>,
}

/// A member as this node knows it.
struct MemberEntry {
    node_id: u64,
    key_pin: Option<KeyPin>,
    addresses: Vec<String>,
}

impl Comparisons {
    /// Makes further reports describe the running `cluster`, and forgets all plans for a recovery.
    pub(super) fn report_on(&self, cluster: &Arc<Cluster>) {
        *self.source.lock() = Source::Running(Arc::downgrade(cluster));
        self.set_proposal(false);
        *self.ordered_until.lock() = None;
        *self.advice.lock() = None;
    }

    /// Makes further reports say that this node has withdrawn with `data`.
    pub(super) fn report_withdrawn(&self, data: Option<DataSummary>) {
        *self.source.lock() = Source::Withdrawn(data);
    }

    /// Says in all further reports whether this node proposes a recovery.
    pub fn set_proposal(&self, proposes: bool) {
        self.proposes_recovery.store(proposes, Ordering::Relaxed);
    }

    /// Lets the cluster be recovered without the voters whose data is unknown.
    pub fn order_recovery(&self) {
        *self.ordered_until.lock() = Some(Instant::now() + ORDER_HOLDS);
        self.is_asked.notify_one();
    }

    /// Notes whether the survey shows newer data than this node's. Returns whether it does, or a recent one did.
    pub fn note_rank(&self, survey: &Survey) -> bool {
        let mut outranked_until = self.outranked_until.lock();
        if survey.newest().is_some_and(|newest| newest.name != survey.own.name) {
            *outranked_until = Some(Instant::now() + OUTRANKED_FOR);
        }
        outranked_until.is_some_and(|until| Instant::now() < until)
    }

    /// Returns the addresses at which members were last seen, by name.
    pub fn seen_at(&self) -> BTreeMap<String, String> {
        self.seen_at.lock().clone()
    }

    pub fn keep_root_key(&self, root_key: Option<Arc<RootKey>>) {
        *self.root_key.lock() = root_key;
    }

    pub fn has_root_key(&self) -> bool {
        self.root_key.lock().is_some()
    }

    /// Unseals a cluster that has just started with the root key that was kept, and forgets that key. If the
    /// key does not fit, the node is unsealed in the usual ways.
    pub(super) fn unseal(&self, cluster: &Cluster) {
        let root_key = self.root_key.lock().take();
        if let Some((root_key, config)) = root_key.zip(cluster.seal_config())
            && let Err(error) = cluster.view(|view| cluster.seal.open(view, &config, root_key))
        {
            tracing::warn!(%error, "the root key that this node had before does not unseal it");
        }
    }
}

impl Node {
    /// Answers another node's request for this node's report.
    pub fn answer_comparison(&self, request: CompareRequest) -> Option<DataReport> {
        let report = self.data_report()?;
        if report.members.iter().any(|member| member.name == request.name) {
            self.comparisons.seen_at.lock().insert(request.name, request.cluster_addr);
            if request.proposes_recovery {
                self.comparisons.is_asked.notify_one();
            }
        }
        Some(report)
    }

    /// Asks all members for their reports, and waits for each at most `wait`. Returns `None` if this node has
    /// no report of its own, or was removed from its cluster.
    pub async fn survey(&self, wait: Duration) -> Option<Survey> {
        let own = self.data_report()?;
        if self.running_cluster().is_some_and(|cluster| cluster.fence.is_fenced()) {
            return None;
        }

        let mut known = self.known_members();
        known.remove(&own.name);

        // A release before 0.6.0 would take this call for that of a copy, and raise an alert.
        let outdated = self.outdated_members();
        let current = known.iter().filter(|(name, _)| !outdated.contains(name));

        // The addresses that this node trusts come first, so that their answers win over others with the
        // same name.
        let mut addresses: Vec<_> = current.flat_map(|(_, member)| member.addresses.clone()).collect();
        let mut untrusted = self.comparisons.hearsay.lock().clone();
        untrusted.extend(self.comparisons.seen_at.lock().values().cloned());
        untrusted.extend(self.configured_addresses().await);
        untrusted.retain(|address| !addresses.contains(address) && *address != self.address().cluster_addr);
        addresses.extend(untrusted);

        let asked = addresses.iter().map(|address| self.compare(address, wait));
        let mut answers: Vec<Answer> = Vec::new();
        for (compared, address) in join_all(asked).await.into_iter().zip(&addresses) {
            let Some(Compared { report, key }) = compared else { continue };
            if report.name == own.name || answers.iter().any(|answer| answer.report.name == report.name) {
                continue;
            }

            // A restored member may have another Raft ID, but is then believed only at a known address.
            let member = known.get(&report.name);
            let is_trusted = member.is_some_and(|member| {
                let is_at_known_address = member.addresses.contains(address);
                let is_replaced = member.key_pin.zip(key).is_some_and(|(pin, key)| pin.supersedes(&key));
                (member.node_id == report.node_id || is_at_known_address) && !is_replaced
            });
            if member.is_some() {
                self.comparisons.seen_at.lock().insert(report.name.clone(), address.clone());
            }
            answers.push(Answer { report, is_trusted });
        }

        // The next survey also asks the members that the answers name and that this node has not found.
        let named = answers.iter().flat_map(|answer| &answer.report.members);
        let unheard = named.filter(|member| member.name != own.name && !is_found(&known, &answers, member));
        *self.comparisons.hearsay.lock() =
            unheard.map(|member| member.cluster_addr.clone()).take(HEARSAY_MAX).collect();
        Some(Survey { own, answers })
    }

    /// Asks the node at this address for its report.
    pub async fn compare(&self, cluster_addr: &str, wait: Duration) -> Option<Compared> {
        let request = CompareRequest {
            name: self.config.node_name.clone(),
            cluster_addr: self.address().cluster_addr,
            proposes_recovery: self.comparisons.proposes_recovery.load(Ordering::Relaxed),
        };
        if let Some(given) = &self.environment {
            return Route::Given(given.transport.clone()).compare(cluster_addr, request, wait).await;
        }

        let names = match self.running_cluster() {
            Some(cluster) => cluster.book.names().clone(),
            None => PeerBook::names_at(&self.config.data_dir).unwrap_or_default(),
        };
        Route::Tls(&self.tls, &names).compare(cluster_addr, request, wait).await
    }

    /// Whether this node and the member `node_id` are proven to have different histories.
    pub async fn has_forked_from(&self, node_id: u64) -> bool {
        let Some(cluster) = self.running_cluster() else { return false };
        let Some(own) = self.data_report().and_then(|report| report.data) else { return false };

        let addresses = cluster.raft().roster().addresses(node_id);
        let answers = join_all(addresses.iter().map(|address| self.compare(address, ANSWER_TIMEOUT))).await;
        let mut reports = answers.into_iter().flatten().map(|compared| compared.report);
        let theirs = reports.find(|report| report.node_id == node_id).and_then(|report| report.data);
        theirs.is_some_and(|theirs| recovery::have_forked(&own, &theirs))
    }

    /// Returns why a node that has just started must not take part, if the others' data shows a reason.
    pub(super) async fn check_history(&self) -> Option<Rejection> {
        let is_empty = self.running_cluster()?.log.last().is_none();
        if is_empty {
            return None;
        }
        withdrawal(&self.survey(ROLLBACK_CHECK_WAIT).await?.verdict())
    }

    /// Whether a member is unreachable, or a recovery has left the others out. A node that serves should then
    /// survey the others, because one of them may serve another history.
    pub fn misses_members(&self, cluster: &Cluster) -> bool {
        let is_missing = |node_id| node_id != cluster.node_id && !cluster.contacts.is_reached(node_id);
        let members = cluster.members();
        let has_left_out_others = members.len() == 1 && !cluster.recoveries.is_empty();
        has_left_out_others || members.iter().any(|member| is_missing(member.node_id))
    }

    /// Returns the names of the members that run a release before 0.6.0. They give no report, but may be serving.
    pub fn outdated_members(&self) -> Vec<String> {
        let Some(cluster) = self.running_cluster() else { return Vec::new() };
        let roster = cluster.raft().roster();
        let members = roster.incarnations.outdated().into_iter().filter_map(|node_id| roster.node(node_id));
        members.map(|member| member.name).collect()
    }

    /// Returns those of the members `names` that run and are sealed, each with the address of its API. In strict mode,
    /// such a member is silent on the cluster port, as if it were lost.
    pub async fn sealed_members(&self, names: &[&str]) -> Vec<(String, String)> {
        if self.environment.is_some() {
            return Vec::new();
        }

        let members = PeerBook::members_at(&self.config.data_dir).unwrap_or_default().into_values();
        let members =
            members.filter(|member| member.name != self.config.node_name && names.contains(&&*member.name));
        let if_sealed = async |member: Address| {
            let asked = discovery::ask(&self.config, &self.tls, &member.api_addr, Dates::Ignored);
            let answer = tokio::time::timeout(API_TIMEOUT, asked).await.ok()?.ok()?;
            // A load balancer may have passed the request to another member.
            (answer.sealed && answer.cluster_addr == member.cluster_addr)
                .then_some((member.name, member.api_addr))
        };
        join_all(members.map(if_sealed)).await.into_iter().flatten().collect()
    }

    /// Returns the cluster whose Raft runs, also before the node takes part in it.
    fn running_cluster(&self) -> Option<Arc<Cluster>> {
        match &*self.comparisons.source.lock() {
            Source::Running(cluster) => cluster.upgrade(),
            Source::None | Source::Withdrawn(_) => None,
        }
    }

    /// Describes this node and its data. Returns `None` if the node is no member, or is between two states.
    fn data_report(&self) -> Option<DataReport> {
        let comparisons = &self.comparisons;
        let node_id = self.tls.peer().ok()?.node_id;
        let seen_at = comparisons.seen_at();
        let describe = |(name, member): (String, MemberEntry)| {
            let cluster_addr = seen_at.get(&name).or(member.addresses.first()).cloned().unwrap_or_default();
            KnownMember { name, node_id: member.node_id, cluster_addr }
        };

        let mut report = DataReport {
            name: self.config.node_name.clone(),
            node_id,
            api_addr: self.address().api_addr,
            participation: Participation::Withdrawn.into(),
            members: self.known_members().into_iter().map(describe).collect(),
            proposes_recovery: comparisons.proposes_recovery.load(Ordering::Relaxed),
            has_recovery_order: comparisons.ordered_until.lock().is_some_and(|until| Instant::now() < until),
            is_sealed: true,
            awaits_shares: self.formation.with_pending(self.tls.peer().ok(), |_| ()).is_some(),
            waits_for: self.rejoining().map(|reason| reason.to_string()).unwrap_or_default(),
            ticket_sha256: comparisons.ticket.sha256().into(),
            ..DataReport::default()
        };

        let source = comparisons.source.lock().clone();
        match source {
            Source::None => return None,
            Source::Withdrawn(data) => report.data = data,
            Source::Running(cluster) => describe_running(&*cluster.upgrade()?, &mut report)?,
        }
        Some(report)
    }

    /// Returns the members by name, this node among them.
    fn known_members(&self) -> BTreeMap<String, MemberEntry> {
        let data_dir = &self.config.data_dir;
        let cluster = self.running_cluster();
        let mut members: Vec<(u64, Address)> = match &cluster {
            Some(cluster) => {
                let roster = cluster.raft().roster();
                let effective = roster.effective();
                let node_ids = effective.membership().nodes().map(|(node_id, _)| *node_id);
                node_ids.filter_map(|node_id| Some((node_id, roster.node(node_id)?))).collect()
            }
            None => PeerBook::members_at(data_dir).unwrap_or_default().into_iter().collect(),
        };

        // An operator may have recovered several stopped nodes. Each looks for the others until it has new
        // members, so that only one of them goes on.
        if members.len() == 1 {
            members.splice(0..0, record::last_excluded(data_dir));
        }

        let describe = |(node_id, node): (u64, Address)| {
            let mut addresses =
                cluster.as_ref().map_or_else(Vec::new, |cluster| cluster.raft().roster().addresses(node_id));
            if addresses.is_empty() {
                addresses.push(node.cluster_addr);
            }
            (node.name, MemberEntry { node_id, key_pin: KeyPin::parse(&node.key_pin), addresses })
        };
        members.into_iter().map(describe).collect()
    }

    /// Returns the cluster addresses of the nodes that the configuration names, if this node has moved and has
    /// withdrawn. A node that runs has [`discovery`] for that.
    async fn configured_addresses(&self) -> Vec<String> {
        if !self.has_moved || self.running_cluster().is_some() {
            return Vec::new();
        }

        let listed = self.config.formation.listed.iter().map(Target::url);
        let urls = self.config.join.iter().map(|join| join.addr.as_str()).chain(listed);
        let found =
            join_all(urls.map(|url| discovery::ask(&self.config, &self.tls, url, Dates::Ignored))).await;
        found.into_iter().flatten().map(|member| member.cluster_addr).collect()
    }
}

/// Whether `member` has answered, and is among the `known` members, which every survey asks.
fn is_found(known: &BTreeMap<String, MemberEntry>, answers: &[Answer], member: &KnownMember) -> bool {
    known.contains_key(&member.name) && answers.iter().any(|answer| answer.report.name == member.name)
}

/// Adds what a node whose Raft runs knows of itself. Returns `None` if the node is about to withdraw, or if
/// its data cannot be read.
fn describe_running(cluster: &Cluster, report: &mut DataReport) -> Option<()> {
    let roster = cluster.raft().roster();
    // A rejected node gives no report until it has withdrawn. A removed node reports as withdrawn, without data.
    if cluster.fence.is_fenced() {
        return if cluster.parting_reason().is_some() { None } else { Some(()) };
    }

    let epoch = roster.epochs.record();
    let effective = roster.effective();
    let summarized =
        run_blocking(|| history::summarize(&cluster.reader, &cluster.log, effective.membership(), &epoch));
    report.data =
        summarized.inspect_err(|error| tracing::error!(%error, "this node's log cannot be read")).ok()?;

    report.set_participation(if roster.epochs.is_in_promotion() {
        Participation::Promoting
    } else if cluster.is_cut_off() {
        Participation::Leaderless
    } else {
        Participation::Serving
    });
    report.older_copies = roster.incarnations.older_copies();
    report.is_sealed = cluster.seal.is_sealed();
    Some(())
}

/// Returns why a node must withdraw, if the verdict says that.
pub fn withdrawal(verdict: &Verdict<'_>) -> Option<Rejection> {
    match verdict {
        Verdict::Rejoin(serving) => {
            Some(Rejection::Diverged(format!("{} is serving with a different history", serving.name)))
        }
        Verdict::MakeWay(newest) => Some(Rejection::OlderCopy(format!("{} has newer data", newest.name))),
        Verdict::Continue | Verdict::Propose(_) | Verdict::Recover { .. } | Verdict::NeedsOperator => None,
    }
}
