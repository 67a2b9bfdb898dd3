//! Whether this node is so far behind its leader that requests should not wait for its own state.
//!
//! Requests that wait raise the suspicion, and `task/behind.rs` checks it. So no message is sent while all is well.

use std::time::Duration;

use tokio::sync::{Notify, watch};

/// How long a request waits before it raises the suspicion.
const PATIENCE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct Behind {
    suspicion: Notify,
    verdict: watch::Sender<bool>,
}

impl Behind {
    pub fn get(&self) -> bool {
        *self.verdict.borrow()
    }

    /// Returns whether that is a change.
    pub fn set(&self, is_behind: bool) -> bool {
        self.verdict.send_if_modified(|verdict| std::mem::replace(verdict, is_behind) != is_behind)
    }

    pub async fn suspected(&self) {
        self.suspicion.notified().await;
    }

    /// Returns once this node is known to be behind.
    pub async fn detected(&self) {
        if self.get() {
            return;
        }
        tokio::time::sleep(PATIENCE).await;
        let mut verdict = self.verdict.subscribe();
        while !*verdict.borrow_and_update() {
            self.suspicion.notify_one();
            let _unchanged = tokio::time::timeout(PATIENCE, verdict.changed()).await;
        }
    }

    /// Runs a wait for this node's state. `None`: it was given up, because the node is behind.
    pub async fn interrupt<T>(&self, wait: impl Future<Output = T> + Unpin) -> Option<T> {
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = self.detected() => None,
        }
    }
}
