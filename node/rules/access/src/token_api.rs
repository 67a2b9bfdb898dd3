//! `auth/token/*`: requests about tokens, with the same responses as OpenBao. The caller must already be permitted
//! to make them. `token/role_api.rs` has the requests about token roles.

use std::sync::Arc;

use bytes::Bytes;
use conclave_api::token::{
    ByAccessorRequest, ByTokenRequest, TokenCreateRequest, TokenLookup, TokenOrOwnRequest, TokenRenewRequest,
};
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Harm, HarmKind, MountTable, Plan, PlanOutcome, Reply, Stored, fields};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_schema::list::Keys;
use conclave_schema::payload::FieldGroup;
use zeroize::Zeroizing;

use crate::identity::{self, ResolvedEntity};
use crate::login;
use crate::method::LoginMethods;
use crate::policy::{name, store as policies};
use crate::token::create::{Creation, Creator, plan_create};
use crate::token::entry::TokenEntry;
use crate::token::identify::Identified;
use crate::token::lookup::{AuditDetails, AuthBlock, LookupData};
use crate::token::renew::{issuing_mount, plan_renew};
use crate::token::revoke::{end_invalid, plan_logout, plan_revoke, plan_revoke_orphan};
use crate::token::role::{self, Role};
use crate::token::store::{self, StoredToken};

const MS_PER_S: u64 = 1_000;

/// The caller, and the request.
pub struct Caller<'a> {
    pub identified: &'a Identified,
    /// The caller's token: never log it.
    pub token: &'a str,
    /// The request's path.
    pub path: &'a str,
    /// The role's name in the path.
    pub captured: &'a str,
    /// The mounts, whose settings limit the lifetimes of tokens.
    pub mounts: &'a MountTable,
    /// The login methods, which decide about renewals of the tokens that they have issued.
    pub methods: LoginMethods,
    /// The client's certificates from the TLS handshake; `None`: there were none.
    pub certificates: Option<&'a [Bytes]>,
    /// The results of the external requests that earlier decisions of this request asked for.
    pub responses: &'a ExternalResponses,
}

/// The field `token`, which clients also send when they renew their own token.
pub struct IgnoredToken;

impl FieldGroup for IgnoredToken {
    const FIELDS: &'static [Field] = &[ignored("token")];
}

type CreatePayload<'a> = Payload<'a, TokenCreateRequest>;

pub fn create(ctx: &mut Context<'_>, caller: &Caller<'_>, payload: CreatePayload<'_>) -> Result<Plan, Error> {
    issue(ctx, caller, Creation::parse(payload)?, None, payload)
}

pub fn create_orphan(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    payload: CreatePayload<'_>,
) -> Result<Plan, Error> {
    issue(ctx, caller, Creation::parse(payload)?.as_orphan(), None, payload)
}

pub fn create_by_role(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    payload: CreatePayload<'_>,
) -> Result<Plan, Error> {
    let unknown = || Error::unknown_item(format!("unknown role {}", caller.captured));
    let role = role::load(ctx.view, ctx.barrier, caller.captured)?.ok_or_else(unknown)?;
    issue(ctx, caller, Creation::parse(payload)?, Some(&role), payload)
}

const UNASKED_ROOT: &str = "The new token would be a root token, since it inherits your policies. Name its own with -policy, \
    or give -policy=root";

const ENDS_WITH_LOGIN: &str = "The new token would end with your login, earlier than you ask. Add -orphan for a token that \
    outlasts it, or ask for a shorter -ttl";

/// Whether a login comes from a mount with short lifetimes, and ends before a created token would by default.
fn is_short(login: &TokenEntry, mounts: &MountTable) -> bool {
    let mount = mounts.resolve(&login.path).map(|(mount, _)| mount);
    mount.is_some_and(|mount| mount.record.has_short_lifetimes)
        && login.ttl_ms / 1_000 < mounts.token_mount().effective_default_lease_s()
}

