//! Leases of secrets that an engine has made on demand in another system, such as users of a database.
//!
//! ```text
//! Lease       [path segments, id]      the lease, with all that is needed to revoke its secret
//! LeaseOwner  [token, id]              an index, so that the lease ends with the token that requested it
//!             [mount, group, id]       an index, so that the lease ends before its mount and its group
//! Due         time, id                 when the leader processes the lease next (due.rs)
//! ```
//!
//! Such a lease never expires in storage: the leader first revokes the secret, and then deletes the lease.
//! While the other system cannot be reached, the leader retries with a growing backoff.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_faults::{Bug, planted};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{quota, record};
use crate::base62;
use crate::context::Context;
use crate::crypto::{Barrier, Kind};
use crate::due::{self, Entry, Item};
use crate::error::Error;
use crate::external_change::INTENT_MS;
use crate::failing::{self, Failure, Work};
use crate::maker::Maker;
use crate::mount::Mount;
use crate::plan::{ReplyLease, Requester};
use crate::scan::{any_below, scan};
use crate::stored::{self, Stored};
use crate::view::View;

/// Length of the random part of a lease ID, in characters.
const ID_CHARACTERS: usize = 24;
/// Maximum number of an owner's leases that are ended in one batch.
pub const BATCH: usize = 128;
/// The longest backoff before a failed revocation is retried.
const PAUSE_MS_MAX: u64 = 10 * 60 * 1_000;
const MS_PER_S: u64 = 1_000;
/// The key segment that progress records have in place of an owner. Such a record says how far an owner's
/// leases have been ended.
const PROGRESS: &str = "progress";

/// The lease of a secret that was made on demand.
#[derive(Clone, Serialize, Deserialize)]
pub struct SecretLease {
    /// The engine that has made the secret, and can revoke it.
    pub engine: String,
    pub mount_uuid: String,
    /// Names what the engine needs to revoke the secret, such as a database connection. The named object must
    /// not be deleted while the lease exists.
    pub group: String,
    /// Keyed hash of the token whose end also ends the lease. Empty if there is no such token.
    pub owner: String,
    /// ID of the requesting token's entity. Empty if the token has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub holder: String,
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
    /// When the lease was issued. All times in this struct are Unix milliseconds of the cluster's time.
    pub issued_ms: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub renewed_ms: u64,
    pub expires_ms: u64,
    /// The TTL of a renewal that names no increment.
    pub ttl_s: u64,
    /// The maximum lifetime from issue, including all renewals.
    pub max_ttl_s: u64,
    pub renewable: bool,
    pub state: State,
    /// The time of the lease's entry in the due index.
    pub due_ms: u64,
    /// How often the revocation has failed, and the last error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// Whether the revocation is tried only once, and the lease is deleted even if that fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
    /// Whether another server issued the lease. That server may still renew it while the mount is held.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_imported: bool,
    /// For an imported lease whose token is not in this cluster: when that token expires at the other server.
    /// Until then, the lease does not end for lack of its token. 0 for all other leases.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub absent_owner_ends_ms: u64,
    /// The engine's own data about the secret. It never contains the secret itself.
    pub data: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The secret is being created, and no client has received it yet.
    Intended,
    Active,
    /// The lease has ended, and the secret is being revoked.
    Ending,
}

impl SecretLease {
    /// Whether it is still unknown if the secret was created. This shows in the lease's due time, which is
    /// still the deadline of its intent. Before that deadline, a revocation could reach the other system ahead
    /// of the creation.
    pub fn is_creation_pending(&self) -> bool {
        self.state != State::Active && self.failure.is_none() && self.due_ms == self.issued_ms + INTENT_MS
    }

    /// Stores a keyed hash of the secret that the client was given, so that a leaked password can be traced
    /// to its lease.
    pub fn note_secret(&mut self, barrier: &Barrier, handed_out: &str) {
        if !handed_out.is_empty()
            && let Some(data) = self.data.as_object_mut()
        {
            data.insert("secret_mac".to_owned(), barrier.token_hash(handed_out.trim().as_bytes()).into());
        }
    }

