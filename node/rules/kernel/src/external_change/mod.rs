//! Changes in other systems, such as a new database user. Each change is recorded before it is made, so that
//! none is forgotten (I8).
//!
//! ```text
//! decide -> PlanOutcome::Blocked -> the intent is committed -> the leader makes the change -> decide again, with its result
//! ```
//!
//! If the leader is lost on the way, the intent falls due (`due.rs`), and the next leader undoes whatever was made.

pub mod connection_url;

use std::fmt;
use std::sync::Arc;

use conclave_proto::harm::Harm;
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
    /// Identifies the system's connection pool. The pool is replaced when `revision` changes, because changed
    /// settings need new connections.
    pub id: String,
    pub revision: u64,
    pub protocol: Protocol,
    /// The system's URL, with the credentials filled in.
    pub url: Zeroizing<String>,
    pub username: String,
    pub password: Zeroizing<String>,
    /// A second password that is tried if `password` is rejected, because a rotation may have set it already.
    /// Empty if there is none.
    pub next_password: Zeroizing<String>,
    pub tls: TlsSettings,
    /// Maximum number of open connections.
    pub connections_max: usize,
    /// A connection that is older than this is closed after use. 0 means no limit.
    pub lifetime_s: u64,
}

/// The wire protocol of an external system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Protocol {
    PostgreSql,
    MySql,
    Redis,
    MongoDb,
    /// The HTTP API of RabbitMQ's management plugin.
    RabbitMq,
    /// The query APIs of IAM and STS.
    Aws,
    /// The API server of a Kubernetes cluster.
    Kubernetes,
}

/// How the system's certificate is checked, and which certificate is shown to it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// Whether to use TLS, for systems whose URL does not say so.
    pub is_on: bool,
    /// The CA certificates to trust, as PEM. If empty, the node's system CAs are used.
    pub authorities: String,
    /// The client certificate and its key, as PEM. Empty if there is none.
    pub certificate: Zeroizing<String>,
    /// The name to expect in the system's certificate. If empty, the name of the host is expected.
    pub server_name: String,
    pub skips_verification: bool,
    /// Whether the connection must be encrypted and the certificate verified, whatever the URL and the other
    /// fields say.
    pub demands_verification: bool,
}

/// A change in another system.
#[derive(Clone)]
pub struct ExternalChange {
    pub system: Arc<ExternalSystem>,
    /// The statements to run. If the system has transactions, either all take effect or none. An empty change
    /// only tests the login.
    pub statements: Vec<Zeroizing<String>>,
    /// The same statements with the hash of `unhashed` in place of the password. They run instead if the system
    /// would store that hash anyway. Empty if there is no such choice.
    pub hashed_statements: Vec<Zeroizing<String>>,
    /// Users whose access is ended before the statements run, even if the statements then fail. Without
    /// statements, the users are dropped. The change counts as made once the system shows that the users are
    /// gone or cannot log in.
    pub revokes: Vec<RevokedUser>,
    /// A password to set instead of running statements, for systems where the user must be looked up first.
    pub sets_password: Option<NewPassword>,
    /// Whether this only tests the password of a user other than the cluster's own. `system.username` and
    /// `system.password` then hold that user's credentials, and override those in the URL. The driver stops as soon
    /// as it knows that the password is right.
    pub is_trial: bool,
    /// Data for the decision that follows the change, such as a new password. It is stored nowhere else.
    pub memo: Zeroizing<Vec<u8>>,
    /// Texts that no error message may contain.
    pub secrets: Vec<Zeroizing<String>>,
    /// A password that is not hashed yet. The statements contain a placeholder for its hash, which
    /// [`ExternalChange::hashed`] replaces.
    pub unhashed: Option<ScramPassword>,
    /// Whether the change may share a transaction with other changes that set this flag. Such changes must be
    /// independent and idempotent.
    pub shares_transactions: bool,
    /// Whether this only asks the system for its users, and changes nothing.
    pub lists_users: bool,
    /// The harms of this change. They belong here and not in the final reply, because a refusal must come first.
    pub harms: Vec<Harm>,
    /// The ID of a credential that the request will delete. Login methods are asked whether they act with it.
    pub ended_credential: Option<String>,
}

