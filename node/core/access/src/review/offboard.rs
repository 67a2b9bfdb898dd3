//! `identity/offboard`: ends everything that a person has here.
//!
//! ```text
//! disable the entity  ->  revoke its tokens, in batches  ->  delete users, second factors and the entity
//! ```
//!
//! The first commit refuses all its tokens and logins at every node, so no token is created behind the later steps. The entity goes
//! last, so that an interrupted request finds it again.

use std::collections::BTreeMap;

use conclave_kernel::backend::endpoint;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Mount, Operation, Plan, PlanOutcome, Query, Reply, Request, Stored};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::policy_set::PolicySet;
use super::principal::{self, Entities, Principal, PrincipalKind};
use super::{Review, tokens};
use crate::identity::{self, Alias, Entity, OnDelete, ResolvedEntity};
use crate::method::{LoginMethod, LoginSubject};
use crate::policy::Caller;
use crate::token::live::LiveToken;

/// Tokens that one step revokes.
const BATCH: usize = 4_096;
const UNFINISHED: &str = "The person is locked out, and not everything is removed yet: repeat the request.";

/// What belongs to one person.
pub struct Person<'a> {
    review: Review<'a>,
    entity: Option<Stored<Entity>>,
    users: Vec<User<'a>>,
    tokens: Vec<LiveToken>,
    has_more_tokens: bool,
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
        let entity = find_entity(ctx, review, name, only)?;
        let aliases = entity.as_ref().map_or(&[][..], |entity| &entity.value.aliases);
        let mut users = Vec::new();
        for (mount, method) in review.login_mounts().filter(|(_, method)| !method.kind().has_roles()) {
            let alias = aliases.iter().find(|alias| alias.mount_accessor == mount.accessor());
            let Some(wanted) = alias.map(|alias| alias.name.as_str()).or(is_meant(mount).then_some(name))
            else {
                continue;
            };
            method.each_subject(ctx, mount, &mut |subject: LoginSubject| {
                if subject.name.eq_ignore_ascii_case(wanted) {
                    let principal = principal::of_subject(ctx, PrincipalKind::User, mount, subject)?;
                    users.push(User { mount, method, principal });
                }
                Ok(())
            })?;
        }
        if entity.is_none() && users.is_empty() {
            return Err(Error::invalid(format!("there is no user, alias or entity named {name:?}")));
        }
        let mut person = Self { review, entity, users, tokens: Vec::new(), has_more_tokens: false };
        let (tokens, next) = tokens::select(ctx, None, BATCH, |token| person.holds(token))?;
        (person.tokens, person.has_more_tokens) = (tokens, next.is_some());
        Ok(person)
    }

    /// That of their entity, and those of the entities that were merged into it.
    pub fn entity_ids(&self) -> impl Iterator<Item = &String> {
        self.entity.iter().flat_map(|entity| entity.value.merged_ids.iter().chain([&entity.value.id]))
    }

    fn aliases(&self) -> impl Iterator<Item = &Alias> {
        self.entity.iter().flat_map(|entity| &entity.value.aliases)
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

    /// Whether this is the holder of a token.
    pub fn is_caller(&self, entity_id: &str, hash: &str) -> bool {
        self.entity_ids().any(|id| id == entity_id) || self.tokens.iter().any(|token| token.hash == hash)
    }

    /// The rights that the person has by each of their logins and tokens, or had before they were disabled.
    pub fn into_callers(self, ctx: &Context<'_>) -> Result<Vec<Caller>, Error> {
        let (policies, mut entities) = (PolicySet::load(ctx, |_| true)?, Entities::default());
        let mut principals: Vec<Principal> = self.users.into_iter().map(|user| user.principal).collect();
        for token in self.tokens {
            principals.extend(self.review.of_token(ctx, &mut entities, token)?);
        }
        if let Some(entity) = self.entity {
            let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, &entity.value.id)?;
            principals.extend(resolved.map(Principal::of_entity));
        }
        let (mounts, settings) = (self.review.mounts, CloudApis::load(ctx.view, ctx.barrier)?.value);
        let fingerprint =
            |one: &Principal| policies.fingerprint(one) + &one.profile(mounts, &settings).fingerprint();
        let distinct: BTreeMap<_, _> = principals.into_iter().map(|one| (fingerprint(&one), one)).collect();
        Ok(distinct.values().map(|one| policies.caller(one, (mounts, &settings), ctx.now_ms)).collect())
    }

    /// The aliases whose logins do not end with a user here: the provider, or a role, would let them in again.
    fn external_aliases(&self) -> Vec<&Alias> {
        let has_roles = |accessor: &str| {
            self.review
                .login_mounts()
                .any(|(mount, method)| mount.accessor() == accessor && method.kind().has_roles())
        };
        self.aliases().filter(|alias| has_roles(&alias.mount_accessor)).collect()
    }

    /// What offboarding removes.
    pub fn to_json(&self) -> Value {
        let mount_of = |alias: &Alias| {
            self.review.mounts.iter().find(|mount| mount.accessor() == alias.mount_accessor).map(Mount::path)
        };
        json!({
            "entity_id": self.entity.as_ref().map(|entity| &entity.value.id),
            "merged_entity_ids": self.entity.iter().flat_map(|entity| &entity.value.merged_ids).collect::<Vec<_>>(),
            "entity_name": self.entity.as_ref().map(|entity| &entity.value.name),
            "users": self.users.iter().map(|user| user.principal.to_json()).collect::<Vec<_>>(),
            "blocked_logins": self.external_aliases().into_iter().filter_map(mount_of).collect::<Vec<_>>(),
            "tokens": self.tokens.len(),
            "more_tokens": self.has_more_tokens,
        })
    }

    /// The next step. The last one has the data of [`Person::to_json`] in `summary`.
    pub fn plan(&self, ctx: &mut Context<'_>, on_delete: OnDelete) -> Result<Step, Error> {
        let mut txn = Txn::default();
        if let Some(entity) = self.entity.as_ref().filter(|entity| !entity.value.disabled) {
            identity::offboard::plan_disable(ctx, &mut txn, entity)?;
            return Ok(Step::unfinished(txn));
        }
        tokens::revoke(ctx, &mut txn, &self.tokens)?;
        if self.has_more_tokens {
            return Ok(Step::unfinished(txn));
        }
        for user in &self.users {
            txn.append(user.plan_delete(ctx)?);
            if !self.aliases().any(|alias| alias.mount_accessor == user.mount.accessor()) {
                identity::offboard::require_no_entity(
                    ctx,
                    &mut txn,
                    user.mount.accessor(),
                    &user.principal.name,
                );
            }
        }
        let mut summary = self.to_json();
        if let Some(entity) = &self.entity {
            let blocked = self.external_aliases();
            summary["blocked_by"] =
                identity::offboard::plan_delete(ctx, &mut txn, on_delete, entity, &blocked)?.into();
        }
        Ok(Step::Last { txn, summary })
    }
}

