//! Clients that make credentials, withdraw them and try them, at all nodes and also during restores. Each judges the answers
//! itself: a credential never works after its withdrawal was acknowledged, and works until then.
//!
//! Most withdrawals happen during a restore. They are revocations of tokens, secret IDs and access keys, new
//! passwords, and offboardings.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_faults::Checker;
use reqwest::Method;
use serde_json::{Value, json};

use super::witness::{Connection, Witness};
use super::{AwsKey, Shared};
use crate::cluster::Api;
use crate::node::name;

/// The first number of the custodians' random streams. No other client uses these numbers.
const FIRST_CUSTODIAN: u64 = 11_000_000;
/// The most valid credentials that a client keeps. It is large enough that some of a backup's credentials are
/// left to withdraw while the backup is restored.
const VALID_MAX: usize = 24;
const WITHDRAWN_MAX: usize = 60;
/// The chance in percent that a client tries or withdraws a credential while no backup waits for its restore.
/// It is low because passwords take much processor time.
const CALM_PERCENT: u64 = 10;
const PEOPLE: &str = "auth/custody-people";
const SERVICES: &str = "auth/custody-services";
/// The name and the ID of the one role.
const ROLE: &str = "service";

pub struct Custodian {
    connection: Connection,
    /// The valid credentials, the oldest first.
    valid: VecDeque<Credential>,
    withdrawn: VecDeque<Credential>,
    /// How many withdrawn credentials have not been tried since the last restore. They are the oldest, because the
    /// newest are tried first.
    untried: usize,
}

struct Credential {
    secret: Secret,
    /// Whether the credential was made between a backup and the end of its restore, which may take it away.
    may_be_lost: bool,
    /// The era in which the credential was made, or withdrawn.
    era: u64,
}

enum Secret {
    Token(String),
    AppRoleId(String),
    AccessKey(AwsKey),
    /// A user's password, which is withdrawn by setting a new one.
    Password {
        user: String,
        password: u64,
    },
    /// A user's password and token, which are both withdrawn by offboarding the user.
    Person {
        user: String,
        password: u64,
        token: String,
    },
}

pub async fn enable_logins(api: &Api) -> anyhow::Result<()> {
    for (path, body) in [
        (format!("sys/{PEOPLE}"), json!({"type": "userpass"})),
        // The lockout is off, because the clients try old passwords again and again.
        (format!("sys/{PEOPLE}/tune"), json!({"user_lockout_config": {"lockout_disable": true}})),
        (format!("sys/{SERVICES}"), json!({"type": "approle"})),
        (format!("{SERVICES}/role/{ROLE}"), json!({"role_id": ROLE, "token_ttl": "10s"})),
    ] {
        api.call(Method::POST, &path, Some(&body)).await?;
    }
    Ok(())
}

fn with_password(number: u64) -> Value {
    json!({ "password": format!("password-{number}") })
}

impl Credential {
    /// Returns the violation in this outcome of using the credential, if any.
    fn judge(&self, is_withdrawn: bool, works: bool) -> Option<String> {
        let noun = match self.secret {
            Secret::Token(_) => "a token",
            Secret::AppRoleId(_) => "a secret ID",
            Secret::AccessKey(_) => "an access key",
            Secret::Password { .. } => "a password",
            Secret::Person { .. } => "a person's access",
        };
        let (checker, finding) = match (is_withdrawn, works) {
            (true, true) => (Checker::NeverRevived, "works after it was withdrawn"),
            (false, false) if !self.may_be_lost => (Checker::NeverLost, "is refused, and was not withdrawn"),
            _ => return None,
        };
        Some(format!("{}: {noun} {finding}", checker.name()))
    }
}

