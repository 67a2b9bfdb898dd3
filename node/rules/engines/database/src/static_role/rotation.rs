//! Rotates the password of a static role, in steps that never lose a password.
//!
//! ```text
//! one user:   the new password is stored -> set in the database -> verified -> served to callers
//! two users:  the new password of the one that is not in use is stored -> set -> verified -> served; the other one's ends after
//!             the grace period
//! ```
//!
//! Each step can be repeated, even by the next leader, because it sets the same password again. A rotation to
//! another password begins only when no earlier attempt can still take effect.
//!
//! A busy database may set the password, and then have no connection left for the test login. The old password then
//! most likely no longer works, so the new one is served. The old one is kept until a later login shows which of the
//! two works.
//!
//! That login is tried every five seconds. With two users, the rotation waits for it instead.

use conclave_api::rotation::ConsumerReport;
use conclave_credentials::consumers::{Consumers, Report};
use conclave_credentials::{followers, memo, password, records};
use conclave_kernel::backend::NextRotation;
use conclave_kernel::due::{Entry, Item, Step};
use conclave_kernel::external_change::{CHANGE_MS_MAX, ChangeResult, ExternalChange};
use conclave_kernel::failing::{self, Failure};
use conclave_kernel::{
    Barrier, Context, Error, Harm, Mount, Plan, PlanOutcome, Reply, Request, Stored, hold, stored,
};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::NAME;
use crate::connection::{self, Account, Connection};
use crate::static_role::{self, StaticRole, rivals, verification};

/// Longest pause before a failed rotation is retried.
const PAUSE_MS_MAX: u64 = 60_000;
/// Delay after which the leader continues a rotation that a request has begun. Setting the same password
/// twice does no harm.
const TAKEOVER_MS: u64 = 2_000;
/// How long unfinished work still counts as part of the request that asked for it.
const REQUESTED_MS_MAX: u64 = 10 * 60 * 1_000;

/// The progress of a role's rotation.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct State {
    /// When the next rotation begins.
    pub planned_ms: u64,
    /// The account with the new password, which the database may have applied already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Account>,
    /// The user who is no longer served to callers, and the time until which that user can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<Previous>,
    /// The account that was served before the last rotation. It is kept until a login has shown whether its password or
    /// the new one works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<Account>,
    /// Number of attempts that may still take effect.
    #[serde(default)]
    attempts: u32,
    /// When the last attempt began.
    #[serde(default)]
    pub attempted_ms: u64,
    /// When a request asked for the pending work, or 0 if no request did.
    #[serde(default)]
    pub requested_ms: u64,
    /// When a search last showed that no other role owns this role's users, or 0 (`rivals.rs`).
    #[serde(default)]
    pub sole_owner_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    #[serde(default, skip_serializing_if = "Consumers::is_empty")]
    pub consumers: Consumers,
}

#[derive(Clone, Serialize, Deserialize)]
struct Previous {
    username: String,
    ends_ms: u64,
}

/// One step of work in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Work {
    /// Sets the new password.
    Set,
    /// Logs in with the new password.
    Try,
    /// Logs in with the old password. This follows if the new password was refused, and the user has never logged in
    /// from the cluster. If the old password is refused too, the database does not let this user log in from the
    /// cluster's nodes at all. The new password then counts as set, as in earlier releases. Otherwise callers would be
    /// left with a password that no longer works.
    TryOld,
    /// Logs in with the current password (`verification.rs`).
    Verify,
    /// Logs in with [`State::fallback`], after the current password was refused.
    TryFallback,
    /// Gives the user who is no longer in use a password that nobody knows.
    Retire,
}

/// The state that one decision of a rotation passes to the next.
#[derive(Serialize, Deserialize)]
struct Memo {
    work: Work,
    account: Account,
}

/// Returns the name of a role in the index of due work.
pub fn item(mount_uuid: &str, name: &str) -> Item {
    Item::Record { engine: NAME.to_owned(), mount_uuid: mount_uuid.to_owned(), name: name.to_owned() }
}

