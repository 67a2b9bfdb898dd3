//! Consumers of a rotated secret report which version they have, so that an earlier value can be revoked once
//! nobody needs it.
//!
//! Agents report automatically. Only the operator who configures the rotation can know whether all programs
//! report.

use std::collections::BTreeMap;

use conclave_api::rotation::ConsumerReport;
use conclave_kernel::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const CONSUMERS_MAX: usize = 1_000;
/// A consumer that has not reported for this long is forgotten. Consumers report every day.
const FORGOTTEN_AFTER_MS: u64 = 3 * 24 * 60 * 60 * 1_000;
/// A report that changes nothing is stored at most this often.
const REFRESH_MS: u64 = 12 * 60 * 60 * 1_000;

/// The consumers of one secret, by name.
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

    /// Returns the version that each consumer has reported.
    pub fn versions(&self) -> BTreeMap<String, u64> {
        self.0.iter().map(|(name, consumer)| (name.clone(), consumer.version)).collect()
    }

    /// Applies a report. Returns whether the consumers have changed, and so must be stored.
    pub fn note(&mut self, Report { name, version }: Report, now_ms: u64) -> Result<bool, Error> {
        if version == 0 {
            return Ok(self.0.remove(&name).is_some());
        }

        let known = self.0.get(&name);
        if known.is_some_and(|known| known.version == version && now_ms < known.seen_ms + REFRESH_MS) {
            return Ok(false);
        }

        self.0.retain(|_, consumer| now_ms < consumer.seen_ms + FORGOTTEN_AFTER_MS);
        if self.0.len() >= CONSUMERS_MAX && !self.0.contains_key(&name) {
            return Err(Error::invalid(format!(
                "more than {CONSUMERS_MAX} consumers report for this secret"
            )));
        }
        self.0.insert(name, Consumer { version, seen_ms: now_ms });
        Ok(true)
    }

    /// Returns the consumers that still report a version before this one.
    pub fn behind(&self, version: u64, now_ms: u64) -> Vec<&str> {
        let is_behind = |consumer: &Consumer| {
            consumer.version < version && now_ms < consumer.seen_ms + FORGOTTEN_AFTER_MS
        };
        self.0.iter().filter(|(_, consumer)| is_behind(consumer)).map(|(name, _)| name.as_str()).collect()
    }

    /// Translates the reported versions, after a restore has given their numbers another meaning.
    pub fn renumber(&mut self, translate: impl Fn(u64) -> u64) {
        self.0.values_mut().for_each(|consumer| consumer.version = translate(consumer.version));
    }

    /// Whether at least one consumer reports, and all consumers have this version or a later one.
    pub fn all_have(&self, version: u64) -> bool {
        !self.0.is_empty() && self.0.values().all(|consumer| consumer.version >= version)
    }
}

/// A consumer's report of the version that it has. Version 0 unregisters the consumer.
#[derive(Clone)]
pub struct Report {
    name: String,
    version: u64,
}

impl Report {
    pub fn parse(body: &Map<String, Value>) -> Result<Self, Error> {
        let ConsumerReport { consumer: name, version } = ConsumerReport::parse(body)?;
        let version = version
            .ok_or_else(|| Error::invalid("version is missing: give the version that the consumer uses"))?;
        if name.is_empty() {
            return Err(Error::invalid("consumer is missing: give a name for the consumer"));
        }
        Ok(Self { name, version })
    }
}
