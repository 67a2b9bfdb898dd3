//! Identifies the holder of a token at every request. That needs the token's record, or the text of a batch
//! token, and the records of its ancestors, its user or role, its entity and its policies.
//!
//! The revisions of the records are looked up each time, since a token is valid only while its
//! records exist. Decrypted, parsed and compiled contents are cached by these revisions.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use conclave_faults::{Bug, planted};
use conclave_kernel::credential::{Maker, revocation};
use conclave_kernel::plan::Requester;
use conclave_kernel::stored::has_expired;
use conclave_kernel::view::Stamp;
use conclave_kernel::{Barrier, Error, View};
use conclave_proto::log::Precondition;
use quick_cache::sync::Cache;

use super::account::{self, Account, Standing, Tie};
use super::acl_cache::AclCache;
use super::ancestry::{self, Mac, Member, decode_mac};
use super::batch::{self, BATCH_TOKEN_BYTES_MAX};
use super::entry::TokenEntry;
use super::envelope::Envelope;
use super::store::{self, token_key};
use crate::certificate_status::is_token_covered;
use crate::identity::{EntityCache, ResolvedEntity};
use crate::policy::Identity;

/// Longest service token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 256;
/// Capacity of caches that are not sized from a memory budget.
const CAPACITY_DEFAULT: usize = 10_000;
const RIGHTS_BYTES_DEFAULT: usize = 64 * 1024 * 1024;

/// Caches the contents of recently used records. The caches hold no tokens, only keyed hashes, but must still
/// be dropped with the barrier's keys.
pub struct TokenCaches {
    tokens: Cache<Mac, Arc<Member>>,
    /// Users and roles, by the keys of their records.
    accounts: Cache<Bytes, Arc<Account>>,
    /// The tokens whose user or role has other policies now.
    followed: Cache<Mac, Followed>,
    entities: Arc<EntityCache>,
    acls: Arc<AclCache>,
}

/// The result of [`Standing::follow`], with what it was made from.
#[derive(Clone)]
struct Followed {
    recorded: Arc<TokenEntry>,
    account_revision: u64,
    entry: Arc<TokenEntry>,
}

impl Default for TokenCaches {
    fn default() -> Self {
        Self::new(CAPACITY_DEFAULT, RIGHTS_BYTES_DEFAULT)
    }
}

impl TokenCaches {
    /// Creates caches for `capacity` tokens, and for `rights_bytes` of entities, groups and compiled policies.
    pub fn new(capacity: usize, rights_bytes: usize) -> Self {
        let entity_bytes = rights_bytes / 4;
        let entities = Arc::new(EntityCache::new(entity_bytes));
        Self::with_rights(capacity, entities, Arc::new(AclCache::new(rights_bytes - entity_bytes)))
    }

    fn with_rights(capacity: usize, entities: Arc<EntityCache>, acls: Arc<AclCache>) -> Self {
        let (tokens, accounts, followed) = (Cache::new(capacity), Cache::new(capacity), Cache::new(capacity));
        Self { tokens, accounts, followed, entities, acls }
    }

    /// Creates caches that have their own tokens, but share the entities and ACLs with `self`, because those
    /// are large and slow to build.
    #[must_use]
    pub fn sharing_rights(&self) -> Self {
        Self::with_rights(self.tokens.capacity() as usize, Arc::clone(&self.entities), Arc::clone(&self.acls))
    }

    /// Like [`Tie::load`], for a login whose account has its record at `key`.
    fn tie(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        key: &Bytes,
        login: &Arc<TokenEntry>,
    ) -> Result<Tie, Error> {
        let Some(origin) = &login.login else { return Ok(Tie::None) };
        let revision = view.stamp(key)?.map(|stamp| stamp.revision);
        let mut account = self.accounts.get(key).filter(|cached| Some(cached.revision) == revision);
        if account.is_none() {
            account = account::load(view, barrier, key, origin)?;
            // The account is read from two records, and cached by the revision of one.
            if let Some(loaded) = &account
                && view.is_consistent()
            {
                self.accounts.insert(key.clone(), Arc::clone(loaded));
            }
        }
        Ok(Tie::between(account, login))
    }

    /// Like [`Standing::follow`], but copies a token's record only once.
    fn follow(&self, standing: &Standing, mac: Mac, recorded: Arc<TokenEntry>) -> Arc<TokenEntry> {
        if standing.leaves_unchanged(&recorded) {
            return recorded;
        }

        let account_revision = standing.account.revision;
        let is_current = |cached: &Followed| {
            cached.account_revision == account_revision && Arc::ptr_eq(&cached.recorded, &recorded)
        };
        if let Some(cached) = self.followed.get(&mac).filter(is_current) {
            return cached.entry;
        }
        let entry = standing.follow(&recorded);
        self.followed.insert(mac, Followed { recorded, account_revision, entry: Arc::clone(&entry) });
        entry
    }
}

