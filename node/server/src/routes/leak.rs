//! `POST sys/leaked`: reports whose a credential is and what it has read and created, and on request revokes
//! all of that.
//!
//! ```text
//! search the state -> revoke -> follow the audit logs -> revoke what only they knew of -> list the requests made
//! ```
//!
//! Searching the audit logs may take long, so the credentials that the state knows are revoked first.

use std::sync::Arc;
use std::time::Duration;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::Right;
use conclave_api::review::{
    CredentialCounts, LeakActivity, LeakReport, LeakRequest, LeakStatus, LeakedCredential,
};
use conclave_api::system::{AuditEffect, AuditQueryResponse};
use conclave_kernel::{Context, Error, Operation, Reply, restore};
use conclave_proto::log::Txn;
use conclave_runtime::clock::wall_clock_ns;
use conclave_system::credentials::{Found, owned_counts};
use conclave_system::leak::{Extent, Leak};
use conclave_system::lease::credential::{LEASE, ONLY_THE_LEASE};
use tokio::time::Instant;

use super::audit_provenance::{self, FOLLOWING_TIME, Lacking};
use super::audit_query::{self, LIMIT_MAX, SEARCH_TIME, Search};
use crate::audit::search::{Leads, Provenance, Query};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::access::listing_accessors;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, LazyPayload, Service, plan};
use crate::registry::credentials;
use crate::routes::TABLE;

/// A sweep revokes credentials for this long, but runs at least `STEPS_MIN` steps however long these take.
/// Then the answer says how many credentials remain.
const ENDING_TIME: Duration = Duration::from_secs(10);
const STEPS_MIN: usize = 4;
const OWN_TOKEN: &str = "your own token is this credential or was made with it, and would be revoked before the rest: use \
    another token, such as one from 'conclave operator generate-root'";
const AFTER_UNDO: &str = "If you undo the last restore, repeat this revocation: the undo can bring back credentials that are \
    newer than the backup";

/// One request about a leaked credential.
struct Incident<'a> {
    service: &'a Arc<Service>,
    cluster: &'a Cluster,
    call: &'a Call,
    revokes: bool,
}

pub async fn handle(
    service: &Arc<Service>,
    cluster: &Cluster,
    call: &Call,
    payload: LazyPayload<'_, LeakRequest>,
) -> Result<Answer<LeakReport>, Failure> {
    let payload = payload.read()?;
    // Refuse unknown fields, so that nobody who has mistyped `revoke` believes that the credential is
    // revoked.
    if call.query.names().next().is_some()
        || payload.json().keys().any(|name| name != "credential" && name != "revoke")
    {
        return Err(Failure::invalid("this request takes only credential and revoke, in its body"));
    }
    let LeakRequest { credential: pasted, revoke: revokes } = payload.parse()?;

    let incident = Incident { service, cluster, call, revokes };
    let deadline = Instant::now() + SEARCH_TIME;

    let begun = plan::as_caller(&TABLE, cluster, call, |ctx, caller, mounts| {
        let acl = caller.identity.acl();
        acl.require(&listing_accessors())?;
        acl.require(&Right::new(Operation::Write, "sys/audit-query").with_sudo(true))?;
        if revokes {
            acl.require(&Right::new(Operation::Write, "auth/token/revoke-accessor"))?;
        }
        Leak::new(ctx, credentials(mounts), &pasted)
    });
    let mut leak = begun.await?;
    if revokes && leak.is_several {
        return Err(Failure::invalid(
            "this text names several credentials, and nothing was revoked: ask without revoke for their IDs, and revoke each that has leaked",
        ));
    }

    // First handle the credentials that the state knows of, because the audit logs may take long.
    let (mut found, mut left) = incident.sweep(&mut leak, false).await?;

    // Then follow the audit logs, and sweep again for the credentials that only they know of.
    let leads = Leads { own: leak.names(), made: leak.made_ids.clone(), ..Leads::default() };
    let (provenance, lacking) =
        audit_provenance::follow(service, cluster, leads, Instant::now() + FOLLOWING_TIME).await;
    leak.hashes.clone_from(&provenance.own);
    leak.made_hashes.clone_from(&provenance.made);
    leak.devices.clone_from(&provenance.devices);
    if left.as_ref().is_none_or(|left| left.remaining() == 0) {
        let (more, last) = incident.sweep(&mut leak, provenance.is_known() || !found.is_empty()).await?;
        if revokes {
            found.append(more)
        } else {
            found = more
        }
        left = last;
    }
    if found.is_empty() && !provenance.is_known() {
        return Err(unknown_credential(&lacking));
    }

    let mut activity = incident.requests(&leak, lacking, deadline).await?;
    let current = left.as_ref().unwrap_or(&found);

    // The state cannot tell whether a credential still works if it has no record of the credential, or if the
    // credential outlives its lease. The report then gives advice instead.
    let lasting = found.own.iter().find(|own| outlives_lease(own)).map(|own| &own.credential.description);
    let needs_advice = found.own.is_empty() || lasting.is_some();
    let advice = if needs_advice { provenance.advice.as_ref().or(lasting) } else { None };

    let audit = provenance.describe();
    // The login that issued a token names that token as its caller.
    if let Some(rows) = &mut activity.has_created
        && let Some(issued) = &audit.issued
    {
        rows.retain(|row| row.last != issued.time);
    }

    let status = LeakStatus {
        active: advice.is_none().then(|| current.active().next().is_some()),
        ended: left.as_ref().map(|left| count_revoked(&found, left)),
        remaining: current.remaining(),
    };
    let described =
        plan::read_state(cluster, |ctx| Ok(found.own.iter().map(|own| describe(ctx, own)).collect()))?;
    let report = LeakReport {
        credentials: described,
        created: found.created.summary(),
        advice: advice.cloned(),
        audit,
        activity,
        status,
    };

    let mut warnings = warnings(&found, &provenance, !leak.ids.is_empty());
    if revokes && plan::read_state(cluster, |ctx| restore::can_be_undone(ctx))? {
        warnings.push(AFTER_UNDO.to_owned());
    }
    Ok(Answer::from_reply(Reply { warnings, ..Reply::of(&report) }, Shape::Envelope, None))
}