/// Returns when a role next falls due: for a rotation, the end of a grace period, or a password check. A
/// rotation that is under way keeps its due time.
pub fn next_due_ms(role: &StaticRole) -> u64 {
    if role.rotation.next.is_some() {
        return role.due_ms;
    }
    let ends_ms = role.rotation.previous.as_ref().map_or(u64::MAX, |previous| previous.ends_ms);
    role.rotation.planned_ms.min(ends_ms).min(verification::next_ms(role))
}

impl State {
    /// Whether a rotation has begun and is not complete.
    pub fn is_under_way(&self) -> bool {
        self.next.is_some()
    }

    /// Whether no earlier attempt can take effect any more.
    fn is_settled(&self, now_ms: u64) -> bool {
        self.attempts == 0 || now_ms >= self.attempted_ms.saturating_add(CHANGE_MS_MAX)
    }

    fn begin_attempt(&mut self, now_ms: u64) {
        self.attempts = if self.is_settled(now_ms) { 1 } else { self.attempts + 1 };
        self.attempted_ms = now_ms;
    }

    /// Records that an attempt has ended. If several attempts may be running, it is unknown which one has ended, so the
    /// count stays.
    fn end_attempt(&mut self) {
        if self.attempts == 1 {
            self.attempts = 0;
        }
    }

    /// Records a failure, and returns the pause before the retry, in milliseconds.
    fn note_failure(&mut self, now_ms: u64, message: &str) -> u64 {
        Failure::note(&mut self.failure, now_ms, message.to_owned(), PAUSE_MS_MAX)
    }

    /// Clears the rotation's failure, and removes it from the list of failing work.
    pub fn clear_failure(&mut self, barrier: &Barrier, txn: &mut Txn, mount_uuid: &str, name: &str) {
        if let Some(failure) = self.failure.take() {
            let name = format!("{mount_uuid}/{name}");
            failing::unlist(barrier, txn, failing::Work::Rotation, &name, &failure);
        }
    }
}

fn load_connection(
    ctx: &Context<'_>,
    mount_uuid: &str,
    role: &StaticRole,
) -> Result<Stored<Connection>, Error> {
    connection::load(ctx, mount_uuid, &role.db_name)?.ok_or_else(|| connection::unknown(&role.db_name))
}

/// Builds the database change for one step.
fn build_change(
    ctx: &mut Context<'_>,
    found: &Stored<Connection>,
    role: &StaticRole,
    work: Work,
    account: Account,
) -> Result<Box<ExternalChange>, Error> {
    let connection = &found.value;
    let mut change = match work {
        Work::Try => connection.trial(&account, found.revision)?,
        Work::TryOld | Work::Verify => {
            connection.trial(role.current.as_ref().unwrap_or(&account), found.revision)?
        }
        Work::TryFallback => {
            connection.trial(role.rotation.fallback.as_ref().unwrap_or(&account), found.revision)?
        }
        Work::Set | Work::Retire => {
            let encoded = role.credential.encode_secret(ctx, connection, &account.password)?;
            connection.set_password(found.revision, &account.username, encoded, &role.rotation_statements)?
        }
    };

    change.secrets.push(account.password.clone());
    change.memo = memo::encode(&Memo { work, account });
    Ok(Box::new(change))
}

/// Begins a rotation, or resumes the rotation that is under way. Returns the change that sets the password.
fn begin(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    role: &mut StaticRole,
) -> Result<Box<ExternalChange>, Error> {
    let found = load_connection(ctx, mount_uuid, role)?;

    let account = match &role.rotation.next {
        Some(next) => next.clone(),
        None => {
            let in_use = role.current.as_ref().map(|current| current.username.as_str());
            let takes_turns = !role.alternate_username.is_empty() && in_use == Some(role.username.as_str());
            let username = if takes_turns { &role.alternate_username } else { &role.username };
            Account { username: username.clone(), password: role.credential.make_secret(ctx, &found.value)? }
        }
    };

    let change = build_change(ctx, &found, role, Work::Set, account.clone())?;
    role.rotation.next = Some(account);
    role.rotation.begin_attempt(ctx.now_ms);
    Ok(change)
}

