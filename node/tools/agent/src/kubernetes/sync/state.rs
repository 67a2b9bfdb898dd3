//! A Secret that keeps the login and the leases for the next pod, so that the sync needs no volume.

use std::time::Duration;

use conclave_toolkit::failure::Failure;

use super::secret::{Data, STATE_TYPE, SecretName, decode_data};
use crate::cache::{Backoff, Mirror, Mirrored, Partition, Task};
use crate::kubernetes::api::{Api, Severity};
use crate::undelivered::Undelivered;

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub struct State {
    mirror: Mirror,
    _saving: Task,
}

impl State {
    /// Reads the state Secret, and starts a task that saves each change. Fails if the Secret cannot be read,
    /// because starting without it would let its leases expire.
    pub async fn open(api: Api, name: SecretName, undelivered: Undelivered) -> Result<Self, Failure> {
        let data = name.read(&api).await?.as_ref().map(decode_data).unwrap_or_default();
        let mirror = Mirror::new(
            data.into_iter().map(|(key, content)| (key, Mirrored { content, is_used: false })).collect(),
        );

        let mut records = mirror.subscribe();
        let saving = Task::spawn(async move {
            let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            let mut is_failing = false;
            while is_failing || records.changed().await.is_ok() {
                let data = Data::from_iter(
                    records
                        .borrow_and_update()
                        .iter()
                        .map(|(key, record)| (key.clone(), record.content.clone())),
                );
                let saved = save(&api, &name, &data).await;

                // Only the first of several failures in a row is reported.
                if !is_failing && let Err(failure) = &saved {
                    let message = format!("Leases would not survive a restart: {failure}");
                    warn!("{message}");
                    api.event(name.reference(), Severity::Warning, "SyncFailed", &message).await;
                }

                is_failing = saved.is_err();
                undelivered.set(&name.to_string(), is_failing);
                if is_failing { backoff.wait().await } else { backoff.reset() }
            }
        });

        Ok(Self { mirror, _saving: saving })
    }

    pub fn partition(&self, owner: String) -> Partition {
        Partition::Mirror { mirror: self.mirror.clone(), owner }
    }

    /// Drops the records of an earlier configuration.
    pub fn drop_unused(&self) {
        self.mirror
            .send_if_modified(|records| records.extract_if(.., |_, record| !record.is_used).count() > 0);
    }
}

async fn save(api: &Api, name: &SecretName, data: &Data) -> Result<(), Failure> {
    let present = name.read(api).await?;
    name.write(api, present.as_ref(), name.desired_object(present.as_ref(), STATE_TYPE, data)).await.map(drop)
}
