//! `sys/access-keys`: the keys with which clients of the clouds' APIs sign.

use conclave_schema::{Choice, Deferred, Encode as _, Invalid, Object, OneOf, Request, Response, lenient};
use ipnet::IpNet;
use zeroize::Zeroizing;

const DESCRIPTION_BYTES_MAX: usize = 256;
const PUBLIC_KEY_BYTES_MAX: usize = 4 * 1024;

#[derive(Default, Request)]
#[api(client)]
pub struct AccessKeyRequest {
    /// The entity that owns the key, and whose policies it has.
    pub entity: String,
    /// A token role that gives the key its policies and networks.
    pub role: String,
    /// The key's policies, unless it has a role.
    pub policies: Vec<String>,
    /// How long the key is valid. Default: no limit of its own.
    #[api(duration)]
    pub ttl: Deferred<u64>,
    /// The networks from which the key works, unless it has a role. Default: all.
    pub bound_cidrs: Vec<String>,
    /// What the key is for.
    #[api(bytes_max = DESCRIPTION_BYTES_MAX)]
    pub description: String,
    /// A public key as PEM. The client then signs with its private key, and gets no secret.
    #[api(bytes_max = PUBLIC_KEY_BYTES_MAX)]
    pub public_key: String,
    /// Make the key stand for the caller's token, with its rights and its lifetime.
    pub use_own_token: bool,
}

impl AccessKeyRequest {
    /// Parses `bound_cidrs`, which a client sends as they were typed.
    pub fn networks(&self) -> Result<Vec<IpNet>, Invalid> {
        const NAME: &str = "bound_cidrs";
        let field = Object::from_iter([(NAME.to_owned(), self.bound_cidrs.to_json())]);
        Ok(lenient::networks(&field, NAME)?.unwrap_or_default())
    }
}

#[derive(Response)]
pub struct NewAccessKey {
    pub access_key_id: String,
    /// The key's secret, unless a public key was given. It is not shown again.
    #[api(omit_empty)]
    pub secret_access_key: Option<Zeroizing<String>>,
    pub region: String,
    pub entity_id: String,
    pub role: String,
    pub policies: Vec<String>,
    pub token_accessor: String,
    /// When the key expires. Null if it never does.
    pub expire_time: Option<String>,
}

#[derive(Response)]
pub struct AccessKeyInfo {
    pub access_key_id: String,
    /// `aws` or `gcp`.
    pub r#type: OneOf<AccessKeyType>,
    pub description: String,
    pub created_by: Option<String>,
    /// `active`, `disabled` or `revoked`.
    pub status: OneOf<AccessKeyStatus>,
    /// The token that the key stands for. `None` if the key was revoked.
    #[api(flatten)]
    pub token: Option<AccessKeyToken>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum AccessKeyType {
    /// The client signs with a secret that the cluster has made.
    Aws,
    /// The client signs with a private key, whose public key the cluster has.
    Gcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum AccessKeyStatus {
    Active,
    /// The key's owner is disabled or deleted, or no longer admits its token.
    Disabled,
    Revoked,
}

#[derive(Response)]
pub struct AccessKeyToken {
    pub entity_id: String,
    pub entity_name: String,
    pub role: String,
    pub policies: Vec<String>,
    pub token_accessor: String,
    pub creation_time: String,
    /// When the key expires. Null if it never does.
    pub expire_time: Option<String>,
}
