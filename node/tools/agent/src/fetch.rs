//! Turns the queries of templates and volumes into requests to the cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use conclave_api::database::LastRotation;
use conclave_api::kv::VersionedSecret;
use conclave_api::pki::SignedCertificate;
use conclave_client::{Client, ErrorCode, Request, is_encrypted};
use conclave_toolkit::json::lenient;
use conclave_toolkit::mount::{Kind, Location, Version};
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::cache::{self, Answer, Caller, Cause, Fault, Lease, REFRESH_MIN, Refresh, Revocable, Status};
use crate::certificate::Certificate;
use crate::guarded::Key;
use crate::template::{Query, TemplateData, secret};

/// The segments that can follow the mount in an API path of KV version 2.
const FOLDERS: [&str; 6] = ["data/", "metadata/", "subkeys/", "delete/", "destroy/", "undelete/"];

#[derive(Default, Serialize, Deserialize)]
struct SecretPath {
    /// The API path.
    path: String,
    /// The secret's name below the mount.
    key: String,
}

/// The body that is cached for a template's query.
#[derive(Default, Serialize, Deserialize)]
pub struct Fetched {
    #[serde(rename = "place")]
    secret_path: SecretPath,
    /// The body of the cluster's answer, decrypted; or the fields of a certificate.
    #[serde(rename = "told")]
    pub response: Json,
}

impl Fetched {
    pub fn decode(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }

    pub fn template_data(&self, query: &Query) -> TemplateData {
        match query {
            Query::List { .. } => TemplateData::from_json(&self.response["data"]["keys"]),
            Query::Certificate { .. } => TemplateData::from_json(&self.response),
            Query::Read { .. } | Query::Write { .. } => secret(&self.response),
        }
    }

    /// Returns the paths for usage reports, each with the version that was read. The targets of references
    /// are included.
    pub fn versions(&self, query: &Query) -> Vec<(String, u64)> {
        let VersionedSecret { metadata, .. } = lenient(&self.response["data"]);
        let mut versions = Vec::from_iter(self.version(query, metadata.version));

        if !self.has_metadata() {
            return versions;
        }

        for (path, version) in metadata.targets {
            if version > 0
                && let Some((mount, name)) = path.split_once("/data/")
            {
                versions.push((format!("{mount}/consumers/{name}"), version));
            }
        }
        versions
    }

    /// Returns the guarded keys whose placeholders are in the secret.
    pub fn guarded(&self) -> Vec<Key> {
        if !self.has_metadata() {
            return Vec::new();
        }
        Key::from_listed(lenient::<VersionedSecret>(&self.response["data"]).metadata.guarded)
    }

    /// Whether the secret is of KV version 2. In version 1, any writer could forge metadata with a field called
    /// `metadata`.
    fn has_metadata(&self) -> bool {
        self.secret_path.path.ends_with(&format!("/data/{}", self.secret_path.key))
    }

    /// Returns the usage report path and the version of a KV secret or a static role. `kv_version` is 0 if
    /// the answer has no KV version.
    fn version(&self, query: &Query, kv_version: u64) -> Option<(String, u64)> {
        // A template that pins a version is not reported as a consumer of the newest one.
        if !matches!(query, Query::Read { path } if !path.contains('?')) {
            return None;
        }

        let SecretPath { path, key } = &self.secret_path;
        let rotation: LastRotation = lenient(&self.response["data"]);
        let (mount, name, version) = match path.rsplit_once("static-creds/") {
            Some((mount, role)) if rotation.last_vault_rotation.is_some() => (mount, role, rotation.version?),
            _ if kv_version == 0 => return None,
            _ => (path.strip_suffix(&format!("data/{key}"))?, key.as_str(), kv_version),
        };
        Some((format!("{mount}consumers/{name}"), version))
    }

    /// Describes the certificate in the response to a write, if it has one.
    fn revocable(&self, replace_at: SystemTime) -> Option<Revocable> {
        let path = &self.secret_path.path;
        let data = &self.response["data"];
        if data["signed_key"].is_string() {
            return Revocable::from_ssh(path, &lenient(data), replace_at);
        }

        let SignedCertificate { certificate, serial_number, .. } = lenient(data);
        if certificate.is_empty() || serial_number.is_empty() {
            return None;
        }
        // A certificate in DER is not parsed, so its serial number is taken from the response.
        let mut parsed = Certificate::from_response(data).unwrap_or_default();
        parsed.serial = serial_number;
        Revocable::from_x509(path, &parsed, replace_at)
    }

