//! Describes the holder of a token in the terms that policies in IAM's language use.

use std::sync::Arc;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Mount, MountTable};

use super::entry::TokenEntry;
use super::identify::Identified;
use super::live::{self, Lineage};
use crate::identity::ResolvedEntity;
use crate::policy::iam::binding::{self, CLUSTER, Name};
use crate::policy::iam::{Origin, Profile};
use crate::policy::{Acl, Caller, name};

/// Returns the caller with all attributes that IAM statements can ask about.
pub fn load_caller(
    ctx: &Context<'_>,
    by: &Identified,
    mounts: &MountTable,
    origin: Origin,
) -> Result<Caller, Error> {
    if by.identity.is_root() {
        return Ok(by.identity.plain_caller().clone());
    }
    caller_of(ctx, mounts, (&by.entry, by.resolved.as_deref()), by.identity.shared_acl(), origin)
}

/// Builds the `Caller` for a token's holder, with the rights of `acl` and all names that statements can
/// match.
pub fn caller_of(
    ctx: &Context<'_>,
    mounts: &MountTable,
    (entry, resolved): (&TokenEntry, Option<&ResolvedEntity>),
    acl: Arc<Acl>,
    origin: Origin,
) -> Result<Caller, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut builder = Builder::new(ctx, mounts, &settings, resolved, origin)?;
    builder.add_token(entry, &live::load_lineage(ctx, entry)?)?;
    Ok(Caller::new(acl, builder.profile, settings, ctx.now_ms))
}

/// Gathers the names that a caller has and has had.
pub(crate) struct Builder<'a, 'c> {
    ctx: &'a Context<'c>,
    mounts: &'a MountTable,
    settings: &'a CloudApis,
    has_bindings: bool,
    pub profile: Profile,
}

impl<'a, 'c> Builder<'a, 'c> {
    pub fn new(
        ctx: &'a Context<'c>,
        mounts: &'a MountTable,
        settings: &'a CloudApis,
        resolved: Option<&ResolvedEntity>,
        origin: Origin,
    ) -> Result<Self, Error> {
        let resolved = resolved.filter(|resolved| resolved.subject.entity.is_some());
        let mut profile =
            Profile::new(resolved.and_then(|resolved| resolved.subject.entity.as_ref()), origin);

        // Former names matter only to resource policies, so a cluster without any skips these reads.
        let has_bindings = binding::is_in_use(mounts);
        if has_bindings {
            profile.former_accounts =
                binding::former_names(ctx, CLUSTER)?.into_iter().map(|(id, _)| id).collect();
        }
        if has_bindings && let Some(ResolvedEntity { entity, .. }) = resolved {
            profile.add_claim("user", &entity.name, vec![Name::Entity(entity.name.clone()).tenure(ctx)?]);
            for id in &entity.merged_ids {
                profile.add_name("user", id, true);
            }
            for id in entity.merged_ids.iter().chain([&entity.id]) {
                for (name, generations) in binding::former_names(ctx, id)? {
                    profile.add_claim("user", &name, vec![Name::Entity(name.clone()).during(generations)]);
                }
            }
        }
        Ok(Self { ctx, mounts, settings, has_bindings, profile })
    }

    /// Adds the names of a token. It has those of its ancestors and its maker too, so that nobody escapes a denial by
    /// creating a token.
    pub fn add_token(&mut self, entry: &TokenEntry, lineage: &Lineage) -> Result<(), Error> {
        if entry.limits.has_ceiling() || entry.policies.iter().any(|policy| policy == name::RESPONSE_WRAPPING)
        {
            self.profile.restrict(&entry.role);
        }
        for (kind, name) in entry.limits.denied_names.iter().filter_map(|name| name.split_once('/')) {
            self.profile.add_name(kind, name, false);
            if self.has_bindings && kind == "user" {
                self.add_later_names_of_maker(name)?;
            }
        }

        if !lineage.token_role.is_empty() {
            self.add_token_role(&lineage.token_role)?;
        }
        if !lineage.access_key.is_empty() {
            self.profile.add_name("user", &lineage.access_key, true);
        }
        let Some(login) = &lineage.login else { return Ok(()) };
        let mount = self.mounts.iter().find(|mount| mount.uuid() == login.mount_uuid);
        self.add_login(mount, &login.subject, login.method.has_roles())
    }

    /// If `id` is that of an entity, lets denials match all its names: it may have been renamed since it made the token.
    fn add_later_names_of_maker(&mut self, id: &str) -> Result<(), Error> {
        let Some(maker) = ResolvedEntity::load(self.ctx.view, self.ctx.barrier, id)? else { return Ok(()) };
        let former = binding::former_names(self.ctx, &maker.entity.id)?.into_iter().map(|(name, _)| name);
        for name in former.chain([maker.entity.name, maker.entity.id]) {
            self.profile.add_name("user", &name, false);
        }
        Ok(())
    }

    pub fn add_token_role(&mut self, name: &str) -> Result<(), Error> {
        self.profile.add_name("role", name, true);
        if self.has_bindings {
            self.profile.add_claim("role", name, vec![Name::TokenRole(name.to_owned()).tenure(self.ctx)?]);
        }
        Ok(())
    }

    /// Adds the names of the user or role `subject` of a login mount.
    pub fn add_login(&mut self, mount: Option<&Mount>, subject: &str, is_role: bool) -> Result<(), Error> {
        let kind = if is_role { "role" } else { "user" };
        let settings = self.settings;
        let needs_no_path = |path: &str| is_role && path == settings.aws_web_identity_mount;
        if let Some(mount) = mount {
            self.profile.add_name(kind, &format!("{}{subject}", mount.own_path()), true);
        }
        self.profile.add_name(kind, subject, mount.is_some_and(|mount| needs_no_path(mount.own_path())));

        // For resource policies, also claim the name below each path that the mount has had, for the
        // generations in which the mount had that path.
        if !self.has_bindings {
            return Ok(());
        }
        let Some(mount) = mount else { return Ok(()) };
        let own = Name::Subject(format!("{}/{subject}", mount.uuid())).tenure(self.ctx)?;
        let mut paths = binding::former_names(self.ctx, mount.uuid())?;
        let since = Name::Mount(mount.own_path().to_owned()).generations(self.ctx)?.since;
        paths.push((mount.own_path().to_owned(), since..=u32::MAX));

        for (path, generations) in paths {
            let tenures = vec![own.clone(), Name::Mount(path.clone()).during(generations)];
            if needs_no_path(&path) {
                self.profile.add_claim(kind, subject, tenures.clone());
            }
            self.profile.add_claim(kind, &format!("{path}{subject}"), tenures);
        }
        Ok(())
    }
}
