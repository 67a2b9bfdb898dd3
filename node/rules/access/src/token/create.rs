//! Creates tokens.

use std::collections::BTreeMap;

use conclave_api::token::TokenCreateRequest;
use conclave_kernel::mount::token_accessor;
use conclave_kernel::{Context, Error, ErrorCode, Mount, Stored};
use conclave_proto::duration::format_short_s;
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use conclave_schema::{Payload, lenient};

use super::ancestry::ANCESTORS_MAX;
use super::entry::{TokenEntry, TokenKind};
use super::granted::{Grant, Owner};
use super::identify::{Identified, TOKEN_BYTES_MAX};
use super::role::{self, Role};
use super::{acl_cache, batch, clear, replaced, store, text};
use crate::identity::{self, LoginAlias, ResolvedEntity};
use crate::policy::name;

/// Longest display name, in bytes.
const DISPLAY_NAME_BYTES_MAX: usize = 256;
/// Maximum metadata of a token: the number of entries, and their total size in bytes.
const META_ENTRIES_MAX: usize = 64;
const META_BYTES_MAX: usize = 16 * 1024;
/// Minimum length of a token ID that the caller chooses, in bytes.
const CUSTOM_ID_BYTES_MIN: usize = 8;
/// Maximum number of policies of a token.
const POLICIES_MAX: usize = 256;

const MS_PER_S: u64 = 1_000;
/// Longest lifetime: a century, so that no sum of times overflows.
const DURATION_S_MAX: u64 = 100 * 366 * 24 * 3_600;

/// The fields of a request, as Vault's `auth/token/create` takes them.
#[derive(Default)]
pub struct Creation {
    id: Option<Secret<String>>,
    kind: Option<TokenKind>,
    pub(crate) policies: Vec<String>,
    meta: BTreeMap<String, String>,
    no_parent: bool,
    no_default_policy: bool,
    renewable: bool,
    ttl_ms: u64,
    explicit_max_ttl_ms: u64,
    period_ms: u64,
    display_name: String,
    uses: u64,
    entity_alias: Option<String>,
}

/// The caller who creates a token, and the request.
#[derive(Clone, Copy)]
pub struct Creator<'a> {
    pub caller: &'a Identified,
    /// Whether the caller has `sudo` for this path.
    pub may_sudo: bool,
    /// The request's path.
    pub path: &'a str,
    pub role: Option<&'a Stored<Role>>,
    /// The mount `auth/token/`, whose settings limit the lifetime.
    pub mount: &'a Mount,
}

/// A new token, and the details for the response.
pub struct Created {
    pub token: Secret<String>,
    pub entry: TokenEntry,
    /// The token's lifetime; 0: it never expires.
    pub lasts_ms: u64,
    /// The policies that the token has from its entity, in addition to its own.
    pub identity_policies: Vec<String>,
    pub warnings: Vec<String>,
    pub txn: Txn,
}

impl Creation {
    pub fn parse(payload: Payload<'_, TokenCreateRequest>) -> Result<Self, Error> {
        let request = payload.parse()?;
        let given_kind = request.kind.clone().unwrap_or_default();
        let kind = given_kind.known();
        if kind.is_none() && !given_kind.is_empty() {
            return Err(Error::invalid("invalid 'token_type' value"));
        }
        let ttl_s = match request.ttl.get()? {
            0 => request.lease.get()?,
            given => given,
        };
        check_meta(&request.meta)?;

        Ok(Self {
            id: request.id.filter(|id| !id.is_empty()).map(|id| parse_custom_id(&id)).transpose()?,
            kind,
            policies: policies(request.policies)?,
            meta: request.meta,
            no_parent: request.no_parent,
            no_default_policy: request.no_default_policy,
            renewable: request.renewable.unwrap_or(true),
            ttl_ms: milliseconds("ttl", ttl_s)?,
            explicit_max_ttl_ms: milliseconds("explicit_max_ttl", request.explicit_max_ttl.get()?)?,
            period_ms: milliseconds("period", request.period.get()?)?,
            display_name: display_name(&request.display_name.unwrap_or_default())?,
            uses: request.num_uses.unwrap_or_default(),
            entity_alias: request.entity_alias.filter(|alias| !alias.is_empty()),
        })
    }

    /// Whether the request asks for a token that lasts longer than this time.
    pub(crate) fn asks_to_outlast(&self, time_ms: u64) -> bool {
        self.period_ms > 0 || self.ttl_ms > time_ms
    }

    /// Gives a child token this lifetime, if the request says nothing about how long it lasts.
    pub(crate) fn default_child_to(&mut self, ttl_ms: u64) {
        if !self.no_parent && [self.ttl_ms, self.period_ms, self.explicit_max_ttl_ms] == [0; 3] {
            self.ttl_ms = ttl_ms;
        }
    }

