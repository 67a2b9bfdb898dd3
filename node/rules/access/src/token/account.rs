//! Ties the token of a login, and its descendants, to the login's *account*: its user or role. They end with the
//! account, and follow its present policies.
//!
//! Each request looks up the revision of the account's record. Deleting the account also leaves a [`Revocation`], which
//! keeps the tokens from working for a namesake, or after the account is restored. That revocation reaches a little into
//! the future, so later logins note it, and only tokens that do not name it are refused.
//!
//! The users of LDAP and GitHub have no such record. Their tokens are checked again at each renewal instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use conclave_faults::{Bug, planted};
use conclave_kernel::credential::revocation::{self, MARGIN_MS, Revocation};
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Barrier, Context, Error, Mount, View, stored};
use conclave_proto::log::{Precondition, Txn};
use serde::Deserialize;

use super::entry::{LoginOrigin, TokenEntry};
use super::limits::{Breadth, Limits};
use crate::params::TokenParams;
use crate::policy::name;

/// The beginning of the ID under which the deletion of an account is recorded.
pub const ID_PREFIX: &str = "account/";
/// How long a deletion is remembered. By then its stored tokens are long deleted, and its batch tokens have expired.
const REMEMBERED_MS: u64 = 366 * DAY_MS;

/// One revision of a user or role.
pub struct Account {
    key: Bytes,
    pub(super) revision: u64,
    /// The policies that a login would get now, sorted.
    pub(super) policies: Vec<String>,
    /// When the user was created, or 0 if that is not known.
    created_ms: u64,
    /// The result of [`generation`].
    generation: u64,
}

/// An account, with the token of a login that is still valid for it.
#[derive(Clone)]
pub struct Standing {
    pub(super) account: Arc<Account>,
    pub(super) login: Arc<TokenEntry>,
}

/// Returns the key of the record of a login's account, or `None` if another system keeps the account.
pub(super) fn key(barrier: &Barrier, origin: &LoginOrigin) -> Option<Bytes> {
    let kind = origin.method.subject_kind();
    (!origin.method.maps_groups())
        .then(|| barrier.key(kind, [origin.mount_uuid.as_str(), &origin.subject]).into())
}

fn id(mount_uuid: &str, name: &str) -> String {
    format!("{ID_PREFIX}{mount_uuid}/{name}")
}

/// Returns a number that tells an account from the earlier ones with its name. It is the time until which the last
/// deletion revokes tokens, or 0 if there was none.
pub fn generation(view: &dyn View, barrier: &Barrier, mount_uuid: &str, name: &str) -> Result<u64, Error> {
    Ok(revocation::load(view, barrier, &id(mount_uuid, name))?.map_or(0, |found| found.held_ms))
}

/// Records the deletion of an account. The transaction must require the revision of the account's record.
pub(super) fn put_deletion(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    name: &str,
) -> Result<(), Error> {
    let held_ms = (ctx.now_ms + MARGIN_MS).max(generation(ctx.view, ctx.barrier, mount.uuid(), name)? + 1);
    let id = id(mount.uuid(), name);
    let key = ctx.barrier.key(Kind::Revocation, [id.as_str()]);
    stored::put(ctx, txn, &key, &id, &Revocation { held_ms, made_ms: 0 }, held_ms + REMEMBERED_MS)
}

/// Loads the account of a login, whose record is at `key`; `None`: it was deleted.
pub(super) fn load(
    view: &dyn View,
    barrier: &Barrier,
    key: &Bytes,
    origin: &LoginOrigin,
) -> Result<Option<Arc<Account>>, Error> {
    /// What the records of all users and roles have in common.
    #[derive(Deserialize)]
    struct Subject {
        params: TokenParams,
        #[serde(default)]
        created_ms: u64,
    }

    let Some(found) = stored::load::<Subject>(view, barrier, key, 0)? else { return Ok(None) };
    let Subject { params, created_ms } = found.value;
    let default = (!params.no_default_policy).then(|| name::DEFAULT.to_owned());
    let policies =
        BTreeSet::from_iter(params.policies.into_iter().chain(default).filter(|policy| policy != name::ROOT));
    Ok(Some(Arc::new(Account {
        key: key.clone(),
        revision: found.revision,
        policies: Vec::from_iter(policies),
        created_ms,
        generation: generation(view, barrier, &origin.mount_uuid, &origin.subject)?,
    })))
}