/// Creates a token, and responds with it.
fn issue(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    mut creation: Creation,
    role: Option<&Stored<Role>>,
    payload: CreatePayload<'_>,
) -> Result<Plan, Error> {
    let may_sudo = caller.identified.identity.acl().may_sudo(caller.path);
    let Caller { identified, path, mounts, .. } = *caller;
    let maker = Creator { caller: identified, may_sudo, path, role, mount: mounts.token_mount() };
    let names_policies = !creation.policies.is_empty();
    let login = identified.login.as_ref().filter(|login| login.is_persons_login());
    let outlasts_login = login.is_some_and(|login| creation.asks_to_outlast(login.ttl_ms));
    // A child that claimed to last for weeks would surprise its owner by ending overnight.
    if let Some(login) = login.filter(|login| role.is_none() && is_short(login, mounts)) {
        creation.default_child_to(login.ttl_ms);
    }
    let created = plan_create(ctx, creation, maker)?;

    let mut warnings = created.warnings;
    for policy in &created.entry.policies {
        if policies::text(ctx.view, ctx.barrier, ctx.now_ms, policy)?.is_none() {
            warnings.push(format!("Policy {policy:?} does not exist"));
        }
    }
    warnings.extend(fields::body_warnings(payload.json(), &[TokenCreateRequest::FIELDS]));

    let entry = &created.entry;
    let token = created.token.expose();
    let auth =
        AuthBlock::new(entry, token, entry.parent.is_none(), created.lasts_ms, &created.identity_policies);
    let mut reply =
        Reply { warnings, needs_newest_format: entry.limits.narrow_rights(), ..Reply::empty(200) };
    if outlasts_login && entry.parent.is_some() {
        reply.strict_harms.push(Harm::new(HarmKind::BrokenCredentials, ENDS_WITH_LOGIN));
    }
    if !names_policies && entry.policies.iter().any(|policy| policy == name::ROOT) {
        reply.strict_harms.push(Harm::new(HarmKind::DroppedRestriction, UNASKED_ROOT));
    }
    auth.hand_over(&mut reply, &AuditDetails::default());
    Ok(Plan { txn: created.txn, reply })
}

/// Looks up the token in the body, or else the caller's own.
pub fn lookup(
    ctx: &Context<'_>,
    caller: &Caller<'_>,
    payload: Payload<'_, TokenOrOwnRequest>,
) -> Result<Reply<TokenLookup>, Error> {
    let token = match payload.parse()?.token {
        Some(token) if !token.is_empty() => token,
        _ => return Ok(lookup_self(ctx, caller)),
    };

    // As in OpenBao, looking up a token that does not exist fails with "bad token".
    let found = find(ctx, &token)?.ok_or(Error::BadToken)?;
    if found.hash == caller.identified.hash() {
        return Ok(lookup_self(ctx, caller));
    }
    lookup_reply(ctx, &found, &token)
}

pub fn lookup_accessor(
    ctx: &Context<'_>,
    payload: Payload<'_, ByAccessorRequest>,
) -> Result<Reply<TokenLookup>, Error> {
    let found = by_accessor(ctx, &accessor_in(payload)?)?.ok_or_else(invalid_accessor)?;
    lookup_reply(ctx, &found, "")
}

pub fn list_accessors(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let keys = store::accessors(ctx.view, ctx.barrier, ctx.now_ms)?;
    Ok(Reply::of(&Keys { keys }))
}

/// Looks up the caller's own token. Identifying the caller has read all that is needed, except for the role
/// of its login.
pub fn lookup_self(ctx: &Context<'_>, caller: &Caller<'_>) -> Reply<TokenLookup> {
    let Identified { entry, expires_at_ms, .. } = caller.identified;
    let policies = caller.identified.identity_policies();
    let is_orphan = caller.identified.is_orphan();
    let mut data = LookupData::of(entry, caller.token, is_orphan, *expires_at_ms, ctx.now_ms, policies);
    data.outdated = caller.methods.is_outdated(ctx, entry);
    data.after_this_use().to_reply()
}

fn lookup_reply(ctx: &Context<'_>, found: &StoredToken, id: &str) -> Result<Reply<TokenLookup>, Error> {
    let policies = identity_policies(ctx, found)?;
    let StoredToken { entry, expires_at_ms, .. } = found;
    let data = LookupData::of(entry, id, found.is_orphan(), *expires_at_ms, ctx.now_ms, &policies);
    Ok(data.to_reply())
}

/// The policies that the token has from its entity.
fn identity_policies(ctx: &Context<'_>, found: &StoredToken) -> Result<Vec<String>, Error> {
    if found.entry.entity_id.is_empty() || found.entry.limits.has_ceiling() {
        return Ok(Vec::new());
    }
    let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, &found.entry.entity_id)?;
    Ok(resolved.map(|resolved| resolved.policies).unwrap_or_default())
}

