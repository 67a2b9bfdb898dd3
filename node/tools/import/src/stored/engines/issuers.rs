//! PKI: keys and issuers. Before version 1.11, Vault stored one bundle instead.

use std::collections::{BTreeMap, BTreeSet};

use conclave_schema::{Object, Response};
use serde_json::{Value, json};
use x509_parser::pem::parse_x509_pem;

use super::item::{self, EngineItem};
use crate::error::ImportError;
use crate::json::{Texts, lenient, object, text};
use crate::stored::Folder;
use crate::stored::fields::{Field, converted, ignored, lists, same};

pub const BUNDLE: &str = "config/ca_bundle";
/// If this key exists, the bundle has been migrated to issuers, which may have been deleted since.
pub const MIGRATED: &str = "config/legacyMigrationBundleLog";
pub const CRL_NUMBERS: &str = "crls/config";

const ISSUES: u64 = 2;
const SIGNS_CRLS: u64 = 4;
const SIGNS_OCSP: u64 = 8;
/// Signature algorithms by their numbers in Go's `crypto/x509`. Any other is replaced by the usual one for
/// the key.
const ALGORITHMS: [(u64, &str); 10] = [
    (4, "SHA256WithRSA"),
    (5, "SHA384WithRSA"),
    (6, "SHA512WithRSA"),
    (10, "ECDSAWithSHA256"),
    (11, "ECDSAWithSHA384"),
    (12, "ECDSAWithSHA512"),
    (13, "SHA256WithRSAPSS"),
    (14, "SHA384WithRSAPSS"),
    (15, "SHA512WithRSAPSS"),
    (16, "PureEd25519"),
];

const KEY: &[Field] = &[same("private_key"), ignored("id name private_key_type public_key")];
const ISSUER: &[Field] = &[
    same("certificate"),
    converted("not_after_behavior", "leaf_not_after_behavior", |number| {
        item::enum_name(number, &["err", "truncate", "permit", "always_enforce_err"])
    }),
    converted("revocation_signature_algorithm", "revocation_signature_algorithm", |number| {
        json!(ALGORITHMS.iter().find(|(known, _)| number == known).map_or("", |(_, name)| *name))
    }),
    lists("issuing_certificates crl_distribution_points delta_crl_distribution_points ocsp_servers"),
    converted("enable_templating", "enable_aia_url_templating", |flag| json!(flag == true)),
    converted("disable_name_constraint_checks", "disable_name_constraint_checks", |flag| json!(flag == true)),
    ignored("id name key_id ca_chain manual_chain serial_number usage aia_uris last_modified version"),
    ignored("revoked revocation_time revocation_time_utc"),
];

#[derive(Response)]
struct StoredKey {
    name: String,
}

#[derive(Response)]
struct StoredIssuer {
    name: String,
    /// Empty if the mount does not have the issuer's key.
    key_id: String,
    certificate: Option<String>,
    /// The certificates of the chain.
    ca_chain: Texts,
    /// The IDs of the chain's issuers, if an operator has chosen them.
    manual_chain: Texts,
    aia_uris: Object,
    /// The sum of the usage bits, such as [`ISSUES`].
    usage: u64,
    /// The version of the record's format.
    version: u64,
    revoked: bool,
}

/// The record at [`CRL_NUMBERS`]. Issuers with the same key and subject share a CRL.
#[derive(Default, Response)]
struct CrlNumbers {
    issuer_id_crl_map: BTreeMap<String, String>,
    crl_number_map: BTreeMap<String, Option<u64>>,
}

impl CrlNumbers {
    fn number(&self, issuer_id: &str) -> Option<u64> {
        *self.crl_number_map.get(self.issuer_id_crl_map.get(issuer_id)?)?
    }
}

/// The record at [`BUNDLE`].
#[derive(Response)]
struct Bundle {
    private_key: Value,
    certificate: String,
    issuing_ca: String,
    ca_chain: Texts,
}

/// The members that say when an issuer or a certificate was revoked.
#[derive(Response)]
struct Revocation {
    revocation_time_utc: Value,
    /// Unix seconds. Old releases have only this member.
    revocation_time: Option<u64>,
}

/// All keys and issuers of a mount. The fields are in the order in which they are sent.
pub struct Catalog {
    pub keys: Vec<EngineItem>,
    pub issuers: Vec<EngineItem>,
    /// The item with the names, chains and defaults.
    pub names: EngineItem,
    pub revocations: Vec<EngineItem>,
    pub crl_numbers: Vec<EngineItem>,
}

