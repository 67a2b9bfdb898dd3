//! The messages of `google.cloud.secretmanager.v1`, in protobuf for gRPC and in JSON for REST.
//!
//! No message implements `Debug`, because they hold the values and names of secrets.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use prost::Message;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::proto_json::{
    Duration, Present, Timestamp, bytes, int64_map, is_default, nullable, optional_int64, state,
};
use super::status::invalid;

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Secret {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    #[serde(skip_serializing_if = "is_default")]
    pub replication: Option<Replication>,
    #[prost(message, optional, tag = "3")]
    #[serde(alias = "create_time", skip_serializing_if = "is_default")]
    pub create_time: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "4")]
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    #[prost(message, optional, tag = "6")]
    #[serde(alias = "expire_time", skip_serializing_if = "is_default")]
    pub expire_time: Option<Timestamp>,
    #[prost(message, optional, tag = "7")]
    #[serde(skip_serializing_if = "is_default")]
    pub ttl: Option<Duration>,
    #[prost(string, tag = "8")]
    #[serde(skip_serializing_if = "is_default")]
    pub etag: String,
    #[prost(btree_map = "string, int64", tag = "11")]
    #[serde(alias = "version_aliases", with = "int64_map", skip_serializing_if = "is_default")]
    pub version_aliases: BTreeMap<String, i64>,
    #[prost(btree_map = "string, string", tag = "13")]
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    pub annotations: BTreeMap<String, String>,

    // The remaining fields are parsed only so that they can be refused.
    #[prost(message, repeated, tag = "5")]
    #[serde(deserialize_with = "nullable", skip_serializing)]
    pub topics: Vec<Present>,
    #[prost(message, optional, tag = "9")]
    #[serde(skip_serializing)]
    pub rotation: Option<Present>,
    #[prost(message, optional, tag = "14")]
    #[serde(alias = "version_destroy_ttl", skip_serializing)]
    pub version_destroy_ttl: Option<Present>,
    #[prost(message, optional, tag = "15")]
    #[serde(alias = "customer_managed_encryption", skip_serializing)]
    pub customer_managed_encryption: Option<Present>,
    #[prost(btree_map = "string, string", tag = "16")]
    #[serde(deserialize_with = "nullable", skip_serializing)]
    pub tags: BTreeMap<String, String>,
    /// JSON with this field is refused as unknown.
    #[prost(int32, tag = "17")]
    #[serde(skip)]
    pub secret_type: i32,
}

impl Secret {
    /// Refuses a field that is set although Conclave does not implement it, because its promise would not be
    /// kept.
    pub fn check_supported(&self) -> Result<(), Error> {
        let has_key = self.replication.as_ref().is_some_and(Replication::has_key);
        let unsupported = [
            ("topics", !self.topics.is_empty()),
            ("rotation", self.rotation.is_some()),
            ("version_destroy_ttl", self.version_destroy_ttl.is_some()),
            ("customer_managed_encryption", has_key || self.customer_managed_encryption.is_some()),
            ("tags", !self.tags.is_empty()),
            ("secret_type", self.secret_type != 0),
        ];

        match unsupported.into_iter().find(|(_, is_set)| *is_set) {
            Some((name, _)) => {
                Err(invalid(format!("Conclave does not support the field {name}: leave it out.")))
            }
            None => Ok(()),
        }
    }
}

/// A secret's replication, in which one of the two fields is set. A version's `ReplicationStatus` has the
/// same shape.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Replication {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "is_default")]
    pub automatic: Option<Automatic>,
    #[prost(message, optional, tag = "2")]
    #[serde(alias = "user_managed", skip_serializing_if = "is_default")]
    pub user_managed: Option<UserManaged>,
}

impl Replication {
    /// Returns a user-managed replication to these locations, or automatic replication if there are none.
    pub fn from_locations(locations: &[String]) -> Self {
        if locations.is_empty() {
            return Self { automatic: Some(Automatic::default()), user_managed: None };
        }
        let replica = |location: &String| Replica { location: location.clone(), ..Replica::default() };
        let replicas = locations.iter().map(replica).collect();
        Self { automatic: None, user_managed: Some(UserManaged { replicas }) }
    }

