//! A simulated database that delays changes, loses them, or loses their answers, and the requests that configure the
//! engine for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_drivers::{ChangeError, ExternalExecutor};
use conclave_kernel::external_change::{ExternalChange, ExternalUser};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::random::Dice;

/// How long a user's lease lasts, in seconds.
pub const TTL_S: u64 = 5;
/// The ranges of the database's delay in milliseconds: normally, and when it hangs.
const DELAY_MS: (u64, u64) = (1, 30);
const HANGS_MS: (u64, u64) = (1_000, 30_000);
/// A creation whose connection is lost takes this many times as long as other changes.
const LATE_FACTOR: u32 = 100;
const LOST: &str = "the connection was lost";
/// Names and rotation periods in seconds of the static roles: one with a single user, and one with two users
/// that take turns.
const ONE_USER: (&str, u64) = ("one", 7);
pub const TWO_USERS: (&str, u64) = ("two", 20);

/// The database that all nodes share. It does not fail when they do.
pub struct SimDatabase {
    state: Mutex<State>,
}

struct State {
    users: BTreeSet<String>,
    created: u64,
    /// The passwords of the static roles' users, which exist from the beginning.
    passwords: BTreeMap<String, String>,
    /// The simulation's time. An [`Instant`] belongs to one start of one node, and means nothing after it.
    now: Duration,
    /// Statements that are carried out after their connection was lost, and when.
    late: Vec<(Duration, String)>,
    dice: Dice,
    /// Once this is set, no change fails or hangs any more.
    is_calm: bool,
}

/// What happens to one change.
struct Fate {
    before: Duration,
    after: Duration,
    is_made: bool,
    is_answered: bool,
}

impl SimDatabase {
    pub fn new(dice: Dice) -> Arc<Self> {
        let state = State {
            users: BTreeSet::new(),
            created: 0,
            passwords: BTreeMap::new(),
            now: Duration::ZERO,
            late: Vec::new(),
            dice,
            is_calm: false,
        };
        Arc::new(Self { state: Mutex::new(state) })
    }

    pub fn calm_down(&self) {
        self.state.lock().is_calm = true;
    }

    /// Returns how many users exist or are about to be created, and how many were ever created.
    pub fn count(&self) -> (usize, u64) {
        let state = self.state.lock();
        (state.users.len() + state.late.len(), state.created)
    }

    pub fn has(&self, user: &str) -> bool {
        self.state.lock().users.contains(user)
    }

    fn lets_in(&self, username: &str, password: &str) -> bool {
        self.state.lock().passwords.get(username).is_some_and(|known| known == password)
    }

    /// Returns whether the username and password in a response of `static-creds` are valid. See
    /// [`one_users_password`].
    pub fn lets_in_with(&self, body: &Value) -> bool {
        let text = |field: &str| body["data"][field].as_str().unwrap_or_default();
        self.lets_in(text("username"), text("password"))
    }

    fn fate(&self) -> Fate {
        let state = &mut *self.state.lock();
        let mut delay = || {
            let hangs = !state.is_calm && state.dice.chance(20);
            let (least, most) = if hangs { HANGS_MS } else { DELAY_MS };
            Duration::from_millis(state.dice.range(least, most))
        };
        let (before, after) = (delay(), delay());
        let mut happens = |in_thousand| state.is_calm || !state.dice.chance(in_thousand);
        Fate { before, after, is_made: happens(50), is_answered: happens(50) }
    }

    /// Moves the time on, and carries out the late statements that are due.
    pub fn step(&self, now_us: u64) {
        let now = Duration::from_micros(now_us);
        self.state.lock().now = now;
        let due: Vec<_> = self.state.lock().late.extract_if(.., |(at, _)| *at <= now).collect();
        due.iter().for_each(|(_, statement)| self.run(statement));
    }

    /// Executes a statement. Knows only the forms of statements that [`setup`] configures, and ignores
    /// others.
    fn run(&self, statement: &str) {
        let state = &mut *self.state.lock();
        if let Some(user) = statement.strip_prefix("CREATE ") {
            state.users.insert(user.to_owned());
            state.created += 1;
        } else if let Some(user) = statement.strip_prefix("DROP ") {
            state.users.remove(user);
        } else if let Some((user, password)) =
            statement.strip_prefix("PASSWORD ").and_then(|rest| rest.split_once(' '))
        {
            state.passwords.insert(user.to_owned(), password.to_owned());
        }
    }
}