/// A caller whose token is valid in one view.
pub struct Identified {
    pub identity: Identity,
    /// The token, with the present policies of its user or role.
    pub entry: Arc<TokenEntry>,
    /// The token of the login that this one is, or descends from.
    pub login: Option<Arc<TokenEntry>>,
    /// The user or role of that login, if it is kept here.
    pub(super) account: Option<Arc<Account>>,
    /// The token's keyed hash.
    pub mac: Mac,
    /// Unix milliseconds of the cluster's time at which the token expires; 0: never.
    pub expires_at_ms: u64,
    /// Whether the token's parent was revoked without its children, so that the token lives on as an orphan.
    pub is_released: bool,
    /// The number of the token's ancestors.
    pub ancestors: usize,
    /// The caller's entity, if the token has one.
    pub resolved: Option<Arc<ResolvedEntity>>,
    /// Preconditions that the token, its ancestors, its account, its entity and all policies are unchanged. Every
    /// transaction that depends on these records includes them.
    pub preconditions: Vec<Precondition>,
}

/// Keeps accessors, names and tokens out of logs.
impl std::fmt::Debug for Identified {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identified")
    }
}

impl Identified {
    /// The token's keyed hash in hex, as records have it.
    pub fn hash(&self) -> String {
        const_hex::encode(self.mac)
    }

    pub fn requester<'a>(&'a self, hash: &'a str) -> Requester<'a> {
        self.entry.requester(hash, self.expires_at_ms)
    }

    /// Describes the caller as the maker of a credential.
    pub fn maker(&self) -> Maker {
        self.requester(&self.hash()).maker()
    }

    pub(super) fn standing(&self) -> Option<Standing> {
        Some(Standing { account: self.account.clone()?, login: self.login.clone()? })
    }

    /// Returns the policies that the token has from its entity.
    pub fn identity_policies(&self) -> &[String] {
        self.entry.limits.identity_policies(self.resolved.as_deref())
    }

    pub fn is_orphan(&self) -> bool {
        self.entry.parent.is_none() || self.is_released
    }
}

/// Identifies the holder of `token`, as of `view` at `now_ms` (the cluster's time, Unix
/// milliseconds), calling from `from` if that is known. `caches` belong to `barrier`.
///
/// # Errors
/// [`Error::Denied`]: the token or an ancestor is unknown, expired or revoked, the token may not be used from
/// this address, its user or role was deleted, or its entity is disabled, deleted or reset. The caller does not learn which.
/// [`Error::Invalid`]: the caller's policies are refused, for example because they have too many rules.
/// [`Error::Corrupt`], [`Error::View`]: a record cannot be read.
pub fn identify(
    view: &dyn View,
    barrier: &Barrier,
    caches: &TokenCaches,
    now_ms: u64,
    token: &str,
    from: Option<IpAddr>,
) -> Result<Identified, Error> {
    let longest = if batch::is_batch(token) { BATCH_TOKEN_BYTES_MAX } else { TOKEN_BYTES_MAX };
    let envelope = Envelope::open(token);
    if token.is_empty() || (token.len() > longest && envelope.is_none()) {
        return Err(Error::Denied);
    }

    // Read the token's properties: a batch token's from its text, a service token's from its record.
    let mac = barrier.token_mac(envelope.as_ref().map_or(token, Envelope::token).as_bytes());
    let mut preconditions = Vec::with_capacity(6);
    let (mut entry, parent, own_account_key, expires_at_ms) = if batch::is_batch(token) {
        let (entry, expires_at_ms) = batch::open(barrier, token, now_ms)?.ok_or(Error::Denied)?;
        let is_expired = expires_at_ms <= view.clock_jump().time_for_issued(entry.created_ms, now_ms);
        if is_expired || batch::is_revoked(view, barrier, &const_hex::encode(mac), &entry)? {
            return Err(Error::Denied);
        }
        let parent = entry.parent.as_deref().map(decode_mac).transpose()?;
        let account_key = entry.login.as_ref().and_then(|origin| account::key(barrier, origin));
        (Arc::new(entry), parent, account_key, expires_at_ms)
    } else {
        let (member, stamp) = load_member(view, barrier, caches, now_ms, mac)?.ok_or(Error::Denied)?;
        preconditions.push(member.precondition());
        (Arc::clone(&member.entry), member.parent, member.account_key.clone(), stamp.expires_at_ms)
    };

    if entry.released || !is_bound_to(&entry, from) {
        return Err(Error::Denied);
    }
    if envelope.is_some_and(|envelope| !envelope.fits(&entry)) {
        return Err(Error::Denied);
    }

    // Disabling the entity of a certificate's holder does not stop logins with the certificate, so a login
    // may slip past an offboarding. Such tokens are therefore checked against the revocations at each use.
    if !entry.certificate_key.is_empty()
        && (revocation::covers(view, barrier, &[], &entry.maker, entry.created_ms)?
            || is_token_covered(view, barrier, &entry.certificate_status, entry.created_ms)?)
    {
        return Err(Error::Denied);
    }

    // The token is valid only while its ancestors, its account and its entity are.
    let find = |mac| Ok(load_member(view, barrier, caches, now_ms, mac)?.map(|(member, _)| member));
    let ancestry = ancestry::follow(parent, find)?.ok_or(Error::Denied)?;
    let ancestors = ancestry.preconditions.len();
    preconditions.extend(ancestry.preconditions);

    let (login, account_key) = match &ancestry.login {
        Some(login) => (Some(Arc::clone(&login.entry)), login.account_key.as_ref()),
        None => (entry.login.is_some().then(|| Arc::clone(&entry)), own_account_key.as_ref()),
    };
    let mut account = None;
    if let Some((login, key)) = login.as_ref().zip(account_key) {
        let Tie::Holds(standing) = caches.tie(view, barrier, key, login)? else { return Err(Error::Denied) };
        preconditions.push(standing.precondition());
        entry = caches.follow(&standing, mac, entry);
        account = Some(standing.account);
    }

    let resolved = resolve_entity(view, barrier, caches, &entry)?;
    if let Some(resolved) = &resolved {
        preconditions.extend(resolved.preconditions.iter().cloned());
    }

    let identity = if entry.is_root() {
        Identity::root()
    } else {
        let (acl, epoch) =
            caches.acls.acl(view, barrier, now_ms, (&entry.policies, &entry.limits), resolved.as_ref())?;
        preconditions.push(epoch);
        Identity::holding(acl)
    };
    Ok(Identified {
        identity,
        entry,
        login,
        account,
        mac,
        expires_at_ms,
        is_released: ancestry.is_released,
        ancestors,
        resolved,
        preconditions,
    })
}

