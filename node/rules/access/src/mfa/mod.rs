//! Login MFA: a second factor, without which an accepted login gets no token.
//!
//! ```text
//! a login -> the method accepts -> enforce::complete_login   finds the matching enforcements (table)
//!                    none                            issues the token
//!                    some, and the login has codes   checks them (check): the token, or a counted failure
//!                    some, and it has no codes       stores a pending login, and returns its ID
//! sys/mfa/validate -> pending_login::validate -> check   issues the token
//! ```
//!
//! A login method accepts a login without creating its token (`login::plan_login`). Only this module creates
//! the token, so no login method can skip the check. Design: `node/docs/guides/userpass.md`.

mod basis;
mod check;
pub mod clear;
mod enforce;
pub mod enforcement;
pub mod enrolment;
pub mod method;
mod pending_login;
mod record_types;
pub mod secret;
mod table;

pub use enforce::complete_login;
pub use pending_login::validate;
pub use record_types::RECORD_TYPES;
pub use secret::{fingerprints, forget_entity, has_second_factor};
