//! The certificates, issuers and roles of a PKI mount that soon expire or stop working. Times are in RFC
//! 3339.

use conclave_schema::{Deferred, Request, Response};

#[derive(Default, Request)]
#[api(client)]
pub struct ExpiringRequest {
    /// How far to look ahead. Default: 30 days.
    #[api(duration)]
    pub within: Deferred<Option<u64>>,
    /// Also list the certificates that a later one for the same names has replaced.
    pub include_replaced: Option<bool>,
    /// The value of `next` in the previous answer.
    pub after: String,
    /// Certificates in one answer, up to 50000. Default: 1000.
    pub limit: Option<i64>,
}

#[derive(Response)]
pub struct PkiExpiring {
    pub certificates: Vec<PkiExpiringCertificate>,
    /// The number of certificates on all pages.
    pub total: u64,
    /// The value of `after` for the next page. Null on the last page.
    pub next: Option<String>,
    pub issuers: Vec<PkiExpiringIssuer>,
    pub roles: Vec<PkiFailingRole>,
}

#[derive(Response)]
pub struct PkiExpiringCertificate {
    pub serial_number: String,
    pub common_name: String,
    pub alt_names: Vec<String>,
    pub role: String,
    pub is_ca: bool,
    pub not_after: String,
}

#[derive(Response)]
pub struct PkiExpiringIssuer {
    pub issuer_id: String,
    pub issuer_name: String,
    pub common_name: String,
    pub not_after: String,
    /// When the issuer's successor takes over. Null if none will.
    pub replaced_at: Option<String>,
}

#[derive(Response)]
pub struct PkiFailingRole {
    pub name: String,
    pub issuer_id: String,
    pub fails_from: String,
    /// Why no renewal of the issuer keeps the role working.
    pub reason: String,
}
