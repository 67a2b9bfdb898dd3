//! Follows credentials and objects through the audit files of all members, and turns the hashes of accessors back into accessors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use conclave_access::token::{accessor_in, live};
use conclave_api::system::AuditRows;
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::{Context, Error, Operation};
use conclave_runtime::blocking::run_blocking;
use conclave_system::audit::Salt;
use conclave_system::credentials::own_types;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::audit::search::{Coverage, Issuing, Leads, Provenance};
use crate::cluster::Cluster;
use crate::pipeline::Service;
use crate::pipeline::question::Question;
use crate::registry::{ENGINES, METHODS};
use crate::routes::questions::ask_members;

/// How long the members may take to follow a name or a credential.
pub const FOLLOWING_TIME: Duration = Duration::from_secs(20);
/// How long an answer may take after its search has ended.
pub const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The nodes whose audit files could not be searched in full, each with its name and the reason.
pub type Lacking = Vec<(String, String)>;

/// Lists all kinds of requests that issue credentials. They are identified by the mount's type, because the
/// mount itself may be gone by now.
pub fn issuing() -> Vec<Issuing> {
    let mut all = Vec::new();
    let mut add = |mount_type: &str, kind: &CredentialType| {
        all.extend(kind.issued_at.iter().map(|&(operation, pattern)| Issuing {
            mount_type: mount_type.to_owned(),
            is_read: operation == Operation::Read,
            pattern: pattern.to_owned(),
            is_dependent: matches!(kind.tracking, Tracking::Dependent),
            advice: kind.advice().map(str::to_owned),
        }));
    };

    own_types().for_each(|kind| add("", kind));
    for engine in ENGINES.iter() {
        engine.credential_types().iter().for_each(|kind| add(engine.name(), kind));
    }
    for method in METHODS.iter() {
        method.credential_types().iter().for_each(|kind| add(method.kind().name(), kind));
    }
    all
}

/// Follows `leads` through the audit files of all members. Asks again until no member finds more, because a
/// token may be made at one node and make another token at the next.
pub async fn follow(
    service: &Arc<Service>,
    cluster: &Cluster,
    mut leads: Leads,
    deadline: Instant,
) -> (Provenance, Lacking) {
    leads.issuing = issuing();
    loop {
        let time = deadline.saturating_duration_since(Instant::now());
        let question = Question::AuditProvenance { leads: Box::new(leads.clone()), time };
        let mut lacking = Lacking::new();
        for (name, answer) in ask_members(service, cluster, &question, time + ANSWER_TIME).await {
            let reason = run_blocking(|| match parse::<(Provenance, Coverage)>(answer) {
                Ok((provenance, mut coverage)) => {
                    let is_cut = provenance.has_grown && Instant::now() >= deadline;
                    leads.provenance.merge(provenance);
                    let too_much = (is_cut || leads.provenance.truncated)
                        .then(|| "there are too many results".to_owned());
                    coverage.gaps.pop().or(too_much)
                }
                Err(reason) => Some(reason),
            });
            if let Some(reason) = reason {
                lacking.push((name, format!("credentials that were made there may be missing: {reason}")));
            }
        }

        let has_grown = std::mem::take(&mut leads.provenance.has_grown);
        if !has_grown || leads.provenance.truncated || Instant::now() >= deadline {
            return (leads.provenance, lacking);
        }
    }
}

/// Parses a member's answer, or returns the reason why there is no usable answer.
pub fn parse<T: DeserializeOwned>(answer: Result<Value, String>) -> Result<T, String> {
    serde_json::from_value(answer?).map_err(|_| "its answer is not understood: upgrade all nodes".to_owned())
}

/// Fills in each row's `accessor` from its `accessor_hash`, if the accessor is in `known`, or belongs to a
/// valid token or to one of its makers.
pub fn add_accessors(
    ctx: &Context<'_>,
    rows: &mut AuditRows,
    devices: &BTreeSet<String>,
    known: &BTreeSet<String>,
) -> Result<(), Error> {
    let salts: Vec<_> = devices.iter().map(|device| Salt::of_device(ctx.barrier, device)).collect();
    let requests = rows.requests.iter_mut().flatten().map(|row| &mut row.access);
    let summary = rows.summary.iter_mut().flatten().map(|row| &mut row.access);
    let rows: Vec<_> = requests.chain(summary).collect();

    // A hash cannot be reversed, so hash each candidate until no row is left open.
    let mut open: BTreeSet<_> = rows.iter().filter_map(|row| row.accessor_hash.clone()).collect();
    let mut found = BTreeMap::new();
    let mut offer = |accessor: &String| {
        for salt in &salts {
            if let Some(hash) = open.take(&salt.hash(accessor)) {
                found.insert(hash, accessor.clone());
            }
        }
        if open.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    if known.iter().try_for_each(&mut offer).is_continue() {
        live::each(ctx, None, |token| {
            let own = accessor_in(ctx.barrier, &token.hash, &token.entry);
            Ok(token.entry.maker.chain.iter().chain([&own]).try_for_each(&mut offer))
        })?;
    }

    for row in rows {
        row.accessor = Some(row.accessor_hash.as_ref().and_then(|hash| found.get(hash)).cloned());
    }
    Ok(())
}
