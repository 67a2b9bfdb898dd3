//! The login methods. Each is a folder that knows no other; `named`, `objects`, `outcome` and `platform` are what they share.

mod approle;
mod aws;
mod azure;
mod cert;
mod gcp;
mod jwt;
mod kubernetes;
mod named;
mod objects;
mod outcome;
mod platform;
mod role_id;
mod schema;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod userpass;

use conclave_access::method::LoginMethods;
use conclave_access::token::Method;

pub use self::approle::clear::next_batch as clear_approles;
pub use self::jwt::since_format;
pub use self::role_id::import_role_id;
pub use self::userpass::locked::{locked_users, unlock_user};

pub const METHODS: LoginMethods = LoginMethods(&[
    &approle::AppRole,
    &cert::Cert,
    &userpass::Userpass,
    &aws::Aws,
    &jwt::Jwt(Method::Jwt),
    &jwt::Jwt(Method::Oidc),
    &kubernetes::Kubernetes,
    &gcp::Gcp,
    &azure::Azure,
]);
