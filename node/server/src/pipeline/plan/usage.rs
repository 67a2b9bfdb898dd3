//! Decides whether a request to a provider gets a guarded key.

use std::sync::Arc;

use conclave_access::policy::OwnRoute;
use conclave_access::token::load_caller;
use conclave_api::guarded::Outgoing;
use conclave_kernel::outbound::Outbound;
use conclave_kernel::{Context, Error};
use conclave_kv::guarded::{self, Usage};
use conclave_kv::references::Rights;
use conclave_proto::frames::RequestHead;

use super::{LoadedMounts, identify, mounts, with_fresh_keys};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::fair;
use crate::pipeline::access::Target;
use crate::pipeline::audited::{AuditCaller, AuditContext};
use crate::pipeline::call::Call;

/// A request that gets its key.
pub struct Admitted {
    pub usage: Usage,
    pub outbound: Outbound,
    /// Identifies the caller for the limit on streams.
    pub caller: String,
}

/// Decides on this node's current view, at the time `read_at_ms` of a read index if one is given.
pub fn decide_use(
    cluster: &Cluster,
    call: &Call,
    head: &RequestHead,
    read_at_ms: Option<u64>,
) -> Result<Admitted, Failure> {
    let headers = Vec::from_iter(head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
    let outgoing =
        Outgoing { host: &head.host, method: &head.method, target: &head.target, headers: &headers };

    with_fresh_keys(cluster, |unsealed| {
        let loaded_mounts = LoadedMounts::default();
        let decide = |ctx: &mut Context<'_>| -> Result<Admitted, Failure> {
            loaded_mounts.take();
            let table = mounts(ctx.view, unsealed, &loaded_mounts)?;
            let identified = identify(ctx.view, unsealed, ctx.now_ms, call)?;
            let caller = load_caller(ctx, &identified, &table, call.origin())?;

            // Counting a use of the token would need a commit for each request.
            let usage = if identified.entry.uses_left > 0 {
                Err(Error::refused(
                    "a token with a limit of uses cannot use guarded keys: make one without -use-limit",
                ))
            } else {
                let rights = Rights { caller: &caller, table: &table };
                guarded::decide(ctx, &rights, &call.path, &head.placeholder, &outgoing)
            };

            if let Some(trace) = &call.trace {
                let target = Target {
                    own_route: OwnRoute::below_mount(&table, &call.path, None),
                    ..Target::default()
                };
                let is_allowed = !matches!(usage, Err(Error::Refused(_)));
                let caller = Some(AuditCaller::new(&identified, call, is_allowed, &target));
                trace.set_context(AuditContext {
                    caller,
                    mounts: Some(Arc::clone(&table)),
                    ..AuditContext::default()
                });
                trace.note_use(head, usage.as_ref().ok().map(|usage| usage.key.as_str()));
            }
            let caller = fair::Caller::of_token(&identified).label.clone();
            Ok(Admitted { usage: usage?, outbound: Outbound::load(ctx)?, caller })
        };

        let admitted = cluster.optimistic_at(read_at_ms, |view, now_ms| {
            cluster.plan_on(view, now_ms, &unsealed.barrier, decide)
        });
        if let Some(table) = loaded_mounts.take() {
            unsealed.caches.mounts.store(Some(table));
        }
        admitted
    })
}
