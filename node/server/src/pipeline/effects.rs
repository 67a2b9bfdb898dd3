//! Runs the effects that decisions ask for: those of requests, and those of due work.

use std::sync::Arc;

use conclave_drivers::ExternalExecutor;
use conclave_drivers::external_client::ExternalClient;
use conclave_kernel::effect::{Effect, EffectResult};
use conclave_kernel::password_hash::{HashMemory, PasswordDone, PasswordWork};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::fair::{Caller, Queues, Resource, Turn};

/// Runs effects. Each runner has its own limits for external requests, but all runners share the node's
/// connections to other systems.
pub struct EffectRunner {
    client: ExternalClient,
    /// The memory of the last password hash, kept for the next one. Hashes that ran at the same time free
    /// theirs, because each takes 19 MiB.
    hash_memory: Arc<Mutex<Option<HashMemory>>>,
    executor: Arc<dyn ExternalExecutor>,
}

impl EffectRunner {
    pub fn new(client: ExternalClient, executor: Arc<dyn ExternalExecutor>) -> Self {
        Self { client, hash_memory: Arc::default(), executor }
    }

    /// Runs an effect whose intent the caller has committed. A failure of another system is returned as a
    /// result, for the decision to deal with.
    ///
    /// # Errors
    /// [`Failure::Overloaded`], [`Failure::Throttled`]: the effect has not begun, because too many others wait.
    pub async fn run(
        &self,
        effect: &Effect,
        deadline: Instant,
        queues: &Queues,
        caller: impl FnOnce() -> Arc<Caller>,
    ) -> Result<EffectResult, Failure> {
        Ok(match effect {
            Effect::Request(request) => {
                let outcome = self.client.run(request, deadline).await;
                let outcome = outcome.map_err(|overloaded| Failure::Overloaded(overloaded.to_string()))?;
                EffectResult::Response(request.clone(), outcome)
            }
            Effect::PasswordHash(work) => {
                EffectResult::PasswordHash(self.hash(work.clone(), queues, caller()).await?)
            }
            &Effect::RsaKey { bits } => {
                let generate = move || conclave_keys::rsa::generate(bits);
                let turn = queues.enter(Resource::RsaKeys, &caller(), 1);
                EffectResult::RsaKey(compute(turn, generate).await?)
            }
            Effect::Change(change) => {
                EffectResult::Change(conclave_drivers::execute(&*self.executor, change, deadline).await)
            }
        })
    }

    /// Hashes or verifies a password in the caller's turn, and tells the login queue whether the password matched.
    async fn hash(
        &self,
        work: PasswordWork,
        queues: &Queues,
        caller: Arc<Caller>,
    ) -> Result<PasswordDone, Failure> {
        let salt = rand::random();
        let spare = Arc::clone(&self.hash_memory);
        let hash = move || {
            let mut memory = spare.lock().take().unwrap_or_default();
            let done = work.run_in(salt, &mut memory);
            *spare.lock() = Some(memory);
            done
        };

        let done = compute(queues.enter(Resource::PasswordHashes, &caller, 1), hash).await;
        queues.logins.remember(&caller, matches!(done, Ok(PasswordDone::Verified { matches: true, .. })));
        done
    }
}

/// Waits for `turn`, and then runs `work` away from the threads that answer requests.
async fn compute<T: Send + 'static>(
    turn: Turn,
    work: impl FnOnce() -> Result<T, conclave_kernel::Error> + Send + 'static,
) -> Result<T, Failure> {
    let turn = Box::pin(turn.wait()).await?;
    let work = tokio::task::spawn_blocking(move || {
        // The work itself holds the turn: a client that disconnects does not make room for another one.
        let _turn = turn;
        work()
    });
    Ok(work.await.map_err(Failure::internal)??)
}
