//! Revokes leases by prefix, in batches, since there may be a million.
//!
//! The request revokes the first batch in the same transaction that writes a job for the rest. From then on
//! it is certain that all leases will be revoked, even if nodes fail. The leader processes the jobs. A
//! request whose client waits continues the work itself, until no lease is left or its time is up.
//!
//! A batch leaves a lease behind only if the record of the lease or of its token cannot be read, for example after
//! a downgrade. Such a lease does not block the others, and `sys/leases?type=irrevocable` lists it. It is tried
//! again for as long as it exists, with ever longer pauses. `revoke-force` deletes records that it cannot read, and
//! leases whose secret could not be revoked.
//!
//! A transaction cannot require that a range is empty. So each batch is planned after a read barrier
//! (`Route::depends_on_key_range`), and a lagging node sees every login that was answered before the request
//! was sent. The request revokes all leases that it finds, whatever their times. Only the job has a cut-off
//! time, which is two seconds ahead because another node's clock may have stamped a login. A job is written
//! and deleted at its revision, and keeps the latest cut-off that any request asked for.
//!
//! A request that waits gets 204 when all leases are revoked, 202 if some are left after 45 seconds, and 502
//! if a secret could not be revoked in its system.

use std::ops::ControlFlow;

use conclave_access::token::{self, TokenEntry, end_all, store};
use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::Kind;
use conclave_kernel::hold::Hold;
use conclave_kernel::lease::{record, secret};
use conclave_kernel::scan::{right_after, scan};
use conclave_kernel::{Barrier, Context, Error, Plan, Reply, View, job_queue, stored};
use conclave_proto::backoff;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

/// The most leases that one batch scans.
const BATCH: usize = 256;
/// Maximum number of leases that one check of the progress looks at while a client waits.
const LOOKS_MAX: usize = 4_096;
/// How far another node's clock may be ahead when it stamps a login, in milliseconds.
const CLOCKS_APART_MS: u64 = 2_000;
/// Pause before leases that could not be revoked are tried again, in milliseconds. It doubles each time, up to a
/// limit.
const PAUSE_MS: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 10 * 60 * 1_000;
/// The most leases below one path that are reported as irrevocable.
const NAMED_MAX: usize = 256;

/// A job to revoke the leases below a path.
#[derive(Serialize, Deserialize)]
struct Job {
    prefix: String,
    /// Leases of tokens that were created after this time stay. In Unix milliseconds of the cluster's time.
    until_ms: u64,
    /// The key to continue from, in hex.
    from: String,
    /// Whether records that cannot be read are deleted.
    #[serde(default)]
    force: bool,
    /// Leases that could not be revoked in the current round.
    #[serde(default)]
    left: Vec<String>,
    /// Leases that could not be revoked in the previous round.
    #[serde(default)]
    irrevocable: Vec<String>,
    /// The number of finished rounds that left some leases.
    #[serde(default)]
    rounds: u32,
    /// The next attempt is not made before this time, in Unix milliseconds of the cluster's time.
    #[serde(default)]
    again_ms: u64,
}

impl Job {
    /// Records the leases that a batch could not revoke, and where to continue. If any remain after the last batch,
    /// the job starts again after a pause. Returns whether there is more to do.
    fn record_batch(&mut self, barrier: &Barrier, now_ms: u64, swept: BatchResult) -> bool {
        self.left.extend(swept.left);
        self.left.truncate(NAMED_MAX);
        if let Some(next) = swept.next {
            self.from = hex::encode(next);
            return true;
        }

        self.from = hex::encode(record::key(barrier, &self.prefix));
        self.irrevocable = std::mem::take(&mut self.left);
        let pause_ms = backoff::doubled_ms(PAUSE_MS, self.rounds, PAUSE_MS_MAX);
        self.rounds = self.rounds.saturating_add(1);
        self.again_ms = now_ms.saturating_add(pause_ms);
        !self.irrevocable.is_empty()
    }
}