/// Handles `rotate-role/NAME`: rotates the password now, and responds with the result.
pub fn rotate(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    let name = request.param("name");
    if let Some(changed) = request.changed() {
        return finish(ctx, mount, name, changed);
    }

    let found = static_role::load(ctx, mount.uuid(), name)?;
    let found = found.ok_or_else(|| Error::unknown_item("no static role found for role name"))?;
    if found.value.rotation.next.is_none() && !found.value.rotation.is_settled(ctx.now_ms) {
        let seconds = CHANGE_MS_MAX / 1_000;
        return Err(Error::invalid(format!(
            "the last rotation may still be in progress: try again in {seconds} seconds"
        )));
    }

    let txn = mount.guarded_txn(ctx);
    let harms = Vec::from_iter(records::hold_harm(ctx, mount)?);
    begin_for_request(ctx, mount, name, found, txn, harms)
}

/// Changes when a role is rotated, on behalf of a secret that follows the role. No request waits for the
/// rotation: the leader performs it when it falls due.
pub fn plan(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    schedule: Option<&Value>,
    next: NextRotation,
) -> Result<Txn, Error> {
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let mut found = found.ok_or_else(|| Error::unknown_item(format!("there is no static role {name}")))?;
    let role = &mut found.value;

    if let Some(schedule) = schedule {
        role.schedule = Deserialize::deserialize(schedule).map_err(|_| stored::unknown())?;
    }
    role.is_paused = next == NextRotation::OnRequest;
    if next == NextRotation::Now {
        role.rotation.planned_ms = ctx.now_ms;
        role.rotation.requested_ms = ctx.now_ms;
    } else {
        role.rotation.planned_ms = role.next_ms(ctx, ctx.now_ms)?;
    }

    let mut txn = mount.guarded_txn(ctx);
    let due_ms = next_due_ms(role);
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(txn)
}

/// Begins a rotation that a request waits for. If the request does not complete it in time, the leader does.
pub fn begin_for_request(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    mut found: Stored<StaticRole>,
    mut txn: Txn,
    harms: Vec<Harm>,
) -> Result<PlanOutcome, Error> {
    let mut change = begin(ctx, mount.uuid(), &mut found.value)?;
    change.harms = harms;
    found.value.rotation.requested_ms = ctx.now_ms;
    let due_ms = ctx.now_ms + TAKEOVER_MS;
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(PlanOutcome::change(txn, change))
}

/// Continues a request's rotation with the result of its last step, and responds if no step follows.
pub fn finish(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    changed: &ChangeResult,
) -> Result<PlanOutcome, Error> {
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let found =
        found.ok_or_else(|| Error::invalid(format!("the static role {name} was deleted meanwhile")))?;
    let is_new = found.value.current.is_none();

    let (step, result) = advance(ctx, mount.uuid(), name, found, changed)?;
    let mut reply = Reply::no_content();
    Ok(match (step, result) {
        (Step::Blocked(intent, effect), _) => PlanOutcome::Blocked(intent, effect),
        (Step::Commit(_), Err(message)) if is_new => {
            // Delete the new role, as if it had never been requested.
            let message = format!("the password of the static role could not be set: {message}");
            PlanOutcome::Denied(static_role::plan_deletion(ctx, mount, name)?, Error::upstream(message))
        }
        (Step::Commit(txn), Err(message)) => {
            let message = format!(
                "unable to finish rotating credentials; retries will continue in the background: {message}"
            );
            PlanOutcome::Denied(txn, Error::upstream(message))
        }
        (Step::Commit(txn), Ok(())) => {
            if let Err(message) = &changed.result
                && is_undecided(changed)
            {
                reply.warnings.push(format!(
                    "the database has accepted the new password, and clients now get it. Verifying it by a \
                     login was not possible now, and is tried again soon: {message}"
                ));
            }
            Plan { txn, reply }.into()
        }
        (Step::Settled, _) => Plan { txn: Txn::default(), reply }.into(),
    })
}

/// Returns the step that follows `work`, given the database's response, or `None` if `work` was the last
/// step.
fn next_work(role: &StaticRole, work: Work, changed: &ChangeResult) -> Option<Work> {
    let has_one_user = role.alternate_username.is_empty();
    match work {
        Work::Set if changed.result.is_ok() && verification::is_on(role) => Some(Work::Try),
        Work::Try if changed.is_login_refused && has_one_user && !role.verification.is_required => {
            Some(Work::TryOld)
        }
        Work::Verify if changed.is_login_refused && role.rotation.fallback.is_some() => {
            Some(Work::TryFallback)
        }
        _ => None,
    }
}

