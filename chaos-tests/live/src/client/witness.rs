//! The common parts of the clients that judge answers themselves: their connection, and the loop in which
//! they act.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use reqwest::Method;
use serde_json::Value;

use super::{SHUT_PAUSE, Shared, connection, send};
use crate::random::Random;

/// A witness's access to the cluster. It has no `Debug`, because it holds the root token.
pub struct Connection {
    pub shared: Arc<Shared>,
    pub random: Random,
    pub http: reqwest::Client,
    timeout: Duration,
    /// The era to which the client's knowledge belongs.
    pub era: u64,
    /// The value of [`Shared::losses`] at the last call of `notice_loss`.
    losses: u64,
}

/// A client that judges the cluster's answers itself, instead of recording them for the oracle.
pub trait Witness {
    /// Longest pause between two acts.
    const THINK_MAX: Duration;

    fn connection(&mut self) -> &mut Connection;

    /// Forgets what a restore undoes. This is called when a restore begins and when it has ended.
    fn forget(&mut self);

    /// Takes the client's next step, which is usually one request, and judges the answer.
    async fn act(&mut self);

    async fn run(mut self) -> anyhow::Result<()>
    where
        Self: Sized,
    {
        let shared = self.connection().shared.clone();
        while !shared.stop.load(Ordering::Relaxed) {
            // While a request is inside the gate, the era does not change.
            if let Some(inside) = shared.gate.enter() {
                if shared.era() != self.connection().era {
                    self.connection().era = shared.era();
                    self.forget();
                }
                self.act().await;
                drop(inside);
            } else {
                tokio::time::sleep(SHUT_PAUSE).await;
            }

            let pause = self.connection().random.between(Duration::ZERO, Self::THINK_MAX * shared.slower);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }
}

impl Connection {
    /// Creates a connection. `part` selects the client's stream of the seed's random numbers.
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64, part: u64) -> anyhow::Result<Self> {
        let (http, timeout) = connection(id)?;
        Ok(Self { shared, random: Random::part(seed, part), http, timeout, era: 0, losses: 0 })
    }

    /// Whether the cluster was replaced by another since the last call.
    pub fn notice_loss(&mut self) -> bool {
        let losses = self.shared.losses.load(Ordering::Relaxed);
        std::mem::replace(&mut self.losses, losses) != losses
    }

    /// Picks a random node.
    pub fn node(&mut self) -> usize {
        self.random.index(self.shared.urls.len())
    }

    /// Sends a read whose response is a stream. Returns `None` if there is no successful response in time.
    pub async fn open(&self, node: usize, path: &str) -> Option<reqwest::Response> {
        let request = self.http.get(format!("{}/v1/{path}", self.shared.urls[node]));
        let sent = request.header("X-Vault-Token", &self.shared.token).send();
        let response = tokio::time::timeout(self.timeout, sent).await.ok()?.ok()?;
        response.status().is_success().then_some(response)
    }

    /// Sends a plain read without a token. Returns `None` if there is no response.
    pub async fn get(&self, url: &str) -> Option<reqwest::Response> {
        self.http.get(url).timeout(self.timeout).send().await.ok()
    }

    /// Sends a request as root, and returns the status and the body, or `None` if the outcome is unknown.
    pub async fn ask(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Option<(u16, Value)> {
        let mut request = self.http.request(method, format!("{}/v1/{path}", self.shared.urls[node]));
        if let Some(body) = body {
            request = request.body(body.to_string());
        }
        self.answer(request).await
    }

    /// Like [`Connection::ask`], but posts a file.
    pub async fn upload(&self, node: usize, path: &str, file: Vec<u8>) -> Option<(u16, Value)> {
        self.answer(self.http.post(format!("{}/v1/{path}", self.shared.urls[node])).body(file)).await
    }

    async fn answer(&self, request: reqwest::RequestBuilder) -> Option<(u16, Value)> {
        self.send(request.header("X-Vault-Token", &self.shared.token)).await
    }

    /// Like [`Connection::ask`], but adds no root token, because the request carries its own credential.
    pub async fn send(&self, request: reqwest::RequestBuilder) -> Option<(u16, Value)> {
        let answer = send(request.timeout(self.timeout)).await;
        answer.ok().filter(|raw| raw.status < 500).map(|raw| (raw.status, raw.body))
    }
}
