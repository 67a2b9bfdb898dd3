//! Replaces the password of a static role, and loses none on the way.
//!
//! ```text
//! one user:   the new password is stored -> set in the database -> told to callers
//! two users:  the new password of the one that is not in use is stored -> set -> tried -> told; the other one's ends after
//!             the grace period
//! ```
//!
//! Each step can be repeated, by the next leader as well: it sets the same password again. Another one is only begun when no
//! earlier attempt can still take effect.

use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::connection::{self, Connection};
use super::static_role::{self, Account, StaticRole};
use super::{NAME, dialect, followers};
use crate::crypto::Barrier;
use crate::due::{Entry, Item, Step};
use crate::engine::consumers::{Consumers, Report};
use crate::engine::mount::Mount;
use crate::engine::password;
use crate::error::Error;
use crate::external_change::{CHANGE_MS_MAX, Changed, ExternalChange};
use crate::failing::{self, Failure};
use crate::plan::{Context, Plan, PlanOutcome, Reply, Request};
use crate::stored::{self, Stored};

/// Longest pause before a rotation is tried again that has failed.
const PAUSE_MS_MAX: u64 = 60_000;
/// When the leader goes on by itself with a rotation that a request has begun: setting the same password twice does no harm.
const REQUEST_MS: u64 = 2_000;

/// How far a rotation is.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct State {
    /// When the next one begins.
    pub planned_ms: u64,
    /// The user with a new password, which may hold already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<Account>,
    /// The user who is no longer told to callers, and until when they can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<Previous>,
    /// Attempts that may still take effect, and when the last one began.
    #[serde(default)]
    attempts: u32,
    #[serde(default)]
    attempted_ms: u64,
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

/// What is done in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Work {
    Set,
    Try,
    /// The user who is no longer in use gets a password that nobody knows.
    Retire,
}

/// What the next decision must know of the last.
#[derive(Serialize, Deserialize)]
struct Memo {
    work: Work,
    account: Account,
}

pub fn item(mount_uuid: &str, name: &str) -> Item {
    Item::Record { engine: NAME.to_owned(), mount_uuid: mount_uuid.to_owned(), name: name.to_owned() }
}

/// When a role must be looked at next.
pub fn next_due_ms(role: &StaticRole) -> u64 {
    if role.rotation.next.is_some() {
        return role.due_ms;
    }
    let ends_ms = role.rotation.previous.as_ref().map_or(u64::MAX, |previous| previous.ends_ms);
    role.rotation.planned_ms.min(ends_ms)
}

impl State {
    /// Whether a new password was begun.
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

    /// Of several, it is not known which one has ended.
    fn end_attempt(&mut self) {
        if self.attempts == 1 {
            self.attempts = 0;
        }
    }

    /// Notes a failure, and returns the pause until it is tried again.
    fn note_failure(&mut self, now_ms: u64, message: &str) -> u64 {
        Failure::note(&mut self.failure, now_ms, message.to_owned(), PAUSE_MS_MAX)
    }

    /// Lists the role, if its rotation has failed for a while.
    ///
    /// # Errors
    /// The active key has sealed too much.
    pub fn list_failure(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount_uuid: &str,
        name: &str,
    ) -> Result<(), Error> {
        let Some(failure) = &self.failure else { return Ok(()) };
        failing::list(ctx, txn, failing::Work::Rotation, &format!("{mount_uuid}/{name}"), failure)
    }

    /// Forgets that it has failed.
    pub fn clear_failure(&mut self, barrier: &Barrier, txn: &mut Txn, mount_uuid: &str, name: &str) {
        if let Some(failure) = self.failure.take() {
            let name = format!("{mount_uuid}/{name}");
            failing::unlist(barrier, txn, failing::Work::Rotation, &name, &failure);
        }
    }
}

/// The change for one piece of work on the database's users.
fn change(
    ctx: &mut Context<'_>,
    found: &Stored<Connection>,
    role: &StaticRole,
    work: Work,
    account: Account,
) -> Result<Box<ExternalChange>, Error> {
    let connection = &found.value;
    let (system, statements, unhashed) = if work == Work::Try {
        (connection.system_as(&account, found.revision)?, Vec::new(), None)
    } else {
        let told = role.credential.tell_database(ctx, connection, &account.password)?;
        let user = dialect::User {
            name: &account.username,
            password: &told.password,
            public_key: &told.public_key,
            ..dialect::User::default()
        };
        let statements = connection.dialect()?.set_password(user, &role.rotation_statements)?;
        (connection.system(found.revision)?, statements, told.unhashed)
    };
    let secrets = vec![account.password.clone()];
    let memo = serde_json::to_vec(&Memo { work, account }).expect("texts always become JSON");
    Ok(Box::new(ExternalChange {
        statements,
        memo: Zeroizing::new(memo),
        secrets,
        unhashed,
        ..ExternalChange::login(system)
    }))
}