/// Whether a trial login has ended without a verdict on the password, as when the database is busy.
fn is_undecided(changed: &ChangeResult) -> bool {
    changed.result.is_err() && !changed.is_login_refused
}

/// Returns the result of the whole rotation, given the result of its last step for `account`.
fn outcome(role: &StaticRole, work: Work, account: &Account, changed: &ChangeResult) -> Result<(), String> {
    // If two users take turns, the password that callers have is untouched. So the rotation can wait until a login
    // shows whether the new password works.
    let can_wait = role.current.as_ref().is_some_and(|current| current.username != account.username);
    match (work, &changed.result) {
        (Work::Try | Work::TryOld, _) if is_undecided(changed) && !can_wait => Ok(()),
        (Work::Try, Err(message)) if changed.is_login_refused => Err(format!(
            "the database has accepted the new password, but the user cannot log in with it: {message}. If the user may not log \
             in from the cluster's nodes, set verify_password=false"
        )),
        (Work::TryOld, Ok(())) => {
            Err("the new password does not log in, and the old one still does".to_owned())
        }
        (Work::TryOld, _) if changed.is_login_refused => Ok(()),
        (_, result) => result.clone(),
    }
}

/// Whether the role still waits for the result of `work` on `account`.
fn is_waiting_for(role: &StaticRole, work: Work, account: &Account) -> bool {
    let is_account =
        |other: &Account| other.username == account.username && other.password == account.password;
    match work {
        Work::Retire => {
            role.rotation.previous.as_ref().is_some_and(|previous| previous.username == account.username)
        }
        Work::Set | Work::Try | Work::TryOld => role.rotation.next.as_ref().is_some_and(is_account),
        Work::Verify | Work::TryFallback => role.current.as_ref().is_some_and(is_account),
    }
}

/// Applies the result of one step to the role. Returns what to do next, and the result so far.
fn advance(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    name: &str,
    mut found: Stored<StaticRole>,
    changed: &ChangeResult,
) -> Result<(Step, Result<(), String>), Error> {
    let Memo { work, account } = memo::decode(changed)?;
    let role = &mut found.value;

    if !is_waiting_for(role, work, &account) {
        // Another attempt has already completed this work.
        return Ok((Step::Settled, Ok(())));
    }

    if let Some(next) = next_work(role, work, changed) {
        let connection = load_connection(ctx, mount_uuid, role)?;
        let change = build_change(ctx, &connection, role, next, account)?;
        return Ok((Step::change(Txn::default(), change), Ok(())));
    }

    if work == Work::TryFallback {
        return Ok((Step::Commit(apply_fallback_result(ctx, mount_uuid, name, found, changed)?), Ok(())));
    }

    let mut txn = Txn::default();
    let result = outcome(role, work, &account, changed);
    role.verification.is_doubted = false;

    // Only a refused login counts against the password. An unreachable database proves nothing.
    match &changed.result {
        Ok(()) if work != Work::Retire => {
            // Every step but `Set` is a login, which shows that the user may log in from the cluster.
            role.verification.is_required |= work != Work::Set;
            role.rotation.fallback = None;
            role.verification.clear_failure(ctx.barrier, &mut txn, mount_uuid, name);
        }
        Err(message) if changed.is_login_refused && matches!(work, Work::TryOld | Work::Verify) => {
            role.verification.note_refusal(ctx.now_ms, message);
        }
        _ => {}
    }
    if work == Work::Verify {
        verification::put(ctx, &mut txn, mount_uuid, name, found)?;
        return Ok((Step::Commit(txn), result));
    }

    // Schedule a retry after a failure. After a success, complete the rotation or the retirement.
    role.rotation.end_attempt();
    let due_ms = match &result {
        Err(message) => ctx.now_ms + role.rotation.note_failure(ctx.now_ms, message),
        Ok(()) => {
            role.rotation.clear_failure(ctx.barrier, &mut txn, mount_uuid, name);
            rivals::note_new_password(ctx, &mut txn, mount_uuid, name, role, &account.username)?;
            role.rotation.requested_ms = 0;
            if work == Work::Retire {
                role.rotation.previous = None;
            } else {
                if is_undecided(changed) {
                    keep_fallback(role, ctx.now_ms);
                    role.verification.clear_failure(ctx.barrier, &mut txn, mount_uuid, name);
                }
                complete(ctx, role, account)?;
                followers::wake(ctx, &mut txn, mount_uuid, name)?;
            }
            next_due_ms(role)
        }
    };
    static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
    Ok((Step::Commit(txn), result))
}