pub fn renew_self(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    payload: Payload<'_, (TokenRenewRequest, IgnoredToken)>,
) -> Result<PlanOutcome, Error> {
    let (renewal, _) = payload.split();
    renew_token(ctx, caller, caller.token, renewal)
}

pub fn renew(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    payload: Payload<'_, (ByTokenRequest, TokenRenewRequest)>,
) -> Result<PlanOutcome, Error> {
    let (token, renewal) = payload.split();
    renew_token(ctx, caller, &token_in(token)?, renewal)
}

pub fn renew_accessor(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    payload: Payload<'_, (ByAccessorRequest, TokenRenewRequest)>,
) -> Result<PlanOutcome, Error> {
    let (accessor, renewal) = payload.split();
    let found = by_accessor(ctx, &accessor_in(accessor)?)?.ok_or_else(invalid_accessor)?;
    PlanOutcome::of(renew_found(ctx, caller, &found, "", renewal))
}

fn renew_token(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    token: &str,
    payload: Payload<'_, TokenRenewRequest>,
) -> Result<PlanOutcome, Error> {
    let found = find(ctx, token)?.ok_or_else(|| Error::invalid("token not found"))?;
    PlanOutcome::of(renew_found(ctx, caller, &found, token, payload))
}

/// Renews a token that was looked up. `token` is its text for the response, or empty in a renewal by
/// accessor.
fn renew_found(
    ctx: &mut Context<'_>,
    caller: &Caller<'_>,
    found: &StoredToken,
    token: &str,
    payload: Payload<'_, TokenRenewRequest>,
) -> Result<Plan, Halt> {
    let mut increment_ms = payload.parse()?.increment.get()?.saturating_mul(MS_PER_S);
    let (held, params) =
        caller.methods.may_renew(ctx, &found.entry, caller.certificates, caller.responses)?;

    let role = &found.entry.role;
    if !role.is_empty() && role::load(ctx.view, ctx.barrier, role)?.is_none() {
        return Err(
            Error::invalid(format!("original token role {role:?} could not be found, not renewing")).into()
        );
    }

    let mut found = found.clone();
    let entry = Arc::make_mut(&mut found.entry);
    if let Some(params) = params {
        // Changes to a user or role also apply to renewals of existing tokens.
        let lifetimes = login::lifetimes(&params, issuing_mount(caller.mounts, entry), &mut Vec::new());
        entry.max_ttl_ms = lifetimes.max_ttl_ms;
        entry.period_ms = lifetimes.period_ms;
        if increment_ms == 0 {
            increment_ms = lifetimes.ttl_ms;
        }
        increment_ms = increment_ms.min(lifetimes.increment_max_ms);
    }

    // A token that renews itself spends one use. It is counted here, since `plan_use` skips a token that the
    // transaction writes.
    let is_own = caller.identified.hash() == found.hash;
    let uses_left = entry.uses_left;
    if is_own {
        entry.uses_left = uses_left.saturating_sub(1);
    }
    let mut renewed = plan_renew(ctx, caller.mounts, &found, increment_ms)?;
    if is_own && uses_left == 1 {
        // The renewal was the token's last use, which revokes it.
        renewed.txn = Txn::default();
    }
    renewed.txn.preconditions.extend(held);

    // Methods that ask another system refresh the entity's groups, which may change its policies.
    let mut policies = identity_policies(ctx, &found)?;
    if let Some(origin) = &found.entry.login
        && let Some(method) = caller.methods.of_kind(origin.method)
        && let Some(groups) =
            method.groups_at_renewal(ctx, &mut renewed.txn, origin, &found.entry, caller.responses)?
        && let Some(entity) = identity::login::plan_renewal(
            ctx,
            &mut renewed.txn,
            &found.entry.entity_id,
            &origin.mount_accessor,
            &origin.alias,
            &groups,
        )?
    {
        policies = ResolvedEntity::after_login(ctx.view, ctx.barrier, entity)?.policies;
    }

    let auth = AuthBlock::new(&renewed.entry, token, found.is_orphan(), renewed.lasts_ms, &policies);
    let mut reply = Reply { warnings: renewed.warnings, ..Reply::empty(200) };
    let token_issue_time = time_text(renewed.entry.created_ms / MS_PER_S * MS_PER_S);
    auth.hand_over(&mut reply, &AuditDetails { token_issue_time, ..AuditDetails::default() });
    Ok(Plan { txn: renewed.txn, reply })
}

