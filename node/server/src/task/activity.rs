//! Reports to the leader what clients did at this node, so that one node sees all that a client does.
//!
//! Reports stay small: a secret, a network or a token that a client keeps using is reported again only now
//! and then.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::{MountTable, Operation};
use conclave_proto::peer::{Act, Activity, ReportActivityRequest};
use conclave_runtime::blocking::run_blocking;
use conclave_system::alert::{Client, Rule, Settings};
use prost::Message as _;
use tokio::time::Instant;

use crate::audit::{ClientActivity, Reads};
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::cluster::reported::{WAITING_MAX, WHAT};
use crate::node::Node;
use crate::pipeline::known_mounts;
use crate::registry::ENGINES;
use crate::seal::Unsealed;
use crate::telemetry::jobs::{Job, JobError};
use crate::telemetry::metrics;

/// Pause between reports.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the leader may take to accept a report.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a fact is not reported again.
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(30);
const REPORTED_MAX: usize = 200_000;
/// The approximate size limit of one message, which consists mostly of paths.
const MESSAGE_BYTES: usize = 1024 * 1024;

pub async fn run(job: Job, node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut reporter = Reporter::default();
    loop {
        tick(&cluster, PAUSE).await;
        let client_activity = node.activities.take();
        // Without keys nobody can read a secret here.
        let Some(unsealed) = cluster.seal.unsealed() else { continue };
        if !client_activity.is_empty() {
            refresh(&cluster, &unsealed, &mut reporter.settings);
            let mounts = known_mounts(&cluster);
            let now_ms = cluster.optimistic_now(|_, now_ms| now_ms);
            reporter.begin(cluster.leader(), Instant::now());
            run_blocking(|| reporter.add(client_activity, mounts.as_deref(), now_ms));
        }

        if reporter.waiting.len() < WAITING_MAX {
            reporter.waiting.extend(cluster.queues.heavy.take_activities());
        }
        job.note(reporter.send(&cluster).await);
    }
}

/// Reloads the settings of alerts, if they have changed.
pub fn refresh(cluster: &Cluster, unsealed: &Unsealed, settings: &mut Settings) {
    let found = cluster.optimistic_now(|view, _| match settings.is_current(view) {
        Ok(true) => Ok(None),
        Ok(false) => Settings::load(view, &unsealed.barrier).map(Some),
        Err(error) => Err(error),
    });
    match found {
        Ok(Some(found)) => *settings = found,
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "the settings of alerts cannot be read yet"),
    }
}

#[derive(Default)]
struct Reporter {
    settings: Settings,
    waiting: VecDeque<Activity>,
    /// Hashes of the facts that the leader already knows.
    reported_hashes: HashSet<u64>,
    reported_since: Option<Instant>,
    reported_to: Option<u64>,
    hasher: RandomState,
}

impl Reporter {
    /// Forgets what was reported, if that was long ago or to another leader.
    fn begin(&mut self, leader: Option<u64>, now: Instant) {
        let is_old = self.reported_since.is_none_or(|since| now >= since + REPORT_AGAIN_AFTER);
        if is_old || leader != self.reported_to || self.reported_hashes.len() > REPORTED_MAX {
            self.reported_hashes.clear();
            self.reported_since = Some(now);
            self.reported_to = leader;
        }
    }

    /// Queues a report for each client with news. If too many reports wait, the oldest are dropped.
    fn add(&mut self, clients: Vec<ClientActivity>, mounts: Option<&MountTable>, now_ms: u64) {
        for client_activity in clients {
            if let Some(activity) = self.activity(client_activity, mounts, now_ms) {
                self.waiting.push_back(activity);
            }
        }

        let excess = self.waiting.len().saturating_sub(WAITING_MAX);
        if excess > 0 {
            metrics::background_failure(WHAT, "overload");
            self.waiting.drain(..excess);
        }
    }

    /// Marks a fact about a client as reported, and returns whether it was not reported before.
    fn is_news(&mut self, client: &str, sort: &str, name: &str) -> bool {
        self.reported_hashes.insert(self.hasher.hash_one((client, sort, name)))
    }