    /// Makes the token an orphan, whatever the request says.
    #[must_use]
    pub fn as_orphan(self) -> Self {
        Self { no_parent: true, ..self }
    }

    /// Applies the limits of a role. Of two limits, the tighter one applies.
    fn limit_by_role(mut self, role: &Role, warnings: &mut Vec<String>) -> Self {
        let mut limit = |what: &str, asked_ms: u64, role_ms: u64| {
            if asked_ms == 0 || role_ms == 0 {
                return asked_ms.max(role_ms);
            }
            let lesser_ms = asked_ms.min(role_ms);
            warnings.push(format!(
                "{what} specified both during creation call and in role; using the lesser value of {} seconds",
                lesser_ms / MS_PER_S
            ));
            lesser_ms
        };

        self.explicit_max_ttl_ms =
            limit("Explicit max TTL", self.explicit_max_ttl_ms, role.explicit_max_ttl_ms);
        self.period_ms = limit("Period", self.period_ms, role.period_ms);
        self.uses = match (self.uses, role.num_uses) {
            (0, uses) | (uses, 0) => uses,
            (asked, uses) => asked.min(uses),
        };
        self.renewable &= role.renewable;
        // Only the role decides whether the token is an orphan.
        self.no_parent = role.orphan;
        self.kind = Some(role.kind_for(self.kind));
        self
    }

    /// Checks the fields for a batch token. Such a token has no record, so its uses cannot be
    /// counted and it cannot be renewed.
    fn check_batch(&self) -> Result<(), Error> {
        for (is_set, field) in [
            (self.explicit_max_ttl_ms > 0, "explicit_max_ttl"),
            (self.uses > 0, "num_uses"),
            (self.period_ms > 0, "period"),
            (self.id.is_some(), "id"),
        ] {
            if is_set {
                return Err(Error::coded(
                    ErrorCode::BatchToken,
                    format!("batch tokens cannot have {field:?} set"),
                ));
            }
        }
        Ok(())
    }
}

/// Creates a token, as a child of the caller's unless it is an orphan.
///
/// # Errors
/// [`Error::Invalid`]: the requested settings are invalid, or the caller may not create such a token.
/// [`Error::Denied`]: the token's entity is disabled.
pub fn plan_create(ctx: &mut Context<'_>, asked: Creation, creator: Creator<'_>) -> Result<Created, Error> {
    let Creator { caller, may_sudo, path, role: stored_role, mount } = creator;
    check_creator(&asked, creator)?;

    // Apply the role's limits. The settings for a batch token are checked both as requested and as the role
    // has changed them.
    let mut warnings = Vec::new();
    let role = stored_role.map(|role| &role.value);
    let kind = role.map_or(asked.kind, |role| Some(role.kind_for(asked.kind)));
    let is_batch = kind == Some(TokenKind::Batch);
    if is_batch {
        asked.check_batch()?;
    }
    let creation = match role {
        Some(role) => asked.limit_by_role(role, &mut warnings),
        None => asked,
    };
    if is_batch && (creation.period_ms > 0 || creation.uses > 0) {
        return Err(Error::invalid(
            "a role with a period or a limited number of uses cannot create batch tokens",
        ));
    }
    if !creation.no_parent && caller.ancestors >= ANCESTORS_MAX {
        return Err(Error::invalid(format!("a token has at most {ANCESTORS_MAX} ancestors")));
    }

    let grant = Grant {
        asked: &creation.policies,
        no_default_policy: creation.no_default_policy,
        maker: caller,
        may_sudo,
        role,
    };
    let policies = grant.policies()?;
    let is_root = policies.iter().any(|policy| policy == name::ROOT);
    if is_batch && is_root {
        return Err(Error::coded(ErrorCode::BatchToken, "batch tokens cannot be root tokens"));
    }

    let lasts_ms = initial_ttl_ms(ctx, &creation, creator, is_root, &mut warnings)?;

    // The token is created only if the mount and the role are unchanged.
    let mut txn = mount.guarded_txn(ctx);
    if let Some(role) = stored_role {
        txn.require(role::key(ctx.barrier, &role.value.name), role.revision);
    }
    let (owner, entity_id, mut identity_policies) = choose_entity(ctx, &mut txn, &creation, creator)?;
    let limits = grant.limits(ctx, &policies, owner, creation.no_parent)?;
    if limits.has_ceiling() {
        identity_policies.clear();
    }
    acl_cache::check_rules(ctx, &policies, &identity_policies)?;

    let bound_cidrs = match role {
        Some(role) => role.bound_cidrs.clone(),
        None if creation.no_parent => Vec::new(),
        // Otherwise the new token could be used from addresses that its parent cannot be used from.
        None => caller.entry.bound_cidrs.clone(),
    };
    let mut entry = TokenEntry {
        ttl_ms: lasts_ms,
        explicit_max_ttl_ms: creation.explicit_max_ttl_ms,
        period_ms: creation.period_ms,
        uses_left: creation.uses,
        renewable: creation.renewable && lasts_ms > 0 && !is_batch,
        display_name: creation.display_name,
        parent: (!creation.no_parent).then(|| caller.hash()),
        meta: creation.meta,
        role: role.map(|role| role.name.clone()).unwrap_or_default(),
        entity_id,
        maker: caller.maker(),
        bound_cidrs,
        limits,
        ..TokenEntry::new(String::new(), policies, &creation_path(path, role), ctx.now_ms)
    };

    let token = if is_batch {
        entry.kind = TokenKind::Batch;
        batch::seal(ctx.barrier, &entry, ctx.rng)?
    } else {
        let has_custom_id = creation.id.is_some();
        let token = creation.id.unwrap_or_else(|| text::service(ctx.rng));
        let hash = ctx.barrier.token_hash(token.expose().as_bytes());
        if has_custom_id {
            clear::make_room(ctx, &mut txn, &hash)?;
            replaced::note(ctx, &mut txn)?;
        }
        entry.accessor = store::accessor_of(ctx.barrier, &hash);
        let ends_ms = if lasts_ms > 0 { ctx.now_ms.saturating_add(lasts_ms) } else { 0 };
        store::put_new(ctx, &mut txn, &hash, &entry, ends_ms)?;
        token
    };
    Ok(Created { token, entry, lasts_ms, identity_policies, warnings, txn })
}

