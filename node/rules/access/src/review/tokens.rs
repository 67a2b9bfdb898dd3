//! Lists and revokes the tokens of a user, a role or an entity, with their descendants.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_api::review::{
    MatchingToken, MatchingTokens, PagePosition, RevokeMatchingRequest, RevokedTokens, TokenFilter,
};
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::time::time_text;
use conclave_kernel::word_search::WordSearch;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use serde_json::{Map, Value};

use super::principal::{Entities, PrincipalKind};
use super::{Review, owned};
use crate::identity::{self, Entity, former};
use crate::token::live::{self, LiveToken};
use crate::token::{Method, end_all};

/// Maximum number of tokens that one request revokes.
const BATCH: usize = 512;

/// Selects the tokens that meet all of its conditions.
#[derive(Default)]
struct Filter {
    /// The user's name. It is in lower case, and so is `role`.
    user: Option<String>,
    role: Option<String>,
    /// The entity's ID, and the IDs that were merged into the entity.
    entity_ids: Option<BTreeSet<String>>,
    origin: Origin,
}

/// Where tokens come from. Roles of two mounts may have one name.
#[derive(Default)]
enum Origin {
    #[default]
    Any,
    TokenRole,
    /// The login mount with this uuid.
    Mount(String),
}

impl Filter {
    fn of(ctx: &Context<'_>, review: Review<'_>, request: &Map<String, Value>) -> Result<Self, Error> {
        let TokenFilter { user, role, entity, mount } = TokenFilter::parse(request)?;
        let non_blank = |name: &str, given: Option<String>| match given {
            // An unset variable in a script must not select more tokens.
            Some(text) if text.trim().is_empty() => Err(Error::invalid(format!("{name} is empty"))),
            text => Ok(text),
        };

        let origin = match non_blank("mount", mount)?.as_deref().map(|path| path.trim_matches('/')) {
            None => Origin::Any,
            Some("token" | "auth/token") => Origin::TokenRole,
            Some(path) => Origin::Mount(review.login_mount(path)?.uuid().to_owned()),
        };
        Ok(Self {
            user: non_blank("user", user)?.map(|name| name.to_lowercase()),
            role: non_blank("role", role)?.map(|name| name.to_lowercase()),
            entity_ids: non_blank("entity", entity)?.map(|name| entity_ids(ctx, &name)).transpose()?,
            origin,
        })
    }

    fn selects(&self, token: &LiveToken) -> bool {
        let login = token.lineage.login.as_deref();
        let is_user = |user: &String| {
            login.is_some_and(|login| login.method != Method::AppRole && login.alias.to_lowercase() == *user)
        };

        let role = self.role.as_ref();
        let has_login_role = role
            .is_none_or(|role| login.is_some_and(|login| login.method.has_roles() && login.subject == *role));
        let has_token_role = role.is_none_or(|role| token.lineage.token_role.eq_ignore_ascii_case(role));
        let has_origin = match &self.origin {
            Origin::Any => has_login_role || has_token_role,
            Origin::TokenRole => has_token_role && !token.lineage.token_role.is_empty(),
            Origin::Mount(uuid) => has_login_role && login.is_some_and(|login| login.mount_uuid == *uuid),
        };

        has_origin
            && self.user.as_ref().is_none_or(is_user)
            && self.entity_ids.as_ref().is_none_or(|ids| ids.contains(&token.entry.entity_id))
    }

    fn count(&self, ctx: &Context<'_>) -> Result<u64, Error> {
        let mut count = 0;
        live::each(ctx, None, |token| {
            count += u64::from(self.selects(&token));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(count)
    }
}

/// Returns the IDs of the entity with this name or ID, including merged ones. The name or ID of a deleted
/// entity still selects its tokens, whose leases live on.
fn entity_ids(ctx: &Context<'_>, name_or_id: &str) -> Result<BTreeSet<String>, Error> {
    if let Some(found) = identity::entity(ctx, name_or_id)?.or(identity::entity_by_name(ctx, name_or_id)?) {
        return Ok(found.value.ids().cloned().collect());
    }
    if uuid::Uuid::parse_str(name_or_id).is_ok() {
        return Ok(BTreeSet::from([name_or_id.to_owned()]));
    }

    let name = name_or_id.to_lowercase();
    let deleted = former::select(ctx, &|entity| entity.name.to_lowercase() == name)?;
    if deleted.is_empty() {
        return Err(Error::unknown_item(format!("there is no entity with the name or ID {name_or_id:?}")));
    }
    Ok(deleted.iter().flat_map(Entity::ids).cloned().collect())
}

pub fn list(
    ctx: &Context<'_>,
    review: Review<'_>,
    request: &Map<String, Value>,
) -> Result<Reply<MatchingTokens>, Error> {
    let filter = Filter::of(ctx, review, request)?;
    let search = WordSearch::parse(request)?;
    let mut page = SortedPage::parse(request)?;
    let mut entities = Entities::default();
    live::each(ctx, None, |token| {
        if filter.selects(&token)
            && let Some(principal) = review.token_principal(ctx, &mut entities, token)?
            && let Some((token, holder)) = &principal.token
            && search.matches(
                [holder, &token.entry.display_name, &principal.name]
                    .map(String::as_str)
                    .into_iter()
                    .chain(principal.policies()),
            )
        {
            let entry = &token.entry;
            page.add(format!("{:020}/{}", entry.created_ms, principal.name), || MatchingToken {
                accessor: principal.name.clone(),
                holder: holder.clone(),
                display_name: entry.display_name.clone(),
                entity_id: entry.entity_id.clone(),
                policies: owned(principal.policies()),
                issue_time: time_text(entry.created_ms),
                expire_time: (token.expires_at_ms > 0).then(|| time_text(token.expires_at_ms)),
                child: entry.login.is_none() && entry.parent.is_some(),
                suspended: principal.is_disabled(),
            });
        }
        Ok(ControlFlow::Continue(()))
    })?;

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&MatchingTokens { tokens: rows, page: PagePosition { total, next } }))
}

