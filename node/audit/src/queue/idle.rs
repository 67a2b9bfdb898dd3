//! When a device's thread is woken: just before a thread of the runtime goes to sleep.
//!
//! To wake a thread for every record costs more than to make and write it. A runtime's thread goes to sleep when all that it
//! works for waits, mostly for records to be taken: so it wakes the devices once, for all of them. That saves work and is not
//! relied on: a device that nobody wakes looks by itself soon ([`super`]).

use std::cell::RefCell;
use std::sync::Arc;

use super::Queue;

thread_local! {
    /// Where this thread has left records since it last slept. `None`: its runtime has never called [`before_sleep`] on it.
    static LEFT: RefCell<Option<Vec<Arc<Queue>>>> = const { RefCell::new(None) };
}

/// Wakes the devices that have records of this thread to write. A runtime calls it on each of its threads that has
/// nothing to do.
pub fn before_sleep() {
    LEFT.with_borrow_mut(|left| {
        left.get_or_insert_default().drain(..).for_each(|queue| queue.wake_for_jobs())
    });
}

/// Whether this thread will wake the device of `queue` before it goes to sleep.
pub(super) fn promises_to_wake(queue: &Arc<Queue>) -> bool {
    LEFT.with_borrow_mut(|left| {
        let Some(left) = left else { return false };
        if !left.iter().any(|known| Arc::ptr_eq(known, queue)) {
            left.push(Arc::clone(queue));
        }
        true
    })
}
