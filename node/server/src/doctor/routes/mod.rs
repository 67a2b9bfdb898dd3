//! `sys/doctor`: adds what the members know about themselves to the findings from the state ([`conclave_system::doctor`]).

pub mod allowances;
mod audit;
mod jobs;
mod node_keys;
mod placement;
mod resources;
mod restarts;
pub(crate) mod table;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use conclave_access::policy::iam::Origin;
use conclave_access::policy::{Acl, Caller};
use conclave_access::review::Review;
use conclave_access::token::{Identified, load_caller};
use conclave_api::cluster::node::DoctorReport;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, MountTable, Reply};
use conclave_runtime::clock::wall_clock_ms;
use conclave_storage::types::Suffrage;
use conclave_system::doctor::{Examiner, Finding, described, examine_contents, examine_work, quoted, shown};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::jobs::JobSurvey;
use crate::cluster::Cluster;
use crate::doctor::health;
use crate::failure::Failure;
use crate::fair::HeavyCaller;
use crate::membership::routes::node_key::KeySettings;
use crate::node::Node;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::Question;
use crate::pipeline::route::Route;
use crate::pipeline::{Answer, Call, Service, plan};
use crate::raft::membership::guard::STATUS_TIMEOUT;
use crate::raft::{Member, Role};
use crate::recovery::routes::recover;
use crate::registry::{METHODS, RECORD_TYPES};
use crate::routes::objects::place_of;
use crate::routes::questions::ask_members;
use crate::seal::routes::shown_shares;

/// How long the members may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// These thresholds match the alert rules that Conclave ships.
const NODE_CERTIFICATE_MS: u64 = 7 * DAY_MS;
const AUTHORITY_CERTIFICATE_MS: u64 = 90 * DAY_MS;
const CLOCK_OFFSET_MS_MAX: u64 = 2_000;

/// A part of the answer: the findings from the state, or those of one member.
#[derive(Serialize, Deserialize)]
struct Findings {
    findings: Vec<Finding>,
}

impl Findings {
    /// Adds a node's finding. A finding that several nodes share is listed once, with all their names.
    fn add_for_node(&mut self, node: &str, finding: Finding) {
        let is_same =
            |known: &&mut Finding| known.problem == finding.problem && known.commands == finding.commands;
        match self.findings.iter_mut().find(is_same) {
            Some(known) => known.nodes.push(node.to_owned()),
            None => self.findings.push(Finding { nodes: vec![node.to_owned()], ..finding }),
        }
    }
}

pub async fn answer(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    if call.headers.wrap_ttl_s.is_some() {
        return Err(plan::not_wrappable());
    }

    // This checks the caller's rights, so it comes before any member is asked.
    let state_answer = service.read(cluster, route, call).await?;
    if state_answer.status != 200 {
        return Ok(state_answer);
    }

    let index = state_answer.index;
    let stale_for = state_answer.stale_for;
    let reply = state_answer.into_reply()?;
    let data = reply.data.as_deref().map_or(&[][..], Vec::as_slice);
    let from_state: Findings = serde_json::from_slice(data).map_err(Failure::internal)?;

    let (from_nodes, jobs) = tokio::join!(check_nodes(service, cluster), JobSurvey::take(service, cluster));
    let findings = [from_nodes?, jobs.failing.into_values().collect(), from_state.findings].concat();
    let all = DoctorReport {
        findings: Some(findings.into_iter().map(described).collect()),
        notes: vec![node_keys::note(cluster, &KeySettings::load(cluster)?)],
    };
    Ok(Answer { index, ..Answer::from_reply(Reply::of(&all).erase_type(), Shape::Envelope, stale_for) })
}

/// Returns the findings from the replicated state. This part of the answer is decided like any other read.
pub fn check_state(
    ctx: &Context<'_>,
    cluster: &Cluster,
    caller: &Identified,
    mounts: &MountTable,
) -> Result<Reply, Error> {
    let mut findings = examine_work(ctx, mounts, cluster.backup.as_ref())?;
    findings.extend(conclave_teams::activity::hooks::findings(ctx, caller.identity.acl())?);
    findings.extend(conclave_teams::sync::status::findings(ctx, caller.identity.acl())?);
    findings.extend(check_contents(
        ctx,
        caller.identity.acl(),
        &load_caller(ctx, caller, mounts, Origin::default())?,
        mounts,
    )?);
    Ok(Reply::json(&Findings { findings }))
}

