//! Makes changes in other systems, such as new users of a database, on pooled connections.
//!
//! Each system has a pool of its own: one that hangs holds up nobody who needs another. A change has a time limit, and nothing
//! of it may take effect after that: by then the cluster revokes whatever it was about.

mod bounded;
mod channel;
mod login;
mod mongodb;
mod mysql;
mod postgresql;
mod rabbitmq;
mod redis;
mod server_clock;
mod tls_files;
mod together;
mod trust;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::external_change::{
    CHANGE_MS_MAX, Changed, ExternalChange, ExternalSystem, ExternalUser, NewPassword, Protocol, RevokedUser,
};
use conclave_faults::failpoint::{Point, hit};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use zeroize::Zeroizing;

use self::login::{Login, LoginError, Verdict, at_first};
use self::together::Together;
use crate::service::{apart, spare_processors};

/// How long an unused connection stays open.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a new connection may take.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Pause before a system is asked again that could not be reached. Until then, changes fail at once: those that wait for a system
/// that hangs would hold up the others.
const DOWN_PAUSE: Duration = Duration::from_secs(1);
/// How long one change may take.
const CHANGE_MAX: Duration = Duration::from_millis(CHANGE_MS_MAX);

/// Why a change has failed.
#[derive(Debug)]
pub struct ChangeError {
    pub message: String,
    /// The change may have reached the system, which may still be making it.
    pub is_unanswered: bool,
    /// It has answered, and does not let the user in.
    pub is_login_refused: bool,
}

impl ChangeError {
    pub fn new(message: impl ToString, is_unanswered: bool) -> Self {
        Self { message: message.to_string(), is_unanswered, is_login_refused: false }
    }
}

/// The system has refused the change, or was not told of it.
impl<T: Into<String>> From<T> for ChangeError {
    fn from(message: T) -> Self {
        Self { message: message.into(), is_unanswered: false, is_login_refused: false }
    }
}

/// The failure of a revocation that has ended the access of its user all the same.
fn not_dropped(reason: &str) -> ChangeError {
    format!("the user can no longer log in, but is not dropped yet: {reason}").into()
}

/// Makes a change, and returns what the next decision has to know of it.
pub async fn make(changer: &dyn Changer, change: &ExternalChange, deadline: Instant) -> Changed {
    if change.lists_users {
        return Changed::of_users(changer.users(change, deadline).await);
    }
    let result = changer.change(change, deadline).await;
    let is_unanswered = result.as_ref().is_err_and(|error| error.is_unanswered);
    let is_login_refused = result.as_ref().is_err_and(|error| error.is_login_refused);
    Changed { is_unanswered, is_login_refused, ..Changed::of(change, result.map_err(|error| error.message)) }
}

/// Whatever makes changes: the network, or a simulation.
pub trait Changer: Send + Sync {
    /// Makes the change, or answers why that has failed. After `deadline` nothing of it takes effect.
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>>;

    /// The users that the system of a question has, one more than `USERS_MAX` at most.
    fn users<'a>(
        &'a self,
        question: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>>;

    /// Closes connections: those that are not used, or all.
    fn release(&self, all: bool);
}

/// One connection, logged in.
trait Session: Send {
    /// Whether it is still there, as far as is known.
    fn is_open(&self) -> bool;

    /// Carries the statements out: all or none, where the system has transactions.
    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>>;

    /// See [`ExternalChange::revokes`].
    fn revoke<'a>(
        &'a mut self,
        _users: &'a [RevokedUser],
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.run(statements, deadline)
    }

    /// That there is no such user is an error.
    fn set_password<'a>(
        &'a mut self,
        _new: &'a NewPassword,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async { Err("it needs statements to set a password".into()) })
    }

    /// All users that there are, one more than `USERS_MAX` at most.
    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        Box::pin(async { Err("it does not tell its users".to_owned()) })
    }
}

