//! `identity/offboard`: ends everything that a person has here.
//!
//! ```text
//! disable the entity  ->  end its credentials, in batches  ->  delete users, second factors and the entity
//! ```
//!
//! After the first commit, every node refuses the entity's tokens and logins, so no new token can escape the
//! later steps. The entity is deleted last, so that a repeated request still finds it after an interruption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_api::review::PersonSummary;
use conclave_kernel::backend::endpoint;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{can_be_undone, end_rolled_back};
use conclave_kernel::{Context, Error, Mount, Operation, PlanOutcome, Query, Request, Stored};
use conclave_proto::log::Txn;
use serde_json::Map;

use super::policy_set::PolicySet;
use super::principal::{self, Entities, Principal, PrincipalKind};
use super::{Review, owned, tokens};
use crate::identity::{self, Alias, Entity, OnDelete, ResolvedEntity, former};
use crate::method::{LoginMethod, LoginSubject};
use crate::policy::Caller;
use crate::token::Method;
use crate::token::live::LiveToken;

/// Maximum number of tokens that one step revokes.
const BATCH: usize = 4_096;

/// The entities, aliases, users and tokens that belong to one person.
pub struct Person<'a> {
    review: Review<'a>,
    entity: Option<Stored<Entity>>,
    /// The person's entities that were deleted.
    former: Vec<Entity>,
    /// The aliases of `entity`; those of deleted, not offboarded entities that no entity has now; and new ones for
    /// LDAP or GitHub users who have never logged in.
    aliases: Vec<Alias>,
    pub standing: Standing,
    users: Vec<User<'a>>,
    tokens: Vec<LiveToken>,
    has_more_tokens: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Present,
    Offboarded,
    /// Only an ID is known. Its entity was deleted long ago or by an earlier release, or never existed.
    Unknown,
}

struct User<'a> {
    mount: &'a Mount,
    method: &'static dyn LoginMethod,
    principal: Principal,
}

impl<'a> Person<'a> {
    /// Finds a person by the name of a user, an alias or an entity, or by an entity's ID. `mount` limits that to one login mount.
    pub fn find(
        ctx: &Context<'_>,
        review: Review<'a>,
        name: &str,
        mount: Option<&str>,
    ) -> Result<Self, Error> {
        let only = mount.map(|path| review.login_mount(path)).transpose()?;
        let is_meant = |mount: &Mount| only.is_none_or(|only| only.uuid() == mount.uuid());
        let (entity, mut former) = find_entities(ctx, review, name, only)?;

        // Collect the person's aliases, including those of deleted entities that are still free.
        let mut aliases: Vec<_> = entity.iter().flat_map(|entity| entity.value.aliases.clone()).collect();
        let mut offboarded = BTreeSet::new();
        for earlier in &former {
            if former::is_offboarded(ctx.view, ctx.barrier, &earlier.id)? {
                offboarded.insert(earlier.id.clone());
                continue;
            }

            // At each mount, the first entity that has an alias there decides.
            let known = aliases.len();
            for alias in &earlier.aliases {
                let is_free = identity::entity_by_alias(ctx, &alias.mount_accessor, &alias.name)?.is_none();
                if is_free && aliases[..known].iter().all(|own| own.mount_accessor != alias.mount_accessor) {
                    aliases.push(alias.clone());
                }
            }
        }

        // Find their users at the mounts that have users rather than roles.
        let mut users = Vec::new();
        for (mount, method) in review.login_mounts().filter(|(_, method)| !method.kind().has_roles()) {
            let own = aliases.iter().filter(|alias| alias.mount_accessor == mount.accessor());
            let mut wanted = Vec::from_iter(own.map(|alias| alias.name.to_lowercase()));
            let has_alias = !wanted.is_empty();
            if !has_alias {
                if !is_meant(mount) {
                    continue;
                }
                wanted.push(name.to_lowercase());
            }

            let before = users.len();
            method.each_subject(ctx, mount, &mut |subject: LoginSubject| {
                if subject.alias.as_ref().is_some_and(|(alias, _)| wanted.contains(&alias.to_lowercase())) {
                    let resolver = identity::Resolver::new(ctx.view, ctx.barrier);
                    let principal =
                        principal::subject_principal(ctx, &resolver, PrincipalKind::User, mount, subject)?;
                    users.push(User { mount, method, principal });
                }
                Ok(())
            })?;
            // An LDAP or GitHub user can still log in after their record here is deleted. If they have never
            // logged in, they have no alias yet, so add one that can be blocked.
            if method.kind().maps_groups() && !has_alias && users.len() > before {
                aliases.push(Alias::new(String::new(), mount.accessor(), &wanted[0], 0));
            }
        }

        // A new user or entity with the name of an offboarded person is somebody else.
        if !users.is_empty()
            || entity.as_ref().is_some_and(|entity| !identity::offboard::is_blocking(&entity.value))
        {
            former.retain(|earlier| !offboarded.contains(&earlier.id));
        }

        let is_only_deleted = former.iter().any(|earlier| !offboarded.contains(&earlier.id));
        let standing = if entity.is_some() || !users.is_empty() || is_only_deleted {
            Standing::Present
        } else if former.is_empty() {
            Standing::Unknown
        } else {
            Standing::Offboarded
        };
        if standing == Standing::Unknown {
            if only.is_some() || uuid::Uuid::parse_str(name).is_err() {
                let hint =
                    if can_be_undone(ctx)? { ". If you undo the last restore, offboard again" } else { "" };
                return Err(Error::invalid(format!(
                    "there is no user, alias or entity named {name:?}{hint}"
                )));
            }
            former.push(Entity::new(name.to_owned(), name.to_owned(), 0));
        }

        let mut person = Self {
            review,
            entity,
            former,
            aliases,
            standing,
            users,
            tokens: Vec::new(),
            has_more_tokens: false,
        };
        let (tokens, next) = tokens::select(ctx, None, BATCH, |token| person.holds(token))?;
        person.tokens = tokens;
        person.has_more_tokens = next.is_some();
        Ok(person)
    }

    fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entity.iter().map(|entity| &entity.value).chain(&self.former)
    }

    /// Returns the IDs of all entities that the person has had, merged and deleted ones too.
    pub fn entity_ids(&self) -> impl Iterator<Item = &String> {
        self.entities().flat_map(Entity::ids)
    }

    fn aliases(&self) -> impl Iterator<Item = &Alias> {
        self.aliases.iter()
    }

    fn holds(&self, token: &LiveToken) -> bool {
        let is_from_own_login = token.lineage.login.as_ref().is_some_and(|login| {
            let users = self.users.iter().map(|user| (user.mount.accessor(), &user.principal.name));
            let aliases = self.aliases().map(|alias| (alias.mount_accessor.as_str(), &alias.name));
            users.chain(aliases).any(|(accessor, name)| {
                accessor == login.mount_accessor && name.eq_ignore_ascii_case(&login.alias)
            })
        });
        is_from_own_login || self.entity_ids().any(|id| *id == token.entry.entity_id)
    }

    /// Whether this person holds the token with this entity and hash.
    pub fn is_caller(&self, entity_id: &str, hash: &str) -> bool {
        self.entity_ids().any(|id| id == entity_id) || self.tokens.iter().any(|token| token.hash == hash)
    }

    /// Returns the rights that the person has by each of their logins and tokens, or had before they were
    /// disabled.
    pub fn into_callers(self, ctx: &Context<'_>, warnings: &mut Vec<String>) -> Result<Vec<Caller>, Error> {
        let policies = PolicySet::load(ctx, |_| true)?;
        let mut entities = Entities::default();
        let mut principals: Vec<Principal> = self.users.into_iter().map(|user| user.principal).collect();
        for token in self.tokens {
            principals.extend(self.review.token_principal(ctx, &mut entities, token)?);
        }
        let all = self.entity.map(|entity| entity.value).into_iter().chain(self.former);
        for entity in all.filter(|entity| !identity::offboard::is_blocking(entity)) {
            let own = Principal::from_entity(ResolvedEntity::after_login(ctx.view, ctx.barrier, entity)?);
            if let Some(identity) = &own.identity {
                principals.extend(self.review.logins_of(ctx, identity, warnings)?);
                if !identity.entity.detached.is_empty() {
                    let own_policies = identity.entity.detached_policies.clone();
                    let user = Principal::new(PrincipalKind::User, own.name.clone(), own_policies);
                    principals.push(Principal { identity: Some(Arc::clone(identity)), ..user });
                }
            }
            principals.push(own);
        }

        // Principals with the same rights yield one caller.
        let mounts = self.review.mounts;
        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        let mut distinct = BTreeMap::new();
        for principal in principals {
            let rules = policies.fingerprint(&principal);
            let profile = principal.profile(ctx, mounts, &settings)?.fingerprint();
            distinct.insert(rules + &profile, principal);
        }
        distinct.values().map(|principal| policies.caller(ctx, principal, (mounts, &settings))).collect()
    }

    /// Returns the person's aliases at all login mounts except userpass. Deleting users here does not stop those
    /// logins, so the aliases must be blocked.
    fn external_aliases(&self) -> Vec<&Alias> {
        let is_external = |accessor: &str| {
            self.review
                .login_mounts()
                .any(|(mount, method)| mount.accessor() == accessor && method.kind() != Method::Userpass)
        };
        self.aliases().filter(|alias| is_external(&alias.mount_accessor)).collect()
    }

    /// Summarizes what offboarding removes.
    pub fn summary(&self) -> PersonSummary {
        let mount_of = |alias: &Alias| {
            self.review.mounts.iter().find(|mount| mount.accessor() == alias.mount_accessor).map(Mount::path)
        };
        let main = self.entities().next();
        let id = main.map(|entity| &entity.id);
        PersonSummary {
            entity_id: id.cloned(),
            merged_entity_ids: self.entity_ids().filter(|other| Some(*other) != id).cloned().collect(),
            entity_name: main.map(|entity| entity.name.clone()),
            entity_deleted: main.is_some() && self.entity.is_none(),
            users: self.users.iter().map(|user| user.principal.shown()).collect(),
            blocked_logins: owned(self.external_aliases().into_iter().filter_map(mount_of)),
            blocked_by: None,
            tokens: self.tokens.len(),
            more_tokens: self.has_more_tokens,
        }
    }

    /// Plans the first step, which disables the entity. Returns `None` if there is no enabled entity.
    pub fn plan_lock_out(&self, ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
        let Some(entity) = self.entity.as_ref().filter(|entity| !entity.value.disabled) else {
            return Ok(None);
        };
        let mut txn = Txn::default();
        identity::offboard::plan_disable(ctx, &mut txn, entity)?;
        Ok(Some(txn))
    }

    /// Makes sure that undoing a restore brings back none of the person's entities or users.
    fn end_rolled_back(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        for id in self.entity_ids() {
            end_rolled_back(ctx.view, txn, &ctx.barrier.key(Kind::Entity, [id.as_str()]))?;
        }
        for (mount, _) in self.review.login_mounts() {
            for alias in self.aliases().filter(|alias| alias.mount_accessor == mount.accessor()) {
                let name = alias.name.to_ascii_lowercase();
                end_rolled_back(
                    ctx.view,
                    txn,
                    &ctx.barrier.key(Kind::UserpassUser, [mount.uuid(), name.as_str()]),
                )?;
            }
        }
        Ok(())
    }

    /// Revokes the next batch of tokens. With the last batch it also deletes the users and the entity, and
    /// returns the summary.
    pub fn plan_removal(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        on_delete: OnDelete,
    ) -> Result<Option<PersonSummary>, Error> {
        tokens::revoke(ctx, txn, &self.tokens)?;
        if self.has_more_tokens {
            return Ok(None);
        }

        for user in &self.users {
            txn.append(user.plan_delete(ctx)?);

            let accessor = user.mount.accessor();
            if self.entity.as_ref().is_none_or(|entity| entity.value.alias_at(accessor).is_none()) {
                identity::offboard::require_no_entity(ctx, txn, accessor, &user.principal.name);
            }
            if self.entities().all(|entity| entity.alias_at(accessor).is_none()) {
                identity::offboard::plan_former_user(ctx, txn, accessor, &user.principal.name)?;
            }
        }

        self.end_rolled_back(ctx, txn)?;
        let blocked = self.external_aliases();
        let blocked_by =
            identity::offboard::plan_delete(ctx, txn, on_delete, self.entity.as_ref(), &blocked)?;
        Ok(Some(PersonSummary { blocked_by: Some(blocked_by), ..self.summary() }))
    }
}

