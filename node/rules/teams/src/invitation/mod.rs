//! Invitations: links with which a person creates their own account. Each link works once.
//!
//! ```text
//! create    stores a name and a role under the hash of a code; nothing else exists yet
//! look_up   shows them to the holder of the code, and offers a secret for a second factor
//! accept    one transaction: user, entity, memberships, second factor, and the mark that the code is used
//! ```
//!
//! All three steps plan the account (`account`), so that any reason to refuse it shows as early as possible.
//!
//! A reset link (`reset`) is an invitation to an account that exists.

mod accept;
mod account;
mod manage;
mod reset;
mod standing;
#[cfg(test)]
mod tests;

pub use self::accept::{InvitedPassword, accept, look_up};
pub use self::manage::{create, list, revoke};
pub use self::reset::{finding, reset};
