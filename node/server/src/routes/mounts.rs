//! `sys/internal/ui/mounts`: the mounts as callers see them before they ask for a secret.

use std::collections::BTreeMap;

use conclave_access::policy::{Access, Caller, Identity, authorize};
use conclave_api::system::{MountInfo, Mounts, VisibleMounts};
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Query, Reply, ResolvedPath};
use conclave_kv::statements::reaches;
use conclave_schema::{Request, Response};
use conclave_system::mount;
use serde_json::{Map, Value};

use crate::failure::Failure;
use crate::service::plan::Permitted;

#[derive(Request)]
pub struct VisibleQuery {
    /// Without a token, list `auth/userpass/` too unless it is `hidden`.
    ///
    /// Only `true` counts, and no other value is refused.
    #[api(kind = Boolean)]
    userpass: String,
}

/// A mount that is listed only because of `userpass` has nothing but its type.
#[derive(Response)]
pub struct PublicMount {
    r#type: String,
    #[api(omit_empty)]
    description: Option<String>,
    #[api(omit_empty)]
    options: Option<Option<BTreeMap<String, String>>>,
}

/// Returns the mounts that are listed for callers without a token, with few details.
pub fn visible_to_all(table: &MountTable, query: &Query) -> Result<VisibleMounts<PublicMount>, Error> {
    let wants_userpass = VisibleQuery::parse(&query.first_fields())?.userpass == "true";
    let secret = public(mount::list_engines(table, Mount::is_listed_for_all));
    let mut auth = public(mount::list_auth(table, Mount::is_listed_for_all));

    // Listing this mount reveals nothing, since anybody can find it by trying to log in there.
    let is_usual =
        |mount: &&Mount| mount.path() == "auth/userpass/" && mount.record.listing_visibility.is_empty();
    if wants_userpass && let Some(mount) = table.iter().find(is_usual) {
        let listed = PublicMount { r#type: mount.engine_type().to_owned(), description: None, options: None };
        auth.insert(mount.own_path().to_owned(), listed);
    }
    Ok(VisibleMounts { auth, secret })
}

fn public(mounts: Mounts) -> BTreeMap<String, PublicMount> {
    let reduce = |mount: MountInfo| PublicMount {
        r#type: mount.r#type,
        description: Some(mount.description),
        options: Some(mount.options),
    };
    mounts.into_iter().map(|(path, mount)| (path, reduce(mount))).collect()
}

/// Returns the mounts that are listed for all, or in which the caller's policies reach anything.
pub fn visible(table: &MountTable, caller: &Caller) -> VisibleMounts<MountInfo> {
    let is_seen = |mount: &Mount| mount.is_listed_for_all() || reaches(caller, mount);
    VisibleMounts { auth: mount::list_auth(table, is_seen), secret: mount::list_engines(table, is_seen) }
}

/// Returns the mount that serves `path`, if the caller's policies may reach something in it. Clients ask this
/// before each secret, to learn the mount's version.
pub fn serving(table: &MountTable, caller: &Caller, path: &str) -> Result<Reply, Failure> {
    let reply = mount::ui_mount(table, path, |mount| reaches(caller, mount));
    reply.ok_or_else(|| Failure::NoMountToSee { path: path.to_owned(), advice: None })
}

/// Handles `sys/mounts/PATH/tune`. The rules of the mount table decide which requests fail.
pub(in crate::service) fn tune(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let &Permitted { permit, caller, mounts, captured, fields, .. } = request;
    let path = path_to_tune(mounts, &caller.identity, captured, fields)?;
    mount::tune(ctx, permit, mounts, path, fields)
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