/// Keeps the password that callers get now as the fallback, before an untested new password replaces it.
fn keep_fallback(role: &mut StaticRole, now_ms: u64) {
    // An existing fallback is not replaced. If the role's statements have no effect, it is the password that still
    // works.
    if role.rotation.fallback.is_none() {
        role.rotation.fallback = role.current.clone().filter(|current| !current.password.is_empty());
    }
    role.verification.plan_soon(now_ms);
}

/// Applies the result of a login with the fallback, after the current password was refused. If the fallback
/// works, the last rotation has changed nothing: the fallback is served again, and the rotation is resumed.
fn apply_fallback_result(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    name: &str,
    mut found: Stored<StaticRole>,
    changed: &ChangeResult,
) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    let role = &mut found.value;
    match &changed.result {
        // The next check tries both passwords again.
        Err(_) if is_undecided(changed) => {}
        // Neither password works.
        Err(message) => {
            role.rotation.fallback = None;
            role.verification.note_refusal(ctx.now_ms, message);
        }
        Ok(()) => {
            if let Some(fallback) = role.rotation.fallback.take() {
                let refused = role.current.replace(fallback);
                role.rotation.next = role.rotation.next.take().or(refused);
                role.note_rotation(ctx.now_ms);
                followers::wake(ctx, &mut txn, mount_uuid, name)?;
            }
        }
    }

    verification::put(ctx, &mut txn, mount_uuid, name, found)?;
    Ok(txn)
}

/// Completes a rotation: callers get the new password from now on, and the next rotation is planned.
fn complete(ctx: &Context<'_>, role: &mut StaticRole, account: Account) -> Result<(), Error> {
    let new_username = account.username.clone();
    let before = role.current.replace(account);
    role.rotation.next = None;
    role.note_rotation(ctx.now_ms);
    role.verification.plan(ctx.now_ms);
    role.rotation.planned_ms = role.next_ms(ctx, ctx.now_ms)?;

    // If the users have changed places, the previous user can log in until the grace period ends.
    let ends_ms = match role.grace_period_s {
        0 => u64::MAX,
        grace_s => ctx.now_ms.saturating_add(grace_s.saturating_mul(1_000)),
    };
    role.rotation.previous = match before {
        Some(Account { username, .. }) if username != new_username => Some(Previous { username, ends_ms }),
        _ => None,
    };
    Ok(())
}

/// Whether a role is due only to complete work that a request asked for recently. The time limit excludes old
/// requests that came with a backup.
pub fn is_requested(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
    let requested_ms =
        static_role::load(ctx, mount_uuid, name)?.map_or(0, |found| found.value.rotation.requested_ms);
    Ok(requested_ms > 0 && ctx.now_ms < requested_ms.saturating_add(REQUESTED_MS_MAX))
}