impl User<'_> {
    /// Deletes the user through the method's own handler, which knows what else belongs to a user.
    fn plan_delete(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let path = format!("{}/{}", self.method.subject_folder(), self.principal.name);
        let query = Query::default();
        let body = Map::new();
        let request = Request::new(Operation::Delete, &path, &query, &body);
        match endpoint::route(self.method.endpoints(), ctx, self.mount, &request)? {
            PlanOutcome::Ready(plan) => Ok(plan.txn),
            _ => Err(Error::Unsupported),
        }
    }
}

/// Returns the entity that a name means or used to mean, and the deleted entities with the same logins.
fn find_entities(
    ctx: &Context<'_>,
    review: Review<'_>,
    name: &str,
    only: Option<&Mount>,
) -> Result<(Option<Stored<Entity>>, Vec<Entity>), Error> {
    let share_login = |one: &Entity, other: &Entity| {
        one.aliases.iter().any(|alias| other.aliases.iter().any(|own| own.is_same_login(alias)))
    };
    let mut entity = find_entity(ctx, review, name, only)?;
    let named =
        if entity.is_none() { former::named(ctx, name, only.map(Mount::accessor))? } else { Vec::new() };

    // If no present entity has the name, deleted ones may. The name is ambiguous unless all of those that were not
    // offboarded belong to one person.
    let mut not_offboarded = Vec::new();
    for earlier in &named {
        if !former::is_offboarded(ctx.view, ctx.barrier, &earlier.id)? {
            not_offboarded.push(earlier);
        }
    }
    if let Some(first) = not_offboarded.iter().max_by_key(|earlier| earlier.merged_ids.len()) {
        if !not_offboarded
            .iter()
            .all(|other| first.ids().any(|id| *id == other.id) || share_login(first, other))
        {
            return Err(ambiguous_name(
                name,
                not_offboarded.iter().map(|earlier| format!("{} (deleted)", earlier.id)).collect(),
            ));
        }
        // The person may have an entity again: the deleted one was merged or restored, or their next login
        // has created another.
        entity = entity_by_any_id(ctx, &first.id)?;
        for alias in &first.aliases {
            entity = entity.or(identity::entity_by_alias(ctx, &alias.mount_accessor, &alias.name)?);
        }
    }

    let mut deleted = Vec::new();
    let is_theirs = |earlier: &Entity| {
        named.iter().any(|one| earlier.ids().any(|id| *id == one.id))
            || entity.as_ref().is_some_and(|entity| share_login(&entity.value, earlier))
    };
    for earlier in former::select(ctx, &is_theirs)? {
        if entity_by_any_id(ctx, &earlier.id)?.is_none() {
            deleted.push(earlier);
        }
    }
    deleted.sort_by_key(|earlier| std::cmp::Reverse(earlier.updated_ms));
    Ok((entity, deleted))
}