pub fn revoke(ctx: &mut Context<'_>, payload: Payload<'_, ByTokenRequest>) -> Result<Plan, Error> {
    revoke_token(ctx, &token_in(payload)?)
}

/// Revokes a token and its descendants. It is no error if the token is not valid.
fn revoke_token(ctx: &mut Context<'_>, token: &str) -> Result<Plan, Error> {
    match find(ctx, token)? {
        Some(found) => Ok(done(plan_revoke(ctx, &found)?)),
        None => {
            let accessor = store::public_id(ctx.view, ctx.barrier, token)?;
            Ok(done(end_invalid(ctx, &accessor)?))
        }
    }
}

/// Revokes the caller's own token and its descendants, but not the narrow tokens of a login.
pub fn revoke_self(ctx: &mut Context<'_>, token: &str) -> Result<Plan, Error> {
    match find(ctx, token)? {
        Some(found) => Ok(done(plan_logout(ctx, &found)?)),
        None => revoke_token(ctx, token),
    }
}

pub fn revoke_orphan(ctx: &mut Context<'_>, payload: Payload<'_, ByTokenRequest>) -> Result<Plan, Error> {
    let found = find(ctx, &token_in(payload)?)?.ok_or_else(|| Error::invalid("token to revoke not found"))?;
    Ok(done(plan_revoke_orphan(ctx, &found)?))
}

pub fn revoke_accessor(
    ctx: &mut Context<'_>,
    payload: Payload<'_, ByAccessorRequest>,
) -> Result<Plan, Error> {
    let accessor = accessor_in(payload)?;
    match by_accessor(ctx, &accessor)? {
        Some(found) => Ok(done(plan_revoke(ctx, &found)?)),
        None => Ok(Plan {
            txn: end_invalid(ctx, &accessor)?,
            ..warning_only("No token found with this accessor")
        }),
    }
}

fn find(ctx: &Context<'_>, token: &str) -> Result<Option<StoredToken>, Error> {
    store::find_token(ctx.view, ctx.barrier, token, ctx.now_ms)
}

fn by_accessor(ctx: &Context<'_>, accessor: &str) -> Result<Option<StoredToken>, Error> {
    store::find_by_accessor(ctx.view, ctx.barrier, accessor, ctx.now_ms)
}

fn accessor_in(payload: Payload<'_, ByAccessorRequest>) -> Result<String, Error> {
    let ByAccessorRequest { accessor } = payload.parse()?;
    accessor.filter(|accessor| !accessor.is_empty()).ok_or_else(|| Error::invalid("missing accessor"))
}

fn token_in(payload: Payload<'_, ByTokenRequest>) -> Result<Zeroizing<String>, Error> {
    let ByTokenRequest { token } = payload.parse()?;
    token.filter(|token| !token.is_empty()).ok_or_else(|| Error::invalid("missing token ID"))
}

fn done(txn: Txn) -> Plan {
    Plan { txn, reply: Reply::no_content() }
}

fn warning_only(message: &str) -> Plan {
    Reply { warnings: vec![message.to_owned()], ..Reply::empty(200) }.into()
}

fn invalid_accessor() -> Error {
    Error::unknown_item("invalid accessor")
}

/// Counts a use of a token with a limited number of uses; the last one revokes the token. Does
/// nothing for other tokens.
pub fn plan_use(ctx: &mut Context<'_>, caller: &Identified, txn: &mut Txn) -> Result<(), Error> {
    let uses_left = caller.entry.uses_left;
    if uses_left == 0 {
        return Ok(());
    }

    let hash = caller.hash();
    let key = store::token_key(ctx.barrier, &hash);
    // The request has revoked or renewed the token itself, which counts as its use.
    if txn.writes.iter().any(|write| write.key == key) {
        return Ok(());
    }

    if uses_left == 1 {
        store::delete(ctx.barrier, txn, &hash, &caller.entry);
        return crate::token::clear::put(ctx, txn, &hash);
    }
    let entry = TokenEntry { uses_left: uses_left - 1, ..(*caller.entry).clone() };
    store::put_again(ctx, txn, &hash, &entry, caller.expires_at_ms)
}