/// Revokes one batch of the selected tokens. Only the first response has the `total`. `next` is the value of
/// `after` for the next batch.
pub fn plan_revoke(
    ctx: &mut Context<'_>,
    review: Review<'_>,
    payload: Payload<'_, RevokeMatchingRequest>,
) -> Result<Plan<RevokedTokens>, Error> {
    let filter = Filter::of(ctx, review, payload.json())?;
    if filter.user.is_none() && filter.role.is_none() && filter.entity_ids.is_none() {
        return Err(Error::invalid("name the tokens to revoke by user, role or entity"));
    }

    let from = fields::cursor(payload.json())?;
    let total = if from.is_none() { Some(filter.count(ctx)?) } else { None };

    let mut txn = Txn::default();
    let (tokens, mut next) = select(ctx, from.as_deref(), BATCH, |token| filter.selects(token))?;
    revoke(ctx, &mut txn, &tokens)?;
    if next.is_none() {
        next = end_rolled_back(ctx, &mut txn, from.as_deref(), &|token| filter.selects(token))?;
    }

    let unknown_names = if total == Some(0) { unknown_names(ctx, review, &filter)? } else { Vec::new() };
    let revoked = tokens.len() as u64;
    let reply = Reply::of(&RevokedTokens { total, revoked, unknown_names, next: next.map(hex::encode) });
    Ok(Plan { txn, reply })
}

/// Returns the filter's user and role if nothing is known by their names. This tells a mistyped name from one
/// whose tokens are gone. Returns no name if the caller may not list all principals.
fn unknown_names(ctx: &Context<'_>, review: Review<'_>, filter: &Filter) -> Result<Vec<String>, Error> {
    let mut unknown = Vec::from_iter(filter.user.iter().chain(&filter.role).cloned());
    let is_named = |entity: &Entity, name: &str| {
        entity.name.to_lowercase() == name
            || entity.aliases.iter().chain(&entity.detached).any(|alias| alias.name.to_lowercase() == name)
    };

    // The entity of a user outlives the user's deletion.
    let hidden = review.each_principal(ctx, PrincipalKind::NAMED, &mut |principal| {
        unknown.retain(|name| {
            principal.name.to_lowercase() != *name
                && !principal.identity.iter().any(|identity| is_named(&identity.entity, name))
        });
        Ok(())
    })?;
    if hidden.is_some() {
        return Ok(Vec::new());
    }

    for entity in former::select(ctx, &|entity| unknown.iter().any(|name| is_named(entity, name)))? {
        unknown.retain(|name| !is_named(&entity, name));
    }
    Ok(unknown)
}

/// Ends a batch of the selected tokens that a restore has removed, so that undoing the restore does not bring
/// them back. Returns the key to continue from, if there are more.
fn end_rolled_back(
    ctx: &Context<'_>,
    txn: &mut Txn,
    from: Option<&[u8]>,
    selects: &dyn Fn(&LiveToken) -> bool,
) -> Result<Option<Vec<u8>>, Error> {
    let writes_max = txn.writes.len() + BATCH;
    live::each_rolled_back(ctx, from, |key, token| {
        if txn.writes.len() == writes_max {
            return ControlFlow::Break(());
        }
        if selects(&token) {
            txn.delete(key.to_vec());
        }
        ControlFlow::Continue(())
    })
}

/// Returns up to `count_max` selected tokens, and the key to continue from if there are more.
pub(super) fn select(
    ctx: &Context<'_>,
    from: Option<&[u8]>,
    count_max: usize,
    selects: impl Fn(&LiveToken) -> bool,
) -> Result<(Vec<LiveToken>, Option<Vec<u8>>), Error> {
    let mut tokens = Vec::new();
    let next = live::each(ctx, from, |token| {
        if selects(&token) {
            if tokens.len() == count_max {
                return Ok(ControlFlow::Break(()));
            }
            tokens.push(token);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((tokens, next))
}

pub(super) fn revoke(ctx: &mut Context<'_>, txn: &mut Txn, tokens: &[LiveToken]) -> Result<(), Error> {
    if tokens.is_empty() {
        return Ok(());
    }
    end_all(ctx, txn, tokens.iter().map(|token| (token.hash.as_str(), &token.entry)))
}

/// Returns a warning that says how many tokens stay valid after a token role is deleted.
pub fn survivors_warning(ctx: &Context<'_>, role: &str) -> Result<Option<String>, Error> {
    let role = role.to_lowercase();
    let count =
        Filter { origin: Origin::TokenRole, role: Some(role.clone()), ..Filter::default() }.count(ctx)?;
    let tokens = if count == 1 { "1 token is".to_owned() } else { format!("{count} tokens are") };
    Ok((count > 0).then(|| format!("{tokens} still valid: conclave token revoke -role={role} -mount=token")))
}
