//! Checks whether a delivered certificate is revoked. A check is made periodically, and when an event names the
//! certificate's status path.

use std::time::SystemTime;

use bytes::Bytes;
use conclave_api::pki::{PkiCertificate, PkiIssuerInfo, SshSignedKey};
use conclave_client::{Client, Request, is_proven};
use conclave_schema::list::KeysWithInfo;
use conclave_toolkit::json::lenient;
use hyper::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::body::collect_body;
use super::fault::{Cause, Fault};
use crate::certificate::Certificate;

const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The details of a cached certificate that are needed to check it for revocation.
#[derive(Clone, Serialize, Deserialize)]
pub struct Revocable {
    /// The status path, which the event of a revocation carries: `MOUNT/cert/SERIAL`, or `MOUNT/trust` for SSH.
    pub path: String,
    /// The ID of the issuer's key in hex, or empty if it is unknown. For SSH, the ID of the issuer.
    pub authority_key_id: String,
    /// The serial number, if this is an SSH certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh_serial: Option<u64>,
    /// When the certificate is replaced even if it is not revoked.
    pub replace_at: SystemTime,
    /// True if the last check got no response.
    pub is_in_doubt: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Valid,
    /// The certificate is valid, but only as long as the token that has requested it.
    Leased,
    /// The certificate is revoked, or its issuer is revoked or gone.
    Revoked,
    /// The cluster does not respond.
    Unknown,
}

impl Revocable {
    /// Describes a certificate from the path `issued_at`. Returns `None` if that is not an issuing path of a
    /// PKI mount.
    pub fn from_x509(issued_at: &str, certificate: &Certificate, replace_at: SystemTime) -> Option<Self> {
        Some(Self {
            path: format!("{}/cert/{}", issuing_mount(issued_at)?, certificate.serial),
            authority_key_id: certificate.authority_key_id.clone(),
            ssh_serial: None,
            replace_at,
            is_in_doubt: false,
        })
    }

    /// Describes an SSH certificate. Returns `None` if the response has no expiration. Such a response is from
    /// Vault or OpenBao, which never revoke SSH certificates.
    pub fn from_ssh(issued_at: &str, signed: &SshSignedKey, replace_at: SystemTime) -> Option<Self> {
        signed.expiration?;
        Some(Self {
            path: format!("{}/trust", issuing_mount(issued_at)?),
            authority_key_id: signed.issuer_id.clone(),
            ssh_serial: Some(u64::from_str_radix(&signed.serial_number, 16).ok()?),
            replace_at,
            is_in_doubt: false,
        })
    }

    pub async fn status(&self, client: &Client) -> Status {
        let status = match self.ssh_serial {
            Some(serial) => Box::pin(self.ssh_status(client, serial)).await,
            None => self.x509_status(client).await,
        };
        status.unwrap_or(Status::Unknown)
    }

    /// Looks up the certificate and its issuer. A certificate that the mount does not know, as with `no_store`,
    /// is not revoked.
    async fn x509_status(&self, client: &Client) -> Option<Status> {
        let stored: PkiCertificate = lenient(&read_data(client, Request::get(&self.path)).await?);
        if stored.revocation_time > 0 {
            return Some(Status::Revoked);
        }

        let mount = self.path.rsplit_once("/cert/").map_or("", |(mount, _)| mount);
        let listed = read_data(client, Request::list(format!("{mount}/issuers"))).await?;
        let issuers = lenient::<KeysWithInfo<PkiIssuerInfo>>(&listed).key_info;
        // Vault's list of issuers has no key IDs, so the issuer cannot be identified there.
        let has_keys = issuers.values().any(|issuer| issuer.subject_key_id.is_some());
        let is_valid_issuer = |issuer: &PkiIssuerInfo| {
            issuer.subject_key_id.as_deref() == Some(self.authority_key_id.as_str()) && !issuer.revoked
        };
        if has_keys && !self.authority_key_id.is_empty() && !issuers.values().any(is_valid_issuer) {
            return Some(Status::Revoked);
        }
        Some(if stored.leased { Status::Leased } else { Status::Valid })
    }

    /// Checks an SSH certificate against its issuer's key and the revocation list. Reading them needs no
    /// permission.
    async fn ssh_status(&self, client: &Client, serial: u64) -> Option<Status> {
        let mount = self.path.strip_suffix("/trust")?;
        let issuer =
            download(client, &format!("{mount}/issuer/{}/public_key", self.authority_key_id)).await?;
        let list = download(client, &format!("{mount}/krl")).await?;

        // The list has each serial number as eight bytes. Serial numbers are random, so a search for those
        // bytes finds nothing else, and the list need not be parsed.
        let is_listed = list.windows(size_of::<u64>()).any(|bytes| bytes == serial.to_be_bytes());
        Some(if issuer.is_empty() || is_listed { Status::Revoked } else { Status::Valid })
    }
}

/// Returns the mount of a path that issues certificates, or `None` for any other path.
fn issuing_mount(issued_at: &str) -> Option<String> {
    let segments: Vec<&str> = issued_at.split('/').collect();
    let ([before @ .., "issue" | "sign" | "sign-verbatim", _] | [before @ .., "sign-verbatim"]) =
        &segments[..]
    else {
        return None;
    };

    // A path may name its issuer, as in `MOUNT/issuer/NAME/issue/ROLE`.
    let mount = match before {
        [mount @ .., "issuer", _] if !mount.is_empty() => mount,
        mount => mount,
    };
    Some(mount.join("/"))
}

/// Returns the data of the response, which is null after a refusal. Returns `None` if the cluster does not
/// respond.
async fn read_data(client: &Client, request: Request) -> Option<Value> {
    match client.send(request).await {
        Ok(answer) => Some(answer.data().clone()),
        Err(error) => match Fault::from(error).cause {
            Cause::Outage => None,
            _ => Some(Value::Null),
        },
    }
}

/// Returns a file that the cluster serves without a token, which is empty if it does not exist. Returns `None`
/// after any other response.
async fn download(client: &Client, path: &str) -> Option<Bytes> {
    let target = format!("/v1/{}", utf8_percent_encode(path, ESCAPED_IN_PATHS));
    let response = client.forward(hyper::Request::get(target).body(Bytes::new()).ok()?).await.ok()?;
    match response.status() {
        StatusCode::OK if is_proven(response.headers(), &[]) => collect_body(response).await,
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => Some(Bytes::new()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_is_in_the_mount_that_has_issued() {
        for path in ["a/b/issue/web", "a/b/issuer/next/issue/web", "a/b/sign/issue", "a/b/sign-verbatim"] {
            assert_eq!(issuing_mount(path).as_deref(), Some("a/b"), "{path}");
        }
        assert_eq!(issuing_mount("issuer/a/issue/web").as_deref(), Some("issuer/a"));
        assert_eq!(issuing_mount("secret/data/web"), None);
    }
}
