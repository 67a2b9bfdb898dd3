//! Everything that can have rights: users, roles, groups, entities and tokens, each with the policies that its requests would have.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

pub use conclave_api::review::PrincipalKind;
use conclave_api::review::PrincipalName;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_schema::Choice as _;

use super::{GROUPS, Review};
use crate::identity::{self, Alias, Entity, Group, ResolvedEntity, Resolver, TOKEN_MOUNT_PATH};
use crate::login::policies_of;
use crate::method::{LoginMethod, LoginSubject};
use crate::policy::iam::{Origin, Profile};
use crate::policy::{Acl, Caller, name, store};
use crate::token::live::{self, LiveToken};
use crate::token::role::{Role, is_listed};
use crate::token::{Method, accessor_in, profile};

/// Stands for the ID and the name of an entity that the first login will create.
const NEW_ENTITY: &str = "(new)";
/// Maximum number of entities that a walk over the tokens caches.
const ENTITIES_REMEMBERED_MAX: usize = 20_000;

pub struct Principal {
    pub kind: PrincipalKind,
    /// The principal's name, or a token's accessor.
    pub name: String,
    /// The login mount of a user, a role, or another system's group.
    pub mount: String,
    /// The policies that the principal names itself, without those from its entity and groups.
    pub own_policies: Vec<String>,
    /// The principal's entity and groups; `None`: it has none, or each of its tokens may have another.
    pub identity: Option<Arc<ResolvedEntity>>,
    pub trusted_until_ms: Option<u64>,
    /// For a token: the token itself, and a description of its holder.
    pub token: Option<(LiveToken, String)>,
    /// Whether this is a token role whose `own_policies` are one of several choices that a token's creator has.
    pub is_choice: bool,
}

impl Principal {
    pub(super) fn new(kind: PrincipalKind, name: String, own_policies: Vec<String>) -> Self {
        let mount = String::new();
        Self {
            kind,
            name,
            mount,
            own_policies,
            identity: None,
            trusted_until_ms: None,
            token: None,
            is_choice: false,
        }
    }

    pub(super) fn from_entity(resolved: impl Into<Arc<ResolvedEntity>>) -> Self {
        let resolved = resolved.into();
        let own =
            Self::new(PrincipalKind::Entity, resolved.entity.name.clone(), resolved.entity.policies.clone());
        Self { identity: Some(resolved), ..own }
    }

    /// Returns the principal's own policies and those of its entity and groups.
    pub fn policies(&self) -> BTreeSet<&str> {
        if self.own_policies.iter().any(|policy| policy == name::ROOT) && self.kind == PrincipalKind::Token {
            return BTreeSet::from([name::ROOT]);
        }
        let further =
            self.identity.iter().filter(|_| !self.has_ceiling()).flat_map(|identity| &identity.policies);
        self.own_policies
            .iter()
            .chain(further)
            .map(String::as_str)
            .filter(|policy| *policy != name::ROOT)
            .collect()
    }

    /// Whether the principal is a token that gets no rights from its entity.
    pub(super) fn has_ceiling(&self) -> bool {
        self.token.as_ref().is_some_and(|(token, _)| token.entry.limits.has_ceiling())
    }

    /// Returns the policies of which the principal has only the denials.
    pub(super) fn denying_policies(&self) -> BTreeSet<&str> {
        let Some((LiveToken { entry, .. }, _)) = &self.token else { return BTreeSet::new() };
        entry.limits.denying_policies(&entry.policies, self.identity.as_deref())
    }

    /// Returns the policies that bound the rights of a narrow token, or `None` for any other principal.
    pub(super) fn bounding_policies(&self) -> Option<BTreeSet<&str>> {
        let (token, _) = self.token.as_ref()?;
        Some(token.entry.limits.narrow.as_ref()?.bounding_policies(self.identity.as_deref()))
    }

