//! Runs the effects that decisions ask for: those of requests, and those of due work.

use std::sync::Arc;

use conclave_drivers::ExternalExecutor;
use conclave_drivers::external_client::ExternalClient;
use conclave_kernel::effect::{Effect, EffectResult};
use tokio::time::Instant;

use super::passwords::Passwords;
use super::rsa_keys::RsaKeys;
use crate::failure::Failure;

/// Each runner has its own bounds for requests, hashes and keys. All share the node's connections to other systems.
pub struct EffectRunner {
    client: ExternalClient,
    passwords: Passwords,
    rsa_keys: RsaKeys,
    executor: Arc<dyn ExternalExecutor>,
}

impl EffectRunner {
    pub fn new(client: ExternalClient, executor: Arc<dyn ExternalExecutor>) -> Self {
        Self { client, passwords: Passwords::default(), rsa_keys: RsaKeys::default(), executor }
    }

    /// The caller has committed the intent. Another system's failure is a result, for the decision to deal with.
    ///
    /// # Errors
    /// [`Failure::Overloaded`]: the effect has not begun, because too many others wait.
    pub async fn run(&self, effect: &Effect, deadline: Instant) -> Result<EffectResult, Failure> {
        Ok(match effect {
            Effect::Request(request) => {
                let outcome = self.client.run(request, deadline).await;
                let outcome = outcome.map_err(|overloaded| Failure::Overloaded(overloaded.to_string()))?;
                EffectResult::Response(request.clone(), outcome)
            }
            Effect::PasswordHash(work) => EffectResult::PasswordHash(self.passwords.run(work.clone()).await?),
            Effect::RsaKey { bits } => EffectResult::RsaKey(self.rsa_keys.generate(*bits).await?),
            Effect::Change(change) => {
                EffectResult::Change(conclave_drivers::execute(&*self.executor, change, deadline).await)
            }
        })
    }
}