/// Whether a token comes from a login itself, and the account of that login is gone.
pub fn has_ended(view: &dyn View, barrier: &Barrier, token: &TokenEntry) -> Result<bool, Error> {
    Ok(Tie::load(view, barrier, &Arc::new(token.clone()))?.has_ended())
}

/// What has become of the account behind a token.
#[derive(Clone, Default)]
pub enum Tie {
    /// The token comes from no login, or another system keeps the account.
    #[default]
    None,
    Holds(Standing),
    Ended,
}

impl Tie {
    /// Looks up the account of a token, if that comes from a login itself.
    pub(super) fn load(view: &dyn View, barrier: &Barrier, login: &Arc<TokenEntry>) -> Result<Self, Error> {
        let Some(origin) = &login.login else { return Ok(Self::None) };
        let Some(key) = key(barrier, origin) else { return Ok(Self::None) };
        Ok(Self::between(load(view, barrier, &key, origin)?, login))
    }

    pub(super) fn between(account: Option<Arc<Account>>, login: &Arc<TokenEntry>) -> Self {
        match account.filter(|account| account.admits(login)) {
            Some(account) => Self::Holds(Standing { account, login: Arc::clone(login) }),
            None => Self::Ended,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self, Self::Ended)
    }
}

impl Account {
    /// Whether a login was one of this account, and not of an earlier one with its name.
    fn admits(&self, login: &TokenEntry) -> bool {
        let is_revoked = login.created_ms < self.generation && login.generation != self.generation;
        // Earlier releases recorded no deletion. An imported token is always older than its imported user.
        let is_older = login.imported.is_none() && login.created_ms + MARGIN_MS < self.created_ms;
        !(is_revoked || is_older) || planted::is(Bug::AccountOutlived)
    }
}

/// Whether a token has whichever policies its account has.
pub(super) fn mirrors_account(entry: &TokenEntry) -> bool {
    entry.login.is_some() || entry.limits.breadth == Some(Breadth::Login)
}

impl Standing {
    pub(super) fn precondition(&self) -> Precondition {
        Precondition { key: self.account.key.clone(), revision: self.account.revision }
    }

    /// Returns those of a new token's policies that are [`Limits::later_policies`].
    pub(super) fn later_policies(&self, policies: &[String]) -> Vec<String> {
        let is_later =
            |name: &&String| self.account.policies.contains(name) && !self.login.policies.contains(name);
        policies.iter().filter(is_later).cloned().collect()
    }

    /// Whether the account's present policies make no difference to `entry`.
    pub(super) fn leaves_unchanged(&self, entry: &TokenEntry) -> bool {
        if let Some(narrow) = &entry.limits.narrow {
            return self.account.policies == narrow.maker_policies;
        }
        if mirrors_account(entry) {
            return self.account.policies == entry.policies;
        }
        self.account.policies == self.login.policies && entry.limits.later_policies.is_empty()
    }

    /// Returns the record of the login's token or of a descendant, as the account's present policies make it.
    pub(super) fn follow(&self, entry: &Arc<TokenEntry>) -> Arc<TokenEntry> {
        if self.leaves_unchanged(entry) {
            return Arc::clone(entry);
        }

        let present = &self.account.policies;
        let at_login = &self.login.policies;
        if entry.limits.narrow.is_some() {
            // The maker's token had the account's policies, or it could not have made this one.
            let mut followed = TokenEntry::clone(entry);
            if let Some(narrow) = &mut followed.limits.narrow {
                narrow.maker_policies.clone_from(present);
            }
            return Arc::new(followed);
        }
        if mirrors_account(entry) {
            return Arc::new(TokenEntry { policies: present.clone(), ..TokenEntry::clone(entry) });
        }

        // The token keeps the policies that `sudo` or a token role gave it, and gets the denials of the account's new ones.
        let is_lost = |name: &String| {
            !present.contains(name) && (at_login.contains(name) || entry.limits.later_policies.contains(name))
        };
        let policies = entry.policies.iter().filter(|name| !is_lost(name)).cloned().collect();
        let gained = present.iter().filter(|name| !at_login.contains(name));
        let denying = Vec::from_iter(BTreeSet::from_iter(entry.limits.denying.iter().chain(gained).cloned()));
        Arc::new(TokenEntry {
            policies,
            limits: Limits { denying, ..entry.limits.clone() },
            ..TokenEntry::clone(entry)
        })
    }
}
