//! The stored keys of login MFA. Methods and enforcements are protobuf.

use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Store;
use prost::Message;
use serde_json::{Value, json};

use super::{Area, Class, Folder, nothing};

pub const AREA: Area = Area { types: &["mfa"], is_auth: false, read: nothing, list: nothing, classify };

const METHODS: &str = "sys/login-mfa/method/";
const ENFORCEMENTS: &str = "sys/login-mfa/enforcement/";
/// The folder of TOTP secrets. A key continues with the method's ID and the entity's ID.
pub const SEEDS: &str = "sys/mfa/totpkeys/";

/// An MFA method. The credentials of Duo, Okta and PingID are not decoded.
#[derive(Message)]
pub struct Method {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub id: String,
    #[prost(message, optional, tag = "6")]
    pub totp: Option<Totp>,
}

#[derive(Message)]
pub struct Totp {
    #[prost(string, tag = "1")]
    issuer: String,
    #[prost(uint32, tag = "2")]
    period: u32,
    #[prost(uint32, tag = "3")]
    algorithm: u32,
    #[prost(uint32, tag = "4")]
    digits: u32,
    #[prost(uint32, tag = "5")]
    skew: u32,
    #[prost(uint32, tag = "6")]
    key_size: u32,
    #[prost(int32, tag = "7")]
    qr_size: i32,
    #[prost(uint32, tag = "8")]
    attempts_max: u32,
}

/// An entity's enrolment in an MFA method. It is stored as part of the entity.
#[derive(PartialEq, Message)]
pub struct Enrolment {
    #[prost(message, required, tag = "2")]
    pub scheme: Scheme,
}

/// The TOTP settings of a device. A device keeps the settings that its method had at enrolment.
#[derive(PartialEq, Message)]
pub struct Scheme {
    #[prost(uint32, tag = "2")]
    period: u32,
    #[prost(uint32, tag = "3")]
    algorithm: u32,
    #[prost(uint32, tag = "4")]
    digits: u32,
    #[prost(uint32, tag = "5")]
    skew: u32,
}

#[derive(Message)]
pub struct Enforcement {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub method_ids: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub accessors: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub types: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    pub group_ids: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    pub entity_ids: Vec<String>,
}

impl Scheme {
    pub fn fields(&self) -> Value {
        let algorithm = ["SHA1", "SHA256", "SHA512"].get(self.algorithm as usize).unwrap_or(&"unknown");
        json!({ "algorithm": algorithm, "digits": self.digits, "period": self.period, "skew": self.skew })
    }
}

impl Totp {
    pub fn fields(&self) -> Value {
        let Self { period, algorithm, digits, skew, .. } = *self;
        let mut fields = Scheme { period, algorithm, digits, skew }.fields();
        fields["issuer"] = self.issuer.as_str().into();
        fields["key_size"] = self.key_size.into();
        fields["qr_size"] = self.qr_size.into();
        fields["max_validation_attempts"] = self.attempts_max.into();
        fields
    }
}

impl Method {
    pub fn path(&self) -> String {
        format!("identity/mfa/method/totp/{}", self.id)
    }
}

impl Enforcement {
    pub fn path(&self) -> String {
        format!("identity/mfa/login-enforcement/{}", self.name)
    }
}

/// Decodes a protobuf value. A failure stops the import, because the unreadable item may restrict anybody.
pub fn decode<T: Message + Default>(key: &str, bytes: &[u8]) -> Result<T, Failure> {
    T::decode(bytes).map_err(|_| {
        Failure::refused(format!(
            "the stored key {key} has an unknown format: import from the running server with -from"
        ))
    })
}

fn all<T: Message + Default>(store: &Store, prefix: &str) -> Result<Vec<T>, Failure> {
    let mut all = Vec::new();
    for entry in store.scan(prefix) {
        let entry = entry?;
        all.push(decode(&entry.key, &entry.value)?);
    }
    Ok(all)
}

pub fn methods(store: &Store) -> Result<Vec<Method>, Failure> {
    all(store, METHODS)
}

pub fn enforcements(store: &Store) -> Result<Vec<Enforcement>, Failure> {
    all(store, ENFORCEMENTS)
}

fn classify(folder: &Folder, below: &str) -> Class {
    let Ok(Some(value)) = folder.get(below) else { return Class::Unknown };
    let key = folder.key(below);
    if key.starts_with(SEEDS) {
        Class::Needless("second factors that were destroyed")
    } else if key.starts_with(ENFORCEMENTS) {
        decode::<Enforcement>(&key, &value)
            .map_or(Class::Unknown, |rule| Class::Item(format!("/{}", rule.path())))
    } else if key.starts_with(METHODS) {
        match decode::<Method>(&key, &value) {
            Ok(method) if method.totp.is_some() => Class::Item(format!("/{}", method.path())),
            _ => Class::Left("this server has no Duo, Okta or PingID: enrol their users for TOTP"),
        }
    } else {
        Class::Unknown
    }
}