/// What a session is asked to do.
#[derive(Clone, Copy)]
enum Task<'a> {
    LogIn,
    Run(&'a [Zeroizing<String>]),
    Revoke(&'a [RevokedUser], &'a [Zeroizing<String>]),
    SetPassword(&'a NewPassword),
}

impl<'a> Task<'a> {
    fn of(change: &'a ExternalChange) -> Self {
        match &change.sets_password {
            Some(new) => Self::SetPassword(new),
            None if !change.revokes.is_empty() => Self::Revoke(&change.revokes, &change.statements),
            None if change.statements.is_empty() => Self::LogIn,
            None => Self::Run(&change.statements),
        }
    }
}

pub struct Connections {
    /// By the ids of their systems.
    pools: Mutex<BTreeMap<String, Arc<Pool>>>,
    /// The turns of changes whose passwords are hashed here.
    hashing: Semaphore,
}

struct Pool {
    system: Arc<ExternalSystem>,
    places: Semaphore,
    idle: Mutex<Vec<Idle>>,
    down: Mutex<Option<Down>>,
    together: Together,
}

/// A system that could not be reached the last time.
struct Down {
    message: String,
    try_again: Instant,
}

struct Idle {
    session: Box<dyn Session>,
    opened: Instant,
    used: Instant,
}

impl Default for Connections {
    fn default() -> Self {
        Self { pools: Mutex::default(), hashing: Semaphore::new(spare_processors()) }
    }
}

impl Changer for Connections {
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let deadline = deadline.min(Instant::now() + CHANGE_MAX);
            let change = &*self.hashed(change).await;
            let pool = self.pool_of(change);
            hit(Point::ExternalChange);
            let made = tokio::time::timeout_at(deadline, pool.change(change, deadline)).await;
            hit(Point::ExternalChanged);
            let made = made.unwrap_or_else(|_| Err(ChangeError::new("it did not answer in time", true)));
            made.map_err(|error| ChangeError { message: change.without_secrets(&error.message), ..error })
        })
    }

    fn users<'a>(
        &'a self,
        question: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>> {
        Box::pin(async move {
            let pool = self.pool_of(question);
            let told = tokio::time::timeout_at(deadline.min(Instant::now() + CHANGE_MAX), pool.users()).await;
            let told = told.unwrap_or_else(|_| Err("it did not answer in time".to_owned()));
            told.map_err(|message| question.without_secrets(&message))
        })
    }

    fn release(&self, all: bool) {
        if all {
            self.pools.lock().clear();
            return;
        }
        self.pools.lock().retain(|_, pool| {
            let mut idle = pool.idle.lock();
            idle.retain(|idle| idle.used.elapsed() < IDLE_MAX);
            !idle.is_empty() || Arc::strong_count(pool) > 1
        });
    }
}

impl Connections {
    /// The change as the system is told it.
    async fn hashed<'a>(&self, change: &'a ExternalChange) -> Cow<'a, ExternalChange> {
        if change.unhashed.is_none() {
            return Cow::Borrowed(change);
        }
        let _turn = self.hashing.acquire().await;
        Cow::Owned(apart(|| change.clone().hashed()))
    }

    /// The pool of a system as it is configured now: one with earlier settings is closed as soon as nobody uses it. A trial
    /// only needs a place in whichever there is.
    fn pool_of(&self, change: &ExternalChange) -> Arc<Pool> {
        let (system, mut pools) = (&change.system, self.pools.lock());
        if let Some(pool) = pools.get(&system.id).filter(|pool| change.is_trial || pool.system == *system) {
            return Arc::clone(pool);
        }
        let pool = Arc::new(Pool {
            system: Arc::clone(system),
            places: Semaphore::new(system.connections_max.max(1)),
            idle: Mutex::default(),
            down: Mutex::default(),
            together: Together::default(),
        });
        pools.insert(system.id.clone(), Arc::clone(&pool));
        pool
    }
}

impl Pool {
    async fn change(&self, change: &ExternalChange, deadline: Instant) -> Result<(), ChangeError> {
        if change.is_trial {
            self.try_login(&change.system).await
        } else if change.shares_transactions {
            self.change_together(change, deadline).await
        } else {
            self.run(Task::of(change), deadline).await
        }
    }

    /// The connection is closed at once: it is one of those that the user may have.
    async fn try_login(&self, system: &ExternalSystem) -> Result<(), ChangeError> {
        let _place =
            self.places.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        match self.connect_in_time(system, Login::Trial).await {
            Ok(_) | Err(LoginError { verdict: Verdict::Accepted, .. }) => Ok(()),
            Err(error) => Err(ChangeError {
                is_login_refused: error.verdict == Verdict::Refused,
                ..error.message.into()
            }),
        }
    }

