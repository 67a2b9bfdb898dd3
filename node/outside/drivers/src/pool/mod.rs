//! The real [`ExternalExecutor`]: makes changes on pooled sessions.
//!
//! Each system has a pool of its own, so that one that hangs delays no change in another.

mod batch;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::external_change::{
    ExternalChange, ExternalSystem, ExternalUser, NewPassword, Protocol, RevokedUser,
};
use conclave_runtime::blocking::{run_blocking, spare_processors};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use zeroize::Zeroizing;

use self::batch::Batcher;
use crate::executor::{Answers, CHANGE_MAX, ChangeError, ExternalExecutor};
use crate::login::{CONNECT_MAX, Login, LoginError, Verdict, log_in_at_first_host};
use crate::session::Session;
use crate::{aws, kubernetes, mongodb, mysql, postgresql, rabbitmq, redis};

/// How long an unused connection stays open.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a connection is reused unless its settings say otherwise. An address may lead to another server by then, and
/// not every server can tell that it was replaced.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(60);
/// The pause before an unreachable system is tried again. Until then changes fail at once, because changes
/// that wait for a system that hangs would hold up the others.
const DOWN_PAUSE: Duration = Duration::from_secs(1);

/// What a session is asked to do.
#[derive(Clone, Copy)]
enum Task<'a> {
    LogIn,
    Run(&'a [Zeroizing<String>]),
    RunHashed { hashed: &'a [Zeroizing<String>], plain: &'a [Zeroizing<String>] },
    Call(&'a [Zeroizing<String>], &'a Answers),
    Revoke(&'a [RevokedUser], &'a [Zeroizing<String>]),
    SetPassword(&'a NewPassword),
}

impl<'a> Task<'a> {
    fn from_change(change: &'a ExternalChange) -> Self {
        match &change.sets_password {
            Some(new) => Self::SetPassword(new),
            None if !change.revokes.is_empty() => Self::Revoke(&change.revokes, &change.statements),
            None if change.statements.is_empty() => Self::LogIn,
            None if change.hashed_statements.is_empty() => Self::Run(&change.statements),
            None => Self::RunHashed { hashed: &change.hashed_statements, plain: &change.statements },
        }
    }
}

pub struct PooledExecutor {
    /// The pools, by the IDs of their systems.
    pools: Mutex<BTreeMap<String, Arc<Pool>>>,
    /// Limits how many passwords are hashed at once.
    hashing: Semaphore,
    /// The directory of the pod's service account, if this node runs in a pod.
    pod_dir: PathBuf,
}

struct Pool {
    system: Arc<ExternalSystem>,
    permits: Semaphore,
    idle: Mutex<Vec<Idle>>,
    down: Mutex<Option<Down>>,
    batcher: Batcher,
    pod_dir: PathBuf,
}

/// The state of a system that could not be reached at the last attempt.
struct Down {
    message: String,
    try_again: Instant,
}

/// A session that is kept for the next change.
struct Idle {
    session: Box<dyn Session>,
    opened: Instant,
    used: Instant,
}

impl Default for PooledExecutor {
    fn default() -> Self {
        Self::new(PathBuf::new())
    }
}

impl ExternalExecutor for PooledExecutor {
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(self.make(change, None, deadline))
    }

    fn call<'a>(
        &'a self,
        change: &'a ExternalChange,
        answers: &'a Answers,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(self.make(change, Some(answers), deadline))
    }

    fn users<'a>(
        &'a self,
        question: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>> {
        Box::pin(async move {
            let pool = self.pool_for(question);
            let listed =
                tokio::time::timeout_at(deadline.min(Instant::now() + CHANGE_MAX), pool.users()).await;
            let listed = listed.unwrap_or_else(|_| Err("it did not answer in time".to_owned()));
            listed.map_err(|message| question.without_secrets(&message))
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
            // A pool that a change still uses must stay. Otherwise a second pool would be created, and the two
            // together could exceed the limit of connections.
            !idle.is_empty() || Arc::strong_count(pool) > 1
        });
    }
}

impl PooledExecutor {
    pub fn new(pod_dir: PathBuf) -> Self {
        Self { pools: Mutex::default(), hashing: Semaphore::new(spare_processors()), pod_dir }
    }

