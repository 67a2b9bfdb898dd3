//! Wakes the devices' threads just before a thread of the runtime goes to sleep.
//!
//! Waking a thread for every record would cost more than building and writing the record. A runtime thread
//! goes to sleep when all its tasks wait, mostly for their records to be accepted. At that moment it wakes
//! the devices once for all these records. This is only an optimization: a device's thread that is not woken
//! soon checks its queue anyway ([`super`]).

use std::cell::RefCell;
use std::sync::Arc;

use super::Queue;

thread_local! {
    /// The queues to which this thread has added records since it last slept. `None` if no runtime has ever
    /// called [`before_sleep`] on this thread.
    static TO_WAKE: RefCell<Option<Vec<Arc<Queue>>>> = const { RefCell::new(None) };
}

/// Wakes the devices for which this thread has queued records. The runtime calls this function on each thread
/// that has run out of work.
pub fn before_sleep() {
    TO_WAKE.with_borrow_mut(|queues| {
        for queue in queues.get_or_insert_default().drain(..) {
            queue.wake_for_jobs();
        }
    });
}

/// Registers `queue` to be woken before this thread goes to sleep. Returns false if no runtime calls
/// `before_sleep` on this thread, so that the caller must wake the device itself.
pub(super) fn defer_wake(queue: &Arc<Queue>) -> bool {
    TO_WAKE.with_borrow_mut(|queues| {
        let Some(queues) = queues else { return false };
        if !queues.iter().any(|known| Arc::ptr_eq(known, queue)) {
            queues.push(Arc::clone(queue));
        }
        true
    })
}
