//! The status of a delivered certificate. An event of its path, or else the next check, shows that it was revoked.

use std::time::SystemTime;

use conclave_api::pki::{PkiCertificate, PkiIssuerInfo};
use conclave_client::{Client, Request};
use conclave_schema::list::KeysWithInfo;
use conclave_toolkit::json::lenient;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::fault::{Cause, Fault};

/// The certificate of an answer.
#[derive(Clone, Serialize, Deserialize)]
pub struct Revocable {
    /// `MOUNT/cert/SERIAL`: it has the time of the revocation, and is the path of its event.
    pub path: String,
    /// In hex; empty: it is not known.
    pub authority_key_id: String,
    /// When it is replaced in any case.
    pub replace_at: SystemTime,
    /// The last check got no answer.
    pub is_in_doubt: bool,
}

/// The status path of a certificate that `issued_at` has answered with; `None`: that is no path of a PKI mount.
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

/// Whether it is revoked, or its issuer is revoked or gone. `None`: the cluster does not answer.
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
    // Vault's list does not have the keys.
    let has_keys = issuers.values().any(|issuer| issuer.subject_key_id.is_some());
    let is_valid_issuer = |issuer: &PkiIssuerInfo| {
        issuer.subject_key_id.as_deref() == Some(authority_key_id) && !issuer.revoked
    };
    Some(has_keys && !authority_key_id.is_empty() && !issuers.values().any(is_valid_issuer))
}

/// The data of the answer, which a refusal has none of. `None`: the cluster does not answer.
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
