//! `POST sys/cluster/recover`: lets the cluster go on without the voters that are lost, from the newest data of the
//! others. The request only gives the order. The nodes carry it out by themselves ([`crate::recovery::task::rejoin`]).

use conclave_api::cluster::site::{ClusterRecovery, ClusterRecoveryRequest, RemainingData};
use conclave_proto::peer::DataReport;
use conclave_schema::field::Fields;
use conclave_system::doctor::{Finding, quoted, shown};

use super::promotion::MAY_BE_LOST;
use crate::failure::Failure;
use crate::node::Node;
use crate::node::comparison::ANSWER_TIMEOUT;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, LazyPayload};
use crate::raft::Member;
use crate::raft::comparison::recovery::has_withdrawn;

pub async fn recover(
    node: &Node,
    payload: LazyPayload<'_, ClusterRecoveryRequest>,
) -> Result<Answer<ClusterRecovery>, Failure> {
    // Refuse unknown fields, so that a misspelt `dry_run` does not recover.
    let payload = payload.read()?;
    if payload.json().keys().any(|field| !Fields(&[ClusterRecoveryRequest::FIELDS]).has(field)) {
        return Err(Failure::invalid("this request takes only the field dry_run"));
    }
    let ClusterRecoveryRequest { dry_run } = payload.parse()?;

    let survey = node.survey(ANSWER_TIMEOUT).await;
    let survey = survey
        .ok_or_else(|| Failure::Overloaded("this node is restarting: try again in a moment".to_owned()))?;
    if survey.can_serve() {
        return Err(Failure::invalid(
            "the cluster has a leader, or enough voters to elect one, so nothing was changed: see 'conclave members'",
        ));
    }
    let outdated = node.outdated_members().join(", ");
    if !outdated.is_empty() {
        return Err(Failure::invalid(format!(
            "members that run a release before 0.6.0 may still be serving, so nothing was changed: upgrade {outdated}"
        )));
    }
    if let Some((name, address)) = node.sealed_members(&survey.silent_voters()).await.first() {
        return Err(Failure::invalid(format!(
            "{name} runs, and is only sealed, so nothing was changed. Unseal it, which loses nothing: conclave operator \
             unseal -address={}. If it cannot be unsealed, stop it",
            quoted(address)
        )));
    }
    let newest = survey.newest().and_then(|report| Some((&report.name, report.data.as_ref()?)));
    let (name, data) = newest.ok_or_else(|| Failure::invalid("no node that answers has usable data"))?;

    if !dry_run {
        tracing::warn!(from = name, "an operator has ordered a recovery");
        node.comparisons.order_recovery();
    }
    let recovery = ClusterRecovery {
        ordered: !dry_run,
        node: name.clone(),
        data_time: shown(data.time_ms),
        remaining: survey.reports().filter_map(remaining_data).collect(),
        left_out: survey.unknown_voters().into_iter().map(str::to_owned).collect(),
        may_be_lost: MAY_BE_LOST.map(str::to_owned).into(),
    };
    Ok(Answer::data(&recovery, Shape::Envelope))
}

fn remaining_data(report: &DataReport) -> Option<RemainingData> {
    let data = report.data.as_ref()?;
    let last = data.last.unwrap_or_default();
    Some(RemainingData {
        node: report.name.clone(),
        last_term: last.term,
        last_index: last.index,
        data_time: shown(data.time_ms),
    })
}

/// Returns `doctor`'s finding for a member that runs and waits to be readmitted.
pub async fn waiting_member_finding(node: &Node, member: &Member) -> Option<Finding> {
    let report = node.compare(&member.node.cluster_addr, ANSWER_TIMEOUT).await?.report;
    if report.name != member.node.name || !has_withdrawn(&report) || report.waits_for.is_empty() {
        return None;
    }

    let problem = format!("The node runs, and waits to be readmitted: {}", report.waits_for);
    if !report.awaits_shares {
        return Some(Finding::new(
            "node-rejoining",
            problem,
            "If this lasts, run 'conclave doctor' at that node",
        ));
    }
    let finding = Finding::new("node-rejoining", problem, "Run this once for each key share that is needed");
    Some(finding.with_command(format!("conclave operator unseal -address={}", quoted(&report.api_addr))))
}