    /// Returns the roles that an entity has logged in with, as pairs of mount accessor and role.
    pub(super) fn used_roles(&self) -> impl Iterator<Item = (&str, &str)> {
        let identity = if self.kind == PrincipalKind::Entity { self.identity.as_deref() } else { None };
        identity.into_iter().flat_map(|identity| &identity.entity.aliases).flat_map(|alias| {
            recorded_roles(alias).into_iter().map(|role| (alias.mount_accessor.as_str(), role.as_str()))
        })
    }

    /// Whether the principal's logins and tokens are refused.
    pub fn is_disabled(&self) -> bool {
        let is_held_back = |policies: &[String]| policies.iter().any(|policy| policy == name::HELD_BACK);
        is_held_back(&self.own_policies)
            || self
                .identity
                .as_ref()
                .is_some_and(|identity| identity.entity.disabled || is_held_back(&identity.policies))
    }

    /// Whether the principal stands for many callers, as a group or a shared role does. Its templates then have
    /// no values, because these depend on the individual caller.
    pub(super) fn stands_for_many(&self) -> bool {
        self.kind == PrincipalKind::Group || (self.kind != PrincipalKind::Token && self.identity.is_none())
    }

    /// Builds the principal's profile for statements in IAM's language.
    pub(super) fn profile(
        &self,
        ctx: &Context<'_>,
        mounts: &MountTable,
        settings: &CloudApis,
    ) -> Result<Profile, Error> {
        let mut builder =
            profile::Builder::new(ctx, mounts, settings, self.identity.as_deref(), Origin::default())?;
        match (self.kind, &self.token) {
            (PrincipalKind::User | PrincipalKind::Role, _) => {
                builder.add_login(mounts.find(&self.mount), &self.name, self.kind == PrincipalKind::Role)?;
            }
            (PrincipalKind::TokenRole, _) => builder.add_token_role(&self.name)?,
            (_, Some((token, _))) => builder.add_token(&token.entry, &token.lineage)?,
            (_, None) => {}
        }

        let mut own = builder.profile;
        if self.stands_for_many() {
            own.forget_entity();
        }
        Ok(own)
    }

    /// Returns a unique key, which sorts principals by kind.
    pub(super) fn key(&self) -> String {
        let choice = if self.is_choice { format!(" {}", self.own_policies.concat()) } else { String::new() };
        format!("{}/{}{}{choice}", self.kind as u8, self.mount, self.name)
    }

    pub fn shown(&self) -> PrincipalName {
        PrincipalName {
            kind: self.kind.into(),
            name: self.name.clone(),
            mount: (!self.mount.is_empty()).then(|| self.mount.clone()),
            holder: self.token.as_ref().map(|(_, holder)| holder.clone()),
        }
    }
}

/// Builds the caller for any login with a role. Its entity and the origin of its requests are unknown.
pub fn caller_of_role(
    ctx: &Context<'_>,
    mounts: &MountTable,
    mount: &Mount,
    role: String,
    acl: Arc<Acl>,
) -> Result<Caller, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let principal =
        Principal { mount: mount.path().to_owned(), ..Principal::new(PrincipalKind::Role, role, Vec::new()) };
    let profile = principal.profile(ctx, mounts, &settings)?;
    Ok(Caller::new(acl, profile, settings, ctx.now_ms))
}

type Visit<'v> = &'v mut dyn FnMut(Principal) -> Result<(), Error>;