    async fn run(&self, task: Task<'_>, deadline: Instant) -> Result<(), ChangeError> {
        let _place =
            self.places.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        let idle = self.idle.lock().pop();
        let mut idle = match idle.filter(|idle| self.is_usable(idle)) {
            // Only a new login proves anything of the settings.
            Some(idle) if !matches!(task, Task::LogIn) => idle,
            _ => self.connect().await?,
        };
        match task {
            Task::LogIn => {}
            // This machine has slept.
            _ if Instant::now() >= deadline => return Err("there was no time left for it".into()),
            Task::Run(statements) => idle.session.run(statements, deadline).await?,
            Task::Revoke(users, statements) => idle.session.revoke(users, statements, deadline).await?,
            Task::SetPassword(new) => idle.session.set_password(new, deadline).await?,
        }
        idle.used = Instant::now();
        self.idle.lock().push(idle);
        Ok(())
    }

    async fn users(&self) -> Result<Vec<ExternalUser>, String> {
        let _place =
            self.places.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        let idle = self.idle.lock().pop().filter(|idle| self.is_usable(idle));
        let mut idle = match idle {
            Some(idle) => idle,
            None => self.connect().await?,
        };
        let users = idle.session.users().await?;
        idle.used = Instant::now();
        self.idle.lock().push(idle);
        Ok(users)
    }

    fn is_usable(&self, idle: &Idle) -> bool {
        let lifetime = Duration::from_secs(self.system.lifetime_s);
        let is_young = self.system.lifetime_s == 0 || idle.opened.elapsed() < lifetime;
        is_young && idle.used.elapsed() < IDLE_MAX && idle.session.is_open()
    }

    async fn connect(&self) -> Result<Idle, String> {
        let session = self.connect_in_time(&self.system, Login::Own).await.map_err(|error| error.message)?;
        Ok(Idle { session, opened: Instant::now(), used: Instant::now() })
    }

    /// Connects, unless that has just failed. Of those who wait, one at a time tries again.
    async fn connect_in_time(
        &self,
        system: &ExternalSystem,
        login: Login,
    ) -> Result<Box<dyn Session>, LoginError> {
        if let Some(down) = self.down.lock().as_mut() {
            if Instant::now() < down.try_again {
                return Err(down.message.clone().into());
            }
            down.try_again = Instant::now() + CONNECT_MAX;
        }
        let connected = open(system, login).await;
        let holds_for_all = |error: &&LoginError| login != Login::Trial || error.verdict == Verdict::Unknown;
        let down = |error: &LoginError| Down {
            message: error.message.clone(),
            try_again: Instant::now() + DOWN_PAUSE,
        };
        *self.down.lock() = connected.as_ref().err().filter(holds_for_all).map(down);
        connected
    }
}

/// Logs in, within [`CONNECT_MAX`].
async fn open(system: &ExternalSystem, login: Login) -> Result<Box<dyn Session>, LoginError> {
    /// Of a system that has one address, or whose driver finds the right host by itself.
    const ONE_HOST: &[()] = &[()];
    Ok(match system.protocol {
        Protocol::PostgreSql => Box::new(postgresql::PostgreSql::open(system, login).await?),
        Protocol::MySql => Box::new(mysql::MySql::open(system, login).await?),
        Protocol::Redis => Box::new(
            at_first(system, login, ONE_HOST, None, |_, login| {
                Box::pin(redis::Redis::open(system, login.password(system)))
            })
            .await?,
        ),
        Protocol::MongoDb => Box::new(
            at_first(system, login, ONE_HOST, None, |_, login| {
                Box::pin(mongodb::MongoDb::open(system, login))
            })
            .await?,
        ),
        Protocol::RabbitMq => Box::new(
            at_first(system, login, ONE_HOST, None, |_, login| {
                Box::pin(rabbitmq::RabbitMq::open(system, login.password(system)))
            })
            .await?,
        ),
    })
}

#[cfg(test)]
mod tests;