    /// Returns the earliest time at which the secret can be revoked.
    fn revocable_ms(&self, now_ms: u64) -> u64 {
        if self.is_creation_pending() { self.due_ms } else { now_ms }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A secret that is about to be made.
pub struct NewSecret<'a> {
    pub engine: &'a str,
    /// The API path at which the secret was requested.
    pub path: String,
    pub group: &'a str,
    /// The role's TTL, or 0 to use the mount's default.
    pub ttl_s: u64,
    pub max_ttl_s: u64,
    pub data: Value,
}

/// A lease as loaded from storage, with its id and revision.
pub struct StoredLease {
    pub id: String,
    pub revision: u64,
    pub lease: SecretLease,
}

impl StoredLease {
    fn item(&self) -> Item {
        Item::Lease(self.id.clone())
    }

    /// Returns the lease's terms, as a reply reports them.
    pub fn terms(&self, now_ms: u64) -> ReplyLease {
        let left_ms = self.lease.expires_ms.saturating_sub(now_ms);
        ReplyLease {
            id: self.id.clone(),
            duration_s: left_ms.div_ceil(MS_PER_S),
            renewable: self.lease.renewable,
        }
    }
}

/// A record in the index of leases. Only the record of a secret's lease has content here.
#[derive(Serialize, Deserialize)]
struct Record {
    /// `None` if the record is the lease of a token.
    #[serde(default)]
    of: Option<LeaseType>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum LeaseType {
    Secret(SecretLease),
}

/// Loads the secret lease with this ID. Returns `None` if there is none, or if the ID names a token's lease.
pub fn find(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<StoredLease>, Error> {
    if record::hash_in(id).is_some() {
        return Ok(None);
    }

    let key = record::key(barrier, id);
    let found = stored::load_named::<Record>(view, barrier, &key, 0)?;
    let Some((path, Stored { revision, value, .. })) = found else { return Ok(None) };

    // The key ignores empty segments, so other spellings of the ID lead to the same record.
    if path != id {
        return Ok(None);
    }
    Ok(value.of.map(|LeaseType::Secret(lease)| StoredLease { id: path, revision, lease }))
}

/// Records that a secret is about to be created, and returns its lease. If the lease is not activated in
/// time, the leader revokes whatever was created.
///
/// # Errors
/// [`Error::LeaseQuota`]: there are too many leases. [`Error::Corrupt`], [`Error::View`].
pub fn intend(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    requester: &Requester<'_>,
    new: NewSecret<'_>,
) -> Result<StoredLease, Error> {
    let found = admit(ctx, txn, mount, requester, new)?;
    write(ctx, txn, &found)?;
    Ok(found)
}

/// Records the lease of a secret that `txn` itself creates. The lease is active at once, and cannot be
/// renewed.
///
/// # Errors
/// As [`intend`].
pub fn grant(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    requester: &Requester<'_>,
    new: NewSecret<'_>,
) -> Result<ReplyLease, Error> {
    let mut found = admit(ctx, txn, mount, requester, new)?;
    found.lease.due_ms = active_until_ms(&found.lease, requester);
    found.lease.state = State::Active;
    found.lease.renewable = false;
    write(ctx, txn, &found)?;
    Ok(found.terms(ctx.now_ms))
}

/// Returns when an active lease falls due: at its own expiry or its token's, whichever is earlier, because a
/// lease must not outlast its token.
fn active_until_ms(lease: &SecretLease, requester: &Requester<'_>) -> u64 {
    match requester.expires_at_ms {
        0 => lease.expires_ms,
        ends_ms => ends_ms.min(lease.expires_ms),
    }
}

/// Builds a new lease if the quotas allow it, and indexes it under its owners. The caller writes the lease
/// itself.
fn admit(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    requester: &Requester<'_>,
    new: NewSecret<'_>,
) -> Result<StoredLease, Error> {
    let mount_max_s = mount.effective_max_lease_s();
    let max_ttl_s = if new.max_ttl_s > 0 { new.max_ttl_s.min(mount_max_s) } else { mount_max_s };
    let wanted_ttl_s = if new.ttl_s > 0 { new.ttl_s } else { mount.effective_default_lease_s() };
    let ttl_s = wanted_ttl_s.min(max_ttl_s);
    let mut expires_ms = ctx.now_ms.saturating_add(ttl_s * MS_PER_S);
    if requester.is_batch && requester.expires_at_ms > 0 {
        // A batch token has no record whose end could end the lease, so the lease must expire with the token.
        expires_ms = expires_ms.min(requester.expires_at_ms);
    }

    let id = format!("{}/{}", new.path, base62::random(ID_CHARACTERS, ctx.rng));
    quota::admit_at(ctx, txn, &new.path)?;
    let found = StoredLease {
        id,
        revision: 0,
        lease: SecretLease {
            engine: new.engine.to_owned(),
            mount_uuid: mount.uuid().to_owned(),
            group: new.group.to_owned(),
            owner: requester.owner.to_owned(),
            holder: requester.entity_id.to_owned(),
            maker: requester.maker(),
            issued_ms: ctx.now_ms,
            renewed_ms: 0,
            expires_ms,
            ttl_s,
            max_ttl_s,
            renewable: !requester.is_batch,
            state: State::Intended,
            due_ms: ctx.now_ms + INTENT_MS,
            failure: None,
            is_forced: false,
            is_imported: false,
            absent_owner_ends_ms: 0,
            data: new.data,
        },
    };

    txn.require(record::key(ctx.barrier, &found.id), 0);
    for key in owner_keys(ctx.barrier, &found) {
        stored::put(ctx, txn, &key, &found.id, &(), 0)?;
    }
    Ok(found)
}

/// Activates the lease when the secret is returned to the client: it now falls due when it or its token
/// expires.
///
/// # Errors
/// [`Error::Denied`]: the lease has ended meanwhile, for example because its token was revoked.
pub fn activate(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    requester: &Requester<'_>,
    id: &str,
) -> Result<ReplyLease, Error> {
    activate_until(ctx, txn, requester, id, None, "")
}

/// Like [`activate`], and also stores a keyed hash of `handed_out`. If the secret expires by itself at
/// `ends_ms`, the lease ends at that time at the latest, and cannot be renewed.
pub fn activate_until(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    requester: &Requester<'_>,
    id: &str,
    ends_ms: Option<u64>,
    handed_out: &str,
) -> Result<ReplyLease, Error> {
    let found = find(ctx.view, ctx.barrier, id)?.filter(|found| found.lease.state == State::Intended);
    let mut found = found.ok_or(Error::Denied)?;

    if let Some(ends_ms) = ends_ms {
        found.lease.expires_ms = found.lease.expires_ms.min(ends_ms);
        found.lease.renewable = false;
    }
    found.lease.note_secret(ctx.barrier, handed_out);

    let due_ms = active_until_ms(&found.lease, requester);
    found.lease.state = State::Active;
    change_due(ctx, txn, &mut found, due_ms)?;
    Ok(found.terms(ctx.now_ms))
}

/// Writes the lease with a new due time, and moves its entry in the due index.
pub fn change_due(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    found: &mut StoredLease,
    due_ms: u64,
) -> Result<(), Error> {
    txn.require(record::key(ctx.barrier, &found.id), found.revision);
    // The due time is part of the index key, so the old entry would not be overwritten.
    txn.delete(due::key(ctx.barrier, found.lease.due_ms, &found.item()));
    found.lease.due_ms = due_ms;
    write(ctx, txn, found)
}

/// Writes the lease and its entry in the due index.
fn write(ctx: &mut Context<'_>, txn: &mut Txn, found: &StoredLease) -> Result<(), Error> {
    let key = record::key(ctx.barrier, &found.id);
    stored::put(ctx, txn, &key, &found.id, &Record { of: Some(LeaseType::Secret(found.lease.clone())) }, 0)?;
    if found.lease.state == State::Intended && planted::is(Bug::IntentForgotten) {
        return Ok(());
    }
    due::put(ctx, txn, found.lease.due_ms, &found.item())
}

/// Returns the keys that index a lease under its mount and its token. The lease must outlast neither.
fn owner_keys(barrier: &Barrier, StoredLease { id, lease, .. }: &StoredLease) -> Vec<Vec<u8>> {
    let mut keys = vec![barrier.key(Kind::LeaseOwner, [lease.mount_uuid.as_str(), &lease.group, id])];
    if !lease.owner.is_empty() {
        keys.push(barrier.key(Kind::LeaseOwner, [lease.owner.as_str(), id]));
    }
    keys
}

/// Deletes a lease whose secret no longer exists.
fn delete(ctx: &Context<'_>, txn: &mut Txn, found: &StoredLease) {
    let key = record::key(ctx.barrier, &found.id);
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    txn.delete(due::key(ctx.barrier, found.lease.due_ms, &found.item()));
    for key in owner_keys(ctx.barrier, found) {
        txn.delete(key);
    }
    if let Some(failure) = &found.lease.failure {
        failing::unlist(ctx.barrier, txn, Work::Revocation, &found.id, failure);
    }
}

/// Records a failed revocation, and schedules a retry with backoff.
fn note_failure(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    found: &mut StoredLease,
    message: String,
) -> Result<(), Error> {
    // The failure counts from the due time, because the revocation may have waited for minutes behind others
    // at a system that hangs.
    let failure = Failure::after(found.lease.failure.take(), found.lease.due_ms.min(ctx.now_ms), message);
    failing::list(ctx, txn, Work::Revocation, &found.id, &failure)?;

    let due_ms = ctx.now_ms + failure.pause_ms(PAUSE_MS_MAX);
    found.lease.state = State::Ending;
    found.lease.failure = Some(failure);
    change_due(ctx, txn, found, due_ms)
}

/// Ends a lease, so that the leader revokes the secret at once. If the secret is still being created, the
/// revocation waits until that is over.
pub fn end(ctx: &mut Context<'_>, txn: &mut Txn, mut found: StoredLease) -> Result<(), Error> {
    let due_ms = found.lease.revocable_ms(ctx.now_ms);
    found.lease.state = State::Ending;
    change_due(ctx, txn, &mut found, due_ms)
}

/// Schedules the revocation of a secret that no client has received, but whose creation may have succeeded.
pub fn abandon(ctx: &mut Context<'_>, txn: &mut Txn, id: &str) -> Result<(), Error> {
    let found = find(ctx.view, ctx.barrier, id)?.filter(|found| found.lease.state != State::Active);
    let Some(mut found) = found else { return Ok(()) };
    found.lease.state = State::Ending;
    let now_ms = ctx.now_ms;
    change_due(ctx, txn, &mut found, now_ms)
}

/// Marks a lease as ending, for a request that revokes the secret while the client waits. If the request does
/// not finish in time, the leader revokes the secret.
pub fn begin_ending(ctx: &mut Context<'_>, txn: &mut Txn, found: &mut StoredLease) -> Result<(), Error> {
    found.lease.state = State::Ending;
    let due_ms = ctx.now_ms + INTENT_MS;
    change_due(ctx, txn, found, due_ms)
}

/// Records the result of a revocation. Deletes the lease if the revocation succeeded or was forced, and
/// otherwise schedules a retry.
pub fn finish_ending(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mut found: StoredLease,
    result: &Result<(), String>,
) -> Result<(), Error> {
    match result {
        Err(message) if !found.lease.is_forced && !planted::is(Bug::LeaseDroppedFirst) => {
            note_failure(ctx, txn, &mut found, message.clone())
        }
        _ => {
            delete(ctx, txn, &found);
            Ok(())
        }
    }
}

/// Deletes a lease without revoking its secret: for operators who know that the secret no longer exists.
pub fn forget(ctx: &Context<'_>, txn: &mut Txn, found: &StoredLease) {
    delete(ctx, txn, found);
}

/// Whether there are leases of a mount, or of one of its groups.
pub fn has_any(
    view: &dyn View,
    barrier: &Barrier,
    mount_uuid: &str,
    group: Option<&str>,
) -> Result<bool, Error> {
    let prefix = barrier.key(Kind::LeaseOwner, std::iter::once(mount_uuid).chain(group));
    any_below(view, &prefix)
}

/// Calls `visit` with all leases of a token or of a mount.
pub fn each_of(
    view: &dyn View,
    barrier: &Barrier,
    owner: &str,
    mut visit: impl FnMut(StoredLease) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(view, &barrier.key(Kind::LeaseOwner, [owner]), None, |key, record| {
        if let Some(found) = find(view, barrier, &barrier.open(key, &record.sealed)?.path)? {
            visit(found)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// Schedules the end of all leases of a token or mount. The caller must ensure that this owner gets no new
/// leases.
///
/// # Errors
/// [`Error::View`], or the active key has reached its limit of encryptions.
pub fn end_all_of(ctx: &mut Context<'_>, txn: &mut Txn, owner: &str) -> Result<(), Error> {
    if has_any(ctx.view, ctx.barrier, owner, None)? {
        let now_ms = ctx.now_ms;
        due::put(ctx, txn, now_ms, &Item::Owner(owner.to_owned()))?;
    }
    Ok(())
}

/// Ends the next batch of an owner's leases. The leases in `revoked` no longer have a secret, and are
/// deleted.
///
/// A lease that is ending stays in the owner's index, so a progress record stores the key at which the next
/// batch starts. The last batch deletes that record and the due entry.
pub fn end_some_of(
    ctx: &mut Context<'_>,
    entry: &Entry,
    owner: &str,
    revoked: &BTreeSet<String>,
) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    let progress_key = ctx.barrier.key(Kind::LeaseOwner, [PROGRESS, owner]);
    let progress = stored::load::<String>(ctx.view, ctx.barrier, &progress_key, 0)?;
    let from = progress.as_ref().map(|progress| hex::decode(&progress.value)).transpose();
    let from = from.map_err(|_| stored::unknown())?;
    txn.require(progress_key.clone(), progress.map_or(0, |progress| progress.revision));

    let (ids, next) = some_of(ctx, owner, from.as_deref())?;
    for id in ids {
        let Some(found) = find(ctx.view, ctx.barrier, &id)? else { continue };
        // Skip leases that are newer than the due entry: a mount that was moved may have issued them at its new path.
        let must_end = found.lease.state != State::Ending && found.lease.issued_ms <= entry.due_ms;
        if revoked.contains(&id) {
            delete(ctx, &mut txn, &found);
        } else if must_end {
            end(ctx, &mut txn, found)?;
        }
    }

    if let Some(next) = next {
        stored::put(ctx, &mut txn, &progress_key, owner, &hex::encode(next), 0)?;
    } else {
        txn.delete(progress_key);
        txn.delete(entry.key.clone());
    }
    Ok(txn)
}

/// Returns the IDs of an owner's next batch of leases, starting at the key `from`. If there are more, also
/// returns the key at which to continue.
pub fn some_of(
    ctx: &Context<'_>,
    owner: &str,
    from: Option<&[u8]>,
) -> Result<(Vec<String>, Option<Vec<u8>>), Error> {
    let mut ids = Vec::new();
    let next = scan(ctx.view, &ctx.barrier.key(Kind::LeaseOwner, [owner]), from, |key, record| {
        if ids.len() == BATCH {
            return Ok(ControlFlow::Break(()));
        }
        ids.push(ctx.barrier.open(key, &record.sealed)?.path);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((ids, next))
}

/// Calls `visit` with the leases whose secrets could not be revoked.
pub fn each_irrevocable(
    view: &dyn View,
    barrier: &Barrier,
    mut visit: impl FnMut(StoredLease) -> Result<(), Error>,
) -> Result<(), Error> {
    failing::each(view, barrier, Work::Revocation, |id| match find(view, barrier, id)? {
        Some(found) => visit(found),
        None => Ok(()),
    })
}

/// Copies a lease from the state before a restore into the restored state, and schedules the revocation of its secret.
pub fn insert_ending(ctx: &mut Context<'_>, txn: &mut Txn, mut found: StoredLease) -> Result<(), Error> {
    found.lease.due_ms = found.lease.revocable_ms(ctx.now_ms);
    found.revision = 0;
    found.lease.failure = None;
    found.lease.state = State::Ending;
    insert(ctx, txn, &found)
}

/// Stores a lease that was issued elsewhere. Quotas are not checked, because the secret already exists.
pub fn insert(ctx: &mut Context<'_>, txn: &mut Txn, found: &StoredLease) -> Result<(), Error> {
    txn.require(record::key(ctx.barrier, &found.id), 0);
    for key in owner_keys(ctx.barrier, found) {
        stored::put(ctx, txn, &key, &found.id, &(), 0)?;
    }
    write(ctx, txn, found)
}