impl Custodian {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_CUSTODIAN + u64::from(id))?;
        Ok(Self { connection, valid: VecDeque::new(), withdrawn: VecDeque::new(), untried: 0 })
    }

    /// Sends a request to any node, and returns the body, or `None` unless it has certainly succeeded.
    async fn done(&mut self, method: Method, path: &str, body: Option<Value>) -> Option<Value> {
        let node = self.connection.node();
        let (status, answer) = self.connection.ask(node, method, path, body).await?;
        matches!(status, 200 | 204).then_some(answer)
    }

    async fn post(&mut self, path: &str, body: Value) -> Option<Value> {
        self.done(Method::POST, path, Some(body)).await
    }

    async fn new_token(&mut self, path: &str, body: Value) -> Option<String> {
        Some(self.post(path, body).await?["auth"]["client_token"].as_str()?.to_owned())
    }

    async fn new_user(&mut self) -> Option<(String, u64)> {
        let number = self.connection.shared.fresh_value();
        let user = format!("person-{number}");
        self.post(&format!("{PEOPLE}/users/{user}"), with_password(number)).await?;
        Some((user, number))
    }

    /// Creates a credential of a random kind, and keeps it if the cluster has acknowledged it.
    async fn make(&mut self) -> Option<()> {
        let backups = self.connection.shared.rewinds.before();
        let secret = match self.connection.random.index(8) {
            0 => Secret::Token(self.new_token("auth/token/create", json!({"policies": ["root"]})).await?),
            1 => Secret::Token(self.new_token("auth/token/create", json!({"policies": ["default"]})).await?),
            2..=3 => {
                let made = self.post(&format!("{SERVICES}/role/{ROLE}/secret-id"), json!({})).await?;
                Secret::AppRoleId(made["data"]["secret_id"].as_str()?.to_owned())
            }
            4..=5 => {
                let made = self.post("sys/access-keys", json!({"policies": ["root"]})).await?;
                Secret::AccessKey(AwsKey::from_answer(&made)?)
            }
            6 => {
                let (user, password) = self.new_user().await?;
                Secret::Password { user, password }
            }
            _ => {
                let (user, password) = self.new_user().await?;
                let token =
                    self.new_token(&format!("{PEOPLE}/login/{user}"), with_password(password)).await?;
                Secret::Person { user, password, token }
            }
        };

        let may_be_lost = self.connection.shared.rewinds.overlap(backups);
        self.valid.push_back(Credential { secret, may_be_lost, era: self.connection.era });
        Some(())
    }

    /// Withdraws the oldest valid credential. The credential is forgotten if the outcome is unknown.
    async fn withdraw(&mut self) -> Option<()> {
        let Credential { secret, may_be_lost, .. } = self.valid.pop_front()?;
        let era = self.connection.era;
        match &secret {
            Secret::Token(token) => self.post("auth/token/revoke", json!({ "token": token })).await?,
            Secret::AppRoleId(id) => {
                self.post(&format!("{SERVICES}/role/{ROLE}/secret-id/destroy"), json!({ "secret_id": id }))
                    .await?
            }
            Secret::AccessKey(key) => {
                self.done(Method::DELETE, &format!("sys/access-keys/{}", key.id), None).await?
            }
            Secret::Person { user, .. } => self.post(&format!("identity/offboard/{user}"), json!({})).await?,
            Secret::Password { user, .. } => {
                let password = self.connection.shared.fresh_value();
                let answer =
                    self.post(&format!("{PEOPLE}/users/{user}/password"), with_password(password)).await?;
                // The new password is not always kept, or in the end all credentials would be passwords.
                if self.connection.random.chance(50) {
                    let secret = Secret::Password { user: user.clone(), password };
                    self.valid.push_back(Credential { secret, may_be_lost, era });
                }
                answer
            }
        };

        self.withdrawn.push_back(Credential { secret, may_be_lost, era });
        if self.withdrawn.len() > WITHDRAWN_MAX {
            self.withdrawn.pop_front();
        }
        Some(())
    }

    /// Uses the credential at `node`, and returns whether it works, or `None` if the answer does not tell.
    async fn works(&self, node: usize, secret: &Secret, by_token: bool) -> Option<bool> {
        let http = &self.connection.http;
        let url = &self.connection.shared.urls[node];
        let login = |path: String, body: Value| http.post(format!("{url}/v1/{path}")).body(body.to_string());
        let lookup =
            |token: &str| http.get(format!("{url}/v1/auth/token/lookup-self")).header("X-Vault-Token", token);

        let request = match secret {
            Secret::Token(token) => lookup(token),
            Secret::Person { token, .. } if by_token => lookup(token),
            Secret::Password { user, password } | Secret::Person { user, password, .. } => {
                login(format!("{PEOPLE}/login/{user}"), with_password(*password))
            }
            Secret::AppRoleId(id) => {
                login(format!("{SERVICES}/login"), json!({"role_id": ROLE, "secret_id": id}))
            }
            Secret::AccessKey(key) => key.signed(http, url, "GetRandomPassword", &json!({}))?,
        };

        let (status, answer) = self.connection.send(request).await?;
        // A node whose clock is wrong refuses a good signature with another error type.
        match (status, answer["__type"].as_str()) {
            (200, _) => Some(true),
            (400 | 403, None | Some("UnrecognizedClientException")) => Some(false),
            _ => None,
        }
    }

    /// Tries a withdrawn or a valid credential, and judges the outcome. An `age` of 0 selects the newest.
    async fn try_one(&mut self, is_withdrawn: bool, age: usize) -> Option<()> {
        let node = self.connection.node();
        let by_token = self.connection.random.chance(50);
        let all = if is_withdrawn { &self.withdrawn } else { &self.valid };
        let credential = all.iter().rev().cycle().nth(age)?;
        let works = self.works(node, &credential.secret, by_token).await?;

        let shared = &self.connection.shared;
        if let Some(finding) = credential.judge(is_withdrawn, works) {
            shared.accuse_unless_lost(format!("{finding}, at {}", name(node)));
        } else if is_withdrawn && credential.era != self.connection.era && !shared.is_restoring() {
            shared.still_withdrawn.fetch_add(1, Ordering::Relaxed);
        }
        Some(())
    }
}