/// Begins a new password, or goes on with the one that was begun.
fn begin(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    role: &mut StaticRole,
) -> Result<Box<ExternalChange>, Error> {
    let found = connection::load(ctx, mount_uuid, &role.db_name)?;
    let found = found.ok_or_else(|| connection::unknown(&role.db_name))?;
    let account = match &role.rotation.next {
        Some(next) => next.clone(),
        None => {
            let in_use = role.current.as_ref().map(|current| current.username.as_str());
            let takes_turns = !role.alternate_username.is_empty() && in_use == Some(role.username.as_str());
            let username = if takes_turns { &role.alternate_username } else { &role.username };
            Account { username: username.clone(), password: role.credential.make_secret(ctx, &found.value)? }
        }
    };
    let change = change(ctx, &found, role, Work::Set, account.clone())?;
    role.rotation.next = Some(account);
    role.rotation.begin_attempt(ctx.now_ms);
    Ok(change)
}

/// `rotate-role/NAME`.
pub fn rotate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    changed: Option<&Changed>,
) -> Result<PlanOutcome, Error> {
    if let Some(changed) = changed {
        return finish(ctx, mount, name, changed);
    }
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let found = found.ok_or_else(|| Error::invalid("no static role found for role name"))?;
    if found.value.rotation.next.is_none() && !found.value.rotation.is_settled(ctx.now_ms) {
        let seconds = CHANGE_MS_MAX / 1_000;
        return Err(Error::invalid(format!(
            "the last rotation may not be over: try again in {seconds} seconds"
        )));
    }
    let txn = mount.guarded_txn(ctx);
    begin_for_request(ctx, mount, name, found, txn)
}

/// Begins a rotation that a request waits for. If it is not completed in time, the leader goes on with it.
pub fn begin_for_request(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    mut found: Stored<StaticRole>,
    mut txn: Txn,
) -> Result<PlanOutcome, Error> {
    let change = begin(ctx, mount.uuid(), &mut found.value)?;
    let due_ms = ctx.now_ms + REQUEST_MS;
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(PlanOutcome::Intended(txn, change))
}

/// Answers a request with the result of its rotation.
pub fn finish(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    changed: &Changed,
) -> Result<PlanOutcome, Error> {
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let found =
        found.ok_or_else(|| Error::invalid(format!("the static role {name} was deleted meanwhile")))?;
    let is_new = found.value.current.is_none();
    let step = advance(ctx, mount.uuid(), name, found, changed)?;
    Ok(match (step, &changed.result) {
        (Step::Change(change), _) => PlanOutcome::Intended(Txn::default(), change),
        (Step::Commit(_), Err(message)) if is_new => {
            // As if it had not been asked for.
            let message = format!("the password of the static role could not be set: {message}");
            PlanOutcome::Denied(static_role::delete(ctx, mount, name)?.txn, Error::Upstream(message))
        }
        (Step::Commit(txn), Err(message)) => {
            let message = format!(
                "unable to finish rotating credentials; retries will continue in the background: {message}"
            );
            PlanOutcome::Denied(txn, Error::Upstream(message))
        }
        (Step::Commit(txn), Ok(())) => Plan { txn, reply: Reply::no_content() }.into(),
        (Step::Settled | Step::Intend(..) | Step::Ask(..), _) => {
            Plan { txn: Txn::default(), reply: Reply::no_content() }.into()
        }
    })
}

/// Takes in what the last piece of work has come to.
fn advance(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    name: &str,
    mut found: Stored<StaticRole>,
    changed: &Changed,
) -> Result<Step, Error> {
    let Memo { work, account } = serde_json::from_slice(&changed.memo).map_err(|_| stored::unknown())?;
    let role = &mut found.value;
    let concerned = match work {
        Work::Retire => role.rotation.previous.as_ref().map(|previous| &previous.username),
        Work::Set | Work::Try => {
            let next = role.rotation.next.as_ref().filter(|next| *next.password == *account.password);
            next.map(|next| &next.username)
        }
    };
    if concerned != Some(&account.username) {
        // Another attempt was quicker.
        return Ok(Step::Settled);
    }
    let takes_turns = !role.alternate_username.is_empty();
    if work == Work::Set && changed.result.is_ok() && takes_turns {
        let found_connection = connection::load(ctx, mount_uuid, &role.db_name)?;
        let connection = found_connection.ok_or_else(|| connection::unknown(&role.db_name))?;
        return Ok(Step::Change(change(ctx, &connection, role, Work::Try, account)?));
    }
    role.rotation.end_attempt();
    let mut txn = Txn::default();
    let due_ms = match &changed.result {
        Err(message) => ctx.now_ms + role.rotation.note_failure(ctx.now_ms, message),
        Ok(()) => {
            role.rotation.clear_failure(ctx.barrier, &mut txn, mount_uuid, name);
            if work == Work::Retire {
                role.rotation.previous = None;
            } else {
                complete(ctx, role, account)?;
                followers::wake(ctx, &mut txn, mount_uuid, name)?;
            }
            next_due_ms(role)
        }
    };
    static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
    Ok(Step::Commit(txn))
}

