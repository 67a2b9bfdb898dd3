//! The interface by which the server makes changes in other systems.
//!
//! A change has a time limit, and no part of it may take effect after that, because the cluster then revokes
//! whatever the change concerned.

use std::time::Duration;

use conclave_cloud::http::{Answer, Client, Request};
use conclave_kernel::external_change::{CHANGE_MS_MAX, ChangeResult, ExternalChange, ExternalUser, Protocol};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// How long one change may take.
pub const CHANGE_MAX: Duration = Duration::from_millis(CHANGE_MS_MAX);

/// The responses to the statements that were executed so far. They remain available if the change is
/// cancelled.
pub type Answers = Mutex<Vec<Zeroizing<String>>>;

/// Makes changes in other systems: over the network, or in a simulation.
pub trait ExternalExecutor: Send + Sync {
    /// Makes the change, or returns why it has failed. No part of it takes effect after `deadline`.
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>>;

    /// Like [`ExternalExecutor::change`], but for a system that generates secrets itself, and so responds to
    /// each statement.
    fn call<'a>(
        &'a self,
        change: &'a ExternalChange,
        _answers: &'a Answers,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.change(change, deadline)
    }

    /// Lists the users of the system that `question` names. Returns at most `USERS_MAX + 1`, so that the caller
    /// can tell that there are too many.
    fn users<'a>(
        &'a self,
        question: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>>;

    /// Closes the connections that have been idle too long, or all connections if `all` is set.
    fn release(&self, all: bool);
}

/// Makes a change, and returns the result that the next decision needs.
pub async fn execute(
    executor: &dyn ExternalExecutor,
    change: &ExternalChange,
    deadline: Instant,
) -> ChangeResult {
    if change.lists_users {
        return ChangeResult::of_users(executor.users(change, deadline).await);
    }

    let answers = Answers::default();
    let result = match change.system.protocol {
        Protocol::Aws | Protocol::Kubernetes => executor.call(change, &answers, deadline).await,
        _ => executor.change(change, deadline).await,
    };

    let is_unanswered = result.as_ref().is_err_and(|error| error.is_unanswered);
    let is_refused = result.as_ref().is_err_and(|error| error.is_refused);
    let is_login_refused = result.as_ref().is_err_and(|error| error.is_login_refused);
    ChangeResult {
        is_unanswered,
        is_login_refused,
        is_refused,
        answers: answers.into_inner(),
        ..ChangeResult::of(change, result.map_err(|error| error.message))
    }
}

/// Sends one request of a change by HTTP. No attempt begins after `deadline`.
pub async fn send_before(
    client: &Client,
    request: Request,
    deadline: Instant,
) -> Result<Answer, ChangeError> {
    let left = deadline
        .checked_duration_since(Instant::now())
        .ok_or("the deadline passed before the operation could begin")?;
    client.send(&request.limit(left)).await.map_err(|error| ChangeError::new(error, true))
}

/// Why a change has failed.
#[derive(Debug)]
pub struct ChangeError {
    pub message: String,
    /// Whether the change may have reached the system, which may still be making it.
    pub is_unanswered: bool,
    /// Whether the system has rejected the change itself, and would reject it again.
    pub is_refused: bool,
    /// Whether the system responded, and refused the user's login.
    pub is_login_refused: bool,
}

impl ChangeError {
    pub fn new(message: impl ToString, is_unanswered: bool) -> Self {
        Self { message: message.to_string(), is_unanswered, is_refused: false, is_login_refused: false }
    }

    /// Classifies an HTTP response that is not the expected one.
    pub fn from_answer(message: String, answer: &Answer) -> Self {
        // After a server error, a gateway may have given up while the system continues with the change.
        let is_unanswered = answer.follows_unknown || answer.is_success() || answer.status >= 500;
        // A 401 is not final, because the next session may have a newer token.
        let is_refused = !is_unanswered && !answer.is_transient() && answer.status != 401;
        Self { is_refused, ..Self::new(message, is_unanswered) }
    }
}

/// Converts a message to the error of a change that the system refused or never received.
impl<T: Into<String>> From<T> for ChangeError {
    fn from(message: T) -> Self {
        Self::new(Into::<String>::into(message), false)
    }
}

/// Returns the error of a revocation that has ended the user's access, but has not dropped the user.
pub fn not_dropped(reason: &str) -> ChangeError {
    format!("the user can no longer log in, but is not dropped yet: {reason}").into()
}