impl Witness for Custodian {
    const THINK_MAX: Duration = Duration::from_millis(150);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn forget(&mut self) {
        if self.connection.notice_loss() {
            self.valid.clear();
            self.withdrawn.clear();
        }
        self.untried = if self.connection.shared.is_restoring() { 0 } else { self.withdrawn.len() };
    }

    async fn act(&mut self) {
        if self.untried > 0 {
            // The newest are tried first, because the next restore may come soon.
            self.try_one(true, self.withdrawn.len() - self.untried).await;
            self.untried -= 1;
            if self.valid.len() < VALID_MAX {
                self.make().await;
            }
            return;
        }

        if !self.connection.shared.rewinds.is_open() && !self.connection.random.chance(CALM_PERCENT) {
            if self.valid.len() < VALID_MAX {
                self.make().await;
            }
            return;
        }

        let age = self.connection.random.index(WITHDRAWN_MAX);
        match self.connection.random.index(10) {
            0..=5 if self.connection.shared.is_restoring() => self.withdraw().await,
            0..=1 => self.withdraw().await,
            2..=6 if self.valid.len() < VALID_MAX => self.make().await,
            2..=7 => self.try_one(false, age).await,
            8 => self.try_one(true, 0).await,
            _ => self.try_one(true, age).await,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_excuses_the_loss_of_a_newer_credential_and_no_revival() {
        for (may_be_lost, is_withdrawn, works, checker) in [
            (false, false, true, None),
            (false, false, false, Some("never-lost")),
            (true, false, false, None),
            (false, true, false, None),
            (false, true, true, Some("never-revived")),
            (true, true, true, Some("never-revived")),
        ] {
            let credential = Credential { secret: Secret::Token(String::new()), may_be_lost, era: 0 };
            let finding = credential.judge(is_withdrawn, works);
            assert_eq!(finding.as_deref().and_then(|text| text.split(':').next()), checker);
        }
    }
}
