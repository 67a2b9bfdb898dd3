//! Who the holder of a token is to policies in IAM's language.

use std::sync::Arc;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::{Context, Error, MountTable};

use super::entry::TokenEntry;
use super::live::{self, Lineage};
use crate::identity::ResolvedEntity;
use crate::policy::iam::{Origin, Profile};
use crate::policy::{Acl, Caller, name};

/// The holder of a token with the rights of `acl`.
pub fn caller_of(
    ctx: &Context<'_>,
    mounts: &MountTable,
    (entry, resolved): (&TokenEntry, Option<&ResolvedEntity>),
    acl: Arc<Acl>,
    origin: Origin,
) -> Result<Caller, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut profile = Profile::new(resolved.and_then(|resolved| resolved.subject.entity.as_ref()), origin);
    // A token has the names of its ancestors, so that nobody leaves a denial behind by creating a child.
    add_lineage(&mut profile, &live::lineage_of(ctx, entry)?, mounts, &settings);
    if entry.policies.iter().any(|policy| policy == name::RESPONSE_WRAPPING) {
        profile.restrict();
    }
    Ok(Caller::new(acl, profile, settings, ctx.now_ms))
}

pub(crate) fn add_lineage(
    profile: &mut Profile,
    lineage: &Lineage,
    mounts: &MountTable,
    settings: &CloudApis,
) {
    for (kind, name) in [("role", &lineage.token_role), ("user", &lineage.access_key)] {
        if !name.is_empty() {
            profile.add_name(kind, name, true);
        }
    }
    if let Some(login) = &lineage.login {
        let mount =
            mounts.iter().find(|mount| mount.uuid() == login.mount_uuid).map_or("", |mount| mount.path());
        add_login(profile, (mount, &login.subject), login.method.has_roles(), settings);
    }
}

/// Adds the names of the user or role `subject` of a login mount.
pub(crate) fn add_login(
    profile: &mut Profile,
    (mount, subject): (&str, &str),
    is_role: bool,
    settings: &CloudApis,
) {
    let (mount, kind) =
        (mount.strip_prefix(AUTH_PREFIX).unwrap_or(mount), if is_role { "role" } else { "user" });
    if !mount.is_empty() {
        profile.add_name(kind, &format!("{mount}{subject}"), true);
    }
    profile.add_name(kind, subject, is_role && mount == settings.aws_web_identity_mount);
}
