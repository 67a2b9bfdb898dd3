//! Narrow tokens: each has one policy, and never more rights than its maker has at the moment.
//!
//! The token's ACL is *bounded* by an ACL of the maker's policies, and has all the maker's denials. Temporary access is
//! not part of the bound, so it cannot be passed on.
//!
//! A token that a person's login makes is a second token of that login, and no child. So it ends with the account, but
//! the person can log out where the token's holder could read their login. Every other revocation of that login ends the
//! token too. Any other maker becomes the token's parent.
//!
//! The leases of these tokens are below their maker's entity, so they are listed without a walk over all tokens.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::token::{NARROW_TOKENS_PATH, TokenAccess};
use conclave_kernel::lease::record as lease;
use conclave_kernel::time::{DAY_MS, time_text};
use conclave_kernel::{Context, Error, Plan, Reply, stored};
use conclave_proto::log::Txn;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::account::mirrors_account;
use super::ancestry::ANCESTORS_MAX;
use super::entry::{TokenEntry, TokenKind};
use super::identify::Identified;
use super::limits::{Breadth, Limits};
use super::lookup::{AuditDetails, AuthBlock};
use super::store::{self, StoredToken};
use super::{Method, create, mount_root};
use crate::identity::ResolvedEntity;

/// Maximum number of narrow tokens that one maker has at a time.
const TOKENS_MAX: usize = 100;
/// Stands for the entity of a maker who has none, in the path of a lease.
const NO_ENTITY: &str = "none";

/// What a narrow token was made for, and by whose rights. Stored since format 11.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Narrow {
    pub project_id: String,
    /// The fixed name of the project.
    pub project: String,
    /// The fixed name of the environment.
    pub environment: String,
    pub access: TokenAccess,
    /// The policies of the maker's token. They follow the maker's user or role.
    pub maker_policies: Vec<String>,
    /// The accessor of the maker's token, if that is a person's login. [`plan_create`] sets it.
    pub login_accessor: Option<String>,
}

impl Narrow {
    /// Returns the policies that bound the token's rights. `entity` is the token's entity, which is its maker's.
    pub fn bounding_policies<'a>(&'a self, entity: Option<&'a ResolvedEntity>) -> BTreeSet<&'a str> {
        let of_entity = entity.into_iter().flat_map(|entity| &entity.policies);
        self.maker_policies.iter().chain(of_entity).map(String::as_str).collect()
    }
}

/// A request for a narrow token, which the caller's rights allow.
pub struct Order<'a> {
    pub narrow: Narrow,
    pub policy: String,
    pub name: &'a str,
    pub ttl_ms: u64,
}

/// Creates a narrow token, and responds with it. `txn` has the writes that the token depends on.
pub fn plan_create(
    ctx: &mut Context<'_>,
    mut txn: Txn,
    maker: &Identified,
    order: Order<'_>,
) -> Result<Plan, Error> {
    check_maker(maker)?;
    if made_by(ctx, maker)?.len() >= TOKENS_MAX {
        return Err(Error::invalid(format!(
            "you have {TOKENS_MAX} narrow tokens, which is the most: revoke one that 'conclave token list -mine' shows"
        )));
    }

    let mut reply = Reply { needs_newest_format: true, ..Reply::empty(200) };
    let mut ends_ms = ctx.now_ms + order.ttl_ms;
    if let Some((latest_ms, reason)) = latest_end(maker)
        && latest_ms < ends_ms
    {
        ends_ms = latest_ms.max(ctx.now_ms + 1);
        reply.warnings.push(format!("The token ends at {}, {reason}", time_text(ends_ms - ends_ms % 1_000)));
    }

    let of_maker = &maker.entry;
    let entity = maker.resolved.as_ref().filter(|_| !of_maker.is_root());
    let entity_id = entity.map(|resolved| resolved.entity.id.clone());
    let path = lease_path(entity_id.as_deref().unwrap_or(NO_ENTITY));
    let origin = maker.maker();
    let login_accessor =
        of_maker.is_persons_login().then(|| store::accessor_in(ctx.barrier, &maker.hash(), of_maker));
    let mut entry = TokenEntry {
        ttl_ms: ends_ms - ctx.now_ms,
        display_name: create::display_name(order.name)?,
        meta: BTreeMap::from([("made_by".to_owned(), origin.name.clone())]),
        parent: Some(maker.hash()),
        entity_id: entity_id.unwrap_or_default(),
        maker: origin,
        bound_cidrs: of_maker.bound_cidrs.clone(),
        limits: Limits {
            breadth: Some(Breadth::Ceiling),
            narrow: Some(Box::new(Narrow { login_accessor, ..order.narrow })),
            ..of_maker.limits.clone()
        },
        ..TokenEntry::new(String::new(), vec![order.policy], &path, ctx.now_ms)
    };
    if of_maker.is_persons_login() {
        entry.parent.clone_from(&of_maker.parent);
        entry.login.clone_from(&of_maker.login);
        entry.generation = of_maker.generation;
    }

    let token = mount_root::issue(ctx, &mut txn, &mut entry, ends_ms)?;
    AuthBlock::new(&entry, token.expose(), entry.login.is_some(), entry.ttl_ms, &[])
        .hand_over(&mut reply, &AuditDetails::default());
    Ok(Plan { txn, reply })
}

