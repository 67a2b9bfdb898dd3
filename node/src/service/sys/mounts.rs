//! `sys/internal/ui/mounts`: the mounts as callers see them before they ask for a secret.

use conclave_access::policy::{Access, Caller, Identity, authorize};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, Query, Reply, mount};
use conclave_kv::statements::reaches;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::service::plan::Permitted;

/// The mounts that are listed for callers without a token, with few details.
pub fn visible_to_all(table: &MountTable, query: &Query) -> Value {
    let few = |mount: Value| json!({ "description": mount["description"], "options": mount["options"], "type": mount["type"] });
    let mounts: Map<_, _> = mount::list_json(table, mount::Mount::is_listed_for_all)
        .into_iter()
        .map(|(path, mount)| (path, few(mount)))
        .collect();
    // Anybody can find that out by trying to log in there.
    let is_usual = |mount: &mount::Mount| {
        query.first("userpass") == Some("true")
            && mount.path() == "auth/userpass/"
            && mount.record.listing_visibility.is_empty()
    };
    let auth_mounts: Map<_, _> = mount::list_auth(table, mount::Mount::is_listed_for_all)
        .into_iter()
        .map(|(path, mount)| (path, few(mount)))
        .collect();
    let mut visible = json!({ "auth": auth_mounts, "secret": mounts });
    if let Some(mount) = table.iter().find(|mount| is_usual(mount)) {
        visible["auth"][mount.own_path()] = json!({ "type": mount.engine_type() });
    }
    visible
}

/// The mounts in which the caller's policies reach anything.
pub fn visible(table: &MountTable, caller: &Caller) -> Value {
    let is_seen = |mount: &mount::Mount| mount.is_listed_for_all() || reaches(caller, mount);
    json!({ "auth": mount::list_auth(table, is_seen), "secret": mount::list_json(table, is_seen) })
}

/// The mount that serves `path`, if there may be something for the caller in it; clients ask this before each secret, to
/// learn the mount's version.
pub fn serving(table: &MountTable, caller: &Caller, path: &str) -> Result<Reply, Failure> {
    let reply = mount::ui_mount(table, path, |mount| reaches(caller, mount));
    reply.ok_or_else(|| Failure::NoMountToSee { path: path.to_owned(), advice: None })
}

/// `sys/mounts/PATH/tune`.
///
/// # Errors
/// As the table's rules say.
pub(in crate::service) fn tune(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let &Permitted { permit, caller, mounts, captured, fields, .. } = request;
    let path = path_to_tune(mounts, &caller.identity, captured, fields)?;
    conclave_core::mount::tune(ctx, permit, mounts, path, fields)
}

/// Terraform's provider tunes a `gcp` login mount at the path of its `config`. That needs the right at the mount's own path too.
fn path_to_tune<'p>(
    table: &MountTable,
    identity: &Identity,
    path: &'p str,
    body: &Map<String, Value>,
) -> Result<&'p str, Error> {
    let is_gcp = |above: &&str| table.find(above).is_some_and(|mount| mount.engine_type() == "gcp");
    let Some(above) = path.strip_suffix("/config").filter(is_gcp) else { return Ok(path) };
    let own_path = format!("sys/mounts/{above}/tune");
    let access = Access { parameters: Some(body), ..Access::new(Operation::Write, &own_path) };
    authorize(identity, &access).map(|_| above)
}
