//! The revocation status of a delivered certificate. An event at its status path, or else the next periodic
//! check, reveals a revocation.

use std::time::SystemTime;

use conclave_api::pki::{PkiCertificate, PkiIssuerInfo};
use conclave_client::{Client, Request};
use conclave_schema::list::KeysWithInfo;
use conclave_toolkit::json::lenient;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fault::{Cause, Fault};

/// The details of a cached certificate that are needed to check it for revocation.
#[derive(Clone, Serialize, Deserialize)]
pub struct Revocable {
    /// The status path, `MOUNT/cert/SERIAL`. A read of it returns the revocation time, and the revocation
    /// event carries this path.
    pub path: String,
    /// The ID of the issuer's key in hex, or empty if it is unknown.
    pub authority_key_id: String,
    /// When the certificate is replaced even if it is not revoked.
    pub replace_at: SystemTime,
    /// True if the last check got no response.
    pub is_in_doubt: bool,
}

/// Returns the status path of a certificate that was issued at the path `issued_at`, or `None` if that is not
/// an issuing path of a PKI mount.
pub fn status_path(issued_at: &str, serial: &str) -> Option<String> {
    let segments: Vec<&str> = issued_at.split('/').collect();
    let ([before @ .., "issue" | "sign" | "sign-verbatim", _] | [before @ .., "sign-verbatim"]) =
        &segments[..]
    else {
        return None;
    };

    let mount = match before {
        [mount @ .., "issuer", _] if !mount.is_empty() => mount,
        mount => mount,
    };
    Some(format!("{}/cert/{serial}", mount.join("/")))
}

/// Returns whether the certificate is revoked, or its issuer is revoked or gone. Returns `None` if the
/// cluster does not respond.
///
/// A certificate that the mount does not know, as with `no_store`, is not revoked.
pub async fn is_revoked(client: &Client, path: &str, authority_key_id: &str) -> Option<bool> {
    let status: PkiCertificate = lenient(&ask(client, Request::get(path)).await?);
    if status.revocation_time > 0 {
        return Some(true);
    }

    let mount = path.rsplit_once("/cert/").map_or("", |(mount, _)| mount);
    let listed = ask(client, Request::list(format!("{mount}/issuers"))).await?;
    let issuers = lenient::<KeysWithInfo<PkiIssuerInfo>>(&listed).key_info;
    // Vault's list of issuers has no key IDs, so the issuer cannot be identified there.
    let has_keys = issuers.values().any(|issuer| issuer.subject_key_id.is_some());
    let is_valid_issuer = |issuer: &PkiIssuerInfo| {
        issuer.subject_key_id.as_deref() == Some(authority_key_id) && !issuer.revoked
    };
    Some(has_keys && !authority_key_id.is_empty() && !issuers.values().any(is_valid_issuer))
}

/// Returns the data of the response, which is null after a refusal. Returns `None` if the cluster does not
/// respond.
async fn ask(client: &Client, request: Request) -> Option<Value> {
    match client.send(request).await {
        Ok(answer) => Some(answer.data().clone()),
        Err(error) => (Fault::from(error).cause != Cause::Outage).then_some(Value::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_is_in_the_mount_that_has_issued() {
        for path in ["a/b/issue/web", "a/b/issuer/next/issue/web", "a/b/sign/issue", "a/b/sign-verbatim"] {
            assert_eq!(status_path(path, "0a:1b").as_deref(), Some("a/b/cert/0a:1b"), "{path}");
        }
        assert_eq!(status_path("issuer/a/issue/web", "01").as_deref(), Some("issuer/a/cert/01"));
        assert_eq!(status_path("secret/data/web", "01"), None);
    }
}
