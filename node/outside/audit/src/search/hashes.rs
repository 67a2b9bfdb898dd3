//! Computes the keyed hashes that stand for a text in the logs. Each device has its own salt, and so its own
//! hashes.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use conclave_system::audit::Salt;
use memchr::memmem::Finder;

use crate::lines::Stamp;

pub const HASH_PREFIX: &str = "hmac-sha256:";
const HASH_CHARS: usize = HASH_PREFIX.len() + 64;

/// A function that returns the salt of a device by its name, even if the device has been disabled.
pub type SaltSource = Arc<dyn Fn(&str) -> Salt + Send + Sync>;

/// The salts of the logs that a search has reached so far. An offline search has no salts.
#[derive(Default)]
pub(super) struct LogSalts {
    source: Option<SaltSource>,
    by_log: BTreeMap<usize, (String, Arc<Salt>)>,
}

impl LogSalts {
    pub(super) fn new(source: SaltSource) -> Self {
        Self { source: Some(source), by_log: BTreeMap::new() }
    }

    /// Derives the salt of a log from the device name in one of its lines. Returns whether this call added
    /// the salt.
    pub(super) fn learn(&mut self, log: usize, line: &[u8]) -> bool {
        let Some(source) = &self.source else { return false };
        if self.by_log.contains_key(&log) {
            return false;
        }

        let Some(Stamp { log: (_, device), .. }) = Stamp::parse(line) else { return false };
        let salt = Arc::new(source(&device));
        self.by_log.insert(log, (device, salt));
        true
    }

    pub(super) fn get(&self, log: usize) -> Option<Arc<Salt>> {
        self.by_log.get(&log).map(|(_, salt)| Arc::clone(salt))
    }

    pub(super) fn into_devices(self) -> impl Iterator<Item = String> {
        self.by_log.into_values().map(|(device, _)| device)
    }
}

/// Returns the keyed hash of `text`, or `text` itself if it is a hash already. Both occur, because a mount
/// can have fields recorded in clear.
pub(super) fn ensure_hashed(salt: &Salt, text: &str) -> String {
    if text.starts_with(HASH_PREFIX) { text.to_owned() } else { salt.hash(text) }
}

/// Finds all keyed hashes in a JSON text without parsing it.
pub(super) fn hashes_in(json: &[u8]) -> impl Iterator<Item = &str> {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(HASH_PREFIX));
    FINDER.find_iter(json).filter_map(|at| str::from_utf8(json.get(at..at + HASH_CHARS)?).ok())
}
