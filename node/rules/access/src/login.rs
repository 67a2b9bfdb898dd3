//! Creates the token of a login that a method has accepted: the part that all methods share.

use std::collections::BTreeMap;
use std::net::IpAddr;

use conclave_api::token::TokenKindSetting;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply};
use conclave_proto::duration;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use ipnet::IpNet;

use crate::identity::{self, LoggedIn, LoginAlias, ResolvedEntity};
use crate::params::{ConfiguredTokenKind, TokenParams, common, is_within};
use crate::policy::name;
use crate::token::{
    AuditDetails, AuthBlock, LoginOrigin, Method, TokenEntry, TokenKind, account, check_rules, mount_root,
};

const MS_PER_S: u64 = 1_000;
/// How long an account in another system is trusted without asking that system again, unless a setting says otherwise.
const UNCHECKED_S_MAX: u64 = 24 * 3_600;

/// What a method has verified about a caller.
pub struct Accepted<'a> {
    pub origin: LoginOrigin,
    /// The caller's name, which may be empty. The token's display name is the mount's name followed by this.
    pub display_name: &'a str,
    pub meta: BTreeMap<String, String>,
    /// The metadata that is kept with the entity's alias.
    pub alias_meta: BTreeMap<String, String>,
    /// The caller's external groups; `None`: the method reports no groups.
    pub groups: Option<Vec<String>>,
    pub params: &'a TokenParams,
    /// Further restricts the networks of `params`; empty: no further restriction.
    pub bound_cidrs: &'a [IpNet],
    /// The request's path.
    pub path: &'a str,
    pub from: Option<IpAddr>,
    /// Warnings about the request, for the caller.
    pub warnings: Vec<String>,
}

/// A login that a method has accepted: its writes, and the terms of its token.
pub struct AcceptedLogin {
    pub txn: Txn,
    pub reply: Reply,
    pub token: Box<TokenTerms>,
}

/// The content of the token of an accepted login.
pub struct TokenTerms {
    pub entry: TokenEntry,
    /// The token's entity, as it will be when this login has been committed.
    pub who: ResolvedEntity,
    /// Whether the login creates the entity.
    pub is_new: bool,
    /// Whether the login updates the entity's external groups.
    pub reports_groups: bool,
    /// Warnings about the token, for its holder.
    pub warnings: Vec<String>,
    /// The writes that mark the login's single-use proofs as used, such as an OIDC `state`. They are committed
    /// even if the login is refused because a second factor is missing or wrong.
    pub spent: Txn,
    /// The index in the transaction's preconditions at which the login method's own preconditions begin.
    pub own_from: usize,
}

/// Accepts a login. The token is not created yet: `issue` does that once MFA is satisfied. The method adds its
/// own writes to the transaction, so that all of them are committed together.
///
/// # Errors
/// [`Error::Denied`]: the client's address is not allowed. [`Error::Invalid`]: the policies include
/// `root`.
pub fn plan_login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    accepted: Accepted<'_>,
) -> Result<AcceptedLogin, Error> {
    let params = accepted.params;

    // The token is bound to the networks that both the settings and the method allow.
    let is_bound = !accepted.bound_cidrs.is_empty() || !params.bound_cidrs.is_empty();
    let mut bound_cidrs = match accepted.bound_cidrs {
        [] => params.bound_cidrs.clone(),
        narrower => common(narrower, &params.bound_cidrs),
    };
    if is_bound && !is_within(&bound_cidrs, accepted.from) {
        return Err(Error::Denied);
    }
    if params.strictly_bind_ip {
        let from = accepted.from.ok_or(Error::Denied)?;
        bound_cidrs = vec![IpNet::from(from.to_canonical())];
    }

    let policies = policies_of(params)?;
    let mut warnings = Vec::new();
    let Lifetimes { ttl_ms, max_ttl_ms, period_ms, .. } = lifetimes(params, mount, &mut warnings);
    let kind = token_kind(mount, params.kind);
    if kind == TokenKind::Batch {
        params.check_batch()?;
    }

    let mut entry = TokenEntry {
        kind,
        ttl_ms,
        explicit_max_ttl_ms: params.explicit_max_ttl_s * MS_PER_S,
        max_ttl_ms,
        period_ms,
        uses_left: params.num_uses,
        renewable: kind == TokenKind::Service,
        display_name: display_name(mount, accepted.display_name),
        meta: accepted.meta,
        bound_cidrs,
        generation: account::generation(ctx.view, ctx.barrier, mount.uuid(), &accepted.origin.subject)?,
        login: Some(accepted.origin),
        parent: Some(mount_root::hash(ctx.barrier, mount.token_root_id())),
        ..TokenEntry::new(String::new(), policies, accepted.path, ctx.now_ms)
    };

    let mut txn = mount.guarded_txn(ctx);
    let reports_groups = accepted.groups.is_some();
    let (who, is_new) = plan_entity(ctx, &mut txn, &entry, params, accepted.alias_meta, accepted.groups)?;
    entry.entity_id = who.entity.id.clone();

    let own_from = txn.preconditions.len();
    let token = Box::new(TokenTerms {
        entry,
        who,
        is_new,
        reports_groups,
        warnings,
        spent: Txn::default(),
        own_from,
    });
    Ok(AcceptedLogin { txn, reply: Reply { warnings: accepted.warnings, ..Reply::empty(200) }, token })
}