impl ExternalExecutor for SimDatabase {
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let fate = self.fate();
            tokio::time::sleep(fate.before).await;
            if Instant::now() >= deadline {
                return Err("too late".into());
            }

            let system = &change.system;
            if change.statements.is_empty() && !self.lets_in(&system.username, &system.password) {
                return Err("a wrong password".into());
            }

            let creates = change.statements.iter().all(|statement| statement.starts_with("CREATE "));
            if fate.is_made && !fate.is_answered && creates {
                // The connection is lost at once, and the database works on.
                let state = &mut *self.state.lock();
                let at = state.now + (deadline - Instant::now()).min(LATE_FACTOR * fate.after);
                state.late.extend(change.statements.iter().map(|statement| (at, statement.to_string())));
                return Err(ChangeError::new(LOST, true));
            }

            if fate.is_made {
                change.statements.iter().for_each(|statement| self.run(statement));
            }
            tokio::time::sleep(fate.after).await;
            if fate.is_made && fate.is_answered { Ok(()) } else { Err(ChangeError::new(LOST, true)) }
        })
    }

    fn users<'a>(
        &'a self,
        _question: &'a ExternalChange,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>> {
        let user = |name: &String| ExternalUser { name: name.clone(), place: String::new() };
        let users = self.state.lock().users.iter().map(user).collect();
        Box::pin(async move { Ok(users) })
    }

    fn release(&self, _all: bool) {}
}

/// The requests that configure the engine: method, path and body.
pub fn setup() -> Vec<(Method, &'static str, Value)> {
    let database = json!({
        "plugin_name": "postgresql-database-plugin",
        "connection_url": "postgresql://{{username}}:{{password}}@simulated/d",
        "username": "root",
        "password": "p",
        "allowed_roles": "*",
        "verify_connection": false,
    });
    let role = json!({
        "db_name": "main",
        "creation_statements": "CREATE {{name}}",
        "revocation_statements": "DROP {{name}}",
        "default_ttl": TTL_S,
    });
    let rotated = |(name, period_s): (&str, u64), other: &str| {
        json!({
            "db_name": "main",
            "username": name,
            "alternate_username": other,
            "rotation_period": period_s,
            "rotation_statements": "PASSWORD {{name}} {{password}}",
        })
    };

    vec![
        (Method::POST, "sys/mounts/db", json!({ "type": "database" })),
        (Method::POST, "db/config/main", database),
        (Method::POST, "db/roles/app", role),
        (Method::POST, "db/static-roles/one", rotated(ONE_USER, "")),
        (Method::POST, "db/static-roles/two", rotated(TWO_USERS, "other")),
    ]
}

/// Returns the request for the password of the static user without an alternate. That password may be wrong
/// for a moment after a leader was lost.
pub fn one_users_password() -> (Method, &'static str) {
    (Method::GET, "db/static-creds/one")
}

#[cfg(test)]
mod tests {
    use conclave_kernel::external_change::{ExternalSystem, Protocol, TlsSettings};

    use super::*;

    fn creation(user: &str) -> ExternalChange {
        let system = ExternalSystem {
            id: "main".to_owned(),
            revision: 1,
            protocol: Protocol::PostgreSql,
            url: String::new().into(),
            username: "root".to_owned(),
            password: String::new().into(),
            next_password: String::new().into(),
            tls: TlsSettings::default(),
            connections_max: 1,
            lifetime_s: 0,
        };
        let statements = vec![format!("CREATE {user}").into()];
        ExternalChange { statements, ..ExternalChange::login(Arc::new(system)) }
    }

    #[tokio::test(start_paused = true)]
    async fn late_creations_are_made_by_their_deadline_in_the_simulations_time() {
        const SENT_US: u64 = 40_000_000;
        const LIMIT_US: u64 = 1_000_000;
        let database = SimDatabase::new(Dice::new(1));
        database.step(SENT_US);
        // Only the node's clock advances meanwhile, so the two clocks disagree.
        for user in 0..200 {
            let deadline = Instant::now() + Duration::from_micros(LIMIT_US);
            drop(database.change(&creation(&format!("u{user}")), deadline).await);
        }
        database.step(SENT_US);
        let (expected, created) = database.count();
        assert!(created < expected as u64, "no creation is late");
        database.step(SENT_US + LIMIT_US);
        assert_eq!(database.count(), (expected, expected as u64));
    }
}