    /// Builds the cached answer to `query` from this response, which is from the time `at`.
    fn answer(&self, query: &Query, at: SystemTime, refresh: Refresh) -> Answer {
        let body = serde_json::to_vec(self).expect("JSON becomes JSON").into();
        let answer = Answer::new(&self.secret_path.path, body, &self.response, at, refresh);
        match query {
            Query::List { .. } => Answer { paths: vec![format!("{}/", self.secret_path.path)], ..answer },
            Query::Write { .. } => {
                let revocable = self.revocable(at + answer.refresh_after);
                let outlives_token = revocable.is_some() && answer.lease.is_none();
                let kind = if outlives_token { cache::Kind::Certificate } else { cache::Kind::Issued };
                Answer { kind, revocable, ..answer }
            }
            // Reading a CRL needs no permission, so the token's policies may not cover its path, and may reveal
            // only the events below `cert/`. The answer therefore watches `cert/crls` too.
            Query::Read { .. } if self.response["data"]["crl"].is_string() => {
                let path = &self.secret_path.path;
                let mount_crls = path.rsplit_once("/issuer/").map(|(mount, _)| format!("{mount}/cert/crls"));
                Answer { paths: std::iter::once(path.clone()).chain(mount_crls).collect(), ..answer }
            }
            Query::Read { .. } | Query::Certificate { .. } => answer,
        }
    }
}

impl cache::Query for Query {
    const KEEPS_FIRST_BODY: bool = true;

    fn name(&self) -> Vec<u8> {
        let name = match self {
            Self::Read { path } => json!(["template", "read", path]),
            Self::List { path } => json!(["template", "list", path]),
            Self::Write { path, body } => json!(["template", "write", path, body.parse::<Json>().ok()]),
            Self::Certificate { path, fields, file } => {
                json!(["template", "certificate", path, fields, file.as_deref().map(Path::to_string_lossy)])
            }
        };
        name.to_string().into()
    }

    fn path(&self) -> String {
        let (Self::Read { path }
        | Self::List { path }
        | Self::Write { path, .. }
        | Self::Certificate { path, .. }) = self;
        let path =
            if matches!(self, Self::Read { .. }) { path.split('?').next().unwrap_or_default() } else { path };
        // Templates join the names of listed folders, which end with a slash, so slashes may be doubled.
        path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }

    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        before: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            let client = &caller.client;
            if let Self::Certificate { fields, file, .. } = self {
                // A node that is cut off cannot confirm that a certificate is not revoked.
                let client = &client.without_stale_fallback();
                // A certificate with a lease is fetched again only if it must be replaced, so the copy in the
                // file is not reused.
                let has_lease = before.is_some_and(|before| before.lease.is_some());
                let file = if has_lease { None } else { file.as_deref() };
                return certificate(client, self, fields, file, refresh).await;
            }

            let secret_path = match before {
                Some(before) => Fetched::decode(&before.body).secret_path,
                None => resolve(client, self).await?,
            };

            // The time is taken before the request, so that a lease is never assumed to end later than it
            // does.
            let at = SystemTime::now();
            let response = read(client, self, &secret_path).await?;
            Ok(Fetched { secret_path, response }.answer(self, at, refresh))
        })
    }
}

/// Builds the request for a query whose path has been resolved.
fn request(query: &Query, secret_path: &SecretPath) -> Request {
    match query {
        Query::List { .. } => Request::list(&secret_path.path),
        Query::Read { path } => {
            let query = path.split_once('?').map_or("", |(_, query)| query);
            let pairs = url::form_urlencoded::parse(query.as_bytes());
            pairs.fold(Request::get(&secret_path.path), |request, (name, value)| request.query(name, value))
        }
        Query::Write { body, .. } => Request::put(&secret_path.path, body.parse().unwrap_or_default()),
        Query::Certificate { fields, .. } => Request::put(&secret_path.path, json!(fields)),
    }
}

