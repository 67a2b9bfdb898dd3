//! PKI: certificates and their revocations. Vault keeps expired certificates until it is told to tidy, so
//! they are often the majority.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use serde_json::json;

use super::issuers::revocation_time;
use super::item::{self, EngineItem, Items};
use crate::json::lenient;
use crate::stored::{Class, Folder};

/// How long a mount keeps a certificate after it expires, by default.
pub const SAFETY_BUFFER_S: i64 = 72 * 60 * 60;
pub const EXPIRED: Class = Class::Needless("the certificate has expired");

#[derive(Response)]
struct RevokedCertificate {
    /// The certificate's DER, in Base64.
    certificate_bytes: Option<String>,
}

fn is_expired(folder: &Folder, der: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(der).is_ok_and(|(_, certificate)| {
        certificate.validity().not_after.timestamp() + SAFETY_BUFFER_S
            < folder.store.origin().taken.as_second()
    })
}

/// Whether a certificate has expired or was tidied away. `serial` is spelled as in storage keys.
pub fn has_ended(folder: &Folder, serial: &str) -> bool {
    match (
        folder.get(&format!("certs/{serial}")),
        folder.record::<RevokedCertificate>(&format!("revoked/{serial}")),
    ) {
        (Ok(Some(der)), _) => is_expired(folder, &der),
        (_, Ok(Some(revoked))) => is_expired(
            folder,
            &BASE64.decode(revoked.certificate_bytes.unwrap_or_default()).unwrap_or_default(),
        ),
        (certificate, revoked) => certificate.is_ok() && revoked.is_ok(),
    }
}

/// Returns the certificates that have not expired.
pub fn issued(folder: &Folder) -> Items {
    item::each(folder, "certs/", |folder, serial, der| {
        let item = || EngineItem::new(format!("cert/{serial}"), json!({ "certificate": BASE64.encode(der) }));
        Ok((!is_expired(folder, der)).then(item))
    })
}

/// Returns the revocations of the certificates that have not expired.
pub fn revoked(folder: &Folder) -> Items {
    item::each(folder, "revoked/", |folder, serial, stored| {
        let stored = item::parse(stored)?;
        let RevokedCertificate { certificate_bytes } = lenient(&stored);
        let fields = json!({ "certificate": certificate_bytes, "revocation_time": revocation_time(&stored) });
        let item = EngineItem {
            id: format!("revoked/{serial}"),
            ..EngineItem::new(format!("cert/{serial}"), fields)
        };
        Ok((!has_ended(folder, serial)).then_some(item))
    })
}