/// A user whose lease has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RevokedUser {
    pub name: String,
    /// Where to look for the user ([`ExternalUser::place`]) in a system that does not list its users.
    pub places: Vec<String>,
    /// Whether the user is known to have been created only at `places`.
    pub are_places_certain: bool,
}

/// A password for a user who exists.
#[derive(Clone)]
pub struct NewPassword {
    pub username: String,
    pub password: Zeroizing<String>,
}

/// A user that exists in another system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalUser {
    pub name: String,
    /// The user's host or database, if the system can have users of the same name in several places.
    /// Otherwise empty.
    pub place: String,
}

/// Maximum number of users that are listed from one system.
pub const USERS_MAX: usize = 50_000;

/// The result of a change. `result` is an error message if the change failed, or if it is unknown whether the
/// change was made.
pub struct ChangeResult {
    pub memo: Zeroizing<Vec<u8>>,
    pub result: Result<(), String>,
    /// Whether the system did not respond, and so may still be making the change.
    pub is_unanswered: bool,
    /// Whether the system rejected the change itself, and would reject it again.
    pub is_refused: bool,
    /// Whether the system rejected the login.
    pub is_login_refused: bool,
    /// The responses of a system that creates secrets itself: one text for each statement that was carried
    /// out, even if a later statement failed.
    pub answers: Vec<Zeroizing<String>>,
}

impl ChangeResult {
    /// Builds the result of `change`, with the change's memo.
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

    /// Builds the result of listing users. The memo holds the users as a JSON array.
    pub fn of_users(users: Result<Vec<ExternalUser>, String>) -> Self {
        let (memo, result) = match users {
            Ok(users) if users.len() > USERS_MAX => {
                (Vec::new(), Err(format!("it has more than {USERS_MAX} users, too many to compare")))
            }
            Ok(users) => (serde_json::to_vec(&users).expect("texts always become JSON"), Ok(())),
            Err(message) => (Vec::new(), Err(message)),
        };
        Self::with_memo(Zeroizing::new(memo), result)
    }
}

impl ExternalChange {
    /// Returns a change that changes nothing, and only tests the login.
    pub fn login(system: Arc<ExternalSystem>) -> Self {
        Self {
            system,
            statements: Vec::new(),
            hashed_statements: Vec::new(),
            revokes: Vec::new(),
            sets_password: None,
            is_trial: false,
            memo: Zeroizing::default(),
            secrets: Vec::new(),
            unhashed: None,
            shares_transactions: false,
            lists_users: false,
            harms: Vec::new(),
            ended_credential: None,
        }
    }

    /// Returns a change that only lists the system's users ([`ChangeResult::of_users`]).
    pub fn list_users(system: Arc<ExternalSystem>) -> Self {
        Self { lists_users: true, ..Self::login(system) }
    }

    /// Puts the full password hash into the statements. Hashing takes milliseconds, so it is kept out of the decision, which may be
    /// repeated.
    #[must_use]
    pub fn hashed(mut self) -> Self {
        let Some(password) = self.unhashed.take() else { return self };
        let placeholder = password.beginning();
        let hash = password.hash();
        for statement in self.statements.iter_mut().chain(&mut self.hashed_statements) {
            *statement = Zeroizing::new(statement.replace(placeholder.as_str(), &hash));
        }
        self.secrets.push(hash);
        self
    }

    /// Returns an error message from the system with all secrets that it may quote masked.
    pub fn without_secrets(&self, message: &str) -> String {
        let secrets = self
            .secrets
            .iter()
            .chain([&self.system.password, &self.system.next_password])
            .filter(|secret| !secret.is_empty());
        secrets.fold(message.to_owned(), |message, secret| message.replace(secret.as_str(), "[password]"))
    }
}

/// Prints no fields, because statements and URLs contain passwords.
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
