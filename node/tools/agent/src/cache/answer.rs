//! A cached answer of the cluster, with the metadata that decides how long it may be used.
//!
//! On disk it is a zero byte, the metadata as one line of JSON, and the body.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use conclave_api::kv::VersionedSecret;
use conclave_api::teams::ENVIRONMENT_PATH;
use conclave_api::token::Envelope;
use conclave_client::{Kept, access_ttl};
use conclave_proto::path_names::PathNames;
use conclave_proto::wire::{FIELD_RENAMED_PATHS, WARNING_STALE};
use conclave_toolkit::json::lenient;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::countdown;
use super::lease::Lease;
use super::lifetime::{Refresh, lifetime};
use super::revocation::Revocable;

/// The first byte of an answer on disk. A file that begins otherwise is ignored.
const FORMAT: u8 = 0;
/// Caps durations from the server, so that adding one to a time cannot overflow.
pub const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// What repeating the request would return.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The same data, unless an event has reported a change.
    Watched,
    /// Possibly other data, without any event.
    Read,
    /// A new credential. The cached credential may expire with the token that it was issued to.
    #[serde(rename = "Made")]
    Issued,
    /// A new certificate or identity token. The cached one outlives the token that has requested it.
    Certificate,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Answer {
    #[serde(skip)]
    pub body: Bytes,
    /// The API paths that the answer was read from. Change events are matched against them.
    pub paths: Vec<String>,
    /// For each of `paths` that has former names, all its names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renamed_paths: Vec<PathNames>,
    pub kind: Kind,
    /// When the cluster last confirmed that the answer is current.
    #[serde(rename = "vouched_at")]
    pub verified_at: SystemTime,
    /// The expiry of a secret that has no lease.
    pub expires_at: Option<SystemTime>,
    pub lease: Option<Lease>,
    /// A fingerprint of the token that the answer was issued to, if that token is known.
    pub holder: Option<String>,
    /// How long an answer without a lease is used before it is read again.
    #[serde(skip)]
    pub refresh_after: Duration,
    /// A hash of the response without the fields that change by themselves.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Whether the data has [fields that change by themselves](countdown::FIELDS).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub counts_down: bool,
    /// The certificate in the answer, if its revocation status can be looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocable: Option<Revocable>,
    /// The maximum age that the responding node reported, if it served a stale read.
    #[serde(skip)]
    pub stale_for: Option<Duration>,
}

impl Answer {
    /// Builds an answer from `response`, the cluster's reply to a request for `path` at the time `at`. `body`
    /// is the part of the reply that is cached.
    pub fn new(path: &str, body: Bytes, response: &Json, at: SystemTime, refresh: Refresh) -> Self {
        let envelope: Envelope = lenient(response);
        let lease = Lease::from_envelope(&envelope, at, refresh.threshold);
        let read_at = Timestamp::try_from(at).unwrap_or_default();

        let data = &response["data"];
        let VersionedSecret { metadata, .. } = lenient(data);
        let of_environment = if path == ENVIRONMENT_PATH { data["watched_paths"].as_array() } else { None };
        let is_kv = metadata.version > 0
            || of_environment.is_some()
            || (data["keys"].is_array() && path.contains("/metadata/"))
            // KV version 1 sets `lease_duration` as a refresh hint.
            || envelope.lease_duration > 0;
        let counts_down = !is_kv && countdown::is_in(data);

        // The answer also depends on the targets of its references. Vault's API and the route for AWS's agent
        // list them in different fields.
        let targets = metadata.targets.keys().map(String::as_str);
        let aws_targets = response["targets"].as_array().into_iter().flatten();
        let aws_targets = aws_targets.filter_map(|target| target["data_path"].as_str());
        let paths = match of_environment {
            Some(watched) => watched.iter().filter_map(Json::as_str).map(str::to_owned).collect(),
            None => std::iter::once(path).chain(targets).chain(aws_targets).map(str::to_owned).collect(),
        };

        // The fields of a KV secret may have any names, so they do not show a lifetime.
        let secret_lifetime = if is_kv { None } else { lifetime(response, read_at) };
        let valid_for = secret_lifetime.into_iter().chain(access_ttl(response)).min();

        Self {
            body,
            paths,
            renamed_paths: serde_json::from_value(response[FIELD_RENAMED_PATHS].clone()).unwrap_or_default(),
            kind: match (&lease, is_kv) {
                (Some(_), _) => Kind::Issued,
                (None, true) => Kind::Watched,
                (None, false) if path.starts_with("identity/oidc/token/") => Kind::Certificate,
                (None, false) => Kind::Read,
            },
            verified_at: at,
            expires_at: valid_for.map(|duration| at + duration.min(DURATION_MAX)),
            lease,
            holder: None,
            refresh_after: if is_kv { refresh.interval } else { refresh.after(response, read_at) },
            digest: countdown::digest(response, counts_down),
            counts_down,
            revocable: None,
            stale_for: envelope.warnings.iter().flatten().find_map(|warning| stale_for(warning)),
        }
    }