/// Refuses a maker whose own limits a narrow token could not keep.
fn check_maker(maker: &Identified) -> Result<(), Error> {
    let entry = &maker.entry;
    let is_restricted = entry.kind == TokenKind::Batch
        || entry.uses_left > 0
        || entry.limits.has_ceiling()
        || (maker.account.is_some() && !mirrors_account(entry))
        || maker.ancestors >= ANCESTORS_MAX;
    if is_restricted {
        return Err(Error::refused(
            "permission denied: a restricted token cannot make a narrow token. Log in as yourself",
        ));
    }
    Ok(())
}

/// Returns the time after which no token of this maker may be valid, with the reason. An account that lives elsewhere
/// must be checked again within a day.
fn latest_end(maker: &Identified) -> Option<(u64, &'static str)> {
    let entry = &maker.entry;
    if !entry.is_persons_login() {
        return (maker.expires_at_ms > 0).then_some((maker.expires_at_ms, "with the token that has made it"));
    }

    let is_local = entry.login.as_ref().is_some_and(|login| login.method == Method::Userpass);
    let latest_ms = (entry.created_ms + DAY_MS).max(maker.expires_at_ms);
    (!is_local).then_some((latest_ms, "because another system keeps your account, which may end there"))
}

fn lease_path(entity_id: &str) -> String {
    format!("{NARROW_TOKENS_PATH}/{entity_id}")
}

/// Returns the valid narrow tokens of the caller's entity, or else those that the caller's token has made.
pub fn made_by(ctx: &Context<'_>, caller: &Identified) -> Result<Vec<StoredToken>, Error> {
    let Some(resolved) = caller.resolved.as_ref().filter(|_| !caller.entry.is_root()) else {
        let parent = Some(caller.hash());
        let mut tokens = below(ctx, &lease_path(NO_ENTITY))?;
        tokens.retain(|token| token.entry.parent == parent);
        return Ok(tokens);
    };

    let mut tokens = Vec::new();
    for id in resolved.entity.ids() {
        tokens.extend(below(ctx, &lease_path(id))?);
    }
    tokens.retain(|token| resolved.entity.admits(token.entry.created_ms));
    Ok(tokens)
}

/// Returns all narrow tokens whose ancestors and accounts are valid.
pub fn all(ctx: &Context<'_>) -> Result<Vec<StoredToken>, Error> {
    below(ctx, NARROW_TOKENS_PATH)
}

/// Returns the valid narrow tokens that the logins with these accessors have made.
pub(super) fn of_logins(ctx: &Context<'_>, accessors: &[String]) -> Result<Vec<StoredToken>, Error> {
    if accessors.is_empty() {
        return Ok(Vec::new());
    }
    let is_meant =
        |narrow: &Narrow| narrow.login_accessor.as_ref().is_some_and(|one| accessors.contains(one));
    let mut tokens = all(ctx)?;
    tokens.retain(|token| token.entry.limits.narrow.as_deref().is_some_and(is_meant));
    Ok(tokens)
}

fn below(ctx: &Context<'_>, path: &str) -> Result<Vec<StoredToken>, Error> {
    let Context { view, barrier, now_ms, .. } = *ctx;
    let mut tokens = Vec::new();
    stored::each_below(view, barrier, &lease::key(barrier, path), now_ms, |id, _: IgnoredAny| {
        if let Some(hash) = lease::hash_in(id) {
            tokens.extend(store::find(view, barrier, hash, now_ms)?);
        }
        Ok(())
    })?;
    Ok(tokens)
}
