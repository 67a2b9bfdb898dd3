//! The stored keys of login MFA. Methods and enforcements are protobuf.

use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Store;
use prost::Message;
use serde_json::{Value, json};

use super::{Area, Class, Folder, nothing};

pub const AREA: Area = Area { types: &["mfa"], is_auth: false, read: nothing, list: nothing, classify };

const METHODS: &str = "sys/login-mfa/method/";
const ENFORCEMENTS: &str = "sys/login-mfa/enforcement/";
/// The method's ID and the entity's follow.
pub const SEEDS: &str = "sys/mfa/totpkeys/";

/// It has no field for the credentials of Duo, Okta and PingID.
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

/// A part of an entity.
#[derive(PartialEq, Message)]
pub struct Enrolment {
    #[prost(message, required, tag = "2")]
    pub scheme: Scheme,
}

/// A device keeps what its method had when it was enrolled.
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
        (fields["issuer"], fields["key_size"]) = (self.issuer.as_str().into(), self.key_size.into());
        (fields["qr_size"], fields["max_validation_attempts"]) =
            (self.qr_size.into(), self.attempts_max.into());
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

/// What cannot be read may restrict anybody, so it stops the import.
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
    let (key, Ok(Some(value))) = (folder.key(below), folder.get(below)) else { return Class::Unknown };
    if key.starts_with(SEEDS) {
        Class::Needless("second factors that were destroyed")
    } else if key.starts_with(ENFORCEMENTS) {
        decode::<Enforcement>(&key, &value)
            .map_or(Class::Unknown, |one| Class::Item(format!("/{}", one.path())))
    } else if key.starts_with(METHODS) {
        match decode::<Method>(&key, &value) {
            Ok(method) if method.totp.is_some() => Class::Item(format!("/{}", method.path())),
            _ => Class::Left("this server has no Duo, Okta or PingID: enrol their users for TOTP"),
        }
    } else {
        Class::Unknown
    }
}