impl Incident<'_> {
    /// Finds the leak's credentials in the state, and revokes them if the request asks for that. Returns what
    /// was found and, after revoking, what a later view still has. `is_known` says that the text was a
    /// credential, even if no record shows that.
    async fn sweep(&self, leak: &mut Leak, is_known: bool) -> Result<(Extent, Option<Extent>), Failure> {
        let deadline = Instant::now() + ENDING_TIME;
        let (mut found, mut txn) = self.step(leak, is_known).await?;
        leak.learn(&found);
        // The token of a certificate login names only that certificate, and not the credential that had it
        // issued. So search again once the created certificates are known.
        if found.created.first.iter().any(|created| !created.mount.is_auth()) {
            (found, txn) = self.step(leak, is_known).await?;
            leak.learn(&found);
        }
        if !self.revokes {
            return Ok((found, None));
        }

        let mut steps = 0;
        loop {
            if !txn.writes.is_empty() {
                // Whether the transaction was applied, has conflicted or has an unknown outcome, the next
                // view shows what is left.
                match self.cluster.propose_with_retries(txn).await {
                    Ok(_) | Err(Failure::Unknown) => self.service.read_index(self.cluster).await?,
                    Err(failure) => return Err(failure),
                };
            }
            let (left, next) = self.step(leak, is_known || !found.is_empty()).await?;
            steps += 1;
            if next.writes.is_empty() || (steps >= STEPS_MIN && Instant::now() >= deadline) {
                return Ok((found, Some(left)));
            }
            txn = next;
        }
    }

    /// Finds the leak's credentials in the current state. If the request revokes, also plans the next revocations.
    async fn step(&self, leak: &Leak, is_known: bool) -> Result<(Extent, Txn), Failure> {
        let planned = plan::as_caller(&TABLE, self.cluster, self.call, |ctx, caller, mounts| {
            let extent = leak.extent(ctx, credentials(mounts))?;
            if !self.revokes || (extent.is_empty() && !is_known) {
                return Ok((extent, Txn::default()));
            }
            if leak.includes(ctx, &caller.maker()) {
                return Err(Error::invalid(OWN_TOKEN));
            }

            let mut txn = leak.plan_end(ctx, credentials(mounts), &extent)?;
            txn.preconditions.extend(caller.preconditions.iter().cloned());
            Ok((extent, txn))
        });
        planned.await
    }

    /// Searches the audit logs for what the credential and its descendants have done.
    async fn requests(
        &self,
        leak: &Leak,
        lacking: Lacking,
        deadline: Instant,
    ) -> Result<LeakActivity, Failure> {
        let query = Query {
            // No caller has this name, so the tokens alone select.
            by: Some("\0".to_owned()),
            tokens: &leak.hashes | &leak.made_hashes,
            summary: true,
            by_effect: true,
            limit: LIMIT_MAX,
            ..Query::default()
        };
        let search = Search { query, lacking, accessors: &leak.ids | &leak.made_ids, deadline };
        let AuditQueryResponse { found, nodes, lacking, .. } =
            search.find(self.service, self.cluster, self.call).await?;

        let was_searched = !nodes.is_empty();
        let with_effect = |effect: AuditEffect| {
            let rows = found.summary().iter().filter(|row| row.access.effect == Some(effect.into()));
            was_searched.then(|| rows.cloned().collect())
        };
        Ok(LeakActivity {
            has_read: with_effect(AuditEffect::Read),
            has_created: with_effect(AuditEffect::Created),
            has_written: with_effect(AuditEffect::Wrote),
            nodes,
            lacking,
            truncated: found.truncated,
        })
    }
}