impl Review<'_> {
    /// Calls `visit` with the principals of these kinds that the caller may list. Returns a warning if there may be others.
    pub fn each_principal(
        &self,
        ctx: &Context<'_>,
        kinds: &[PrincipalKind],
        visit: Visit<'_>,
    ) -> Result<Option<String>, Error> {
        let mut hidden = BTreeSet::new();
        let mut is_shown = |kind, may_list: bool| {
            if kinds.contains(&kind) && !may_list {
                hidden.insert(kind);
            }
            kinds.contains(&kind) && may_list
        };

        let resolver = Resolver::new(ctx.view, ctx.barrier);
        for (mount, method) in self.login_mounts() {
            let kind = if method.kind().has_roles() { PrincipalKind::Role } else { PrincipalKind::User };
            let may_list = |folder: &str| self.may_list(&format!("{}{folder}/", mount.path()));
            let shows_own = is_shown(kind, may_list(method.subject_folder()));
            let shows_groups =
                method.group_folder().is_some_and(|folder| is_shown(PrincipalKind::Group, may_list(folder)));
            if shows_own || shows_groups {
                method.each_subject(ctx, mount, &mut |subject| match subject.is_group {
                    true if shows_groups => {
                        visit(subject_principal(ctx, &resolver, PrincipalKind::Group, mount, subject)?)
                    }
                    false if shows_own => visit(subject_principal(ctx, &resolver, kind, mount, subject)?),
                    _ => Ok(()),
                })?;
            }
        }

        if is_shown(PrincipalKind::TokenRole, self.may_list("auth/token/roles/")) {
            stored::each(ctx.view, ctx.barrier, Kind::TokenRole, 0, |role| {
                visit(token_role_principal(role))
            })?;
        }
        if is_shown(PrincipalKind::Group, self.may_list(GROUPS)) {
            identity::each_group(ctx, |group| visit(group_principal(&resolver, group)?))?;
        }
        if is_shown(PrincipalKind::Entity, self.may_list("identity/entity/name/")) {
            identity::each_entity(ctx, |entity| {
                resolver.load(&entity.id)?.map(Principal::from_entity).map_or(Ok(()), &mut *visit)
            })?;
        }
        if is_shown(PrincipalKind::Token, self.may_list_tokens()) {
            let mut entities = Entities::default();
            live::each(ctx, None, |token| {
                self.token_principal(ctx, &mut entities, token)?.map(&mut *visit).transpose()?;
                Ok(ControlFlow::Continue(()))
            })?;
        }

        let hidden: Vec<_> = hidden.into_iter().map(PrincipalKind::name).collect();
        let warning =
            format!("The answer lacks what you may not list, of these kinds: {}", hidden.join(", "));
        Ok((!hidden.is_empty()).then_some(warning))
    }

    /// Like [`Self::each_principal`] for all kinds, but also visits a token role once for each policy that
    /// only its globs allow. These policies are judged one by one, since the creator of a token can leave out
    /// a policy that denies.
    pub(super) fn each_possible_principal(
        &self,
        ctx: &Context<'_>,
        visit: Visit<'_>,
    ) -> Result<Option<String>, Error> {
        if self.may_list("auth/token/roles/") {
            let policies = store::names(ctx.view, ctx.barrier, ctx.now_ms)?;
            stored::each(ctx.view, ctx.barrier, Kind::TokenRole, 0, |role: Role| {
                let by_glob =
                    policies.iter().filter(|policy| is_listed(policy, &[], &role.allowed_policies_glob));
                for policy in by_glob {
                    if role.disallows(policy) || role.allowed_policies.contains(policy) {
                        continue;
                    }
                    let own =
                        Principal::new(PrincipalKind::TokenRole, role.name.clone(), vec![policy.clone()]);
                    visit(Principal { mount: TOKEN_MOUNT_PATH.to_owned(), is_choice: true, ..own })?;
                }
                Ok(())
            })?;
        }
        self.each_principal(ctx, PrincipalKind::ALL, visit)
    }

    /// Returns the users and roles that an entity logs in with, each combined with the entity's own rights.
    /// They show what the entity may do even while it has no token. Adds a warning for each login mount at
    /// which they are not known.
    pub fn logins_of(
        &self,
        ctx: &Context<'_>,
        identity: &Arc<ResolvedEntity>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Principal>, Error> {
        self.logins_among(ctx, &mut Subjects::default(), identity, warnings)
    }

    /// Like [`Self::logins_of`], for one of many entities on the same view.
    pub fn logins_among(
        &self,
        ctx: &Context<'_>,
        subjects: &mut Subjects,
        identity: &Arc<ResolvedEntity>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Principal>, Error> {
        let mut logins = Vec::new();
        for (mount, method, alias) in self.login_mounts().flat_map(|(mount, method)| {
            identity.entity.aliases_at(mount.accessor()).map(move |alias| (mount, method, alias))
        }) {
            let kind = if method.kind().has_roles() { PrincipalKind::Role } else { PrincipalKind::User };
            let used = recorded_roles(alias);
            let before = logins.len();
            for subject in subjects.for_alias(ctx, mount, method, alias)? {
                logins.push(Principal {
                    identity: Some(Arc::clone(identity)),
                    ..login_principal(kind, mount, subject)
                });
            }

            if logins.len() - before < used.len().max(1) || used.len() >= identity::login::ROLES_MAX {
                warnings.push(format!(
                    "The rights of logins at {} may be missing: their {} was deleted, or not recorded",
                    mount.path(),
                    kind.name()
                ));
            }
        }
        Ok(logins)
    }

    /// Whether the caller may list this user or role.
    pub(super) fn may_list_login(&self, login: &Principal) -> bool {
        let found = self.login_mounts().find(|(mount, _)| mount.path() == login.mount);
        found
            .is_some_and(|(_, method)| self.may_list(&format!("{}{}/", login.mount, method.subject_folder())))
    }

    /// Builds the principal of a token; `None`: its entity was deleted or reset, so the token is refused for
    /// good.
    pub(super) fn token_principal(
        &self,
        ctx: &Context<'_>,
        entities: &mut Entities,
        token: LiveToken,
    ) -> Result<Option<Principal>, Error> {
        let identity = entities.resolve(ctx, &token.entry.entity_id)?;
        let identity = identity.filter(|identity| identity.entity.admits(token.entry.created_ms));
        if identity.is_none() && !token.entry.entity_id.is_empty() {
            return Ok(None);
        }

        let accessor = accessor_in(ctx.barrier, &token.hash, &token.entry);
        let holder = self.holder(&token);
        let own = Principal::new(PrincipalKind::Token, accessor, token.entry.policies.clone());
        Ok(Some(Principal { identity, token: Some((token, holder)), ..own }))
    }

    /// Describes the holder of a token in words.
    pub(super) fn holder(&self, token: &LiveToken) -> String {
        if token.entry.limits.narrow.is_some() {
            return format!("narrow {} of {}", token.entry.display_name, token.entry.maker.name);
        }
        let Some(login) = &token.lineage.login else {
            return match token.lineage.token_role.as_str() {
                "" => token.entry.display_name.clone(),
                role => format!("token role {role}"),
            };
        };
        let mount = self.mounts.iter().find(|mount| mount.uuid() == login.mount_uuid).map_or("", Mount::path);
        match login.method {
            method if !method.has_roles() => format!("user {} at {mount}", login.subject),
            // The alias is not shown: it is the role ID, which is half of a credential.
            Method::AppRole => format!("role {} at {mount}", login.subject),
            _ => format!("{} with role {} at {mount}", login.alias, login.subject),
        }
    }
}

/// Caches the users and roles of login mounts, by the mount's UUID, so that each mount is read only once.
#[derive(Default)]
pub struct Subjects(HashMap<String, Vec<LoginSubject>>);

impl Subjects {
    /// Returns the user of an alias, or the roles that it has logged in with.
    fn for_alias(
        &mut self,
        ctx: &Context<'_>,
        mount: &Mount,
        method: &dyn LoginMethod,
        alias: &Alias,
    ) -> Result<Vec<&LoginSubject>, Error> {
        if !self.0.contains_key(mount.uuid()) {
            let mut all = Vec::new();
            method.each_subject(ctx, mount, &mut |subject| {
                all.push(subject);
                Ok(())
            })?;
            self.0.insert(mount.uuid().to_owned(), all);
        }

        let used = recorded_roles(alias);
        let is_own = |(name, _): &(String, _)| name.eq_ignore_ascii_case(&alias.name);
        let all = self.0[mount.uuid()].iter();
        Ok(all
            .filter(|subject| used.contains(&subject.name) || subject.alias.as_ref().is_some_and(is_own))
            .collect())
    }
}

/// Caches the entities of tokens, since many tokens have the same one.
#[derive(Default)]
pub(super) struct Entities(HashMap<String, Option<Arc<ResolvedEntity>>>);

impl Entities {
    fn resolve(&mut self, ctx: &Context<'_>, id: &str) -> Result<Option<Arc<ResolvedEntity>>, Error> {
        if id.is_empty() {
            return Ok(None);
        }
        if let Some(known) = self.0.get(id) {
            return Ok(known.clone());
        }
        if self.0.len() >= ENTITIES_REMEMBERED_MAX {
            self.0.clear();
        }
        let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, id)?.map(Arc::new);
        self.0.insert(id.to_owned(), resolved.clone());
        Ok(resolved)
    }
}

