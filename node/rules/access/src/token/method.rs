//! The names of login methods, as tokens and the mount table store them.

use std::collections::BTreeMap;

use conclave_kernel::Mount;
use conclave_kernel::crypto::Kind;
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
    Ldap,
    Github,
}

impl Method {
    pub const ALL: [Self; 11] = [
        Self::AppRole,
        Self::Cert,
        Self::Userpass,
        Self::Aws,
        Self::Jwt,
        Self::Oidc,
        Self::Kubernetes,
        Self::Gcp,
        Self::Azure,
        Self::Ldap,
        Self::Github,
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
            Self::Ldap => "ldap",
            Self::Github => "github",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }

    pub fn names() -> [&'static str; 11] {
        Self::ALL.map(Self::name)
    }

    /// Whether a token's display name and metadata come from the caller's proof, so that they may
    /// differ between logins of the same user or role.
    pub fn takes_metadata_from_proof(self, meta: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Aws | Self::Cert | Self::Jwt | Self::Oidc | Self::Gcp | Self::Azure | Self::Ldap => true,
            // Any entry beyond the role's name is metadata of the secret ID.
            Self::AppRole => meta.len() > 1,
            Self::Userpass | Self::Kubernetes | Self::Github => false,
        }
    }

    /// Returns the login method of a mount; `None`: it is not an auth mount.
    pub fn of(mount: &Mount) -> Option<Self> {
        if mount.is_auth() { Self::named(mount.engine_type()) } else { None }
    }

    /// Returns the kind of the records of the method's users or roles.
    pub fn subject_kind(self) -> Kind {
        match self {
            Self::AppRole => Kind::AppRole,
            Self::Cert => Kind::CertRole,
            Self::Userpass => Kind::UserpassUser,
            Self::Aws => Kind::AwsRole,
            Self::Jwt | Self::Oidc => Kind::JwtRole,
            Self::Kubernetes => Kind::KubernetesRole,
            Self::Gcp => Kind::GcpRole,
            Self::Azure => Kind::AzureRole,
            Self::Ldap | Self::Github => Kind::MappedUser,
        }
    }

    /// Whether another system vouches for the caller at a login, and is not asked again at a renewal.
    pub fn is_vouched_once(self) -> bool {
        matches!(self, Self::Aws | Self::Jwt | Self::Oidc | Self::Gcp | Self::Azure)
    }

    /// Whether a new mount has short lifetimes: its logins are those of people, or of accounts that another system may
    /// delete unnoticed.
    pub fn has_short_lifetimes(self) -> bool {
        !self.has_roles() || self.is_vouched_once()
    }

    /// Whether one alias can log in with several roles.
    pub fn lets_caller_choose_role(self) -> bool {
        self.has_roles() && self != Self::AppRole
    }

    /// Whether logins have a role, by which rate limits can count them.
    pub fn has_roles(self) -> bool {
        self != Self::Userpass && !self.maps_groups()
    }

    /// Whether another system keeps the users and their groups, and the mount only maps them to policies.
    /// Such a user needs no record here.
    pub fn maps_groups(self) -> bool {
        matches!(self, Self::Ldap | Self::Github)
    }

    /// Whether wrong passwords lock a user out.
    pub fn has_lockout(self) -> bool {
        matches!(self, Self::Userpass | Self::Ldap)
    }
}