/// From now on, callers are told the new password.
fn complete(ctx: &Context<'_>, role: &mut StaticRole, account: Account) -> Result<(), Error> {
    let before = role.current.replace(account);
    role.rotation.next = None;
    role.note_rotation(ctx.now_ms);
    role.rotation.planned_ms = role.schedule.next_ms(ctx, ctx.now_ms)?;
    let before =
        before.filter(|before| role.current.as_ref().is_some_and(|now| now.username != before.username));
    role.rotation.previous = before.map(|before| Previous {
        username: before.username,
        ends_ms: match role.grace_period_s {
            0 => u64::MAX,
            grace_s => ctx.now_ms.saturating_add(grace_s.saturating_mul(1_000)),
        },
    });
    Ok(())
}

/// Decides about a static role that has fallen due.
pub fn fall_due(
    ctx: &mut Context<'_>,
    entry: &Entry,
    mount_uuid: &str,
    name: &str,
    changed: Option<&Changed>,
) -> Result<Step, Error> {
    let mut txn = Txn::default();
    let found = static_role::load(ctx, mount_uuid, name)?;
    let Some(mut found) = found.filter(|found| found.value.due_ms == entry.due_ms) else {
        txn.delete(entry.key.clone());
        return Ok(Step::Commit(txn));
    };
    if let Some(changed) = changed {
        return advance(ctx, mount_uuid, name, found, changed);
    }
    let (role, now_ms) = (&mut found.value, ctx.now_ms);
    let ended = role.rotation.previous.as_ref().filter(|previous| previous.ends_ms <= now_ms).cloned();
    let result = if role.rotation.next.is_some() {
        begin(ctx, mount_uuid, role).map(Some)
    } else if !role.rotation.is_settled(now_ms) {
        let due_ms = role.rotation.attempted_ms + CHANGE_MS_MAX;
        static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
        return Ok(Step::Commit(txn));
    } else if let Some(previous) = ended {
        retire(ctx, mount_uuid, role, previous.username).map(Some)
    } else if role.rotation.planned_ms > now_ms {
        Ok(None)
    } else if role.schedule.is_open(role.rotation.planned_ms, now_ms) {
        begin(ctx, mount_uuid, role).map(Some)
    } else {
        role.rotation.planned_ms = role.schedule.next_ms(ctx, now_ms)?;
        Ok(None)
    };
    let due_ms = match &result {
        Ok(Some(_)) => entry.due_ms,
        Ok(None) => next_due_ms(role),
        Err(error) => now_ms + role.rotation.note_failure(now_ms, &error.to_string()),
    };
    static_role::put(ctx, &mut txn, mount_uuid, name, found, due_ms)?;
    Ok(match result {
        Ok(Some(change)) => Step::Intend(txn, change),
        _ => Step::Commit(txn),
    })
}

/// Ends the credentials of the user who is no longer in use.
fn retire(
    ctx: &mut Context<'_>,
    mount_uuid: &str,
    role: &mut StaticRole,
    username: String,
) -> Result<Box<ExternalChange>, Error> {
    let found = connection::load(ctx, mount_uuid, &role.db_name)?;
    let found = found.ok_or_else(|| connection::unknown(&role.db_name))?;
    let nobodys = Account { username, password: password::generate(ctx, "")? };
    role.rotation.begin_attempt(ctx.now_ms);
    change(ctx, &found, role, Work::Retire, nobodys)
}

/// `consumers/NAME`: confirms the rotation once all consumers that report have the new password.
pub fn report(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let report = Report::parse(request.body)?;
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let mut found = found.filter(|found| found.value.confirmed_by_consumers).ok_or(Error::NotFound)?;
    let role = &mut found.value;
    if !role.rotation.consumers.note(report, ctx.now_ms)? {
        return Ok(Reply::no_content().into());
    }
    let mut due_ms = role.due_ms;
    if role.rotation.consumers.all_have(role.version())
        && let Some(previous) =
            role.rotation.previous.as_mut().filter(|previous| previous.ends_ms > ctx.now_ms)
    {
        previous.ends_ms = ctx.now_ms;
        due_ms = next_due_ms(role);
    }
    let mut txn = mount.guarded_txn(ctx);
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// `confirm-rotation/NAME`: all consumers have the new password, so the earlier one ends now.
pub fn confirm(ctx: &mut Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let found = static_role::load(ctx, mount.uuid(), name)?;
    let mut found = found.ok_or_else(|| Error::invalid("no static role found for role name"))?;
    let Some(previous) = &mut found.value.rotation.previous else { return Ok(Reply::no_content().into()) };
    previous.ends_ms = ctx.now_ms.min(previous.ends_ms);
    let mut txn = mount.guarded_txn(ctx);
    let due_ms = next_due_ms(&found.value);
    static_role::put(ctx, &mut txn, mount.uuid(), name, found, due_ms)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
