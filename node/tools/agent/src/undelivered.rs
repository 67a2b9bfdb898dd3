//! Tracks the files, sinks and Secrets that the agent has failed to bring up to date, for its health report.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Clone, Default)]
pub struct Undelivered(Arc<Mutex<BTreeSet<String>>>);

impl Undelivered {
    pub fn set(&self, name: &str, has_failed: bool) {
        let mut names = self.0.lock();
        if has_failed {
            names.insert(name.to_owned());
        } else {
            names.remove(name);
        }
    }

    pub fn names(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}
