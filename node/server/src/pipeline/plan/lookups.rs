//! Looks things up in this node's own state, outside of any decision. That state may lag behind the cluster's.

use std::cell::OnceCell;
use std::net::IpAddr;

use conclave_access::token::Identified;
use conclave_kernel::{Context, Error, MountTable};
use conclave_system::audit::{self, DeviceTable};
use conclave_teams::project::names;

use super::{LoadedMounts, identify, identify_token, mounts, time_of_rights, with_fresh_keys};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::access::{Target, permit};
use crate::pipeline::audited::{AuditCaller, AuditContext};
use crate::pipeline::call::Call;
use crate::pipeline::route::Table;

/// Looks up the caller and the mounts in this node's state, for the audit record of a request that is not
/// decided from the state.
pub fn look_up_caller(routes: &Table, cluster: &Cluster, call: &Call) -> Result<AuditContext, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        let loaded_mounts = LoadedMounts::default();
        let seen = cluster.optimistic_at(time_of_rights(cluster, call), |view, now_ms| {
            loaded_mounts.take();
            let mounts = mounts(view, unsealed, &loaded_mounts).ok();
            let caller = match identify(view, unsealed, now_ms, call) {
                Ok(caller) => {
                    // The record names the caller also if the target cannot be read.
                    let find =
                        |ctx: &mut Context<'_>| find_target(ctx, routes, mounts.as_deref()?, &caller, call);
                    let target = cluster.plan_on(view, now_ms, &unsealed.barrier, find).unwrap_or_default();
                    let allowed = permit(routes, &caller.identity, call, &target).is_ok();
                    Some(AuditCaller::new(&caller, call, allowed, &target))
                }
                Err(failure) if failure.is_denial() => None,
                Err(failure) => return Err(failure),
            };
            Ok(AuditContext { caller, mounts, ..AuditContext::default() })
        });

        if let Some(table) = loaded_mounts.take() {
            unsealed.caches.mounts.store(Some(table));
        }
        seen
    })
}

/// Looks up the target of `call`. Returns `None` if its records cannot be read.
fn find_target(
    ctx: &Context<'_>,
    routes: &Table,
    table: &MountTable,
    caller: &Identified,
    call: &Call,
) -> Option<Target> {
    let path = names::resolve(ctx, table, call.operation, &call.path).ok()?;
    let (target, _) =
        Target::find(ctx, caller, &OnceCell::new(), (routes, table), call, &path, false).ok()?;
    Some(target)
}

/// Identifies the holder of a token in this node's state, which may lag.
pub fn look_up_token(cluster: &Cluster, token: &str, from: Option<IpAddr>) -> Result<Identified, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, now_ms| identify_token(view, unsealed, now_ms, token, from))
    })
}

/// Reads a few records of this node's state, for a wire API that must know them to make its call.
pub fn read_state<T>(
    cluster: &Cluster,
    read: impl Fn(&mut Context<'_>) -> Result<T, Error>,
) -> Result<T, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        Ok(cluster.optimistic_now(|view, now_ms| cluster.plan_on(view, now_ms, &unsealed.barrier, &read))?)
    })
}

/// Returns the audit devices that are enabled in this node's state, or `None` if their table still has
/// `revision`.
pub fn audit_devices(cluster: &Cluster, revision: Option<u64>) -> Result<Option<DeviceTable>, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, _| {
            let stamp = view.stamp(&audit::devices_key())?;
            if revision.is_some_and(|revision| stamp.map_or(0, |stamp| stamp.revision) == revision) {
                return Ok(None);
            }
            Ok(Some(audit::devices(view, &unsealed.barrier)?))
        })
    })
}
