//! Tells the cluster which versions of rotated secrets are in use here, so that an earlier value ends once nobody needs it.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_client::{Client, Request};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

/// The cluster forgets consumers that it does not hear of.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How long the agent's end waits for the last reports.
const END_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Reports {
    /// Names this agent.
    consumer: String,
    /// By the path that takes the reports.
    told: Mutex<BTreeMap<String, Told>>,
}

struct Told {
    version: u64,
    at: Instant,
    /// Who waits for reports; `None`: nobody does, or this agent may not tell.
    client: Option<Client>,
}

impl Default for Reports {
    fn default() -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self {
            consumer: format!("{host}:{}", hex::encode(rand::random::<[u8; 4]>())),
            told: Mutex::default(),
        }
    }
}

impl Reports {
    /// These are in use now: a path and a version each.
    pub async fn tell(&self, client: &Client, used: Vec<(String, u64)>) {
        let is_new = |(path, version): &(String, u64)| {
            let told = self.told.lock();
            told.get(path).is_none_or(|told| told.version != *version || told.at.elapsed() >= INTERVAL)
        };
        for (path, version) in used.into_iter().filter(is_new) {
            let body = json!({ "consumer": self.consumer, "version": version });
            let client = match client.send(Request::post(&path, body)).await {
                Ok(_) => Some(client.clone()),
                Err(error) if error.is_outage() || error.may_have_been_done() => continue,
                Err(_) => None,
            };
            self.told.lock().insert(path, Told { version, at: Instant::now(), client });
        }
    }

    /// The agent ends, and nothing is in use any more.
    pub async fn withdraw(&self) {
        let told = std::mem::take(&mut *self.told.lock());
        let ends = told.into_iter().filter_map(|(path, told)| {
            let client = told.client?;
            let body = json!({ "consumer": self.consumer, "version": 0 });
            Some(async move { client.send(Request::post(&path, body)).await.map(drop) })
        });
        // If nobody hears it, the cluster forgets this consumer later.
        let _unheard = tokio::time::timeout(END_TIMEOUT, futures::future::join_all(ends)).await;
    }
}
