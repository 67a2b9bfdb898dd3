//! Finds a person's entity by the name that colleagues know, also before the first login.

use std::collections::BTreeMap;

use conclave_api::identity::{PersonEntity, PersonRequest};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, stored};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use serde::Deserialize;

use crate::identity::{self, Alias, Entity, name};
use crate::params::TokenParams;
use crate::token::Method;

/// Somebody whom a name stands for.
pub enum Match<'a> {
    Entity(Box<Entity>),
    /// A name at a login mount, which has no entity yet.
    Login(&'a Mount, String),
}

fn is_for_people(mount: &Mount) -> bool {
    Method::of(mount)
        .is_some_and(|method| !method.has_roles() || matches!(method, Method::Oidc | Method::Jwt))
}

/// Loads the token settings of a userpass user; `None`: the mount has no such user.
fn user_params(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<TokenParams>, Error> {
    #[derive(Deserialize)]
    struct User {
        params: TokenParams,
    }
    let key = ctx.barrier.key(Kind::UserpassUser, [mount.uuid(), name.to_ascii_lowercase().as_str()]);
    Ok(stored::load::<User>(ctx.view, ctx.barrier, &key, 0)?.map(|found| found.value.params))
}

pub(crate) fn has_user(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<bool, Error> {
    Ok(user_params(ctx, mount, name)?.is_some())
}

/// Returns everybody whom `typed` may mean. It can be the ID or name of an entity, a login name, or
/// `MOUNT/NAME`. The key of each match is an unambiguous name for that person.
pub fn matches<'a>(
    ctx: &Context<'_>,
    mounts: &'a MountTable,
    typed: &str,
) -> Result<BTreeMap<String, Match<'a>>, Error> {
    let known = |entity: Entity| (entity.id.clone(), Match::Entity(Box::new(entity)));
    if let Some(found) = identity::entity(ctx, name::checked(typed)?)? {
        return Ok(BTreeMap::from([known(found.value)]));
    }

    let mut all = BTreeMap::new();
    all.extend(identity::entity_by_name(ctx, typed)?.map(|found| known(found.value)));
    for mount in mounts.iter().filter(|mount| is_for_people(mount)) {
        let below = typed.strip_prefix(mount.path()).or_else(|| typed.strip_prefix(mount.own_path()));
        let login = name::checked(below.unwrap_or(typed))?;
        let has_users = Method::of(mount) == Some(Method::Userpass);
        if let Some(found) = identity::entity_by_alias(ctx, mount.accessor(), login)? {
            all.extend([known(found.value)]);
        } else if (has_users && has_user(ctx, mount, login)?) || (!has_users && below.is_some()) {
            let login = if has_users { login.to_ascii_lowercase() } else { login.to_owned() };
            all.insert(format!("{}{login}", mount.own_path()), Match::Login(mount, login));
        }
    }

    // A name means the living person, rather than a deleted namesake.
    let is_deleted = |one: &Match<'_>| matches!(one, Match::Entity(entity) if entity.has_lost_account());
    if !all.values().all(is_deleted) {
        all.retain(|_, one| !is_deleted(one));
    }
    Ok(all)
}

/// Returns the one person whom `typed` means. Fails if there are several, or none.
pub fn find<'a>(ctx: &Context<'_>, mounts: &'a MountTable, typed: &str) -> Result<Match<'a>, Error> {
    let mut all = matches(ctx, mounts, typed)?;
    if all.len() > 1 {
        return Err(Error::invalid(format!(
            "{typed:?} matches several people: put the login method before it, as in userpass/NAME, or give one of {}",
            Vec::from_iter(all.into_keys()).join(", ")
        )));
    }
    all.pop_first().map(|(_, found)| found).ok_or_else(|| {
        Error::invalid(format!(
            "nobody is named {typed:?}: invite them, or, for an LDAP or OIDC user who has never logged in, \
             put the login method before the name, as in ldap/NAME"
        ))
    })
}

/// Like [`find`], but returns an entity. A person without one gets the entity that their first login would
/// create.
pub fn find_or_create(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    typed: &str,
) -> Result<Entity, Error> {
    match find(ctx, mounts, typed)? {
        Match::Entity(entity) => Ok(*entity),
        Match::Login(mount, login) => create(ctx, txn, mount, &login, None),
    }
}

/// Creates an entity with one alias.
pub fn create(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    login: &str,
    entity_name: Option<&str>,
) -> Result<Entity, Error> {
    let mut alias = Alias::new(name::new_id(ctx), mount.accessor(), login, ctx.now_ms);
    alias.custom_metadata = user_params(ctx, mount, login)?.unwrap_or_default().alias_metadata;
    let entity = Entity { aliases: vec![alias], ..identity::fresh_entity(ctx, entity_name)? };

    txn.append(mount.guarded_txn(ctx));
    identity::offboard::require_no_entity(ctx, txn, mount.accessor(), login);
    identity::put_entity(ctx, txn, None, &entity)?;
    Ok(entity)
}

/// Handles `identity/person`.
pub fn handle(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    payload: Payload<'_, PersonRequest>,
) -> Result<Plan<PersonEntity>, Error> {
    let PersonRequest { name: typed, create } = payload.parse()?;
    let mut txn = Txn::default();
    let entity = find_or_create(ctx, &mut txn, mounts, &typed)?;
    if !txn.is_empty() && create.get()? != Some(true) {
        return Err(Error::invalid(format!(
            "{typed:?} has never logged in, and so has no entity and is in no group"
        )));
    }
    let reply = Reply::of(&PersonEntity { id: entity.id, name: entity.name, created: !txn.is_empty() });
    Ok(Plan { txn, reply })
}

/// Whether `typed` is the name that lists show for a deleted user, which [`find`] may not know.
pub fn is_deleted_user(entity: &Entity, typed: &str) -> bool {
    entity.has_lost_account() && display_name(entity).eq_ignore_ascii_case(typed)
}

/// Returns the name to show for an entity. An entity that a login has created has a random name, so the name
/// of its first alias is shown instead.
pub fn display_name(entity: &Entity) -> &str {
    match entity.aliases.first().or(entity.detached.first()) {
        Some(alias) if entity.name.starts_with("entity_") => &alias.name,
        _ => &entity.name,
    }
}