/// Decides the next step for a static role that has fallen due.
pub fn fall_due(
    ctx: &mut Context<'_>,
    entry: &Entry,
    mount_uuid: &str,
    name: &str,
    changed: Option<&ChangeResult>,
) -> Result<Step, Error> {
    let mut txn = Txn::default();
    let found = static_role::load(ctx, mount_uuid, name)?;
    let Some(mut found) = found.filter(|found| found.value.due_ms == entry.due_ms) else {
        // The entry is stale: the role was deleted, or is due at another time.
        txn.delete(entry.key.clone());
        return Ok(Step::Commit(txn));
    };
    if let Some(changed) = changed {
        return advance(ctx, mount_uuid, name, found, changed).map(|(step, _)| step);
    }

    // A promotion's hold lets a role through when its password check is due. The check must then come first, or
    // the steps below could start a rotation that the hold forbids.
    if verification::next_ms(&found.value) <= ctx.now_ms && hold::of_promotion(ctx)?.is_some() {
        return verify(ctx, mount_uuid, name, found);
    }

    // Take the most urgent work: an unfinished rotation, waiting for earlier attempts to settle, retiring the
    // previous user, a password check, and then the planned rotation.
    let role = &mut found.value;
    let now_ms = ctx.now_ms;
    let expired_user = role.rotation.previous.as_ref().filter(|previous| previous.ends_ms <= now_ms).cloned();
    let result = if role.rotation.next.is_some() {
        begin(ctx, mount_uuid, role).map(Some)
    } else if !role.rotation.is_settled(now_ms) {
        let due_ms = role.rotation.attempted_ms + CHANGE_MS_MAX;
        static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
        return Ok(Step::Commit(txn));
    } else if let Some(previous) = expired_user {
        retire(ctx, mount_uuid, role, previous.username).map(Some)
    } else if role.rotation.planned_ms > now_ms && verification::next_ms(role) <= now_ms {
        return verify(ctx, mount_uuid, name, found);
    } else if role.rotation.planned_ms > now_ms {
        Ok(None)
    } else if role.schedule.is_open(role.rotation.planned_ms, now_ms) {
        begin(ctx, mount_uuid, role).map(Some)
    } else {
        // The rotation has missed its window, so it waits for the next one.
        role.rotation.planned_ms = role.next_ms(ctx, now_ms)?;
        Ok(None)
    };

    let due_ms = match &result {
        Ok(Some(_)) => entry.due_ms,
        Ok(None) => next_due_ms(role),
        Err(error) => now_ms + role.rotation.note_failure(now_ms, &error.to_string()),
    };
    static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
    Ok(match result {
        Ok(Some(change)) => Step::change(txn, change),
        _ => Step::Commit(txn),
    })
}

/// Begins a check of the current password.
fn verify(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    name: &str,
    found: Stored<StaticRole>,
) -> Result<Step, Error> {
    let role = &found.value;
    if let Some(connection) = connection::load(ctx, mount_uuid, &role.db_name)?
        && let Some(current) = &role.current
    {
        let change = build_change(ctx, &connection, role, Work::Verify, current.clone())?;
        return Ok(Step::change(Txn::default(), change));
    }

    // Without its connection, the role serves no password, so only the next check is planned.
    let mut txn = Txn::default();
    verification::put(ctx, &mut txn, mount_uuid, name, found)?;
    Ok(Step::Commit(txn))
}

/// Builds the change that locks out the user who is no longer in use, by setting a password that nobody
/// knows.
fn retire(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    role: &mut StaticRole,
    username: String,
) -> Result<Box<ExternalChange>, Error> {
    let found = load_connection(ctx, mount_uuid, role)?;
    let locked_out = Account { username, password: password::generate(ctx, "")? };
    role.rotation.begin_attempt(ctx.now_ms);
    build_change(ctx, &found, role, Work::Retire, locked_out)
}

/// Handles `consumers/NAME`: records a consumer's version, and ends the grace period once all reporting
/// consumers have the new password.
pub fn report(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ConsumerReport>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    let report = Report::parse(payload.json())?;
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let mut found = found.filter(|found| found.value.confirmed_by_consumers).ok_or(Error::NotFound)?;
    let role = &mut found.value;
    if !role.rotation.consumers.note(report, ctx.now_ms)? {
        return Ok(Reply::no_content().into());
    }

    let mut due_ms = role.due_ms;
    if role.rotation.consumers.all_have(role.version())
        && let Some(previous) = &mut role.rotation.previous
        && previous.ends_ms > ctx.now_ms
    {
        previous.ends_ms = ctx.now_ms;
        due_ms = next_due_ms(role);
    }

    let mut txn = mount.guarded_txn(ctx);
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Handles `confirm-rotation/NAME`: the caller confirms that all consumers have the new password, so the
/// previous password is revoked now.
pub fn confirm(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let mut found = found.ok_or_else(|| Error::unknown_item("no static role found for role name"))?;
    let Some(previous) = &mut found.value.rotation.previous else { return Ok(Reply::no_content().into()) };
    previous.ends_ms = ctx.now_ms.min(previous.ends_ms);
    found.value.rotation.requested_ms = ctx.now_ms;

    let mut txn = mount.guarded_txn(ctx);
    let due_ms = next_due_ms(&found.value);
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
