//! How the server has a change made in another system.
//!
//! A change has a time limit, and nothing of it may take effect after that: by then the cluster revokes whatever it was about.

use std::time::Duration;

use conclave_cloud::http::{Answer, Client, Request};
use conclave_kernel::external_change::{CHANGE_MS_MAX, ChangeResult, ExternalChange, ExternalUser, Protocol};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// How long one change may take.
pub const CHANGE_MAX: Duration = Duration::from_millis(CHANGE_MS_MAX);

/// The answers to the statements that were carried out so far. They outlast a change that is cut off.
pub type Answers = Mutex<Vec<Zeroizing<String>>>;

/// Makes changes in other systems: over the network, or in a simulation.
pub trait ExternalExecutor: Send + Sync {
    /// Makes the change, or answers why that has failed. After `deadline` nothing of it takes effect.
    fn change<'a>(
        &'a self,
        change: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>>;

    /// As [`ExternalExecutor::change`], for a system that makes secrets itself, and so answers each statement.
    fn call<'a>(
        &'a self,
        change: &'a ExternalChange,
        _answers: &'a Answers,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.change(change, deadline)
    }

    /// The users that the system of a question has, one more than `USERS_MAX` at most.
    fn users<'a>(
        &'a self,
        question: &'a ExternalChange,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ExternalUser>, String>>;

    /// Closes connections: those that are not used, or all.
    fn release(&self, all: bool);
}

/// Makes a change, and returns what the next decision has to know of it.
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
    let is_login_refused = result.as_ref().is_err_and(|error| error.is_login_refused);
    ChangeResult {
        is_unanswered,
        is_login_refused,
        is_refused: result.as_ref().is_err_and(|error| error.is_refused),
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
    let left = deadline.checked_duration_since(Instant::now()).ok_or("there was no time left for it")?;
    client.send(&request.limit(left)).await.map_err(|error| ChangeError::new(error, true))
}

/// Why a change has failed.
#[derive(Debug)]
pub struct ChangeError {
    pub message: String,
    /// The change may have reached the system, which may still be making it.
    pub is_unanswered: bool,
    /// The system has judged the change itself, and would refuse it again.
    pub is_refused: bool,
    /// The system answered, and refused the user's login.
    pub is_login_refused: bool,
}

impl ChangeError {
    pub fn new(message: impl ToString, is_unanswered: bool) -> Self {
        Self { message: message.to_string(), is_unanswered, is_refused: false, is_login_refused: false }
    }

    /// For an answer by HTTP that is not the expected one.
    pub fn from_answer(message: String, answer: &Answer) -> Self {
        // A gateway may have given up on a system that goes on.
        let is_unanswered = answer.follows_unknown || answer.is_success() || answer.status >= 500;
        // After a 401, the next session may have a newer token.
        let is_refused = !is_unanswered && !answer.is_transient() && answer.status != 401;
        Self { is_refused, ..Self::new(message, is_unanswered) }
    }
}

/// The system refused the change, or never received it.
impl<T: Into<String>> From<T> for ChangeError {
    fn from(message: T) -> Self {
        Self::new(Into::<String>::into(message), false)
    }
}

/// The failure of a revocation that has ended the access of its user all the same.
pub fn not_dropped(reason: &str) -> ChangeError {
    format!("the user can no longer log in, but is not dropped yet: {reason}").into()
}
