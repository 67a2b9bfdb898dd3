//! What the pool needs of each protocol's driver.

use conclave_kernel::external_change::{ExternalUser, NewPassword, RevokedUser};
use futures::future::BoxFuture;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::executor::ChangeError;

/// One connection, logged in.
pub trait Session: Send {
    /// Whether the connection is still open, as far as is known.
    fn is_open(&self) -> bool;

    /// Whether changes still belong on this connection. After a switchover, it may lead to the former primary. Only a system
    /// that would accept them there needs to ask.
    fn is_at_primary(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    /// Executes the statements in order. PostgreSQL runs them in one transaction. In other systems, the statements
    /// before a failed one stay in effect.
    fn run<'a>(
        &'a mut self,
        _statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async { Err("its statements have answers".into()) })
    }

    /// Like [`Session::run`], for statements that set a password. `hashed` has the same effect as `plain` if the
    /// system stores that kind of hash, and keeps the password out of the system's logs.
    fn run_hashed<'a>(
        &'a mut self,
        _hashed: &'a [Zeroizing<String>],
        plain: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.run(plain, deadline)
    }

    /// Executes one statement, and returns its response. It replaces [`Session::run`] for a system that
    /// generates secrets itself.
    fn call<'a>(
        &'a mut self,
        _statement: &'a str,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, ChangeError>> {
        Box::pin(async { Err("its statements have no answers".into()) })
    }

    /// Ends the access of `users` and drops them, using their role's `statements` if it has any.
    fn revoke<'a>(
        &'a mut self,
        _users: &'a [RevokedUser],
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.run(statements, deadline)
    }

    /// Sets a user's password. Fails if there is no such user.
    fn set_password<'a>(
        &'a mut self,
        _new: &'a NewPassword,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async { Err("it needs statements to set a password".into()) })
    }

    /// Lists the system's users. Returns at most `USERS_MAX + 1`, so that the caller can tell that there are
    /// too many.
    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        Box::pin(async { Err("its users cannot be listed".to_owned()) })
    }
}