    /// Turns a client's activity into a report. Returns `None` if it has nothing new for the leader.
    fn activity(
        &mut self,
        client_activity: ClientActivity,
        mounts: Option<&MountTable>,
        now_ms: u64,
    ) -> Option<Activity> {
        let mut activity = Activity {
            accessor: client_activity.accessor,
            token_is_valid: client_activity.token.is_some(),
            requests: client_activity.requests,
            request_id: client_activity.request_id,
            refusals: client_activity.refusals,
            refused: client_activity.refused,
            audit_changes: client_activity.audit_changes,
            ..Activity::default()
        };
        if let Some(token) = client_activity.token {
            let entity_id = client_activity.resolved.map(|resolved| resolved.entity.id.clone());
            activity.entity_id = entity_id.unwrap_or_else(|| token.entity_id.clone());
            activity.display_name.clone_from(&token.display_name);
            // A token with limited uses is reported as expired, because its use says nothing once it is gone.
            activity.token_expires_at_ms =
                if token.uses_left > 0 { 1 } else { client_activity.expires_at_ms };
            activity.token_ttl_ms = if token.period_ms > 0 { 0 } else { token.ttl_ms };
            activity.is_root = token.is_root();
        }

        let networks = client_activity.networks.iter().map(ToString::to_string);
        // Clients without a token are distinguished by their network.
        let is_known = activity.token_is_valid;
        if !is_known {
            activity.networks = networks.clone().collect();
        }
        let client = Client::of(&activity);
        if is_known {
            activity.networks =
                networks.filter(|network| self.is_news(client.key(), "network", network)).collect();
        }

        let is_silent =
            |settings: &Settings, rule, act: &Act| settings.is_silent(rule, &client, &act.path, now_ms);
        for Reads { first, count, stale } in client_activity.reads.into_values() {
            let endpoint = mounts.and_then(|mounts| ENGINES.endpoint(mounts, Operation::Read, &first.path));
            if !endpoint.is_some_and(|endpoint| endpoint.returns_secret) {
                continue;
            }

            if !is_silent(&self.settings, Rule::ManyReads, &first) {
                activity.reads += count;
            }
            if !is_silent(&self.settings, Rule::StaleReads, &first) {
                activity.stale_reads += stale;
            }
            if self.is_news(client.key(), "secret", &first.path) {
                activity.secrets.push(first);
            }
        }
        if activity.refused.iter().all(|act| is_silent(&self.settings, Rule::Refusals, act)) {
            activity.refusals = 0;
        }

        let is_token_news = is_known && self.is_news(client.key(), "token", &activity.accessor);
        let has_counts = activity.reads + activity.stale_reads + activity.refusals > 0;
        let has_facts = !activity.networks.is_empty()
            || !activity.secrets.is_empty()
            || !activity.audit_changes.is_empty();
        let has_news = is_token_news || !is_known || activity.is_root || has_counts || has_facts;
        has_news.then_some(activity)
    }

    /// Sends the waiting reports to the leader. Reports that may not have arrived are sent again, because
    /// counting a little twice is better than missing it.
    async fn send(&mut self, cluster: &Cluster) -> Result<(), JobError> {
        if self.waiting.is_empty() {
            return Ok(());
        }

        let Some(leader) = cluster.leader() else { return Ok(()) };
        if leader == cluster.node_id {
            cluster.reported.add(self.waiting.drain(..).collect());
            return Ok(());
        }

        while !self.waiting.is_empty() {
            let mut bytes = 0;
            let fits = |activity: &&Activity| {
                let had_room = bytes < MESSAGE_BYTES;
                bytes += activity.encoded_len();
                had_room
            };
            let activities: Vec<_> = self.waiting.iter().take_while(fits).cloned().collect();
            let count = activities.len();

            let request = ReportActivityRequest { activities };
            cluster.peers.report_activity(leader, request, Instant::now() + TIMEOUT).await?;
            self.waiting.drain(..count);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use conclave_access::token::TokenEntry;

    use super::*;
    use crate::cluster::reported::Reported;

    fn client_activity(accessor: &str, requests: u64) -> ClientActivity {
        let entry = TokenEntry::new(accessor.to_owned(), Vec::new(), "p", 0);
        ClientActivity {
            token: Some(Arc::new(entry)),
            accessor: accessor.to_owned(),
            networks: vec!["10.0.0.0/24".parse().unwrap()],
            requests,
            reads: HashMap::new(),
            ..ClientActivity::default()
        }
    }

    #[test]
    fn a_client_that_does_what_it_did_is_not_reported_again_until_there_is_another_leader() {
        let (mut reporter, now) = (Reporter::default(), Instant::now());
        let mut count = |leader, now| {
            reporter.begin(Some(leader), now);
            reporter.add(vec![client_activity("a", 5)], None, 0);
            reporter.waiting.drain(..).count()
        };
        assert_eq!((count(1, now), count(1, now)), (1, 0));
        assert_eq!((count(2, now), count(2, now)), (1, 0));
        assert_eq!(count(2, now + REPORT_AGAIN_AFTER), 1);
    }

    #[test]
    fn what_waits_for_a_leader_and_what_it_has_to_judge_is_bounded() {
        let mut reporter = Reporter::default();
        let all = (0..WAITING_MAX + 9).map(|number| client_activity(&number.to_string(), 1)).collect();
        reporter.add(all, None, 0);
        assert_eq!(reporter.waiting.len(), WAITING_MAX);
        let reported = Reported::default();
        (0..3).for_each(|_| reported.add(reporter.waiting.iter().cloned().collect()));
        assert_eq!(reported.take().len(), WAITING_MAX);
    }
}
