//! What the pool needs of each protocol's driver.

use conclave_kernel::external_change::{ExternalUser, NewPassword, RevokedUser};
use futures::future::BoxFuture;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::executor::ChangeError;

/// One connection, logged in.
pub trait Session: Send {
    /// Whether it is still there, as far as is known.
    fn is_open(&self) -> bool;

    /// Carries the statements out: all or none, where the system has transactions.
    fn run<'a>(
        &'a mut self,
        _statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async { Err("its statements have answers".into()) })
    }

    /// In the place of [`Session::run`], at a system that makes secrets itself: carries out one statement, and returns its answer.
    fn call<'a>(
        &'a mut self,
        _statement: &'a str,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, ChangeError>> {
        Box::pin(async { Err("its statements have no answers".into()) })
    }

    /// Ends the access of `users` and drops them: by their role's `statements`, if it has any.
    fn revoke<'a>(
        &'a mut self,
        _users: &'a [RevokedUser],
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.run(statements, deadline)
    }

    /// Fails if there is no such user.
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