    /// Returns the names of each path that the answer was read from. The rules of the cache match all of them.
    pub fn names(&self) -> impl Iterator<Item = PathNames> {
        self.paths.iter().map(|path| {
            let renamed = self.renamed_paths.iter().find(|names| names.iter().any(|name| name == path));
            renamed.cloned().unwrap_or_else(|| PathNames::new(path, []))
        })
    }

    /// Returns the time since the cluster last confirmed the answer.
    pub fn age(&self) -> Duration {
        self.verified_at.elapsed().unwrap_or_default()
    }

    /// Returns when the lease or the secret expires, or `None` if neither does.
    pub fn ends_at(&self) -> Option<SystemTime> {
        self.lease.as_ref().map(|lease| lease.ends_at).or(self.expires_at)
    }

    pub fn has_ended(&self) -> bool {
        self.ends_at().is_some_and(|end| time_until(end).is_zero())
    }

    /// Returns the paths whose events cause the answer to be read again, or its certificate to be looked up.
    pub fn watched_paths(&self) -> &[String] {
        self.revocable.as_ref().map_or(&self.paths, |revocable| std::slice::from_ref(&revocable.path))
    }

    /// Whether the answer can be checked for changes without having a new credential issued.
    pub fn can_be_checked(&self) -> bool {
        self.is_read() || self.revocable.is_some()
    }

    /// Whether the request can be repeated without having a new credential issued.
    pub fn is_read(&self) -> bool {
        matches!(self.kind, Kind::Watched | Kind::Read)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let head = serde_json::to_vec(self).unwrap_or_default();
        [&[FORMAT][..], &head, b"\n", &self.body].concat()
    }

    pub(super) fn decode(kept: Kept) -> Option<Self> {
        let content = Bytes::from(kept.content);
        if content.first() != Some(&FORMAT) {
            return None;
        }

        let end = content.iter().position(|byte| *byte == b'\n')?;
        Some(Self { body: content.slice(end + 1..), ..serde_json::from_slice(&content[1..end]).ok()? })
    }
}

/// Parses the age from the warning with which a node marks a stale read.
fn stale_for(warning: &str) -> Option<Duration> {
    let (age_ms, _) = warning.strip_prefix(WARNING_STALE)?.split_once(' ')?;
    Some(Duration::from_millis(age_ms.parse().ok()?).min(DURATION_MAX))
}

/// Returns the time left until `time`, or zero if it has passed.
pub fn time_until(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::now()).unwrap_or_default()
}

/// Converts a TTL from the server to a duration. A negative TTL becomes zero.
pub fn seconds(ttl_s: impl TryInto<u64>) -> Duration {
    Duration::from_secs(ttl_s.try_into().unwrap_or(0)).min(DURATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_on_disk_keeps_its_field_names() {
        let time = r#"{"secs_since_epoch":1,"nanos_since_epoch":0}"#;
        let lease = format!(
            r#"{{"id":"a","lasts":{{"secs":5,"nanos":0}},"is_renewable":true,"is_checked":true,"due_at":{time},"ends_at":{time}}}"#
        );
        let stored = format!(
            r#"{{"paths":["p"],"kind":"Made","vouched_at":{time},"expires_at":null,"lease":{lease},"holder":"h"}}"#
        );
        let answer: Answer = serde_json::from_str(&stored).unwrap();
        assert_eq!(answer.encode(), format!("\0{stored}\n").into_bytes());
    }
}
