//! Generates RSA keys outside the threads that answer requests, and only a few at a time: each takes up to seconds.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::effect::RsaKey;
use conclave_runtime::blocking::spare_processors;
use tokio::sync::Semaphore;

use crate::failure::Failure;

/// Requests that wait for their turn at most, and for how long.
const WAITING_MAX: usize = 256;
const PATIENCE: Duration = Duration::from_secs(30);

/// The turns of one node. They are not those of passwords, so that no login waits for a key.
pub struct RsaKeys {
    generating: Arc<Semaphore>,
    waiting: Semaphore,
}

impl Default for RsaKeys {
    fn default() -> Self {
        let at_once = spare_processors();
        Self { generating: Arc::new(Semaphore::new(at_once)), waiting: Semaphore::new(at_once + WAITING_MAX) }
    }
}

impl RsaKeys {
    /// Generates a key when it is its turn.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: too many are waiting.
    pub async fn generate(&self, bits: usize) -> Result<RsaKey, Failure> {
        let _queue_slot = self.waiting.try_acquire().map_err(|_| overloaded())?;
        let turn = tokio::time::timeout(PATIENCE, Arc::clone(&self.generating).acquire_owned()).await;
        let turn = turn.map_err(|_| overloaded())?.map_err(|_| Failure::Stopping)?;
        let work = tokio::task::spawn_blocking(move || {
            // The work itself holds the permit: a client that disconnects does not make room for another one.
            let _turn = turn;
            conclave_keys::rsa::generate_bits(bits, &mut rand::rng())
        });
        Ok(work.await.map_err(Failure::internal)??)
    }
}

fn overloaded() -> Failure {
    let message = "too many RSA keys are waiting to be generated: try again, send a CSR, or use key_type=ec";
    Failure::Overloaded(message.to_owned())
}