/// Scans secrets, tokens, roles and projects.
pub fn check_contents(
    ctx: &Context<'_>,
    acl: &Acl,
    caller: &Caller,
    mounts: &MountTable,
) -> Result<Vec<Finding>, Error> {
    let review = Review { acl, mounts, methods: METHODS };
    let may_name_secret = conclave_kv::search::may_name;
    let examiner = Examiner { types: RECORD_TYPES, review, caller, place_of, may_name_secret };
    let mut findings = examine_contents(ctx, &examiner)?;
    findings.extend(conclave_teams::project::drift::finding(ctx, &examiner)?);
    findings.extend(conclave_teams::project::empty::finding(ctx, review.acl, caller, mounts)?);
    findings.extend(conclave_teams::project::doubtful::finding(ctx, review.acl)?);
    findings.extend(conclave_teams::project::confinement::finding(ctx, review.acl)?);
    findings.extend(conclave_teams::service::finding(ctx, review.acl, mounts)?);
    findings.extend(conclave_teams::invitation::finding(ctx, review.acl, mounts)?);
    findings.extend(conclave_teams::project::unshared::finding(ctx, caller, mounts)?);
    findings.extend(conclave_teams::project::undeliverable::findings(ctx, caller, mounts)?);
    findings.extend(conclave_teams::project::expiry::findings(ctx, review.acl, mounts)?);
    Ok(findings)
}

pub async fn check_nodes(service: &Arc<Service>, cluster: &Cluster) -> Result<Vec<Finding>, Failure> {
    let mut findings = check_members(service, cluster).await.findings;
    let settings = KeySettings::load(cluster)?;
    node_keys::withhold_key_shares(cluster, &settings, &mut findings);
    findings.extend(node_keys::examine(cluster, &settings));
    findings.extend(plan::read_state(cluster, |ctx| shown_shares::finding(ctx))?);
    findings.extend(restarts::examine(cluster).await);
    Ok(findings)
}

async fn check_members(service: &Arc<Service>, cluster: &Cluster) -> Findings {
    let members = cluster.members();
    let voters = members.iter().filter(|member| member.role != Role::Learner).count();
    let mut all = Findings { findings: Vec::from_iter(check_voter_count(voters)) };
    all.findings.extend(check_majority(service.node(), cluster, &members).await);
    all.findings.extend(placement::examine(cluster));

    for (name, answer) in ask_members(service, cluster, &Question::Doctor, ANSWER_TIMEOUT).await {
        let Some(member) = members.iter().find(|member| member.node.name == name) else { continue };
        match answer.and_then(|answer| Findings::deserialize(answer).map_err(|error| error.to_string())) {
            Ok(own) => {
                for finding in own.findings {
                    all.add_for_node(&name, finding);
                }
            }
            Err(reason) => {
                all.add_for_node(&name, silent_member_finding(service.node(), cluster, member, &reason).await)
            }
        }
        // Take these warnings from what this node knows of the member. The member's own examination may hang
        // on its slow disk.
        for warning in cluster.warnings_of(member.node_id) {
            let problem = format!("The node has a {}", warning.message);
            all.add_for_node(&name, Finding::new(&warning.code.replace('_', "-"), problem, warning.remedy));
        }
    }

    let contacts = members.iter().filter_map(|member| cluster.contacts.get(member.node_id));
    let others = contacts.filter(|contact| contact.is_reached()).map(|contact| contact.version);
    let versions: BTreeSet<_> = others.chain([crate::version::current().to_owned()]).collect();
    if versions.len() > 1 {
        let problem = format!("The nodes run different versions: {}", Vec::from_iter(versions).join(", "));
        let finding =
            Finding::new("versions", problem, "Finish the upgrade. This command shows each node's version");
        all.findings.push(finding.with_command("conclave read -format=json sys/ha-status"));
    }
    all
}

fn check_voter_count(voters: usize) -> Option<Finding> {
    let problem = match voters {
        1 => "The cluster has one voter: it stops if that node fails".to_owned(),
        _ if voters.is_multiple_of(2) => {
            format!(
                "The cluster has {voters} voters: it tolerates no more failures than a cluster of {}",
                voters - 1
            )
        }
        _ => return None,
    };
    let remedy = "Add nodes, or promote non-voters with 'conclave operator raft promote', until there are three or \
        five voters. The following command prints how to join a new node";
    Some(Finding::new("voters", problem, remedy).with_command("conclave join-token"))
}