/// Creates the token of a login that needs no further proof, in the login's own transaction.
pub(crate) fn issue(ctx: &mut Context<'_>, mut plan: Plan, terms: TokenTerms) -> Result<PlanOutcome, Error> {
    let TokenTerms { mut entry, who, is_new, reports_groups, warnings, .. } = terms;
    match check_rules(ctx, &entry.policies, &who.policies) {
        // The login is refused, but the groups that it has reported are committed anyway. The denials in these
        // groups' policies must also apply to the person's other logins and tokens.
        Err(refusal @ Error::Invalid(_)) if reports_groups && !is_new => {
            return Ok(PlanOutcome::Denied(plan.txn, refusal));
        }
        checked => checked?,
    }

    let ends_ms = ctx.now_ms.saturating_add(entry.ttl_ms);
    let token = mount_root::issue(ctx, &mut plan.txn, &mut entry, ends_ms)?;

    let auth = AuthBlock::new(&entry, token.expose(), true, entry.ttl_ms, &who.policies);
    let no_default_policy = !entry.policies.iter().any(|policy| policy == name::DEFAULT);
    let details = AuditDetails { entity_created: is_new, no_default_policy, ..AuditDetails::default() };
    auth.hand_over(&mut plan.reply, &details);
    plan.reply.warnings.extend(warnings);
    Ok(PlanOutcome::Ready(plan))
}

/// Returns the entity of the login's alias as it will be after the login, and whether the login creates it.
fn plan_entity(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    entry: &TokenEntry,
    params: &TokenParams,
    metadata: BTreeMap<String, String>,
    groups: Option<Vec<String>>,
) -> Result<(ResolvedEntity, bool), Error> {
    let origin = entry.login.as_ref().ok_or(Error::Denied)?;
    let role = origin.method.lets_caller_choose_role().then_some(origin.subject.as_str());
    let alias = LoginAlias {
        mount_accessor: &origin.mount_accessor,
        name: &origin.alias,
        metadata,
        custom_metadata: &params.alias_metadata,
        groups,
        role,
    };
    let LoggedIn { entity, is_new } = identity::plan_login(ctx, txn, &alias)?;
    Ok((ResolvedEntity::after_login(ctx.view, ctx.barrier, entity)?, is_new))
}

/// The policies of a login's token, sorted and without duplicates. `default` is added unless the
/// settings exclude it.
pub fn policies_of(params: &TokenParams) -> Result<Vec<String>, Error> {
    let mut policies = params.policies.clone();
    if policies.iter().any(|policy| policy == name::ROOT) {
        return Err(Error::invalid("auth methods cannot create root tokens"));
    }
    if !params.no_default_policy {
        policies.push(name::DEFAULT.to_owned());
    }
    policies.sort_unstable();
    policies.dedup();
    Ok(policies)
}

/// Returns the token's display name: the mount's name, followed by the caller's.
fn display_name(mount: &Mount, name: &str) -> String {
    let mount = mount.own_path().trim_end_matches('/').replace('/', "-");
    if name.is_empty() { mount } else { format!("{mount}-{name}") }
}

/// How long a login's token lasts, in milliseconds.
pub(crate) struct Lifetimes {
    /// The initial lifetime, and that of each renewal without an increment.
    pub ttl_ms: u64,
    /// Counted from the token's creation.
    pub max_ttl_ms: u64,
    /// The renewal period; 0: the token is not periodic.
    pub period_ms: u64,
    /// The most that one renewal gives.
    pub increment_max_ms: u64,
}

