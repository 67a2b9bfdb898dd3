//! Why this node must stop (I12): the first error of its storage ends the process cleanly, with an error
//! message.
//!
//! A node that cannot write must not keep running: it would remain the leader, or serve reads from a state
//! that is no longer updated. After a restart it recovers: once there is disk space, or, if its data is
//! damaged, by rejoining.

use conclave_storage::StorageError;
use conclave_storage::error::is_damage_message;
use tokio::sync::watch;

/// The C library's text for EIO, which RocksDB repeats.
const UNREADABLE: &str = "Input/output error";
/// The C library's text for ENOSPC, which misleads if a disk has free bytes and no inodes.
const NO_SPACE: &str = "No space left on device";

/// An error after which the node cannot continue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub message: String,
    /// Whether the data is damaged, so that a restart with the same data would fail again.
    pub is_damage: bool,
}

/// Holds the node's first fault, and is shared by all parts that may find one. Cheap to clone.
#[derive(Clone)]
pub struct Faults(watch::Sender<Option<Fault>>);

impl Default for Faults {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl Faults {
    /// Reports an error after which a component cannot continue. openraft passes on storage errors only as
    /// text.
    pub fn report(&self, mut message: String) {
        if message.contains(NO_SPACE) {
            message.push_str(
                ". Free bytes or inodes on that disk: 'df -h' and 'df -i' show which of the two has run out",
            );
        }

        let is_damage = is_damage_message(&message);
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                tracing::error!(reason = %message, "this node cannot continue");
                *first = Some(Fault { message, is_damage });
            }
            is_first
        });
    }

    /// Calls [`Faults::report`] if the error means that the data is damaged or that the disk cannot read it.
    /// Other errors may be transient, and affect only one request.
    pub fn report_unreadable(&self, error: &StorageError) {
        let message = error.to_string();
        if error.is_damage() || message.contains(UNREADABLE) {
            self.report(message);
        }
    }

    /// Waits for a fault.
    pub async fn first(&self) -> Fault {
        let mut faults = self.0.subscribe();
        match faults.wait_for(Option::is_some).await.map(|fault| fault.clone()) {
            Ok(Some(fault)) => fault,
            // Unreachable: `self` holds the sender, and the wait ends only for a fault.
            _ => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_fault_counts_and_damage_is_told_from_a_full_disk() {
        let faults = Faults::default();
        faults.report("IO error: No space left on device".to_owned());
        faults.report("the stored data is damaged: a hole".to_owned());
        assert!(!faults.first().await.is_damage);

        let faults = Faults::default();
        faults.report_unreadable(&StorageError::Stopped("it is full".to_owned()));
        faults.report_unreadable(&StorageError::Damaged("a hole".to_owned()));
        let fault = faults.first().await;
        assert!(fault.is_damage && fault.message.contains("a hole"), "{fault:?}");
    }
}