/// Returns the finding for a member that did not examine itself. The last contact may be seconds old, so the
/// member is asked for its status again.
async fn silent_member_finding(node: &Node, cluster: &Cluster, member: &Member, reason: &str) -> Finding {
    let deadline = tokio::time::Instant::now() + STATUS_TIMEOUT;
    let (status, waiting) = tokio::join!(
        cluster.ask_status(member.node_id, deadline),
        recover::waiting_member_finding(node, member)
    );
    if let Some(finding) = waiting {
        return finding;
    }

    let is_sealed = match &status {
        Some(status) => status.sealed,
        None => !node.sealed_members(&[&member.node.name]).await.is_empty(),
    };
    match status {
        _ if is_sealed => {
            let remedy = "Run this once for each key share that is needed";
            Finding::new("node-sealed", "The node is sealed", remedy)
                .with_command(unseal_command(&member.node.api_addr))
        }
        None if member.node.suffrage == Suffrage::NonVoter => {
            let remedy = "Start it, or repair its network link. Remove it only if it is certainly lost: a site \
                that has removed the other site's nodes never learns that the other site was promoted";
            Finding::new("node-down", "The non-voter does not respond", remedy)
        }
        // No member can be removed without a majority.
        None if health::lacks_majority(cluster) => {
            Finding::new("node-down", "The node does not respond", "Start it")
        }
        None => {
            let remedy = "Start it. If it is lost for good, remove it, and add another node";
            let command = format!("conclave operator raft remove-peer {}", quoted(&member.node.name));
            Finding::new("node-down", "The node does not respond", remedy).with_command(command)
        }
        Some(_) => {
            let remedy = "Upgrade it if it runs an earlier release. Otherwise see its log";
            Finding::new("incomplete", format!("The node was not examined: {reason}"), remedy)
        }
    }
}

fn unseal_command(api_addr: &str) -> String {
    format!("conclave operator unseal -address={}", quoted(api_addr))
}

/// This node's answer to `Question::Doctor`.
pub async fn examine_here(service: &Arc<Service>) -> Result<Value, String> {
    let cluster = service.cluster().map_err(|failure| failure.messages().concat())?;

    // Catch up first, so that an audit device that was enabled a moment ago counts. A failure is ignored,
    // since a node without a leader has a finding for that.
    let (_unconfirmed, seal_findings) =
        tokio::join!(service.try_read_index(&cluster), crate::seal::routes::seals::examine(&cluster));
    service.adopt_audit_devices().await;

    let node = Arc::clone(service.node());
    // This runs on a blocking thread, because it reads certificates from files.
    let examine = move || {
        let mut findings = check_condition(&node, &cluster);
        findings.extend(seal_findings);
        findings.extend(audit::examine(&node, &cluster).map_err(|failure| failure.messages().concat())?);
        findings.extend(allowances::examine(&node, &cluster).map_err(|failure| failure.messages().concat())?);
        findings.extend(check_certificates(&node));
        findings.extend(cluster.queues.heavy.list().iter().map(heavy_caller_finding));
        Ok(json!(Findings { findings }))
    };
    tokio::task::spawn_blocking(examine).await.map_err(|error| error.to_string())?
}

fn kept_format_finding(max: u32, present: u32) -> Finding {
    let problem = if present > max {
        format!(
            "max_storage_format is {max}, but the data has format {present} already: a release that reads \
             only format {max} refuses this data"
        )
    } else {
        format!(
            "max_storage_format keeps the cluster at format {max}, so an upgrade to a newer format cannot \
             finish"
        )
    };
    Finding::new(
        "storage-format",
        problem,
        "Once you no longer need to downgrade, remove that setting, and restart one node at a time",
    )
}

fn check_condition(node: &Node, cluster: &Cluster) -> Vec<Finding> {
    let not_serving = |problem: health::Problem| {
        let problem = format!("The node does not serve: {}", problem.message());
        Finding::new(
            "not-serving",
            problem,
            "Fix the cause, which the node's log names. The node then serves again",
        )
    };
    let mut findings: Vec<_> = health::problems(node).into_iter().map(not_serving).collect();
    findings.extend(resources::examine(node, cluster));
    findings.extend(crate::doctor::warnings::ALL.iter().flat_map(|warning| warning.findings(node, cluster)));
    if let Some(max) = node.config.max_storage_format {
        findings.push(kept_format_finding(max, cluster.storage_format()));
    }

    let offset_ms = cluster.contacts.clock_ahead_ms().unsigned_abs();
    if offset_ms > CLOCK_OFFSET_MS_MAX {
        let problem = format!("The node's clock differs from the others' by {} s", offset_ms / 1_000);
        let finding = Finding::new("clock", problem, "Synchronize its clock with a time server");
        findings.push(finding.with_command("timedatectl set-ntp true"));
    }
    findings
}