/// Computes a token's lifetimes from the settings of its user or role, within the limits of the mount.
pub(crate) fn lifetimes(params: &TokenParams, mount: &Mount, warnings: &mut Vec<String>) -> Lifetimes {
    let mount_max_s = mount.effective_max_lease_s();
    let mut max_ttl_s = at_most(mount_max_s, params.max_ttl_s);
    let ttl_s = initial_ttl_s(params, mount, warnings);

    // An account in another system must be vouched for again within a day: by a renewal if that asks the system, and
    // otherwise by a new login.
    let mut increment_max_ms = u64::MAX;
    if mount.record.has_short_lifetimes && params.max_ttl_s == 0 && !mount.has_max_lease() {
        let unchecked_s = ttl_s.max(UNCHECKED_S_MAX);
        match Method::of(mount) {
            Some(method) if method.maps_groups() => increment_max_ms = unchecked_s * MS_PER_S,
            Some(method) if method.is_vouched_once() => {
                max_ttl_s = max_ttl_s.min(unchecked_s.max(params.explicit_max_ttl_s));
            }
            _ => {}
        }
    }
    Lifetimes {
        ttl_ms: ttl_s * MS_PER_S,
        max_ttl_ms: max_ttl_s * MS_PER_S,
        period_ms: period_s(params, mount) * MS_PER_S,
        increment_max_ms,
    }
}

/// The renewal period in seconds; 0: the token is not periodic.
fn period_s(params: &TokenParams, mount: &Mount) -> u64 {
    params.period_s.min(mount.effective_max_lease_s())
}

/// The initial lifetime of the token, in seconds.
fn initial_ttl_s(params: &TokenParams, mount: &Mount, warnings: &mut Vec<String>) -> u64 {
    let mount_max_s = mount.effective_max_lease_s();
    if params.period_s > 0 {
        let lasts_s = at_most(period_s(params, mount), params.explicit_max_ttl_s);
        if lasts_s < params.period_s {
            warnings.push(capped_warning("period", params.period_s, lasts_s));
        }
        return lasts_s;
    }

    let longest_s = at_most(at_most(mount_max_s, params.max_ttl_s), params.explicit_max_ttl_s);
    let asked_s = match params.ttl_s {
        0 => mount.effective_default_lease_s().min(mount_max_s),
        seconds => seconds,
    };
    if asked_s > longest_s {
        warnings.push(capped_warning("TTL", asked_s, longest_s));
    }
    asked_s.min(longest_s)
}

/// Caps `seconds` at `limit_s`. A limit of 0 means no limit.
fn at_most(seconds: u64, limit_s: u64) -> u64 {
    if limit_s == 0 { seconds } else { seconds.min(limit_s) }
}

fn capped_warning(what: &str, asked_s: u64, longest_s: u64) -> String {
    format!(
        "{what} of \"{}\" exceeded the effective max_ttl of \"{}\"; {what} value is capped accordingly",
        format_duration(asked_s),
        format_duration(longest_s)
    )
}

/// Formats a duration as OpenBao does here: without trailing units that are 0.
fn format_duration(seconds: u64) -> String {
    let text = duration::format_s(i64::try_from(seconds).unwrap_or(i64::MAX));
    let text = text.strip_suffix("m0s").map_or(text.clone(), |rest| format!("{rest}m"));
    text.strip_suffix("h0m").map_or(text.clone(), |rest| format!("{rest}h"))
}

/// The kind of token that a login issues, if its user or role is configured with `asked`. The mount may
/// override that setting.
fn token_kind(mount: &Mount, asked: ConfiguredTokenKind) -> TokenKind {
    match (TokenKindSetting::from_name(mount.token_type()).unwrap_or_default(), asked) {
        (TokenKindSetting::Service, _) => TokenKind::Service,
        (TokenKindSetting::Batch, _) => TokenKind::Batch,
        (_, ConfiguredTokenKind::Service) => TokenKind::Service,
        (_, ConfiguredTokenKind::Batch) => TokenKind::Batch,
        (TokenKindSetting::DefaultService, ConfiguredTokenKind::Default) => TokenKind::Service,
        (TokenKindSetting::DefaultBatch, ConfiguredTokenKind::Default) => TokenKind::Batch,
    }
}
