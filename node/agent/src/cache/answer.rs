//! An answer of the cluster, with all that decides how long it may be used.
//!
//! On disk it is a zero byte, the rest of [`Answer`] as one line of JSON, and the body. Earlier releases kept the body alone.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use conclave_client::Kept;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::lease::Lease;
use super::lifetime::{Refresh, lifetime};

const FORMAT: u8 = 0;
/// Longer than anything lasts, and short enough to add to a time.
pub const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// What asking again would bring.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The same, unless an event has told of a change.
    Watched,
    /// Perhaps something else.
    Read,
    /// Something new. This one may end with the token that it was made for.
    Made,
    /// Something new. This one outlives the token.
    Certificate,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Answer {
    #[serde(skip)]
    pub body: Bytes,
    /// Those of the requests for it: limits and events are about these.
    pub paths: Vec<String>,
    pub kind: Kind,
    /// The last contact with the cluster at which it was known to be right.
    pub vouched_at: SystemTime,
    /// When something without a lease expires.
    pub expires_at: Option<SystemTime>,
    pub lease: Option<Lease>,
    /// Names the token that it was given to; `None`: that is not known.
    pub holder: Option<String>,
    /// How long it is used before it is asked for again, if it has no lease.
    #[serde(skip)]
    pub lasts: Duration,
    /// Equal for answers with equal data, whose bodies differ in the id of the request.
    #[serde(skip)]
    pub digest: Vec<u8>,
}

impl Answer {
    /// `told`: what the cluster has said, at the time `at`, to a read of `path`. `body`: what is kept of it.
    pub fn new(path: &str, body: Bytes, told: &Json, at: SystemTime, refresh: Refresh) -> Self {
        let lease = Lease::of(told, at, refresh.threshold);
        let then = Timestamp::try_from(at).unwrap_or_default();
        let data = &told["data"];
        let is_kv = data["metadata"]["version"].is_u64()
            || (data["keys"].is_array() && path.contains("/metadata/"))
            // Version 1 advises how long to use a secret.
            || told["lease_duration"].as_u64().is_some_and(|advised| advised > 0);
        Self {
            body,
            paths: vec![path.to_owned()],
            kind: match (&lease, is_kv) {
                (Some(_), _) => Kind::Made,
                (None, true) => Kind::Watched,
                (None, false) => Kind::Read,
            },
            vouched_at: at,
            expires_at: lifetime(told, then).filter(|_| !is_kv).map(|lifetime| at + lifetime),
            lease,
            holder: None,
            lasts: if is_kv { refresh.interval } else { refresh.after(told, then) },
            digest: digest(&SHA256, data.to_string().as_bytes()).as_ref().to_vec(),
        }
    }

    pub fn age(&self) -> Duration {
        self.vouched_at.elapsed().unwrap_or_default()
    }

    pub fn ends_at(&self) -> Option<SystemTime> {
        self.lease.as_ref().map(|lease| lease.ends_at).or(self.expires_at)
    }

    pub fn has_ended(&self) -> bool {
        self.ends_at().is_some_and(|end| until(end).is_zero())
    }

    pub fn only_reads(&self) -> bool {
        matches!(self.kind, Kind::Watched | Kind::Read)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let head = serde_json::to_vec(self).unwrap_or_default();
        [&[FORMAT][..], &head, b"\n", &self.body].concat()
    }

    /// `path`: the one that was asked for.
    pub(super) fn decode(kept: Kept, path: &str, refresh: Refresh) -> Option<Self> {
        let content = Bytes::from(kept.content);
        if content.first() != Some(&FORMAT) {
            let told = serde_json::from_slice(&content).unwrap_or_default();
            return Some(Self::new(path, content, &told, SystemTime::now() - kept.age, refresh));
        }
        let end = content.iter().position(|byte| *byte == b'\n')?;
        Some(Self { body: content.slice(end + 1..), ..serde_json::from_slice(&content[1..end]).ok()? })
    }
}

/// Zero once that time has come.
pub fn until(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::now()).unwrap_or_default()
}

/// A number of seconds in an answer.
pub fn seconds(value: &Json) -> Option<Duration> {
    Some(Duration::from_secs(value.as_u64()?).min(DURATION_MAX))
}
