//! Whether this node is so far behind its leader that requests should not wait for its own state.
//!
//! A request that waits for long raises a suspicion, which `task/behind.rs` then checks with the leader. So
//! no message is sent while all is well.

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

    /// Sets the verdict, and returns whether it has changed.
    pub fn set(&self, is_behind: bool) -> bool {
        self.verdict.send_if_modified(|verdict| std::mem::replace(verdict, is_behind) != is_behind)
    }

    /// Waits until a request suspects that this node is behind.
    pub async fn wait_for_suspicion(&self) {
        self.suspicion.notified().await;
    }

    /// Waits until this node is known to be behind. After `PATIENCE`, it keeps asking for a check.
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

    /// Runs `wait`, which waits for this node's state. Gives up and returns `None` if the node turns out to
    /// be behind.
    pub async fn interrupt<T>(&self, wait: impl Future<Output = T> + Unpin) -> Option<T> {
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = self.detected() => None,
        }
    }
}
