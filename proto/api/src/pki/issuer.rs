//! The issuers of a PKI mount, and their URLs.

use conclave_schema::{Choice, OneOf, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// What happens to a certificate that would outlast its issuer. Issuers store it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "snake_case")]
pub enum NotAfterBehavior {
    #[default]
    Err,
    Truncate,
    Permit,
    /// Like `Err`, but also applies to the certificates of intermediate CAs.
    AlwaysEnforceErr,
}

/// The details of an issuer that anybody may read.
#[derive(Response)]
pub struct PkiPublicIssuer {
    pub issuer_id: String,
    pub issuer_name: String,
    pub certificate: String,
    pub ca_chain: Vec<String>,
}

#[derive(Response)]
pub struct PkiIssuer {
    #[api(flatten)]
    pub public: PkiPublicIssuer,
    /// The ID of the issuer's key. Empty if the mount does not have that key.
    pub key_id: String,
    /// The chain that an operator has set. Null if the chain is found automatically.
    pub manual_chain: Option<Vec<String>>,
    pub leaf_not_after_behavior: OneOf<NotAfterBehavior>,
    /// What the issuer may be used for, separated by commas.
    pub usage: String,
    pub revocation_signature_algorithm: String,
    #[api(flatten)]
    pub urls: UrlLists,
    #[api(omit_empty)]
    pub enable_aia_url_templating: Option<bool>,
    #[api(omit_empty)]
    pub disable_name_constraint_checks: bool,
    pub revoked: bool,
    /// When the issuer was revoked, in Unix seconds.
    #[api(omit_empty)]
    pub revocation_time: Option<u64>,
    #[api(omit_empty)]
    pub revocation_time_rfc3339: Option<String>,
    #[api(omit_empty)]
    pub auto_renew: bool,
    /// With `auto_renew`: `current`, `next` or `replaced`.
    #[api(omit_empty)]
    pub renewal_stage: Option<String>,
}

/// An entry of the list of issuers.
#[derive(Response)]
pub struct PkiIssuerInfo {
    pub issuer_name: String,
    pub is_default: bool,
    pub key_id: String,
    pub serial_number: String,
    /// The subject key identifier, in hex.
    ///
    /// For the agent, which replaces the certificates of an issuer that is revoked or gone. Vault's list does not have it.
    #[api(omit_empty)]
    pub subject_key_id: Option<String>,
    pub revoked: bool,
}

#[derive(Response)]
pub struct PkiDefaultIssuer {
    /// The ID of the default issuer. Empty if there is none.
    pub default: String,
    pub default_follows_latest_issuer: bool,
}

#[derive(Default, Request)]
#[api(client)]
pub struct ImportIssuersRequest {
    /// Certificates in PEM, and unencrypted keys where the path imports keys.
    pub pem_bundle: Zeroizing<String>,
    /// Instead of `pem_bundle`: certificates without keys, in PEM.
    #[api(kind = Text)]
    pub certificate: Zeroizing<String>,
}

/// Where verifiers find an issuer's certificate, CRLs and OCSP responder.
#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, client)]
pub struct UrlLists {
    /// URLs of the issuer's certificate.
    #[api(drop_blanks)]
    pub issuing_certificates: Vec<String>,
    /// URLs of the CRL.
    #[api(drop_blanks)]
    pub crl_distribution_points: Vec<String>,
    /// URLs of the delta CRL.
    #[api(drop_blanks)]
    pub delta_crl_distribution_points: Vec<String>,
    /// URLs of the OCSP responder.
    #[api(drop_blanks)]
    pub ocsp_servers: Vec<String>,
}

impl UrlLists {
    pub fn is_empty(&self) -> bool {
        self.issuing_certificates.is_empty()
            && self.crl_distribution_points.is_empty()
            && self.delta_crl_distribution_points.is_empty()
            && self.ocsp_servers.is_empty()
    }
}

/// `config/urls`. Mounts and issuers store it.
#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, client)]
pub struct PkiUrls {
    #[serde(flatten)]
    #[api(flatten)]
    pub lists: UrlLists,
    /// Fill in `{{issuer_id}}`, `{{cluster_path}}` and `{{cluster_aia_path}}`.
    pub enable_templating: bool,
}

impl PkiUrls {
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }
}

/// `config/cluster`: the addresses of the mount, for templates. Mounts store it.
#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, client)]
pub struct PkiCluster {
    /// The URL at which clients reach this mount. ACME needs it.
    pub path: String,
    /// Another URL of this mount, for fetching certificates and CRLs. It is usually without TLS.
    pub aia_path: String,
}