/// Checks the fields that only some callers may use.
fn check_creator(asked: &Creation, creator: Creator<'_>) -> Result<(), Error> {
    let Creator { caller, may_sudo, path, role, .. } = creator;
    if caller.entry.kind == TokenKind::Batch {
        return Err(Error::coded(ErrorCode::BatchToken, "batch tokens cannot create more tokens"));
    }
    if caller.entry.uses_left > 0 {
        return Err(Error::invalid("restricted use token cannot generate child tokens"));
    }
    if asked.id.is_some() && !may_sudo {
        return Err(Error::invalid("root or sudo privileges required to specify token id"));
    }
    if asked.period_ms > 0 && !may_sudo {
        return Err(Error::invalid("root or sudo privileges required to create periodic token"));
    }
    if asked.no_parent && role.is_none() && !may_sudo && path != "auth/token/create-orphan" {
        return Err(Error::invalid("root or sudo privileges required to create orphan token"));
    }
    Ok(())
}

/// Returns whose entity the new token has, with the entity's ID and policies. If the request has an
/// `entity_alias`, which the role must allow, the entity is that alias's. Otherwise it is the parent's
/// entity, unless the token is an orphan.
fn choose_entity(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    creation: &Creation,
    creator: Creator<'_>,
) -> Result<(Owner, String, Vec<String>), Error> {
    let Some(alias) = &creation.entity_alias else {
        // An orphan does not inherit its creator's entity.
        if !creation.no_parent
            && let Some(resolved) = &creator.caller.resolved
        {
            return Ok((Owner::Maker, resolved.entity.id.clone(), resolved.policies.clone()));
        }
        return Ok((Owner::Nobody, String::new(), Vec::new()));
    };

    let Some(role) = creator.role else {
        return Err(Error::invalid("'entity_alias' is only allowed in combination with token role"));
    };
    if !role.value.allows_alias(alias) {
        return Err(Error::invalid("invalid 'entity_alias' value"));
    }

    let accessor = token_accessor(ctx.barrier);
    let login = LoginAlias {
        mount_accessor: &accessor,
        name: alias,
        metadata: BTreeMap::new(),
        custom_metadata: &BTreeMap::new(),
        groups: None,
        role: None,
    };
    let id = identity::plan_login(ctx, txn, &login)?.entity.id;
    // An entity that this transaction creates has no policies yet.
    let policies = ResolvedEntity::load(ctx.view, ctx.barrier, &id)?.map(|resolved| resolved.policies);
    Ok((Owner::Alias, id, policies.unwrap_or_default()))
}

/// The API path that created the token, as Vault spells it.
fn creation_path(path: &str, role: Option<&Role>) -> String {
    match role.map(|role| role.path_suffix.as_str()) {
        None | Some("") => path.to_owned(),
        Some(suffix) => format!("{path}/{suffix}"),
    }
}