/// Sends the query, and returns the body of the response with its fields decrypted.
async fn read(client: &Client, query: &Query, secret_path: &SecretPath) -> Result<Json, Fault> {
    let SecretPath { path, key } = secret_path;
    let answer = match client.send(request(query, secret_path)).await {
        // The server reports an empty folder as not found. A missing mount has another error code.
        Err(error) if matches!(query, Query::List { .. }) && error.code() == Some(ErrorCode::NotFound) => {
            return Ok(json!({ "data": { "keys": [] } }));
        }
        answer => answer.map_err(|error| Fault::at(path, error))?,
    };

    if !answer.body()["auth"].is_null() {
        return Ok(answer.into_body());
    }
    if answer.data().is_null() {
        let fault = Fault::new(Cause::Refused, format!("no secret exists at {path}"));
        return Err(Fault { paths: vec![path.clone()], ..fault });
    }

    // KV version 2 nests the fields one level deeper.
    let pointer = if answer.data()["metadata"].is_object() { "/data/data" } else { "/data" };
    let mut response = answer.into_body();
    if let Some(Json::Object(data)) = response.pointer_mut(pointer)
        && is_encrypted(data)
    {
        let decrypted = client.decrypt_data(key, data).await;
        // A missing transit key must not look like a secret that is gone.
        let fault = |error| Fault {
            paths: vec![path.clone()],
            refusal: None,
            ..Fault::at("the transit key of this secret", error)
        };
        *data = decrypted.map_err(fault)?;
    }
    Ok(response)
}

/// Returns the certificate in `file` unless it is due for replacement, is revoked, or will be revoked with an
/// earlier token. Otherwise has a new certificate issued.
async fn certificate(
    client: &Client,
    query: &Query,
    fields: &BTreeMap<String, String>,
    file: Option<&Path>,
    refresh: Refresh,
) -> Result<Answer, Fault> {
    let secret_path = SecretPath { path: cache::Query::path(query), key: String::new() };
    let good_for =
        |certificate: &Certificate| certificate.time_until_threshold(refresh.threshold, Timestamp::now());

    let stored = file.and_then(|file| Certificate::from_file(file, fields));
    let stored = stored.filter(|stored| good_for(stored) >= Some(REFRESH_MIN));

    let path = &secret_path.path;
    let asked_at = SystemTime::now();
    let status = match stored.as_ref().and_then(|stored| Revocable::from_x509(path, stored, asked_at)) {
        Some(revocable) => revocable.status(client).await,
        None => Status::Valid,
    };

    let (certificate, lease) = match stored {
        Some(stored) if matches!(status, Status::Valid | Status::Unknown) => (stored, None),
        _ => {
            let answer =
                client.send(request(query, &secret_path)).await.map_err(|error| Fault::at(path, error))?;
            let issued = Certificate::from_response(answer.data()).ok_or_else(|| {
                Fault::new(Cause::Other, format!("{path} has not answered with a certificate in PEM"))
            })?;
            (issued, Lease::from_envelope(&lenient(answer.body()), asked_at, refresh.threshold))
        }
    };

    let now = SystemTime::now();
    let left = certificate.time_left(Timestamp::now());
    // Certificates are backdated, so a short-lived one may already be due for replacement when it is issued. It
    // is then used for half of its remaining time.
    let refresh_after = good_for(&certificate).unwrap_or(left / 2);
    let mut revocable = Revocable::from_x509(path, &certificate, now + refresh_after);
    if let Some(revocable) = &mut revocable {
        revocable.is_in_doubt = status == Status::Unknown;
    }
    Ok(Answer {
        kind: if lease.is_some() { cache::Kind::Issued } else { cache::Kind::Certificate },
        lease,
        refresh_after,
        revocable,
        // A certificate that has expired on arrival means a wrong clock. It is still delivered.
        expires_at: (!left.is_zero()).then(|| now + left),
        ..Fetched { secret_path, response: certificate.fields() }.answer(query, now, refresh)
    })
}

/// Finds the API path of a secret. For KV version 2, a template may omit `data/` or `metadata/`.
async fn resolve(client: &Client, query: &Query) -> Result<SecretPath, Fault> {
    let path = cache::Query::path(query);
    let location = match Location::find(client, None, &path).await.map_err(Fault::from) {
        Ok(location) => location,
        Err(fault) if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) => return Err(fault),
        Err(_) => return Ok(SecretPath { path, key: String::new() }),
    };

    let key = location.key();
    if location.version() != Version::Two {
        return Ok(SecretPath { path, key: key.to_owned() });
    }

    // A path that names one of the mount's folders is an API path already.
    if let Some(folder) = FOLDERS.into_iter().find(|folder| format!("{key}/").starts_with(folder)) {
        return Ok(SecretPath { path, key: key.get(folder.len()..).unwrap_or_default().to_owned() });
    }

    let kind = if matches!(query, Query::List { .. }) { Kind::Metadata } else { Kind::Data };
    Ok(SecretPath { path: location.path(kind), key: key.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_on_disk_keeps_its_field_names() {
        let stored = r#"{"place":{"path":"secret/data/a","key":"a"},"told":{"data":null}}"#;
        let parsed: Fetched = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
    }
}