impl Catalog {
    pub fn read(folder: &Folder) -> Result<Self, ImportError> {
        let mut names = EngineItem::new("issuers".to_owned(), json!({}));
        for (key, stored, field) in [
            ("config/issuers", "default", "default"),
            ("config/issuers", "default_follows_latest_issuer", "default_follows_latest_issuer"),
            ("config/keys", "default", "default_key"),
        ] {
            if let Some(value) = folder.json(key)?.and_then(|config| config.get(stored).cloned()) {
                names.fields[field] = value;
                names.keys.push(key.to_owned());
            }
        }

        let mut catalog = Self {
            keys: Vec::new(),
            issuers: Vec::new(),
            names,
            revocations: Vec::new(),
            crl_numbers: Vec::new(),
        };
        for id in folder.names("config/key/")? {
            let key = format!("config/key/{id}");
            catalog.add_key(folder, &key, &id, &folder.json(&key)?.unwrap_or_default());
        }

        let mut issuers = BTreeMap::new();
        for id in folder.names("config/issuer/")? {
            let stored = folder.json(&format!("config/issuer/{id}"))?.unwrap_or_default();
            let issuer: StoredIssuer = lenient(&stored);
            issuers.insert(id, (stored, issuer));
        }
        for (id, (stored, issuer)) in &issuers {
            catalog.add_issuer(folder, &format!("config/issuer/{id}"), id, stored)?;
            // The target would find only one path of a branching chain, so the chain is set explicitly.
            if issuer.manual_chain.is_empty() && branches(&issuer.ca_chain) {
                let find_id = |pem: &String| {
                    let (id, _) =
                        issuers.iter().find(|(_, (_, other))| other.certificate.as_ref() == Some(pem))?;
                    Some(id.as_str())
                };
                catalog.names.fields[id]["manual_chain"] =
                    issuer.ca_chain.iter().filter_map(find_id).collect();
            }
        }

        if let (Some(bundle), None) = (folder.record(BUNDLE)?, folder.get(MIGRATED)?) {
            catalog.add_bundle(folder, &bundle)?;
        }
        Ok(catalog)
    }

    fn add_key(&mut self, folder: &Folder, key: &str, id: &str, stored: &Value) {
        self.keys.push(EngineItem::translated(folder, format!("key/{id}"), stored, KEY).stored_at(key));
        self.names.fields[id] = json!({ "name": lenient::<StoredKey>(stored).name });
    }

    fn add_issuer(
        &mut self,
        folder: &Folder,
        key: &str,
        id: &str,
        stored: &Value,
    ) -> Result<(), ImportError> {
        let issuer: StoredIssuer = lenient(stored);
        let flat: Value = object(stored).clone().into_iter().chain(issuer.aia_uris.clone()).collect();
        let mut item = EngineItem::translated(folder, format!("issuer/{id}"), &flat, ISSUER).stored_at(key);
        item.fields["usage"] = usage(&issuer);
        self.issuers.push(item);
        self.names.fields[id] = json!({ "name": issuer.name, "manual_chain": issuer.manual_chain.0 });

        if issuer.revoked {
            let fields = json!({ "revocation_time": revocation_time(stored) });
            self.revocations.push(EngineItem::new(format!("issuer/{id}/revoke"), fields).stored_at(key));
        }

        if !issuer.key_id.is_empty() {
            let number = folder.record::<CrlNumbers>(CRL_NUMBERS)?.unwrap_or_default().number(id);
            let mut item =
                EngineItem::new(format!("issuer/{id}/crl"), json!({ "number": number.unwrap_or_default() }));
            if number.is_some() {
                item.keys.push(CRL_NUMBERS.to_owned());
            }
            self.crl_numbers.push(item);
        }
        Ok(())
    }

    /// Adds the key and certificates of an old bundle. While its CSR is not signed, a bundle has only a key.
    fn add_bundle(&mut self, folder: &Folder, bundle: &Bundle) -> Result<(), ImportError> {
        let own = &bundle.certificate;
        let key_id = item::derive_id(text(&bundle.private_key));
        self.add_key(folder, BUNDLE, &key_id, &json!({ "private_key": bundle.private_key }));
        self.names.fields["default_key"] = key_id.as_str().into();
        self.names.fields["default"] = item::derive_id(own).into();

        for certificate in [own, &bundle.issuing_ca].into_iter().chain(bundle.ca_chain.iter()) {
            let id = item::derive_id(certificate);
            if !certificate.is_empty() && self.names.fields.get(&id).is_none() {
                let key_id = (certificate == own).then_some(&key_id);
                let stored =
                    json!({ "certificate": certificate, "key_id": key_id, "usage": ISSUES | SIGNS_CRLS });
                self.add_issuer(folder, BUNDLE, &id, &stored)?;
            }
        }
        Ok(())
    }
}

/// Whether a chain has several certificates of one authority, as after cross-signing.
fn branches(chain: &[String]) -> bool {
    let subject =
        |pem: &str| Some(parse_x509_pem(pem.as_bytes()).ok()?.1.parse_x509().ok()?.subject().to_string());
    let mut seen = BTreeSet::new();
    chain.iter().filter_map(|pem| subject(pem)).any(|subject| !seen.insert(subject))
}

/// Converts the usage bits of an issuer to a list of their names.
fn usage(issuer: &StoredIssuer) -> Value {
    // The first issuers had no usage bit for OCSP. They answer OCSP requests if they may sign CRLs.
    let ocsp = if issuer.version > 0 { SIGNS_OCSP } else { SIGNS_OCSP | SIGNS_CRLS };
    let names = [(ISSUES, "issuing-certificates"), (SIGNS_CRLS, "crl-signing"), (ocsp, "ocsp-signing")];
    names.into_iter().filter(|(bit, _)| issuer.usage & bit != 0).map(|(_, name)| name).collect()
}

/// Returns the revocation time of an issuer or a certificate. It is never null, which would mean "not
/// revoked".
pub fn revocation_time(stored: &Value) -> Value {
    let revocation: Revocation = lenient(stored);
    match item::to_time(&revocation.revocation_time_utc) {
        Value::Null => json!(revocation.revocation_time.unwrap_or(1)),
        time => time,
    }
}
