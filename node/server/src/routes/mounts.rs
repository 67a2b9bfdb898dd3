//! `sys/internal/ui/mounts`: the mounts as callers see them before they ask for a secret.

use conclave_access::policy::{Access, Caller, Identity, authorize};
use conclave_api::system::{MountInfo, ServingMount, TuneRequest, VisibleMounts};
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply, ResolvedPath};
use conclave_kv::statements::reaches;
use conclave_schema::payload::Payload;
use conclave_system::mount;
use serde_json::{Map, Value};

use crate::failure::Failure;
use crate::pipeline::plan::Permitted;

/// Returns the mounts that are listed for all, or in which the caller's policies reach anything.
pub fn visible(table: &MountTable, caller: &Caller) -> VisibleMounts<MountInfo> {
    let is_seen = |mount: &Mount| mount.is_listed_for_all() || reaches(caller, mount);
    VisibleMounts { auth: mount::list_auth(table, is_seen), secret: mount::list_engines(table, is_seen) }
}

/// Returns the mount that serves `path`, if the caller's policies may reach something in it. Clients ask this
/// before each secret, to learn the mount's version.
pub fn serving(table: &MountTable, caller: &Caller, path: &str) -> Result<Reply<ServingMount>, Failure> {
    let reply = mount::ui_mount(table, path, |mount| reaches(caller, mount));
    reply.ok_or_else(|| Failure::NoMountToSee { path: path.to_owned(), advice: None })
}

/// Handles `sys/mounts/PATH/tune`. The rules of the mount table decide which requests fail.
pub(crate) fn tune(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, TuneRequest>,
) -> Result<Plan, Error> {
    let &Permitted { permit, caller, mounts, captured, .. } = request;
    let path = path_to_tune(mounts, &caller.identity, captured, payload.json())?;
    mount::tune(ctx, permit, mounts, path, payload)
}

/// Returns the path of the mount to tune. Terraform's provider tunes a `gcp` login mount at the path of its
/// `config`, which needs the right at the mount's own path too.
fn path_to_tune<'p>(
    table: &MountTable,
    identity: &Identity,
    path: &'p str,
    body: &Map<String, Value>,
) -> Result<&'p str, Error> {
    let is_gcp = |above: &&str| table.find(above).is_some_and(|mount| mount.engine_type() == "gcp");
    let Some(above) = path.strip_suffix("/config").filter(is_gcp) else { return Ok(path) };
    let own_path = format!("sys/mounts/{above}/tune");
    let own_path = ResolvedPath::without_secret(&own_path);
    let access = Access { parameters: Some(body), ..Access::at(Operation::Write, &own_path) };
    authorize(identity, &access).map(|_| above)
}
