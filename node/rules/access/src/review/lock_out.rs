//! Checks whether a change takes away the last administrator: somebody who may write policies, and so can get
//! every other right.
//!
//! The check looks at the transaction, so it covers every route. It counts *lasting* administrators: those who
//! can log in, and tokens that need not expire. If there is none, the caller's own token counts too. A node
//! remembers the administrator that it found last, so for most changes it checks only that one and needs no
//! search.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_proto::log::{Txn, Write};

use super::Review;
use super::policy_set::{Memo, PolicySet};
use super::preview::{Keys, Preview};
use super::principal::{Entities, Principal, PrincipalKind, group_principal, subject_principal};
use crate::identity::{self, Resolver};
use crate::policy::{Acl, Right};
use crate::token::live::{self, LiveToken};
use crate::token::{Identified, token_key};

/// The kinds of records whose replacement or deletion triggers the check. Any write of a policy or an alias
/// triggers it too, because even a new one can take rights away.
const GIVE_RIGHTS: [Kind; 11] = [
    Kind::Mounts,
    Kind::Entity,
    Kind::Group,
    Kind::UserpassUser,
    Kind::AppRole,
    Kind::JwtRole,
    Kind::KubernetesRole,
    Kind::GcpRole,
    Kind::AzureRole,
    Kind::CertRole,
    Kind::AwsRole,
];
/// The cost that is declared for a search of all principals, so that the search moves off the threads that
/// answer requests.
const SEARCH_STEPS: usize = 100_000;
/// How long searches are skipped after one has found no administrator. A change by an administrator always
/// causes a search.
const NONE_KNOWN_MS: u64 = 60_000;

/// The result of the last search for an administrator. It is only a hint where to look.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LastSearch {
    administrator: Keys,
    none_until_ms: u64,
}

