//! Operations of access control: tokens, policies, logins, wrapped answers.
//!
//! Tokens, policies and users are identified by names that are unique within the run, so no history contains
//! a real token or password.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Creates a token that expires `ttl_ms` after its creation or its last renewal. The parent creates the
    /// token, and the token ends with its parent. Without a parent, root creates it. If it is created through
    /// a role, its lease lies below the role's path. The role's name may state a quota: see
    /// [`crate::lease_count`].
    CreateToken {
        token: String,
        parent: Option<String>,
        policy: String,
        ttl_ms: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        role: Option<String>,
    },
    /// The token renews itself.
    RenewToken { token: String },
    /// A linearizable read with the token.
    UseToken { token: String, what: Use },
    /// Revokes the token and all its descendants.
    RevokeToken { token: String, way: Way },
    /// Revokes all leases below the path of this role, and with them the tokens that it has made.
    RevokeLeases { role: String },
    /// Adds the rule that allows [`Use::Secret`] to the policy. The checkers call this "the policy's rule".
    Grant { policy: String },
    /// Removes the rule that allows [`Use::Secret`] from the policy.
    Withdraw { policy: String },
    /// A login with the user's password if `right` is set, or else with a wrong one. The user's name states
    /// the lockout's rules: see [`crate::lockout`].
    Login { user: String, right: bool },
    /// A login with the code that the person's device shows when the request is sent.
    SecondFactor { person: String, code: u64 },
    /// From now on, the mount trusts tokens that were signed with this key, and no others.
    Trust { mount: String, key: u64 },
    /// A login with a token that was signed with this key.
    SignedLogin { mount: String, key: u64 },
    /// Wraps an answer for `ttl_ms`.
    Wrap { name: String, value: u64, ttl_ms: u64 },
    /// Unwraps the answer.
    Unwrap { name: String },
}

/// The request that a token is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Use {
    /// A read of a secret, which needs the policy's rule.
    Secret,
    /// A lookup of the token itself, which every token may do.
    Itself,
    /// A lookup of the token's lease by root.
    Lease,
    /// A renewal of the token's lease by root. It is always refused, but the error message tells whether
    /// the lease exists.
    LeaseRenewal,
}

/// How the token to be revoked is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    Token,
    Accessor,
    /// By the lease's id.
    Lease,
    /// The token revokes itself.
    Own,
}

impl Access {
    /// Returns the token that authorises the request, unless that is the root token.
    #[must_use]
    pub fn bearer(&self) -> Option<&str> {
        match self {
            Self::RenewToken { token } | Self::UseToken { token, .. } => Some(token),
            Self::CreateToken { parent, .. } => parent.as_deref(),
            // A revocation is not judged as a use of a token: its only possible effect is the token's end.
            Self::RevokeToken { .. } | Self::RevokeLeases { .. } => None,
            Self::Grant { .. } | Self::Withdraw { .. } | Self::Trust { .. } => None,
            Self::Login { .. } | Self::SecondFactor { .. } | Self::SignedLogin { .. } => None,
            Self::Wrap { .. } | Self::Unwrap { .. } => None,
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateToken { token, parent, policy, ttl_ms, role } => {
                write!(f, "create token {token} for {ttl_ms} ms with policy {policy}")?;
                if let Some(parent) = parent {
                    write!(f, " by {parent}")?;
                }
                if let Some(role) = role {
                    write!(f, " by role {role}")?;
                }
                Ok(())
            }
            Self::RenewToken { token } => write!(f, "renew token {token}"),
            Self::UseToken { token, what: Use::Secret } => write!(f, "read a secret with token {token}"),
            Self::UseToken { token, what: Use::Itself } => write!(f, "look up token {token} by itself"),
            Self::UseToken { token, what: Use::Lease } => write!(f, "look up the lease of token {token}"),
            Self::UseToken { token, what: Use::LeaseRenewal } => {
                write!(f, "renew the lease of token {token}")
            }
            Self::RevokeLeases { role } => write!(f, "revoke all leases of role {role}"),
            Self::RevokeToken { token, way } => {
                let way = match way {
                    Way::Token => "",
                    Way::Accessor => " by its accessor",
                    Way::Lease => " by its lease",
                    Way::Own => " by itself",
                };
                write!(f, "revoke token {token}{way}")
            }
            Self::Grant { policy } => write!(f, "give policy {policy} its rule"),
            Self::Withdraw { policy } => write!(f, "take the rule of policy {policy} away"),
            Self::Login { user, right: true } => write!(f, "log {user} in"),
            Self::Login { user, right: false } => write!(f, "log {user} in with a wrong password"),
            Self::SecondFactor { person, code } => write!(f, "log {person} in with code {code}"),
            Self::Trust { mount, key } => write!(f, "make {mount} trust key {key} only"),
            Self::SignedLogin { mount, key } => {
                write!(f, "log in at {mount} with a token signed with key {key}")
            }
            Self::Wrap { name, value, ttl_ms } => write!(f, "wrap {value} as {name} for {ttl_ms} ms"),
            Self::Unwrap { name } => write!(f, "unwrap {name}"),
        }
    }
}