    async fn make(
        &self,
        change: &ExternalChange,
        answers: Option<&Answers>,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let deadline = deadline.min(Instant::now() + CHANGE_MAX);
        let change = &*self.hash_password(change).await;
        let pool = self.pool_for(change);

        hit(Point::ExternalChange);
        let making = async {
            match answers {
                Some(answers) => pool.run(Task::Call(&change.statements, answers), deadline).await,
                None => pool.change(change, deadline).await,
            }
        };
        let made = tokio::time::timeout_at(deadline, making).await;
        hit(Point::ExternalChanged);

        let made = made.unwrap_or_else(|_| Err(ChangeError::new("it did not answer in time", true)));
        made.map_err(|error| ChangeError { message: change.without_secrets(&error.message), ..error })
    }

    /// Returns the change with its password hashed, if the system is to be sent a hash.
    async fn hash_password<'a>(&self, change: &'a ExternalChange) -> Cow<'a, ExternalChange> {
        if change.unhashed.is_none() {
            return Cow::Borrowed(change);
        }
        let _turn = self.hashing.acquire().await;
        Cow::Owned(run_blocking(|| change.clone().hashed()))
    }

    /// Returns the pool for a system's current settings. A pool with earlier settings is closed once nobody
    /// uses it. A login that only tests a password needs no pooled session, so it uses the system's pool
    /// whatever its settings are.
    fn pool_for(&self, change: &ExternalChange) -> Arc<Pool> {
        let system = &change.system;
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(&system.id).filter(|pool| change.is_trial || pool.system == *system) {
            return Arc::clone(pool);
        }

        let pool = Arc::new(Pool {
            system: Arc::clone(system),
            permits: Semaphore::new(system.connections_max.max(1)),
            idle: Mutex::default(),
            down: Mutex::default(),
            batcher: Batcher::default(),
            pod_dir: self.pod_dir.clone(),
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
            self.change_in_batch(change, deadline).await
        } else {
            self.run(Task::from_change(change), deadline).await
        }
    }

    /// Tests a user's password. The connection is closed at once, because it counts against the user's
    /// connection limit.
    async fn try_login(&self, system: &ExternalSystem) -> Result<(), ChangeError> {
        let _permit =
            self.permits.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        match self.connect_in_time(system, Login::Trial).await {
            Ok(_) | Err(LoginError { verdict: Verdict::Accepted, .. }) => Ok(()),
            Err(error) => {
                // The password may have been set through a session with a server that was replaced.
                if error.verdict == Verdict::Refused {
                    self.idle.lock().clear();
                }
                Err(login_failure(error))
            }
        }
    }

    async fn run(&self, task: Task<'_>, deadline: Instant) -> Result<(), ChangeError> {
        let _permit =
            self.permits.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        let mut idle = self.session_for(task).await.map_err(login_failure)?;

        match task {
            Task::LogIn => {}
            // The deadline can have passed unnoticed if this machine was suspended.
            _ if Instant::now() >= deadline => {
                return Err("the deadline passed before the operation could begin".into());
            }
            Task::Run(statements) => idle.session.run(statements, deadline).await?,
            Task::RunHashed { hashed, plain } => idle.session.run_hashed(hashed, plain, deadline).await?,
            Task::Call(statements, answers) => {
                for statement in statements {
                    let answer = idle.session.call(statement, deadline).await?;
                    answers.lock().push(answer);
                }
            }
            Task::Revoke(users, statements) => idle.session.revoke(users, statements, deadline).await?,
            Task::SetPassword(new) => idle.session.set_password(new, deadline).await?,
        }

        idle.used = Instant::now();
        self.idle.lock().push(idle);
        Ok(())
    }

    async fn users(&self) -> Result<Vec<ExternalUser>, String> {
        let _permit =
            self.permits.acquire().await.map_err(|_| "its connections are being closed".to_owned())?;
        let mut idle = match self.take_idle().await {
            Some(idle) => idle,
            None => self.connect().await.map_err(|error| error.message)?,
        };

        let users = idle.session.users().await?;
        idle.used = Instant::now();
        self.idle.lock().push(idle);
        Ok(users)
    }

    async fn session_for(&self, task: Task<'_>) -> Result<Idle, LoginError> {
        let may_be_replaced =
            matches!(self.system.protocol, Protocol::PostgreSql | Protocol::MySql | Protocol::Redis);
        match (self.take_idle().await, task) {
            // A server that was replaced may not know it, and would confirm what its successor never learns. But users who
            // hold all its connections must not keep themselves from being revoked.
            (Some(idle), Task::Revoke(..) | Task::SetPassword(_)) if may_be_replaced => {
                match self.connect().await {
                    Err(error) if error.is_full => Ok(idle),
                    connected => connected,
                }
            }
            // Only a new login proves that the settings work.
            (Some(idle), task) if !matches!(task, Task::LogIn) => Ok(idle),
            (replaced, _) => {
                drop(replaced);
                self.connect().await
            }
        }
    }

    /// Returns the session that was used last, unless it must be replaced.
    async fn take_idle(&self) -> Option<Idle> {
        let mut idle = self.idle.lock().pop().filter(|idle| self.is_usable(idle))?;
        idle.session.is_at_primary().await.then_some(idle)
    }

    fn is_usable(&self, idle: &Idle) -> bool {
        let lifetime = match self.system.lifetime_s {
            0 => LIFETIME_DEFAULT,
            seconds => Duration::from_secs(seconds),
        };
        idle.opened.elapsed() < lifetime && idle.used.elapsed() < IDLE_MAX && idle.session.is_open()
    }

    async fn connect(&self) -> Result<Idle, LoginError> {
        let session = self.connect_in_time(&self.system, Login::Own).await?;
        Ok(Idle { session, opened: Instant::now(), used: Instant::now() })
    }

    /// Connects, unless a connection has just failed. After the pause, one caller at a time tries again.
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

        let connected = open(system, login, &self.pod_dir).await;

        // If the system has accepted or refused a password that is only tested, it is reachable, and is not
        // marked as down. Nor is a full one, whose open sessions still work.
        *self.down.lock() = match &connected {
            Err(error) if error.is_full => None,
            Err(error) if login != Login::Trial || error.verdict == Verdict::Unknown => {
                Some(Down { message: error.message.clone(), try_again: Instant::now() + DOWN_PAUSE })
            }
            _ => None,
        };
        connected
    }
}