    pub fn replicas(&self) -> &[Replica] {
        self.user_managed.as_ref().map_or(&[], |managed| &managed.replicas)
    }

    fn has_key(&self) -> bool {
        self.automatic.as_ref().is_some_and(|automatic| automatic.customer_managed_encryption.is_some())
            || self.replicas().iter().any(|replica| replica.customer_managed_encryption.is_some())
    }
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Automatic {
    #[prost(message, optional, tag = "1")]
    #[serde(alias = "customer_managed_encryption", skip_serializing)]
    pub customer_managed_encryption: Option<Present>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields)]
pub(super) struct UserManaged {
    #[prost(message, repeated, tag = "1")]
    pub replicas: Vec<Replica>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Replica {
    #[prost(string, tag = "1")]
    pub location: String,
    #[prost(message, optional, tag = "2")]
    #[serde(alias = "customer_managed_encryption", skip_serializing)]
    pub customer_managed_encryption: Option<Present>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SecretVersion {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub create_time: Option<Timestamp>,
    #[prost(message, optional, tag = "3")]
    #[serde(skip_serializing_if = "is_default")]
    pub destroy_time: Option<Timestamp>,
    #[prost(int32, tag = "4")]
    #[serde(with = "state")]
    pub state: i32,
    #[prost(message, optional, tag = "5")]
    #[serde(skip_serializing_if = "is_default")]
    pub replication_status: Option<Replication>,
    #[prost(string, tag = "6")]
    pub etag: String,
    #[prost(bool, tag = "7")]
    #[serde(skip_serializing_if = "is_default")]
    pub client_specified_payload_checksum: bool,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct SecretPayload {
    #[prost(bytes = "vec", tag = "1")]
    #[serde(default, with = "bytes")]
    pub data: Vec<u8>,
    /// The checksum is always a string in JSON, so that audit records hash it. In clear, it would help to
    /// guess the value.
    #[prost(int64, optional, tag = "2")]
    #[serde(default, alias = "data_crc32c", with = "optional_int64", skip_serializing_if = "is_default")]
    pub data_crc32c: Option<i64>,
}

/// Any request that names a secret or a version, and has no other field than an etag.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NamedRequest {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing)]
    pub name: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "is_default")]
    pub etag: String,
}

/// The request to list either secrets or versions.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct ListRequest {
    #[prost(string, tag = "1")]
    pub parent: String,
    #[prost(int32, tag = "2")]
    pub page_size: i32,
    #[prost(string, tag = "3")]
    pub page_token: String,
    #[prost(string, tag = "4")]
    pub filter: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct CreateSecretRequest {
    #[prost(string, tag = "1")]
    pub parent: String,
    #[prost(string, tag = "2")]
    pub secret_id: String,
    #[prost(message, optional, tag = "3")]
    pub secret: Option<Secret>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct UpdateSecretRequest {
    #[prost(message, optional, tag = "1")]
    pub secret: Option<Secret>,
    #[prost(message, optional, tag = "2")]
    pub update_mask: Option<FieldMask>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct FieldMask {
    #[prost(string, repeated, tag = "1")]
    pub paths: Vec<String>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AddSecretVersionRequest {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing)]
    pub parent: String,
    #[prost(message, optional, tag = "2")]
    pub payload: Option<SecretPayload>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default)]
pub(super) struct AccessSecretVersionResponse {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub payload: Option<SecretPayload>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListSecretsResponse {
    #[prost(message, repeated, tag = "1")]
    #[serde(skip_serializing_if = "is_default")]
    pub secrets: Vec<Secret>,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "is_default")]
    pub next_page_token: String,
    #[prost(int32, tag = "3")]
    #[serde(skip_serializing_if = "is_default")]
    pub total_size: i32,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListSecretVersionsResponse {
    #[prost(message, repeated, tag = "1")]
    #[serde(skip_serializing_if = "is_default")]
    pub versions: Vec<SecretVersion>,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "is_default")]
    pub next_page_token: String,
    #[prost(int32, tag = "3")]
    #[serde(skip_serializing_if = "is_default")]
    pub total_size: i32,
}

impl Drop for SecretPayload {
    fn drop(&mut self) {
        self.data.zeroize();
    }
}
