//! Consumers of a rotated secret report which version they have, so that an earlier value ends once nobody needs it.
//!
//! Agents do that by themselves. Whether all programs do, only who configures the rotation can know.

use std::collections::BTreeMap;

use conclave_api::rotation::ConsumerReport;
use conclave_kernel::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const CONSUMERS_MAX: usize = 1_000;
/// A consumer that has not been heard of for so long is gone. They report every day.
const SEEN_MS: u64 = 3 * 24 * 60 * 60 * 1_000;
/// Reports that change nothing are recorded this often.
const NOTED_MS: u64 = 12 * 60 * 60 * 1_000;

/// By their names.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Consumers(BTreeMap<String, Consumer>);

#[derive(Clone, Serialize, Deserialize)]
struct Consumer {
    version: u64,
    seen_ms: u64,
}

impl Consumers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The version that each has.
    pub fn versions(&self) -> BTreeMap<String, u64> {
        self.0.iter().map(|(name, consumer)| (name.clone(), consumer.version)).collect()
    }

    /// Takes in a report. Returns whether that is worth recording.
    pub fn note(&mut self, Report { name, version }: Report, now_ms: u64) -> Result<bool, Error> {
        if version == 0 {
            return Ok(self.0.remove(&name).is_some());
        }
        let known = self.0.get(&name);
        if known.is_some_and(|known| known.version == version && now_ms < known.seen_ms + NOTED_MS) {
            return Ok(false);
        }
        self.0.retain(|_, consumer| now_ms < consumer.seen_ms + SEEN_MS);
        if self.0.len() >= CONSUMERS_MAX && !self.0.contains_key(&name) {
            return Err(Error::invalid(format!(
                "more than {CONSUMERS_MAX} consumers report for this secret"
            )));
        }
        self.0.insert(name, Consumer { version, seen_ms: now_ms });
        Ok(true)
    }

    pub fn all_have(&self, version: u64) -> bool {
        !self.0.is_empty() && self.0.values().all(|consumer| consumer.version >= version)
    }
}

/// The version that a consumer has; 0: the consumer ends.
pub struct Report {
    name: String,
    version: u64,
}

impl Report {
    pub fn parse(body: &Map<String, Value>) -> Result<Self, Error> {
        let ConsumerReport { consumer: name, version } = ConsumerReport::parse(body)?;
        let version =
            version.ok_or_else(|| Error::invalid("version is missing: the one that the consumer has"))?;
        if name.is_empty() {
            return Err(Error::invalid("consumer is missing: a name for it"));
        }
        Ok(Self { name, version })
    }
}
