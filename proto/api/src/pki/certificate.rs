//! What the requests for X.509 certificates share, and the responses about one certificate.

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The names in a new certificate. The [`Deferred`] fields are not used if the names come from a CSR.
#[derive(Default, Request)]
#[api(client)]
pub struct NameFields {
    /// The common name (CN) of the subject.
    pub common_name: String,
    /// Further host names and email addresses.
    #[api(drop_blanks)]
    pub alt_names: Deferred<Vec<String>>,
    /// IP addresses, as alternative names.
    #[api(drop_blanks)]
    pub ip_sans: Deferred<Vec<String>>,
    /// URIs, as alternative names.
    #[api(drop_blanks)]
    pub uri_sans: Deferred<Vec<String>>,
    /// The attribute `serialNumber` of the subject, not the certificate's number.
    pub serial_number: Deferred<String>,
    /// Do not repeat the common name among the alternative names.
    pub exclude_cn_from_sans: Deferred<bool>,
    #[api(flatten)]
    pub other: OtherNames,
}

#[derive(Default, Request)]
#[api(client)]
pub struct OtherNames {
    /// Other alternative names, each as `OID;UTF8:VALUE`.
    #[api(drop_blanks)]
    pub other_sans: Vec<String>,
}

/// The parts of a subject that describe an organization. Roles store it.
#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, client)]
pub struct Organization {
    /// The subject's organization (O).
    pub organization: Vec<String>,
    /// The subject's organizational unit (OU).
    pub ou: Vec<String>,
    /// The subject's country (C).
    pub country: Vec<String>,
    /// The subject's state or province (ST).
    pub province: Vec<String>,
    /// The subject's town (L).
    pub locality: Vec<String>,
    /// The subject's street.
    pub street_address: Vec<String>,
    /// The subject's postal code.
    pub postal_code: Vec<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct ValidityFields {
    /// Lifetime of the certificate. Default: the role's, or the mount's.
    #[api(duration)]
    pub ttl: Deferred<u64>,
    /// When the certificate expires, in place of `ttl`.
    #[api(kind = Time)]
    pub not_after: String,
    /// When the certificate becomes valid. Default: a moment ago.
    #[api(kind = Time)]
    pub not_before: String,
}

/// What a certificate may be used for, and how it is signed. Roles store it.
#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[serde(default = "UsageFields::of_leaf")]
#[api(settings, client)]
pub struct UsageFields {
    /// Key usages, such as `DigitalSignature`. Default: the usual ones.
    #[api(null_is_default)]
    pub key_usage: Vec<String>,
    /// Extended key usages, such as `ServerAuth`.
    pub ext_key_usage: Vec<String>,
    /// Further extended key usages, as OIDs.
    #[api(drop_blanks)]
    pub ext_key_usage_oids: Vec<String>,
    /// Size of the signature's hash: 256, 384 or 512. Default: what suits the key.
    #[api(null_is_default, duration, kind = Integer)]
    pub signature_bits: u64,
    /// Whether an RSA key signs with PSS.
    pub use_pss: bool,
}

impl UsageFields {
    /// Returns the defaults for a leaf certificate.
    pub fn of_leaf() -> Self {
        let key_usage = ["DigitalSignature", "KeyAgreement", "KeyEncipherment"].map(str::to_owned).into();
        Self { key_usage, ..Self::default() }
    }
}

#[derive(Default, Request)]
#[api(client)]
pub struct CsrFields {
    /// The certificate signing request, in PEM.
    #[api(required)]
    pub csr: String,
    #[api(hidden)]
    pub private_key_format: String,
}

#[derive(Default, Request)]
#[api(client)]
pub struct IssuerReference {
    /// The issuer, unless the path or a role names one. Default: `default`.
    pub issuer_ref: Deferred<String>,
}

/// The values of the field `key_type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum KeyAlgorithm {
    Rsa,
    Ec,
    Ed25519,
}

#[derive(Default, Request)]
#[api(client)]
pub struct NewKey {
    /// Type of a new key. Default: `rsa`.
    pub key_type: Deferred<Option<OneOf<KeyAlgorithm>>>,
    /// For RSA 2048 (default), 3072 or 4096; for EC 256 (default), 384 or 521.
    pub key_bits: Deferred<Option<u64>>,
}

impl NewKey {
    /// Whether the request has `key_type` or `key_bits`, even with an invalid value.
    pub fn is_given(&self) -> bool {
        self.key_type.get() != Ok(None) || self.key_bits.get() != Ok(None)
    }
}

#[derive(Default, Request)]
#[api(client)]
pub struct KeyName {
    /// A name to use in place of the key's ID.
    pub key_name: Deferred<String>,
}

/// How a response encodes certificates and keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum CertificateFormat {
    Pem,
    Der,
    /// PEM, with the private key and the chain in the same text as the certificate.
    PemBundle,
}

#[derive(Default, Request)]
#[api(client)]
pub struct Encoding {
    /// Encoding of the answer; `der` is in base64. Default: `pem`.
    pub format: OneOf<CertificateFormat>,
}

/// How to encode a response that may contain a private key.
#[derive(Default, Request)]
#[api(client)]
pub struct KeyEncoding {
    #[api(flatten)]
    pub encoding: Encoding,
    /// With `pkcs8`, a returned key is in PKCS#8, not in its type's own format.
    pub private_key_format: String,
}

#[derive(Response)]
pub struct SignedCertificate {
    /// The certificate. With the format `pem_bundle`, it includes the chain, and the private key if one is returned.
    pub certificate: Zeroizing<String>,
    pub serial_number: String,
    /// When the certificate expires, in Unix seconds.
    pub expiration: i64,
    pub issuing_ca: String,
}

#[derive(Response)]
pub struct ExportedKey {
    pub private_key: Zeroizing<String>,
    pub private_key_type: String,
}

/// The response of `issue`, `sign` and `sign-verbatim`.
#[derive(Response)]
pub struct PkiLeaf {
    #[api(flatten)]
    pub signed: SignedCertificate,
    /// When the certificate becomes valid, in Unix seconds.
    pub not_before: i64,
    #[api(omit_empty)]
    pub ca_chain: Vec<String>,
    #[api(flatten)]
    pub key: Option<ExportedKey>,
}

/// The response of the paths below `cert/`.
#[derive(Default, Response)]
pub struct PkiCertificate {
    /// The certificate in PEM. At the path of a chain or a CRL, this field holds the chain or the CRL.
    pub certificate: String,
    /// When the certificate was revoked, in Unix seconds. 0 if it is not revoked.
    pub revocation_time: i64,
    pub revocation_time_rfc3339: String,
    /// The ID of the issuer. Only for a revoked certificate.
    #[api(omit_empty)]
    pub issuer_id: Option<String>,
    /// Whether the certificate's role gives it a lease, so that it is revoked when the token that has requested it ends.
    #[api(omit_empty)]
    pub leased: bool,
    /// The chain. Only at `cert/ca_chain`.
    #[api(omit_empty)]
    pub ca_chain: Option<String>,
}
