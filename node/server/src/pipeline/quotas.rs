//! The data that quotas need about a request and the mounts.

use conclave_access::token::Method;
use conclave_kernel::{Context, Error, MountTable};
use conclave_system::quota::api::QuotaMount;

use super::call::Call;
use crate::cluster::Cluster;
use crate::registry::METHODS;

/// Returns the mount at exactly this path.
pub fn find_mount(table: &MountTable, path: &str) -> Option<QuotaMount> {
    let mount = table.resolve_shown(path).filter(|mount| mount.path() == path)?;
    Some(QuotaMount {
        uuid: Some(mount.uuid().to_owned()),
        is_auth: mount.is_auth(),
        has_roles: Method::of(mount).is_some_and(Method::has_roles),
    })
}

/// Returns the method of a login according to this node's state, or `None` if the request is not a login.
pub fn login_method(cluster: &Cluster, call: &Call) -> Option<Method> {
    let unsealed = cluster.seal.unsealed()?;
    cluster.optimistic_now(|view, _| {
        let table = MountTable::load_shared(view, &unsealed.barrier).ok()?;
        let (mount, rest) = table.resolve(&call.path)?;
        METHODS.of(mount).filter(|method| method.is_login(rest)).map(|method| method.kind())
    })
}

/// Returns the role that a login would use, according to this node's state and to the effects that have run
/// so far. Returns `None` if the request is not a login, or if the role is not known yet. Errors in the
/// request are reported when it is decided.
pub fn role_of_login(cluster: &Cluster, call: &Call) -> Option<String> {
    let unsealed = cluster.seal.unsealed()?;
    let body = call.json().ok()?;
    let results = call.results.lock().clone();

    let role = |ctx: &mut Context<'_>| {
        let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
        let Some((mount, rest)) = table.resolve(&call.path) else { return Ok::<_, Error>(None) };
        match METHODS.of(mount).filter(|method| method.is_login(rest)) {
            Some(method) => method.subject_of(ctx, mount, &call.to_request(rest, body, &results)),
            None => Ok(None),
        }
    };
    let found = cluster.optimistic_now(|view, now_ms| cluster.plan_on(view, now_ms, &unsealed.barrier, role));
    found.unwrap_or_default()
}