/// Reports a lost majority, and how far the log of each member that answers reaches.
pub async fn check_majority(node: &Node, cluster: &Cluster, members: &[Member]) -> Option<Finding> {
    let problem = health::without_leader(cluster)?;
    if !health::lacks_majority(cluster) {
        return None;
    }

    let silent = members.iter().filter(|member| !cluster.contacts.is_reached(member.node_id));
    let sealed = node.sealed_members(&Vec::from_iter(silent.map(|member| member.node.name.as_str()))).await;
    if !sealed.is_empty() {
        let remedy = "Unseal the nodes that run: that loses nothing. Run each command once for each key share that is needed";
        let commands = sealed.iter().map(|(_, address)| unseal_command(address)).collect();
        return Some(Finding {
            commands,
            ..Finding::new("no-majority", format!("There is {}", problem.message()), remedy)
        });
    }

    let deadline = tokio::time::Instant::now() + STATUS_TIMEOUT;
    let describe = async |member: &Member| {
        let status = cluster.ask_status(member.node_id, deadline).await;
        match status.and_then(|status| Some((status.last_log_term?, status.last_log_index))) {
            Some((term, index)) => {
                format!("{} has entries up to term {term}, index {index}", member.node.name)
            }
            None => format!("the data of {} is unknown", member.node.name),
        }
    };
    let data = futures::future::join_all(members.iter().map(describe)).await.join("; ");

    let remedy = "Start the missing nodes, or repair their links: that loses nothing. If they are lost for good, \
        recover the cluster from the newest data of the remaining nodes. The first command shows what \
        may be lost";
    let finding =
        Finding::new("no-majority", format!("There is {}. Data: {data}", problem.message()), remedy);
    Some(finding.with_command("conclave operator recover").with_command("conclave operator recover -apply"))
}

fn heavy_caller_finding(heavy: &HeavyCaller) -> Finding {
    let client = &heavy.caller.client;
    let requests = heavy.resource.requests();
    let name = if client.display_name.is_empty() { "no valid token" } else { &client.display_name };
    let problem =
        format!("A heavy caller saturates the node with {requests}: {} ({name})", heavy.caller.label);
    let remedy = "The caller is throttled, and others are served first. Make it send fewer requests at once, or \
        set a rate limit";
    let command = match (client.entity_id.as_str(), client.accessor.as_str()) {
        ("", "") => "conclave read sys/in-flight-req".to_owned(),
        ("", accessor) => format!("conclave token lookup -accessor {}", quoted(accessor)),
        (entity_id, _) => format!("conclave read identity/entity/id/{}", quoted(entity_id)),
    };
    Finding::new("heavy-caller", problem, remedy).with_command(command)
}

fn check_certificates(node: &Node) -> Vec<Finding> {
    let mut findings = Vec::new();
    // Check the certificate in use, which may not be the one in the files.
    if let Some(warning) = node.api_certificates().iter().find_map(|certificate| certificate.warning()) {
        let remedy = "Replace the certificate and key files, which the node reloads by itself. Then check them on \
            the node's machine";
        let finding =
            Finding::new("certificate", format!("Clients may be refused, because {warning}"), remedy);
        findings.push(finding.with_command("conclave server --check --config FILE"));
    }

    let check_expiry = |(purpose, end): (&str, std::time::SystemTime)| {
        let end_ms = end.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        check_own_certificate(purpose, end_ms, wall_clock_ms())
    };
    findings.extend(node.certificate_expiries().into_iter().filter_map(check_expiry));
    findings
}

/// Reports a certificate that the cluster has issued, if it expires soon.
fn check_own_certificate(purpose: &str, end_ms: u64, now_ms: u64) -> Option<Finding> {
    let (whose, remedy) = match (purpose, end_ms.saturating_sub(now_ms)) {
        ("node", ..NODE_CERTIFICATE_MS) => (
            "The node's",
            "The leader renews this certificate, but only while it is unsealed. The node's log says what \
             fails",
        ),
        ("authority", ..AUTHORITY_CERTIFICATE_MS) => (
            "The cluster's oldest CA",
            "Make sure that all clients have the current tls/ca.pem from a node's data directory, which \
             contains the renewed CA certificate",
        ),
        _ => return None,
    };
    Some(Finding::new("certificate", format!("{whose} certificate expires at {}", shown(end_ms)), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_odd_number_of_voters_above_one_is_no_finding() {
        assert_eq!(
            [1, 2, 3, 4, 5].map(|voters| check_voter_count(voters).is_some()),
            [true, true, false, true, false]
        );
    }

    #[test]
    fn a_nodes_certificate_is_a_finding_only_after_its_renewal_was_due() {
        let is_finding = |purpose, days: u64| check_own_certificate(purpose, days * DAY_MS, 0).is_some();
        assert!(is_finding("node", 6) && !is_finding("node", 10));
        assert!(is_finding("authority", 89) && !is_finding("authority", 90));
        assert!(check_own_certificate("node", 0, DAY_MS).is_some(), "it has expired");
    }
}
