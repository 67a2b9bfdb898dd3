//! Authentication: tokens, their policies, and the login methods that issue tokens.

mod approle;
mod aws;
mod cert;
pub(crate) mod jose;
mod jwt;
mod kubernetes;
pub mod login;
pub mod method;
pub mod mfa;
mod named;
pub(crate) mod old_names;
mod params;
pub mod rights;
pub mod token;
mod userpass;
pub mod wrapping;

pub use conclave_kernel::password_hash::{PasswordDone, PasswordWork};
pub use approle::clear::next_batch as clear_approles;
pub use aws::import_role_id;
pub use jwt::since_format;
pub use method::{Method, MethodRequest};
pub use params::AskedKind;
pub use userpass::locked::{locked_users, unlock_user};

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