/// Returns the initial lifetime of the token; 0: it never expires.
fn initial_ttl_ms(
    ctx: &Context<'_>,
    creation: &Creation,
    creator: Creator<'_>,
    is_root: bool,
    warnings: &mut Vec<String>,
) -> Result<u64, Error> {
    let (asked_ms, what) = match creation.period_ms {
        0 => (creation.ttl_ms, "TTL"),
        period_ms => (period_ms, "period"),
    };

    if is_root && asked_ms == 0 && creation.explicit_max_ttl_ms == 0 {
        return if creator.caller.expires_at_ms == 0 {
            Ok(0)
        } else {
            Err(Error::invalid("expiring root tokens cannot create non-expiring root tokens"))
        };
    }

    let mut longest_ms = creator.mount.effective_max_lease_s() * MS_PER_S;
    let default_ms = longest_ms.min(creator.mount.effective_default_lease_s() * MS_PER_S);
    let mut lasts_ms = if asked_ms > 0 { asked_ms } else { default_ms };
    if creation.explicit_max_ttl_ms > 0 {
        longest_ms = longest_ms.min(creation.explicit_max_ttl_ms);
    }

    if lasts_ms > longest_ms {
        warnings.push(capped_warning(what, lasts_ms, longest_ms));
        lasts_ms = longest_ms;
    }
    debug_assert!(ctx.now_ms.checked_add(lasts_ms).is_some());
    Ok(lasts_ms)
}

/// The warning that a token does not last as long as requested.
pub(crate) fn capped_warning(what: &str, asked_ms: u64, longest_ms: u64) -> String {
    let short = |ms: u64| format_short_s(i64::try_from(ms / MS_PER_S).unwrap_or(i64::MAX));
    format!(
        "{what} of \"{}\" exceeded the effective max_ttl of \"{}\"; {what} value is capped accordingly",
        short(asked_ms),
        short(longest_ms)
    )
}

/// Validates a token ID that the caller has chosen.
fn parse_custom_id(id: &str) -> Result<Secret<String>, Error> {
    if id.starts_with("s.") {
        return Err(Error::invalid("custom token ID cannot have the 's.' prefix"));
    }
    if id.contains('.') {
        return Err(Error::invalid("custom token ID cannot contain \".\""));
    }
    let is_usable = (CUSTOM_ID_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&id.len())
        && id.bytes().all(|b| b.is_ascii_graphic());
    if !is_usable {
        return Err(Error::invalid(format!(
            "a custom token ID must have {CUSTOM_ID_BYTES_MIN} to {TOKEN_BYTES_MAX} printable ASCII characters"
        )));
    }
    Ok(Secret::new(id.to_owned()))
}

/// Normalizes the requested policy names, and checks that they can be assigned.
pub(crate) fn policies(asked: Vec<String>) -> Result<Vec<String>, Error> {
    name::refuse_blank(&asked, "policies", "the token would get all policies of its role or creator")?;
    if asked.len() > POLICIES_MAX {
        return Err(Error::invalid(format!("a token has at most {POLICIES_MAX} policies")));
    }
    let named: Vec<String> =
        asked.iter().map(|policy| name::normalised(policy.trim())).collect::<Result<_, _>>()?;
    match named.iter().find(|policy| !name::is_assignable(policy)) {
        Some(policy) => Err(Error::invalid(format!("cannot assign policy {policy:?}"))),
        None => Ok(named),
    }
}

fn check_meta(meta: &BTreeMap<String, String>) -> Result<(), Error> {
    let bytes: usize = meta.iter().map(|(name, value)| name.len() + value.len()).sum();
    if meta.len() > META_ENTRIES_MAX || bytes > META_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the metadata of a token has at most {META_ENTRIES_MAX} entries and {META_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Returns the display name: `token`, followed by the requested name with `-` in place of each character that
/// is not an ASCII letter or digit.
pub(super) fn display_name(asked: &str) -> Result<String, Error> {
    if asked.len() > DISPLAY_NAME_BYTES_MAX {
        return Err(Error::invalid(format!("a display name has at most {DISPLAY_NAME_BYTES_MAX} bytes")));
    }
    let usable = |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
    let name: String = asked.chars().map(usable).collect();
    let name = name.trim_end_matches('-');
    Ok(if name.is_empty() { "token".to_owned() } else { format!("token-{name}") })
}

pub(crate) fn milliseconds(field: &str, seconds: i64) -> Result<u64, Error> {
    let seconds = lenient::not_negative(field, seconds)?;
    if seconds > DURATION_S_MAX {
        return Err(Error::invalid(format!("{field} must not be longer than {DURATION_S_MAX} s")));
    }
    Ok(seconds * MS_PER_S)
}
