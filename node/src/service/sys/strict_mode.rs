//! `sys/cluster/strict`: whether a disk alone is worth nothing, at the price that each restart needs the seal or key shares.

use std::sync::Arc;

use conclave_kernel::{Error, Reply, fields, format};
use conclave_proto::txn::Outcome;
use serde_json::json;

use super::cluster_ca::unconfirmed_members;
use super::node_key::KeySettings;
use super::registry::Registry;
use super::seals::ANSWER_TIMEOUT;
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::question::Question;

pub async fn answer(service: &Arc<Service>, cluster: &Cluster, call: &Call) -> Result<Answer, Failure> {
    let mut warnings = Vec::new();
    if call.changes() {
        let is_strict =
            fields::boolean(call.json()?, "enabled")?.ok_or_else(|| Failure::invalid("missing enabled"))?;
        cluster.require_format(format::NODE_KEYS).await?;
        if is_strict {
            warnings.extend(check_restarts(service, cluster).await?);
        }
        store(cluster, is_strict).await?;
        let missing = unconfirmed_members(service, cluster).await;
        warnings.extend(missing.iter().map(|member| {
            format!("A member's key stays as it is until its seal or key shares have unsealed it ({member})")
        }));
    }
    let reply = Reply::json(&json!({ "enabled": KeySettings::load(cluster)?.is_strict }));
    Ok(Answer::of(Reply { warnings, ..reply }, Shape::Envelope, None))
}

/// Unsealing by peers hides a seal that does not work. Returns a warning if restarts will need people.
async fn check_restarts(service: &Arc<Service>, cluster: &Cluster) -> Result<Option<String>, Failure> {
    let answers = service.ask_members(cluster, &Question::UnsealsItself, ANSWER_TIMEOUT).await;
    let manual = answers.into_iter().filter(|(_, answer)| !answer.as_ref().is_ok_and(|works| works == true));
    let manual = Vec::from_iter(manual.map(|(member, _)| member)).join(", ");
    if manual.is_empty() {
        return Ok(None);
    }
    if cluster.seal_config().is_none_or(|config| config.shares() == 0) {
        return Err(Failure::invalid(format!(
            "no seal is known to work at {manual}, and there are no recovery keys, so nothing was changed: see 'conclave operator \
             seals list'"
        )));
    }
    Ok(Some(format!(
        "Each restart of {manual} now needs key shares, and a sealed node does not vote: unseal one before you restart the next"
    )))
}

async fn store(cluster: &Cluster, is_strict: bool) -> Result<(), Failure> {
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let txn = cluster.plan(&unsealed, |ctx| {
        let (mut registry, mut txn) = Registry::load(ctx)?;
        registry.is_strict = is_strict;
        registry.put(ctx, &mut txn)?;
        Ok::<_, Error>(txn)
    })?;
    match cluster.propose_with_retries(txn).await? {
        Outcome::Applied { .. } => Ok(()),
        Outcome::Conflict { .. } => {
            Err(Failure::Overloaded("the members have changed meanwhile: try again".to_owned()))
        }
    }
}