pub enum Step {
    Unfinished(Box<Plan>),
    Last { txn: Txn, summary: Value },
}

impl Step {
    fn unfinished(txn: Txn) -> Self {
        let reply =
            Reply { has_more_steps: true, warnings: vec![UNFINISHED.to_owned()], ..Reply::empty(202) };
        Self::Unfinished(Box::new(Plan { txn, reply }))
    }
}

impl User<'_> {
    /// By the method's own handler, which knows what else belongs to a user.
    fn plan_delete(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let path = format!("{}/{}", self.method.subject_folder(), self.principal.name);
        let (query, body) = (Query::default(), Map::new());
        let request = Request::new(Operation::Delete, &path, &query, &body);
        match endpoint::route(self.method.endpoints(), ctx, self.mount, &request)? {
            PlanOutcome::Ready(plan) => Ok(plan.txn),
            _ => Err(Error::Unsupported),
        }
    }
}

/// The one entity that a name stands for. Two entities may be two people, so the caller has to choose.
fn find_entity(
    ctx: &Context<'_>,
    review: Review<'_>,
    name: &str,
    only: Option<&Mount>,
) -> Result<Option<Stored<Entity>>, Error> {
    if let Some(mount) = only {
        return identity::entity_by_alias(ctx, mount.accessor(), name);
    }
    if let Some(entity) = identity::entity(ctx, name)? {
        return Ok(Some(entity));
    }
    let mut found = BTreeMap::new();
    if let Some(entity) = identity::entity_by_name(ctx, name)? {
        found.insert(entity.value.id.clone(), (entity, "its name".to_owned()));
    }
    for (mount, _) in review.login_mounts() {
        if let Some(entity) = identity::entity_by_alias(ctx, mount.accessor(), name)? {
            found.insert(entity.value.id.clone(), (entity, format!("the alias at {}", mount.path())));
        }
    }
    if found.len() > 1 {
        let candidates: Vec<_> = found.iter().map(|(id, (_, how))| format!("{id} ({how})")).collect();
        return Err(Error::invalid(format!(
            "{name:?} stands for several entities, which may be different people: offboard each by its ID: {}",
            candidates.join(", ")
        )));
    }
    Ok(found.into_values().next().map(|(entity, _)| entity))
}
