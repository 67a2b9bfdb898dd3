//! Each system has a share of the due work to itself, so that one that hangs or is slow delays no other.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use conclave_kernel::effect::Effect;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The most changes that are under way in one system. The system's pool bounds the connections, and joins
/// changes into transactions.
const CHANGES_MAX: usize = 64;

#[derive(Default)]
pub struct Shares(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Shares {
    /// Returns the share of the system that `effect` changes, or `None` if it changes no other system.
    pub fn of(&self, effect: &Effect) -> Option<Arc<Semaphore>> {
        let Effect::Change(change) = effect else { return None };
        let mut shares = self.0.lock();
        shares.get(&change.system.id).and_then(Weak::upgrade).or_else(|| {
            let share = Arc::new(Semaphore::new(CHANGES_MAX));
            shares.retain(|_, known| known.strong_count() > 0);
            shares.insert(change.system.id.clone(), Arc::downgrade(&share));
            Some(share)
        })
    }
}