/// Where a search looks for an administrator.
#[derive(Clone, Copy)]
enum Among<'a> {
    All,
    Records(&'a Keys),
    /// The caller's token, which counts however soon it expires.
    Caller(&'a Keys),
}

/// Whether `txn` takes away the last administrator. If one remains, `txn` is made to require that
/// administrator's records, because two changes must not each count on the administrator whom the other
/// removes.
pub fn takes_last_administrator(
    ctx: &mut Context<'_>,
    review: Review<'_>,
    caller: &Identified,
    txn: &mut Txn,
    last: &mut LastSearch,
) -> Result<bool, Error> {
    // A transaction that changes no rights matters only if it revokes an administrator's token.
    if !changes_rights(ctx, txn)? {
        let revoked = revoked_tokens(txn);
        if revoked.is_empty() || find(ctx, review, &[], Among::Records(&revoked))?.is_none() {
            return Ok(false);
        }
    }
    if planted::is(Bug::AdministratorAssumed) && !last.administrator.is_empty() {
        return Ok(false);
    }

    // Try the administrator who was found last time, before searching everywhere.
    let mut remaining = find(ctx, review, &txn.writes, Among::Records(&last.administrator))?;
    if remaining.is_none() {
        let by_administrator = administers(review.acl, caller.entry.policies.iter().map(String::as_str));
        if !by_administrator && ctx.now_ms < last.none_until_ms {
            return Ok(false);
        }
        ctx.view.spend(SEARCH_STEPS)?;
        remaining = find(ctx, review, &txn.writes, Among::All)?;
    }

    if let Some(administrator) = remaining {
        for key in &administrator {
            txn.require(key.clone(), ctx.view.stamp(key)?.map_or(0, |stamp| stamp.revision));
        }
        *last = LastSearch { administrator, none_until_ms: 0 };
        return Ok(false);
    }

    // No administrator remains. That is the change's fault only if there was one before.
    if find(ctx, review, &[], Among::All)?.is_some() {
        return Ok(true);
    }

    // There was no lasting administrator, so the caller's own token may be the last way in.
    last.none_until_ms = ctx.now_ms + NONE_KNOWN_MS;
    let own = Keys::from([token_key(ctx.barrier, &caller.hash())]);
    Ok(find(ctx, review, &[], Among::Caller(&own))?.is_some()
        && find(ctx, review, &txn.writes, Among::Caller(&own))?.is_none())
}

/// Like [`takes_last_administrator`], for a change that no caller has asked for.
pub fn leaves_no_administrator(ctx: &mut Context<'_>, review: Review<'_>, txn: &Txn) -> Result<bool, Error> {
    let revoked = revoked_tokens(txn);
    let concerned = if changes_rights(ctx, txn)? { Among::All } else { Among::Records(&revoked) };
    Ok(find(ctx, review, &[], concerned)?.is_some() && find(ctx, review, &txn.writes, Among::All)?.is_none())
}

/// Whether `txn` changes who may log in, or with which rights. The revocation of a token does not.
pub fn changes_rights(ctx: &Context<'_>, txn: &Txn) -> Result<bool, Error> {
    for write in &txn.writes {
        let gives_rights = GIVE_RIGHTS.iter().any(|kind| kind.matches(&write.key));
        // A new alias can tie a user to an entity that is disabled, or has a policy that denies.
        let binds = Kind::Policy.matches(&write.key) || Kind::EntityAlias.matches(&write.key);
        if binds || (gives_rights && ctx.view.stamp(&write.key)?.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn revoked_tokens(txn: &Txn) -> Keys {
    // Revoking a token without its children replaces its record instead of deleting it.
    let replaces = txn.writes.iter().any(|write| Kind::TokenReplaced.matches(&write.key));
    let revokes = |write: &&Write| Kind::Token.matches(&write.key) && (replaces || write.value.is_none());
    txn.writes.iter().filter(revokes).map(|write| write.key.to_vec()).collect()
}

/// Whether the holder of these policies may rewrite one of them, or write policies of any name.
pub fn administers<'p>(acl: &Acl, policies: impl Iterator<Item = &'p str>) -> bool {
    let paths = |name| [format!("sys/policies/acl/{name}"), format!("sys/policy/{name}")];
    policies.chain(["_"]).flat_map(paths).any(|path| acl.could(&Right::new(Operation::Write, path)))
}

/// Whether a token can stay valid without limit, for writing policies. The token of a login cannot, because it ends with
/// its user or role. That of an access key serves only the clouds' APIs.
fn lasts(token: &LiveToken) -> bool {
    let is_periodic = token.entry.period_ms > 0 && token.entry.explicit_max_ttl_ms == 0;
    let is_own = token.lineage.login.is_none() && token.entry.path != live::ACCESS_KEY_PATH;
    is_own && token.entry.uses_left == 0 && (token.expires_at_ms == 0 || is_periodic)
}

/// Finds a lasting administrator among these records, or among all, and returns the keys of the records that
/// make them one.
pub fn administrator(
    ctx: &mut Context<'_>,
    review: Review<'_>,
    among: Option<&Keys>,
) -> Result<Option<Keys>, Error> {
    find(ctx, review, &[], among.map_or(Among::All, Among::Records))
}

/// Finds one administrator in the state after `writes`, and returns the keys of the records that make them
/// one.
fn find(
    ctx: &mut Context<'_>,
    review: Review<'_>,
    writes: &[Write],
    among: Among<'_>,
) -> Result<Option<Keys>, Error> {
    let only = match among {
        Among::All => None,
        Among::Records(keys) | Among::Caller(keys) => Some(keys),
    };
    let preview = Preview::new(ctx.view, writes, only);
    let Context { barrier, now_ms, agreed_ms, .. } = *ctx;
    let ctx = &Context { view: &preview, barrier, now_ms, agreed_ms, rng: &mut *ctx.rng };

    let changes_mounts = writes.iter().any(|write| Kind::Mounts.matches(&write.key));
    let changed = if changes_mounts { Some(MountTable::load(ctx.view, barrier)?) } else { None };
    let review = Review {
        acl: review.acl,
        mounts: changed.as_ref().unwrap_or(review.mounts),
        methods: review.methods,
    };

    let mut policies = PolicySet::default();
    let mut verdicts = Memo::new();
    let mut found: Option<Keys> = None;
    let mut consider = |principal: Principal, role: Option<Vec<u8>>| -> Result<(), Error> {
        policies.add_for(ctx, &principal)?;
        let verdict = || administers(&policies.compile(&principal, now_ms), principal.policies().into_iter());
        if !principal.is_disabled() && *verdicts.get_or_compute(policies.fingerprint(&principal), verdict) {
            found = Some(role.into_iter().chain([preview.position()]).collect());
            preview.end_scans();
        }
        Ok(())
    };

    // `shared_roles` maps a mount's accessor to the record key of a role that many people can log in with. A
    // group or entity counts only if it has an alias at such a mount. A user or role with a single alias is
    // judged together with that alias's entity and groups.
    let mut shared_roles = BTreeMap::new();
    let resolver = Resolver::new(ctx.view, barrier);
    for (mount, method) in review.login_mounts() {
        method.each_subject(ctx, mount, &mut |subject| {
            if subject.alias.is_none() {
                shared_roles.insert(mount.accessor(), preview.position());
            }
            consider(subject_principal(ctx, &resolver, PrincipalKind::Role, mount, subject)?, None)
        })?;
    }
    if !shared_roles.is_empty() {
        let role_for = |alias: &identity::Alias| shared_roles.get(alias.mount_accessor.as_str()).cloned();
        identity::each_group(ctx, |group| match group.alias.as_ref().and_then(role_for) {
            Some(role) => consider(group_principal(&resolver, group)?, Some(role)),
            None => Ok(()),
        })?;
        identity::each_entity(ctx, |entity| {
            let Some(role) = entity.aliases.iter().find_map(role_for) else { return Ok(()) };
            let resolved = resolver.load(&entity.id)?;
            resolved.map_or(Ok(()), |resolved| consider(Principal::from_entity(resolved), Some(role)))
        })?;
    }

    let mut entities = Entities::default();
    live::each(ctx, None, |token| {
        if (lasts(&token) || matches!(among, Among::Caller(_)))
            && let Some(principal) = review.token_principal(ctx, &mut entities, token)?
        {
            consider(principal, None)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
