//! Reports to the cluster which versions of rotated secrets are in use here, so that an old value can be retired once
//! nobody uses it.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_api::rotation::ConsumerReport;
use conclave_client::{Client, Outcome, Request};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How often a report is repeated, because the cluster forgets silent consumers.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a shutdown waits for the last reports.
const END_TIMEOUT: Duration = Duration::from_secs(2);

pub struct UsageReports {
    /// The name of this agent in its reports.
    consumer: String,
    /// The last report to each report path.
    sent: Mutex<BTreeMap<String, LastReport>>,
}

struct LastReport {
    version: u64,
    at: Instant,
    /// The client that sent the report, or `None` if the report was refused, so that there is nothing to
    /// withdraw.
    client: Option<Client>,
}

impl Default for UsageReports {
    fn default() -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self {
            consumer: format!("{host}:{}", hex::encode(rand::random::<[u8; 4]>())),
            sent: Mutex::default(),
        }
    }
}

impl UsageReports {
    /// Reports the versions in use, by their report paths.
    pub async fn send(&self, client: &Client, used: Vec<(String, u64)>) {
        let is_new = |(path, version): &(String, u64)| {
            let sent = self.sent.lock();
            sent.get(path).is_none_or(|sent| sent.version != *version || sent.at.elapsed() >= INTERVAL)
        };

        for (path, version) in used.into_iter().filter(is_new) {
            let body = ConsumerReport { consumer: self.consumer.clone(), version: Some(version) }.to_body();
            let client = match client.send(Request::post(&path, body)).await {
                Ok(_) => Some(client.clone()),
                Err(error) if matches!(error.outcome(), Outcome::NotCarriedOut | Outcome::Unknown) => {
                    continue;
                }
                Err(_) => None,
            };
            self.sent.lock().insert(path, LastReport { version, at: Instant::now(), client });
        }
    }

    /// Reports at shutdown that no version is in use any more.
    pub async fn withdraw(&self) {
        let sent = std::mem::take(&mut *self.sent.lock());
        let ends = sent.into_iter().filter_map(|(path, sent)| {
            let client = sent.client?;
            let body = ConsumerReport { consumer: self.consumer.clone(), version: Some(0) }.to_body();
            Some(async move { client.send(Request::post(&path, body)).await.map(drop) })
        });

        // If this fails, the cluster forgets the consumer later by itself.
        let _timed_out = tokio::time::timeout(END_TIMEOUT, futures::future::join_all(ends)).await;
    }
}
