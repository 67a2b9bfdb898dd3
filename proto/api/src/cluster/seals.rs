//! Automatic seals, and the keys that they protect.

use std::collections::BTreeMap;

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};

use super::ceremony::KeyShareCredential;
use super::strict;

#[derive(Request)]
#[api(client)]
pub struct StaticSealRequest {
    /// What to do with the static key.
    #[api(required)]
    pub action: OneOf<SealAction>,
    #[api(flatten)]
    pub credential: KeyShareCredential,
}

/// What a change does to a seal. Stored in the record of the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SealAction {
    Add,
    Remove,
}

#[derive(Request)]
#[api(client)]
pub struct SealChangeRequest {
    /// The name of the seal. If its `seal` block has no name, give its type.
    #[api(required, with = strict::string)]
    pub name: Option<String>,
}

#[derive(Default, Response)]
pub struct SealChangeStatus {
    /// Whether a key file unseals the cluster.
    pub static_key: bool,
    pub key_shares: u8,
    pub key_threshold: u8,
    #[api(omit_empty)]
    pub complete: bool,
    /// `add` or `remove`. Empty if no change is in progress.
    #[api(omit_empty)]
    pub action: Option<OneOf<SealAction>>,
    /// The name of the seal. A change that `sys/static-seal` has started has none.
    #[api(omit_empty)]
    pub name: Option<String>,
    #[api(omit_empty)]
    pub nonce: Option<String>,
    #[api(flatten)]
    pub quorum: Option<SealChangeQuorum>,
}

#[derive(Default, Response)]
pub struct SealChangeQuorum {
    pub started: bool,
    /// How many key shares were submitted.
    pub progress: u8,
    pub required: u8,
}

#[derive(Response)]
pub struct SealList {
    pub seals: Vec<TestedSeal>,
    /// The types of the configured seals that the cluster does not have, by name.
    pub not_added: BTreeMap<String, String>,
    pub key_shares: u8,
    pub key_threshold: u8,
    /// Whether a node could unseal by itself after a restart of all nodes.
    pub cold_start: bool,
}

#[derive(Response)]
pub struct SealVersion {
    pub name: String,
    #[api(rename = "type")]
    pub kind: String,
    pub key_version: String,
}

#[derive(Response)]
pub struct TestedSeal {
    #[api(flatten)]
    pub seal: SealVersion,
    pub key_name: String,
    pub works_at: Vec<String>,
    /// Why the seal does not work, by node.
    pub failures: BTreeMap<String, String>,
}

#[derive(Response)]
pub struct EncryptionKeyStatus {
    pub term: u32,
    pub install_time: String,
    pub encryptions: u64,
    #[api(omit_empty)]
    pub root_key_term: Option<u32>,
}

#[derive(Request)]
#[api(client)]
pub struct RootKeyRotationRequest {
    /// Keep batch tokens and STS sessions valid. Do not use this after a leak, because the old root key can forge them.
    pub keep_batch_tokens: bool,
    /// Also replace the CA of the nodes. All members must be unsealed.
    pub replace_ca: bool,
    /// How long the API keeps certificates of the old CA. Default: 30 days.
    #[api(duration)]
    pub ca_overlap: Deferred<Option<u64>>,
}

#[derive(Response)]
pub struct RootKeyRotation {
    pub root_key_term: Option<u64>,
    /// The members that have confirmed the new key.
    ///
    /// OpenBao reports nothing.
    #[api(omit_empty)]
    pub nodes: Option<Vec<String>>,
    pub seals: Vec<SealVersion>,
    pub key_shares: u8,
    /// When the key shares were made.
    pub key_shares_time: Option<String>,
    pub batch_tokens_ended: bool,
    // Earlier releases do not send this field, because they cannot replace the CA.
    #[api(omit_empty)]
    pub ca: Option<ClusterCaStatus>,
}

#[derive(Response)]
pub struct ClusterCaStatus {
    /// The CAs that clients should trust, as PEM.
    pub certificate: String,
    /// `announced`, `issuing` or `overlap`. Null if the CA is not being replaced.
    pub stage: Option<OneOf<CaStage>>,
    pub overlap_until: Option<String>,
}

/// The stages of replacing the cluster's CA, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum CaStage {
    Announced,
    Issuing,
    Overlap,
}