/// Returns the failure for an unknown credential. The message never repeats the pasted text, which may be a
/// secret of another system.
fn unknown_credential(lacking: &Lacking) -> Failure {
    let logs = match lacking.first() {
        None => "and no audit log shows that it ever was one".to_owned(),
        Some((node, reason)) => {
            format!("and the audit logs cannot tell whether it once was one ({node}: {reason})")
        }
    };
    Failure::invalid(format!(
        "this credential is unknown: it is no token, accessor, access key, secret ID or serial number of this cluster, \
         {logs}. Check that it is complete. For a secret's value, run 'conclave kv find-value'; for a person, \
         'conclave identity offboard -dry-run NAME'"
    ))
}

/// Returns whether a credential keeps working after its lease is revoked, as an assumed AWS role does.
fn outlives_lease(found: &Found) -> bool {
    found.kind.name == LEASE.name && found.credential.description.starts_with(ONLY_THE_LEASE)
}

fn describe(ctx: &Context<'_>, found: &Found) -> LeakedCredential {
    let holder = &found.credential.holder;
    let entity = ResolvedEntity::load(ctx.view, ctx.barrier, holder).ok().flatten();
    LeakedCredential {
        credential: found.summary(),
        holder_name: audit_query::owner(ctx, holder),
        holder_disabled: !holder.is_empty() && entity.is_none_or(|resolved| resolved.entity.disabled),
    }
}

/// Counts, by type, the credentials that worked before and no longer do.
fn count_revoked(before: &Extent, after: &Extent) -> CredentialCounts {
    let [mut ended, left] = [before, after].map(|extent| {
        let mut counts = extent.created.counts.clone();
        extent.active().for_each(|found| *counts.entry(found.kind.name).or_default() += 1);
        counts
    });
    ended.retain(|kind, count| {
        *count = count.saturating_sub(left.get(kind).copied().unwrap_or(0));
        *count > 0
    });
    owned_counts(&ended)
}

fn warnings(found: &Extent, provenance: &Provenance, ends_batch_tokens: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if found.without_maker > 0 {
        warnings.push(format!(
            "Other credentials without a recorded creator, like those of earlier releases: {}. If this \
             credential made any of them, they are found only as far as the audit logs reach",
            found.without_maker
        ));
    }

    let lasting = found.created.first.iter().filter(|created| outlives_lease(created)).count();
    if lasting > 0 {
        warnings.push(format!(
            "Credentials that were issued to it work until they expire, even after their leases are \
             revoked: {lasting}"
        ));
    }

    // A release that records the makers of credentials also names the maker in each batch token. So if the
    // credential has a recorded maker, all its batch tokens can be found.
    let is_recent = found.own.iter().any(|own| !own.credential.maker.is_unknown());
    if !(ends_batch_tokens && is_recent) && i128::from(provenance.batch_until_ns) > wall_clock_ns() {
        let until = conclave_kernel::finding::shown(provenance.batch_until_ns.unsigned_abs() / 1_000_000);
        let which = if ends_batch_tokens { "Any that an earlier release has issued" } else { "They" };
        warnings.push(format!(
            "Batch tokens were made with it. {which} may work until {until}, unless you disable their entity or \
             replace the root key, which invalidates all batch tokens"
        ));
    }

    if found.created.counts.contains_key(LEASE.name)
        || found.own.iter().any(|own| own.kind.name == LEASE.name)
    {
        let warning = "Users in other systems are removed shortly after their leases are revoked: 'conclave lease failing' names any that are not";
        warnings.push(warning.to_owned());
    }
    warnings
}