/// Resolves the token's entity, if it has one. A token whose entity is deleted or disabled is refused.
fn resolve_entity(
    view: &dyn View,
    barrier: &Barrier,
    caches: &TokenCaches,
    entry: &TokenEntry,
) -> Result<Option<Arc<ResolvedEntity>>, Error> {
    if entry.entity_id.is_empty() {
        return Ok(None);
    }

    let resolved = caches.entities.resolve(view, barrier, &entry.entity_id)?.ok_or(Error::Denied)?;
    if resolved.entity.disabled || !resolved.entity.admits(entry.created_ms) {
        return Err(Error::Denied);
    }
    Ok(Some(resolved))
}

/// Returns the record of the token with this hash, unless it is missing or has expired. The record is
/// decrypted only if the cache lacks its current revision.
fn load_member(
    view: &dyn View,
    barrier: &Barrier,
    caches: &TokenCaches,
    now_ms: u64,
    mac: Mac,
) -> Result<Option<(Arc<Member>, Stamp)>, Error> {
    let cached = caches.tokens.get(&mac);
    let key: Bytes = match &cached {
        Some(cached) => cached.key.clone(),
        None => token_key(barrier, &hex::encode(mac)).into(),
    };

    let is_valid = |stamp: &Stamp| {
        !has_expired(stamp.expires_at_ms, view.clock_jump().time_for_record(stamp.revision, now_ms))
    };
    let Some(stamp) = view.stamp(&key)?.filter(is_valid) else {
        if planted::is(Bug::EndedTokenRemembered) {
            return Ok(cached.map(|cached| {
                let revision = cached.revision;
                (cached, Stamp { revision, expires_at_ms: 0 })
            }));
        }
        return Ok(None);
    };

    if let Some(cached) = cached.filter(|cached| cached.revision == stamp.revision) {
        return Ok(Some((cached, stamp)));
    }

    let Some((member, expires_at_ms)) = store::member(view, barrier, key, now_ms)? else { return Ok(None) };
    let member = Arc::new(member);
    caches.tokens.insert(mac, Arc::clone(&member));
    let stamp = Stamp { revision: member.revision, expires_at_ms };
    Ok(Some((member, stamp)))
}

/// Whether the token may be used from this address. An unknown address satisfies no restriction.
fn is_bound_to(entry: &TokenEntry, from: Option<IpAddr>) -> bool {
    entry.bound_cidrs.is_empty()
        || from.is_some_and(|from| {
            let from = from.to_canonical();
            entry.bound_cidrs.iter().any(|net| net.contains(&from))
        })
}
