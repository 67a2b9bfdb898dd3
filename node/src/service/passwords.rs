//! Hashes passwords outside the threads that answer requests, and only a few at a time: each hash takes
//! memory and tens of milliseconds of CPU time, and unauthenticated clients can cause it.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::password_hash::{HashMemory, PasswordDone, PasswordWork};
use conclave_runtime::blocking::spare_processors;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::failure::Failure;

/// Concurrent hashes at most, of 19 MiB each. They also take no more than half of the processors, so that
/// password guessing does not slow consensus down.
const AT_ONCE_MAX: usize = 4;
/// Requests that wait for their turn at most, and for how long. When work begins, hundreds log in at once.
const WAITING_MAX: usize = 1_024;
const PATIENCE: Duration = Duration::from_secs(30);

/// The turns of one node.
pub struct Passwords {
    hashing: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    /// The memory of finished hashes: no more of them than have ever run at once.
    spare: Arc<Mutex<Vec<HashMemory>>>,
}

impl Default for Passwords {
    fn default() -> Self {
        let at_once = spare_processors().min(AT_ONCE_MAX);
        Self {
            hashing: Arc::new(Semaphore::new(at_once)),
            waiting: Arc::new(Semaphore::new(at_once + WAITING_MAX)),
            spare: Arc::default(),
        }
    }
}

impl Passwords {
    /// Does the work when it is its turn.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too much is waiting. [`Failure::Rule`]: as the work says.
    pub async fn run(&self, work: PasswordWork) -> Result<PasswordDone, Failure> {
        let _queue_slot = self.waiting.try_acquire().map_err(|_| overloaded())?;
        let turn = tokio::time::timeout(PATIENCE, Arc::clone(&self.hashing).acquire_owned()).await;
        let turn = turn.map_err(|_| overloaded())?.map_err(|_| Failure::Stopping)?;
        let (salt, spare) = (rand::random(), Arc::clone(&self.spare));
        let work = tokio::task::spawn_blocking(move || {
            // The work itself holds the permit: a client that disconnects does not make room for another one.
            let _turn = turn;
            let mut memory = spare.lock().pop().unwrap_or_default();
            let done = work.run_in(salt, &mut memory);
            spare.lock().push(memory);
            done
        });
        Ok(work.await.map_err(Failure::internal)??)
    }
}

fn overloaded() -> Failure {
    Failure::Overloaded("too many passwords are waiting to be checked: try again in a moment".to_owned())
}
