//! The names of login methods, as tokens and the mount table store them.

use std::collections::BTreeMap;

use conclave_kernel::Mount;
use serde::{Deserialize, Serialize};

/// A login method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    AppRole,
    Cert,
    Userpass,
    Aws,
    Jwt,
    /// Another name of `Jwt`.
    Oidc,
    Kubernetes,
    Gcp,
    Azure,
}

impl Method {
    pub const ALL: [Self; 9] = [
        Self::AppRole,
        Self::Cert,
        Self::Userpass,
        Self::Aws,
        Self::Jwt,
        Self::Oidc,
        Self::Kubernetes,
        Self::Gcp,
        Self::Azure,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::AppRole => "approle",
            Self::Aws => "aws",
            Self::Cert => "cert",
            Self::Userpass => "userpass",
            Self::Jwt => "jwt",
            Self::Oidc => "oidc",
            Self::Kubernetes => "kubernetes",
            Self::Gcp => "gcp",
            Self::Azure => "azure",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }

    pub fn names() -> [&'static str; 9] {
        Self::ALL.map(Self::name)
    }

    /// Whether a token's display name and metadata come from the caller's proof, so that they may
    /// differ between logins of the same user or role.
    pub fn takes_metadata_from_proof(self, meta: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Aws | Self::Cert | Self::Jwt | Self::Oidc | Self::Gcp | Self::Azure => true,
            // More than the role's name: metadata of the secret ID.
            Self::AppRole => meta.len() > 1,
            Self::Userpass | Self::Kubernetes => false,
        }
    }

    /// The method of a mount; `None`: it is not an auth mount.
    pub fn of(mount: &Mount) -> Option<Self> {
        if mount.is_auth() { Self::named(mount.engine_type()) } else { None }
    }

    /// The storage format since which releases know the method; `None`: all do.
    pub fn since_format(self) -> Option<u32> {
        matches!(self, Self::Gcp | Self::Azure).then_some(7)
    }

    /// Whether one alias can log in with several roles.
    pub fn lets_caller_choose_role(self) -> bool {
        !matches!(self, Self::Userpass | Self::AppRole)
    }

    /// Whether logins have a role, by which rate limits can count them.
    pub fn has_roles(self) -> bool {
        self != Self::Userpass
    }
}
