//! Clients of the database engine. Each client requests, renews and revokes database users, and also logs in with
//! the password of a static role, which is rotated again and again. The clients report violations without the oracle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::Checker;
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::Shared;
use super::witness::{Connection, Witness};
use crate::database::{BRIEF_CREDS, CREDS, CROWD_CREDS, Database, Login, STATIC_ROLE};
use crate::node::name;

/// The first number of the consumers' random streams.
const FIRST_CONSUMER: u64 = 4_000_000;
/// The most users that a client keeps.
const KEPT_MAX: usize = 20;
/// The number of users whose leases end at once, enough to be revoked in bulk. They are requested
/// `CROWD_AT_ONCE` at a time, in one of `CROWD_ODDS` acts.
const CROWD: usize = 200;
const CROWD_AT_ONCE: usize = 20;
const CROWD_ODDS: usize = 60;
/// How often a password is read and tried before its refusal is a violation, and the pause between the tries.
/// The password may be replaced between the read and the login, and after a restore.
const PASSWORD_TRIES: u32 = 5;
const PASSWORD_PAUSE: Duration = Duration::from_secs(2);

pub struct Consumer {
    connection: Connection,
    database: Arc<Database>,
    /// The users that this client has received and not revoked, the oldest first.
    users: VecDeque<User>,
}

struct User {
    lease: String,
    name: String,
    password: String,
}

impl User {
    fn of(answer: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let data = &answer["data"];
        Some(Self {
            lease: text(&answer["lease_id"])?,
            name: text(&data["username"])?,
            password: text(&data["password"])?,
        })
    }
}

impl Consumer {
    pub fn new(id: u32, shared: Arc<Shared>, database: Arc<Database>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_CONSUMER + u64::from(id))?;
        Ok(Self { connection, database, users: VecDeque::new() })
    }
}

impl Witness for Consumer {
    const THINK_MAX: Duration = Duration::from_millis(400);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn forget(&mut self) {
        self.users.clear();
    }

    async fn act(&mut self) {
        if self.connection.random.index(CROWD_ODDS) == 0 {
            return self.crowd().await;
        }

        match self.connection.random.index(20) {
            _ if self.users.len() >= KEPT_MAX => self.revoke().await,
            0..=6 => self.create().await,
            7 => drop(self.ask(Method::GET, BRIEF_CREDS, None).await),
            8..=9 => self.renew().await,
            10..=13 => self.revoke().await,
            14..=16 => self.serve().await,
            17 => drop(self.ask(Method::POST, &format!("database/rotate-role/{STATIC_ROLE}"), None).await),
            18 => drop(self.ask(Method::POST, "database/rotate-root/main", None).await),
            _ => self.use_one().await,
        }
    }
}

impl Consumer {
    async fn create(&mut self) {
        let Some((node, 200, answer)) = self.ask(Method::GET, CREDS, None).await else { return };
        let Some(user) = User::of(&answer) else { return self.report(node, "an answer has no user") };
        if self.database.login(&user.name, &user.password).await == Login::Refused {
            self.report(node, &format!("the new user {} cannot log in", user.name));
        }
        self.users.push_back(user);
    }

    /// Requests many users, and revokes all their leases at once.
    async fn crowd(&mut self) {
        let node = self.connection.node();
        for _ in 0..CROWD / CROWD_AT_ONCE {
            let asked = (0..CROWD_AT_ONCE).map(|_| self.connection.ask(node, Method::GET, CROWD_CREDS, None));
            if join_all(asked).await.iter().any(Option::is_none) {
                break;
            }
        }

        let path = format!("sys/leases/revoke-prefix/{CROWD_CREDS}");
        self.ask(Method::PUT, &path, Some(json!({"sync": false}))).await;
    }

    async fn use_one(&mut self) {
        if self.users.is_empty() {
            return;
        }
        let user = &self.users[self.connection.random.index(self.users.len())];
        if self.database.login(&user.name, &user.password).await == Login::Refused {
            self.report(0, &format!("the user {} has a lease and cannot log in", user.name));
        }
    }

    async fn renew(&mut self) {
        let Some(user) = self.users.back() else { return };
        let (lease, body) = (user.lease.clone(), json!({"lease_id": user.lease, "increment": "30d"}));
        if let Some((node, 400, answer)) = self.ask(Method::PUT, "sys/leases/renew", Some(body)).await
            && answer.to_string().contains("not found")
        {
            self.report(node, &format!("the lease {lease} is gone: {}", answer["errors"]));
        }
    }

    async fn revoke(&mut self) {
        let Some(user) = self.users.pop_front() else { return };
        let body = json!({"lease_id": user.lease, "sync": true});
        let Some((node, 200..300, _)) = self.ask(Method::PUT, "sys/leases/revoke", Some(body)).await else {
            return;
        };
        if self.database.login(&user.name, &user.password).await == Login::Accepted {
            self.report(node, &format!("the user {} was revoked and can log in", user.name));
        }
    }

    /// Reads the static role's password and logs in with it, as a service does when it connects.
    async fn serve(&mut self) {
        for _ in 0..PASSWORD_TRIES {
            let path = format!("database/static-creds/{STATIC_ROLE}");
            let Some((_, 200, answer)) = self.ask(Method::GET, &path, None).await else { return };
            let text = |field: &str| answer["data"][field].as_str().unwrap_or_default();
            if self.database.login(text("username"), text("password")).await != Login::Refused {
                return;
            }
            tokio::time::sleep(PASSWORD_PAUSE).await;
        }
        self.report(0, "the password of the static role does not hold");
    }

    /// Reports a violation.
    fn report(&self, node: usize, finding: &str) {
        let checker = Checker::ExternalUsers.name();
        self.connection.shared.accuse(format!("{checker}: {finding} (asked at {})", name(node)));
    }

    /// Sends a request to any node. Returns the node, the status and the body, or `None` if the outcome is
    /// unknown.
    async fn ask(&mut self, method: Method, path: &str, body: Option<Value>) -> Option<(usize, u16, Value)> {
        let node = self.connection.node();
        let (status, body) = self.connection.ask(node, method, path, body).await?;
        Some((node, status, body))
    }
}
