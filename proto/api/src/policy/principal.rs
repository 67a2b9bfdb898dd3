//! Those who can have policies.

use conclave_schema::{Choice, OneOf, Response};

/// Names somebody or something that can have policies.
#[derive(Response)]
pub struct PrincipalName {
    /// `user`, `role`, `token role`, `group`, `entity` or `token`.
    pub kind: OneOf<PrincipalKind>,
    /// The name, or the accessor of a token.
    pub name: String,
    /// The auth mount of a user, a role, or another system's group.
    #[api(omit_empty)]
    pub mount: Option<String>,
    /// For a token: a description of who holds it.
    #[api(omit_empty)]
    pub holder: Option<String>,
}

/// The kinds of principals, in the order in which responses list them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Choice)]
pub enum PrincipalKind {
    User,
    Role,
    #[api(rename = "token role")]
    TokenRole,
    Group,
    Entity,
    Token,
}

impl PrincipalKind {
    /// The kinds whose principals have names: all but tokens.
    pub const NAMED: &[Self] = &[Self::User, Self::Role, Self::TokenRole, Self::Group, Self::Entity];
}