/// Returns the roles that an alias has logged in with. Earlier releases noted only the last role, in the
/// metadata, and only for some login methods.
fn recorded_roles(alias: &Alias) -> BTreeSet<&String> {
    alias.roles.iter().chain(alias.metadata.get("role")).collect()
}

fn new_entity() -> Entity {
    Entity::new(NEW_ENTITY.to_owned(), NEW_ENTITY.to_owned(), 0)
}

/// Builds the principal of a group, with the rights that it gives a member.
pub(super) fn group_principal(resolver: &Resolver<'_>, group: Group) -> Result<Principal, Error> {
    let member = Entity { group_ids: vec![group.id], ..new_entity() };
    let mut resolved = resolver.after_login(member)?;
    resolved.subject.entity = None;
    let own = Principal::new(PrincipalKind::Group, group.name, group.policies);
    Ok(Principal { identity: Some(Arc::new(resolved)), ..own })
}

/// Builds the principal of a user or role, with the rights that its next login would get.
pub(super) fn subject_principal(
    ctx: &Context<'_>,
    resolver: &Resolver<'_>,
    kind: PrincipalKind,
    mount: &Mount,
    subject: LoginSubject,
) -> Result<Principal, Error> {
    let login = login_principal(kind, mount, &subject);
    let identity = match subject.alias {
        None => None,
        Some((alias, metadata)) => {
            let mut entity = match identity::entity_by_alias(ctx, mount.accessor(), &alias)? {
                Some(found) => found.value,
                None => {
                    let alias = Alias {
                        custom_metadata: subject.params.alias_metadata.clone(),
                        ..Alias::new(NEW_ENTITY.to_owned(), mount.accessor(), &alias, 0)
                    };
                    Entity { aliases: vec![alias], ..new_entity() }
                }
            };
            if let Some(own) = entity.alias_mut(mount.accessor(), &alias) {
                own.metadata.extend(metadata);
            }
            Some(Arc::new(resolver.after_login(entity)?))
        }
    };
    Ok(Principal { identity, ..login })
}

/// Builds the principal of a user or role, without an entity.
fn login_principal(kind: PrincipalKind, mount: &Mount, subject: &LoginSubject) -> Principal {
    // Logins of a user or role that names `root` are refused.
    let own = Principal::new(kind, subject.name.clone(), policies_of(&subject.params).unwrap_or_default());
    Principal { mount: mount.path().to_owned(), trusted_until_ms: subject.trusted_until_ms, ..own }
}

/// Builds the principal of a token role, with the policies that its tokens get unless their creator chooses
/// others.
fn token_role_principal(role: Role) -> Principal {
    let mut policies = role.allowed_policies.clone();
    if !policies.is_empty() && !role.no_default_policy && !role.disallows(name::DEFAULT) {
        policies.push(name::DEFAULT.to_owned());
    }
    Principal {
        mount: TOKEN_MOUNT_PATH.to_owned(),
        ..Principal::new(PrincipalKind::TokenRole, role.name, policies)
    }
}