/// Revokes all current leases below a path. With `waits`, the response is sent after they are revoked. With
/// `force`, unreadable records are deleted, and a secret's revocation is not retried.
///
/// A transaction cannot prove that no lease is left, so the view must be linearizable.
///
/// # Errors
/// [`Error::View`]. [`Error::Invalid`]: the keyring must be rotated first.
pub fn plan_below(ctx: &mut Context<'_>, prefix: &str, waits: bool, force: bool) -> Result<Plan, Error> {
    let path: Vec<&str> = record::segments(prefix).collect();
    let path = path.join("/");
    let from = record::key(ctx.barrier, &path);

    let mut txn = Txn::default();
    // The first batch has no time limit, so that it includes leases from a node whose clock is ahead of this one's.
    let swept = sweep(ctx, &mut txn, &path, from, u64::MAX, force)?;

    let job_key = ctx.barrier.key(Kind::LeaseRevoking, [path.as_str()]);
    let earlier = stored::load::<Job>(ctx.view, ctx.barrier, &job_key, 0)?;
    let is_last = swept.next.is_none();
    let are_ending = swept.are_ending;
    // If another client has asked for the same revocation, keep the later of the two time limits: that client may
    // have seen later logins.
    let until_ms = ctx.now_ms.saturating_add(CLOCKS_APART_MS);
    let mut job = Job {
        until_ms: earlier.as_ref().map_or(until_ms, |earlier| until_ms.max(earlier.value.until_ms)),
        prefix: path,
        from: String::new(),
        force,
        left: Vec::new(),
        irrevocable: Vec::new(),
        rounds: 0,
        again_ms: 0,
    };

    let has_more = job.record_batch(ctx.barrier, ctx.now_ms, swept);
    if !has_more {
        if let Some(earlier) = earlier {
            txn.require(job_key.clone(), earlier.revision);
            txn.delete(job_key);
        }
        let mut reply = Reply::empty(if waits && !are_ending { 204 } else { 202 });
        if are_ending {
            reply.warnings.push(ENDING.to_owned());
        }
        return Ok(Plan { txn, reply });
    }

    txn.require(job_key.clone(), earlier.map_or(0, |earlier| earlier.revision));
    stored::put(ctx, &mut txn, &job_key, &job.prefix, &job, 0)?;
    // Once a batch has secrets that must be revoked in other systems, the request stops. The leader revokes those
    // secrets and all remaining leases.
    let mut reply = Reply { has_more_steps: waits && !is_last && !are_ending, ..Reply::empty(202) };
    if is_last {
        reply.warnings.push(LEFT.to_owned());
    } else if waits {
        reply.warnings.push(MORE.to_owned());
    }
    Ok(Plan { txn, reply })
}

const MORE: &str =
    "Not all leases could be revoked within the request: the leader continues in the background.";
const ENDING: &str = "The leases are revoked. The leader is revoking their secrets in the external systems.";
const LEFT: &str =
    "Some leases could not be revoked: the leader keeps retrying. See sys/leases?type=irrevocable.";

/// Whether a warning says only that the revocation is not complete yet.
pub fn is_progress_warning(warning: &str) -> bool {
    [MORE, ENDING, LEFT].contains(&warning)
}

/// Plans the next batch of a revocation by prefix, if there is one to do.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    job_queue::next_batch(ctx, Kind::LeaseRevoking, |ctx, txn, job_key, mut job: Job| {
        if job.again_ms > ctx.now_ms {
            return Ok(false);
        }
        let from = hex::decode(&job.from).map_err(|_| stored::unknown())?;
        let swept = sweep(ctx, txn, &job.prefix, from, job.until_ms, job.force)?;
        let has_more = job.record_batch(ctx.barrier, ctx.now_ms, swept);
        if has_more {
            stored::put(ctx, txn, job_key, &job.prefix, &job, 0)?;
        } else {
            txn.delete(job_key.to_vec());
        }
        Ok(true)
    })
}