/// Loads an entity by its own ID, or by the ID of one that was merged into it.
fn entity_by_any_id(ctx: &Context<'_>, id: &str) -> Result<Option<Stored<Entity>>, Error> {
    let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, id)?;
    resolved.map_or(Ok(None), |resolved| identity::entity(ctx, &resolved.entity.id))
}

fn ambiguous_name(name: &str, candidates: Vec<String>) -> Error {
    Error::invalid(format!(
        "{name:?} matches several entities, which may be different people: offboard each by its ID: {}",
        candidates.join(", ")
    ))
}

/// Finds the one entity that a name means. Fails if there are several, because they may be different people
/// and the caller has to choose.
fn find_entity(
    ctx: &Context<'_>,
    review: Review<'_>,
    name: &str,
    only: Option<&Mount>,
) -> Result<Option<Stored<Entity>>, Error> {
    let at = |mount: &Mount| -> Result<_, Error> {
        let mut found = identity::entity_by_alias(ctx, mount.accessor(), name)?;
        // A directory's user may log in by another name than that of their alias.
        if found.is_none() && Method::of(mount) == Some(Method::Ldap) {
            identity::login::each_alias(ctx, mount.accessor(), &mut |alias| {
                if alias.metadata.get("name").is_some_and(|own| own.to_lowercase() == name.to_lowercase()) {
                    found = identity::entity_by_alias(ctx, mount.accessor(), &alias.name)?;
                }
                Ok(())
            })?;
        }
        Ok(found)
    };

    if let Some(mount) = only {
        return at(mount);
    }
    if let Some(entity) = entity_by_any_id(ctx, name)? {
        return Ok(Some(entity));
    }

    let mut found = BTreeMap::new();
    if let Some(entity) = identity::entity_by_name(ctx, name)? {
        found.insert(entity.value.id.clone(), (entity, "its name".to_owned()));
    }
    for (mount, _) in review.login_mounts() {
        if let Some(entity) = at(mount)? {
            found.insert(entity.value.id.clone(), (entity, format!("the alias at {}", mount.path())));
        }
    }
    if found.is_empty() {
        // The index of aliases needs the mount, which may have been purged, and lacks deleted users. So scan all
        // entities.
        identity::each_entity(ctx, |one| {
            if one.aliases.iter().chain(&one.detached).any(|alias| alias.name.eq_ignore_ascii_case(name))
                && let Some(entity) = identity::entity(ctx, &one.id)?
            {
                found.insert(one.id, (entity, "an alias".to_owned()));
            }
            Ok(())
        })?;
    }

    if found.len() > 1 {
        return Err(ambiguous_name(
            name,
            found.iter().map(|(id, (_, how))| format!("{id} ({how})")).collect(),
        ));
    }
    Ok(found.into_values().next().map(|(entity, _)| entity))
}
