//! How the server has a change made in another system.
//!
//! A change has a time limit, and nothing of it may take effect after that: by then the cluster revokes whatever it was about.

use std::time::Duration;

use conclave_kernel::external_change::{CHANGE_MS_MAX, ChangeResult, ExternalChange, ExternalUser};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How long one change may take.
pub const CHANGE_MAX: Duration = Duration::from_millis(CHANGE_MS_MAX);

/// Makes changes in other systems: over the network, or in a simulation.
pub trait ExternalExecutor: Send + Sync {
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

/// Makes a change, and returns what the next decision has to know of it.
pub async fn execute(
    executor: &dyn ExternalExecutor,
    change: &ExternalChange,
    deadline: Instant,
) -> ChangeResult {
    if change.lists_users {
        return ChangeResult::of_users(executor.users(change, deadline).await);
    }
    let result = executor.change(change, deadline).await;
    let is_unanswered = result.as_ref().is_err_and(|error| error.is_unanswered);
    let is_login_refused = result.as_ref().is_err_and(|error| error.is_login_refused);
    ChangeResult {
        is_unanswered,
        is_login_refused,
        ..ChangeResult::of(change, result.map_err(|error| error.message))
    }
}

/// Why a change has failed.
#[derive(Debug)]
pub struct ChangeError {
    pub message: String,
    /// The change may have reached the system, which may still be making it.
    pub is_unanswered: bool,
    /// The system answered, and refused the user's login.
    pub is_login_refused: bool,
}

impl ChangeError {
    pub fn new(message: impl ToString, is_unanswered: bool) -> Self {
        Self { message: message.to_string(), is_unanswered, is_login_refused: false }
    }
}

/// The system refused the change, or never received it.
impl<T: Into<String>> From<T> for ChangeError {
    fn from(message: T) -> Self {
        Self { message: message.into(), is_unanswered: false, is_login_refused: false }
    }
}

/// The failure of a revocation that has ended the access of its user all the same.
pub fn not_dropped(reason: &str) -> ChangeError {
    format!("the user can no longer log in, but is not dropped yet: {reason}").into()
}