/// A lease whose last revocation attempt failed.
pub struct Irrevocable {
    /// The lease's ID. If even that cannot be read, the revoked path with a final slash.
    pub id: String,
    pub error: String,
}

/// All leases that could not be revoked.
pub fn irrevocable(view: &dyn View, barrier: &Barrier) -> Result<Vec<Irrevocable>, Error> {
    let error = "its stored record cannot be read by this release";
    let unreadable = unreadable(view, barrier)?.into_iter();
    let mut leases: Vec<_> = unreadable.map(|id| Irrevocable { id, error: error.to_owned() }).collect();
    secret::each_irrevocable(view, barrier, |found| {
        let error = found.lease.failure.map(|failure| failure.message).unwrap_or_default();
        leases.push(Irrevocable { id: found.id, error });
        Ok(())
    })?;
    Ok(leases)
}

/// Returns the leases that a revocation by prefix could not read. Other leases that cannot be revoked are
/// listed as failing.
pub fn unreadable(view: &dyn View, barrier: &Barrier) -> Result<Vec<String>, Error> {
    let mut ids = Vec::new();
    stored::each::<Job>(view, barrier, Kind::LeaseRevoking, 0, |job| {
        ids.extend(job.irrevocable);
        Ok(())
    })?;
    Ok(ids)
}

/// How far the revocation of all leases below a path has come.
pub enum Progress {
    Done,
    GoingOn,
    /// This secret could not be revoked at the last attempt.
    Failed(Irrevocable),
    /// Some leases are left that this release cannot read.
    Unreadable,
}

/// Returns the progress of a revocation that was begun with [`plan_below`].
pub fn progress(view: &dyn View, barrier: &Barrier, now_ms: u64, prefix: &str) -> Result<Progress, Error> {
    let path: Vec<&str> = record::segments(prefix).collect();
    let path = path.join("/");
    let job_key = barrier.key(Kind::LeaseRevoking, [path.as_str()]);
    let job = stored::load::<Job>(view, barrier, &job_key, 0)?.map(|job| job.value);
    let mut progress = match job {
        None => Progress::Done,
        Some(job) if job.rounds == 0 => Progress::GoingOn,
        Some(_) => Progress::Unreadable,
    };

    // Look for secrets that are still being revoked. While a job runs, all leases that are left may belong to
    // tokens, so fewer are looked at.
    let mut looks_left = if matches!(progress, Progress::GoingOn) { BATCH } else { LOOKS_MAX };
    let stopped = scan(view, &record::key(barrier, &path), None, |key, record| {
        if looks_left == 0 {
            return Ok(ControlFlow::Break(()));
        }
        looks_left -= 1;

        let id = barrier.open(key, &record.sealed).map(|opened| opened.path);
        let found = id.and_then(|id| secret::find(view, barrier, &id)).ok().flatten();
        if let Some(found) = found.filter(|found| found.lease.state == secret::State::Ending) {
            if found.lease.due_ms > now_ms
                && let Some(failure) = found.lease.failure
            {
                progress = Progress::Failed(Irrevocable { id: found.id, error: failure.message });
                return Ok(ControlFlow::Break(()));
            }
            progress = Progress::GoingOn;
            looks_left = looks_left.min(BATCH);
        }
        Ok(ControlFlow::Continue(()))
    })?;

    // If the scan stopped early, leases after those that were looked at may still be ending.
    Ok(if stopped.is_some() && matches!(progress, Progress::Done) { Progress::GoingOn } else { progress })
}

/// The result of one batch.
struct BatchResult {
    /// The key to continue from, if there may be more.
    next: Option<Vec<u8>>,
    /// Leases that could not be revoked.
    left: Vec<String>,
    /// Whether some leases belong to secrets that must still be revoked in other systems.
    are_ending: bool,
}

