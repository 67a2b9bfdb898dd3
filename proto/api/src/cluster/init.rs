//! Initializing a cluster, and unsealing its nodes.

use conclave_schema::{Choice, Deferred, Invalid, Object, OneOf, Request, Response, Value};
use zeroize::Zeroizing;

use super::node::{ClusterIdentity, Readiness};
use super::strict;
use crate::system::HoldStatus;

#[derive(Response)]
pub struct InitStatus {
    pub initialized: bool,
}

/// The body of `sys/init`. The type of the node's seal decides which of the fields are used.
#[derive(Default, Request)]
#[api(client)]
pub struct InitRequest {
    /// The number of key shares to make.
    #[api(with = share_count)]
    pub secret_shares: Deferred<i64>,
    /// How many shares unseal the cluster.
    #[api(with = share_count)]
    pub secret_threshold: Deferred<i64>,
    /// One public PGP key for each share, to encrypt it with.
    pub pgp_keys: Deferred<Vec<String>>,
    /// With an automatic seal: the number of recovery keys to make.
    #[api(with = share_count)]
    pub recovery_shares: Deferred<i64>,
    /// With an automatic seal: how many recovery keys are a quorum.
    #[api(with = share_count)]
    pub recovery_threshold: Deferred<i64>,
    /// One public PGP key for each recovery key, to encrypt it with.
    pub recovery_pgp_keys: Deferred<Vec<String>>,
    /// A public PGP key to encrypt the root token with.
    pub root_token_pgp_key: Deferred<String>,
    /// Whether unsealed members unseal the members that restart. Default: true.
    #[api(with = true_or_false)]
    pub peer_unseal: Option<bool>,
}

impl InitRequest {
    pub fn with_shares(shares: u32, threshold: u32) -> Self {
        Self {
            secret_shares: i64::from(shares).into(),
            secret_threshold: i64::from(threshold).into(),
            ..Self::default()
        }
    }
}

/// Reads a number of shares, also from text. An absent field and `null` count as 0.
fn share_count(body: &Object, name: &str) -> Result<Deferred<i64>, Invalid> {
    let count = match body.get(name) {
        None | Some(Value::Null) => Some(0),
        Some(Value::String(text)) => text.parse().ok(),
        Some(value) => value.as_i64(),
    };
    Ok(Deferred::Parsed(count.ok_or_else(|| Invalid::new(format!("'{name}' must be a number")))))
}

/// Reads a JSON boolean, and refuses any other spelling. `null` counts as absent.
fn true_or_false(body: &Object, name: &str) -> Result<Option<bool>, Invalid> {
    match body.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Bool(value)) => Ok(Some(*value)),
        Some(_) => Err(Invalid::new(format!("'{name}' must be true or false"))),
    }
}

#[derive(Default, Response)]
pub struct InitResult {
    /// The key shares, in hex. Empty with an automatic seal.
    pub keys: Vec<String>,
    pub keys_base64: Vec<String>,
    /// The recovery keys, in hex. Only with an automatic seal.
    #[api(omit_empty)]
    pub recovery_keys: Option<Vec<String>>,
    #[api(omit_empty)]
    pub recovery_keys_base64: Option<Vec<String>>,
    pub root_token: String,
}

#[derive(Default, Request)]
#[api(client)]
pub struct UnsealRequest {
    /// One key share. Needed unless `reset` is set.
    #[api(with = strict::string_or_empty)]
    pub key: Zeroizing<String>,
    /// Forget the shares that this node has got so far.
    #[api(with = strict::boolean)]
    pub reset: bool,
    #[api(hidden, with = strict::boolean)]
    pub migrate: bool,
}

#[derive(Response)]
pub struct SealStatus {
    #[api(rename = "type")]
    pub kind: String,
    pub initialized: bool,
    pub sealed: bool,
    /// How many key shares are a quorum.
    #[api(rename = "t")]
    pub threshold: u8,
    /// The number of key shares.
    #[api(rename = "n")]
    pub shares: u8,
    /// How many key shares this node has got.
    pub progress: usize,
    pub nonce: String,
    /// Whether the cluster has an automatic seal.
    pub recovery_seal: bool,
    #[api(omit_empty)]
    pub recovery_seal_type: Option<String>,
    /// Whether this node has the cluster's key file: `present`, `wrong` or `missing`.
    #[api(omit_empty)]
    pub static_key: Option<OneOf<StaticKeyStatus>>,
    pub version: String,
    pub migration: bool,
    pub storage_type: String,
    #[api(omit_empty)]
    pub hold: Option<HoldStatus>,
    #[api(omit_empty)]
    pub warnings: Vec<String>,
    #[api(flatten)]
    pub readiness: Readiness,
    #[api(flatten)]
    pub cluster: Option<ClusterIdentity>,
}

/// Whether a node has the cluster's key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum StaticKeyStatus {
    Present,
    Wrong,
    Missing,
}

#[derive(Request)]
#[api(client)]
pub struct CheckShareRequest {
    /// The key share to check.
    #[api(required, with = strict::string_or_empty)]
    pub key: Zeroizing<String>,
}

#[derive(Response)]
pub struct CheckedShare {
    /// The number of the share among the cluster's key shares.
    pub number: u8,
    pub shares: u8,
    pub threshold: u8,
}
