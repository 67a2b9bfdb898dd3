//! Changes in other systems, such as a new user of a database: recorded before they are made, or gone (I8).
//!
//! ```text
//! decide -> PlanOutcome::Blocked -> the intent is committed -> the leader makes the change -> decide again, with its result
//! ```
//!
//! If the leader is lost on the way, the intent falls due (`due.rs`), and the next leader undoes whatever was made.

pub mod connection_url;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::scram::ScramPassword;

/// How long one change may take, in milliseconds. Drivers ensure that no part of it takes effect later.
pub const CHANGE_MS_MAX: u64 = 20_000;
/// Milliseconds after which an uncompleted intent falls due.
pub const INTENT_MS: u64 = 3 * CHANGE_MS_MAX;

/// Another system, and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalSystem {
    /// Names the pool of its connections, together with `revision`: other settings need other connections.
    pub id: String,
    pub revision: u64,
    pub protocol: Protocol,
    /// Where it is, with the credentials filled in.
    pub url: Zeroizing<String>,
    pub username: String,
    pub password: Zeroizing<String>,
    /// Tried if the password is rejected, since a rotation may have replaced it with this one. Empty: there
    /// is none.
    pub next_password: Zeroizing<String>,
    pub tls: TlsSettings,
    /// Connections at a time.
    pub connections_max: usize,
    /// A connection that is older is closed after use; 0: never for its age.
    pub lifetime_s: u64,
}

/// The wire protocol of an external system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Protocol {
    PostgreSql,
    MySql,
    Redis,
    MongoDb,
    /// The HTTP API of its management plugin.
    RabbitMq,
    /// The query APIs of IAM and STS.
    Aws,
    /// The API server of a Kubernetes cluster.
    Kubernetes,
}

/// How the system's certificate is checked, and which certificate is shown to it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// For systems whose URL does not say.
    pub is_on: bool,
    /// The authorities to trust, as PEM; empty: those of the node's system.
    pub authorities: String,
    /// A certificate with its key, as PEM; empty: none.
    pub certificate: Zeroizing<String>,
    /// The name in the system's certificate; empty: the one that is connected to.
    pub server_name: String,
    pub skips_verification: bool,
}

/// A change in another system.
#[derive(Clone)]
pub struct ExternalChange {
    pub system: Arc<ExternalSystem>,
    /// All of them take effect, or none where the system has transactions. An empty change only tests the login.
    pub statements: Vec<Zeroizing<String>>,
    /// Users whose access is ended before the statements run, even if the statements then fail. Without statements, they are dropped.
    /// The change is made once the system shows that they are gone, or cannot log in.
    pub revokes: Vec<RevokedUser>,
    /// In the place of statements, where the user must be looked for first.
    pub sets_password: Option<NewPassword>,
    /// The login is that of another user than the cluster's: with the system's `username` and `password` whatever its URL says, and
    /// only as far as it takes to know that the password is right.
    pub is_trial: bool,
    /// For the decision that follows, such as a new password. It is kept nowhere else.
    pub memo: Zeroizing<Vec<u8>>,
    /// Texts that no error message may contain.
    pub secrets: Vec<Zeroizing<String>>,
    /// A password for which the statements contain only a prefix of the hash: see [`ExternalChange::hashed`].
    pub unhashed: Option<ScramPassword>,
    /// It may share a transaction with other changes that set this flag: they must be independent and idempotent.
    pub shares_transactions: bool,
    /// Nothing is changed: the system is asked for its users.
    pub lists_users: bool,
}

/// A user whose lease has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RevokedUser {
    pub name: String,
    /// Where to look for them ([`ExternalUser::place`]) in a system that does not list its users.
    pub places: Vec<String>,
    /// They were made at none but these.
    pub are_places_certain: bool,
}

/// A password for a user who exists.
#[derive(Clone)]
pub struct NewPassword {
    pub username: String,
    pub password: Zeroizing<String>,
}

/// A user that a system has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalUser {
    pub name: String,
    /// Where they are, if the system has users of one name in several places: a host, or a database. Else empty.
    pub place: String,
}

/// The most users that are listed from one system.
pub const USERS_MAX: usize = 50_000;

/// The result of a change; an error message if it failed, or if it is not known whether it was made.
pub struct ChangeResult {
    pub memo: Zeroizing<Vec<u8>>,
    pub result: Result<(), String>,
    /// The system has not answered: it may still be making the change.
    pub is_unanswered: bool,
    /// The system has judged the change itself, and would refuse it again.
    pub is_refused: bool,
    /// The system rejected the login.
    pub is_login_refused: bool,
    /// What a system that makes secrets itself has answered: one text for each statement that was carried out, also if a later one failed.
    pub answers: Vec<Zeroizing<String>>,
}

impl ChangeResult {
    /// The system's answer to a change.
    pub fn of(change: &ExternalChange, result: Result<(), String>) -> Self {
        Self::with_memo(change.memo.clone(), result)
    }

    fn with_memo(memo: Zeroizing<Vec<u8>>, result: Result<(), String>) -> Self {
        Self {
            memo,
            result,
            is_unanswered: false,
            is_refused: false,
            is_login_refused: false,
            answers: Vec::new(),
        }
    }

    /// The result of listing users: the memo holds them as a JSON array.
    pub fn of_users(users: Result<Vec<ExternalUser>, String>) -> Self {
        let listed = users.and_then(|users| match users.len() {
            0..=USERS_MAX => Ok(serde_json::to_vec(&users).expect("texts always become JSON")),
            _ => Err(format!("it has more than {USERS_MAX} users, too many to compare")),
        });
        let (memo, result) = listed.map_or_else(|message| (Vec::new(), Err(message)), |memo| (memo, Ok(())));
        Self::with_memo(Zeroizing::new(memo), result)
    }
}

impl ExternalChange {
    /// Changes nothing: it only proves that one can log in.
    pub fn login(system: Arc<ExternalSystem>) -> Self {
        Self {
            system,
            statements: Vec::new(),
            revokes: Vec::new(),
            sets_password: None,
            is_trial: false,
            memo: Zeroizing::default(),
            secrets: Vec::new(),
            unhashed: None,
            shares_transactions: false,
            lists_users: false,
        }
    }

    /// Asks for the users that there are ([`ChangeResult::of_users`]).
    pub fn list_users(system: Arc<ExternalSystem>) -> Self {
        Self { lists_users: true, ..Self::login(system) }
    }

    /// Puts the full password hash into the statements. Hashing takes milliseconds, so it is kept out of the decision, which may be
    /// repeated.
    #[must_use]
    pub fn hashed(mut self) -> Self {
        let Some(password) = self.unhashed.take() else { return self };
        let (beginning, hash) = (password.beginning(), password.hash());
        for statement in &mut self.statements {
            *statement = Zeroizing::new(statement.replace(beginning.as_str(), &hash));
        }
        self.secrets.push(hash);
        self
    }

    /// An error message of the system without the secrets that it may quote.
    pub fn without_secrets(&self, message: &str) -> String {
        let secrets = self
            .secrets
            .iter()
            .chain([&self.system.password, &self.system.next_password])
            .filter(|secret| !secret.is_empty());
        secrets.fold(message.to_owned(), |message, secret| message.replace(secret.as_str(), "[password]"))
    }
}

/// Statements and URLs hold passwords.
impl fmt::Debug for ExternalChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExternalChange")
    }
}

impl fmt::Debug for ExternalSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExternalSystem")
    }
}