/// Revokes one batch of the leases below `path`, starting at the key `from`. Leases that were issued after
/// `until_ms` stay.
fn sweep(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    path: &str,
    from: Vec<u8>,
    until_ms: u64,
    force: bool,
) -> Result<BatchResult, Error> {
    let Context { view, barrier, now_ms, .. } = *ctx;
    let prefix = record::key(barrier, path);
    let mut cursor = view.cursor_below(&prefix);
    let mut found = cursor.seek(&from)?;

    // Sort the leases into those of tokens, those of secrets, and the unreadable ones.
    let mut tokens: Vec<(String, TokenEntry)> = Vec::new();
    let mut left = Vec::new();
    let mut secrets = Vec::new();
    for _ in 0..BATCH {
        let Some((key, lease)) = found.take().filter(|(key, _)| key.starts_with(&prefix)) else { break };
        let next = right_after(&key);
        if !stored::has_expired(lease.expires_at_ms, now_ms) {
            let id = barrier.open(&key, &lease.sealed).map(|opened| opened.path);
            if let Ok(id) = &id
                && let Ok(Some(secret)) = secret::find(view, barrier, id)
            {
                if secret.lease.issued_ms <= until_ms {
                    secrets.push(secret);
                }
                found = cursor.seek(&next)?;
                continue;
            }

            let hash = match id.as_deref().map(|id| token::lease::hash_of(view, barrier, id)) {
                Ok(Err(Error::Corrupt(_))) | Err(_) => None,
                Ok(hash) => hash?,
            };
            let token_key = hash.as_ref().map(|hash| store::token_key(barrier, hash));
            let token = match &token_key {
                Some(token_key) => store::load(view, barrier, token_key, now_ms),
                None => Err(stored::unknown()),
            };
            match (token, hash) {
                (Ok(Some(token)), Some(hash)) if token.value.created_ms <= until_ms => {
                    tokens.push((hash, token.value));
                }
                (Ok(Some(_)), _) => {}
                (Ok(None), _) => txn.delete(key),
                (Err(Error::Corrupt(_)), _) if force => {
                    txn.delete(key);
                    if let Some(token_key) = token_key {
                        txn.delete(token_key);
                    }
                }
                (Err(Error::Corrupt(_)), _) => left.push(id.unwrap_or_else(|_| format!("{path}/"))),
                (Err(error), _) => return Err(error),
            }
        }
        found = cursor.seek(&next)?;
    }

    if planted::is(Bug::TokensLeftBehind) {
        tokens.iter().for_each(|(hash, entry)| token::lease::delete(barrier, txn, hash, entry));
    } else if !tokens.is_empty() {
        end_all(ctx, txn, tokens.iter().map(|(hash, entry)| (hash.as_str(), entry)))?;
    }

    // A forced revocation only forgets held leases. It must not drop their users, which the cluster that issued
    // them may still need.
    let hold = if force { Hold::load(view, barrier)? } else { None };
    let mut are_ending = false;
    for mut secret in secrets {
        let is_held = hold.as_ref().is_some_and(|hold| hold.keeps(&secret));
        if force && (secret.lease.failure.is_some() || is_held) {
            secret::forget(ctx, txn, &secret);
            continue;
        }
        are_ending = true;
        match secret.lease.state {
            _ if force && !secret.lease.is_forced => {
                secret.lease.is_forced = true;
                secret::end(ctx, txn, secret)?;
            }
            // A revocation that is under way is left alone. One that has failed is tried again now, without
            // its pause.
            secret::State::Ending if secret.lease.failure.is_none() || secret.lease.due_ms <= now_ms => {}
            _ => secret::end(ctx, txn, secret)?,
        }
    }

    let next = found.filter(|(key, _)| key.starts_with(&prefix)).map(|(key, _)| key);
    Ok(BatchResult { next, left, are_ending })
}