fn login_failure(error: LoginError) -> ChangeError {
    ChangeError { is_login_refused: error.verdict == Verdict::Refused, ..error.message.into() }
}

/// Logs in, within [`CONNECT_MAX`].
async fn open(system: &ExternalSystem, login: Login, pod_dir: &Path) -> Result<Box<dyn Session>, LoginError> {
    /// For a system that has one address, or whose driver finds the right host by itself.
    const ONE_HOST: &[()] = &[()];

    Ok(match system.protocol {
        Protocol::PostgreSql => Box::new(postgresql::PostgreSql::open(system, login).await?),
        Protocol::MySql => Box::new(mysql::MySql::open(system, login).await?),
        Protocol::Redis => Box::new(
            log_in_at_first_host(system, login, ONE_HOST, None, |_, login| {
                Box::pin(redis::Redis::open(system, login.password(system)))
            })
            .await?,
        ),
        Protocol::MongoDb => Box::new(
            log_in_at_first_host(system, login, ONE_HOST, None, |_, login| {
                Box::pin(mongodb::MongoDb::open(system, login))
            })
            .await?,
        ),
        Protocol::RabbitMq => Box::new(
            log_in_at_first_host(system, login, ONE_HOST, None, |_, login| {
                Box::pin(rabbitmq::RabbitMq::open(system, login.password(system)))
            })
            .await?,
        ),
        Protocol::Aws => Box::new(
            log_in_at_first_host(system, login, ONE_HOST, None, |_, _| Box::pin(aws::Aws::open(system)))
                .await?,
        ),
        Protocol::Kubernetes => Box::new(
            log_in_at_first_host(system, login, ONE_HOST, None, |_, _| {
                Box::pin(kubernetes::Kubernetes::open(system, pod_dir))
            })
            .await?,
        ),
    })
}

#[cfg(test)]
pub(crate) mod tests;
