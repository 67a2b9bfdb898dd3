//! The harness's own requests to nodes, as their operator; the clients under test have a client of their own.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use reqwest::Method;
use serde_json::Value;

use crate::leaks;

/// Port of the API in each node's namespace.
pub const API_PORT: u16 = 8200;
/// How long one request may take. A paused node accepts a request and does not answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The path of snapshots. A read saves the state, and a write restores it.
pub const SNAPSHOT: &str = "sys/storage/raft/snapshot";
/// Replaces the root key. The same shares open the new one.
pub const ROTATE_ROOT: &str = "sys/rotate/root";
/// How long restoring a snapshot may take.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a restore is repeated while its outcome is unknown.
const RESTORE_TRIES: u32 = 5;
const RESTORE_PAUSE: Duration = Duration::from_secs(1);
/// Time limit of a request whose answer is useless later.
const QUICK: Duration = Duration::from_millis(700);

/// A node's state, according to the status code of `sys/health`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Leads,
    Follows,
    Sealed,
    NotInitialized,
    Removed,
    /// Not reachable, or no answer in time.
    Away,
}

impl Health {
    pub fn serves(self) -> bool {
        matches!(self, Self::Leads | Self::Follows)
    }
}

/// The status of an answer, and how long it took.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    pub status: u16,
    pub retry_after: bool,
    pub waited_ms: u64,
}

/// An operator's client for one node. It has no `Debug`: it holds the root token.
#[derive(Clone)]
pub struct Api {
    http: reqwest::Client,
    base: String,
    token: String,
}

impl Api {
    pub fn new(http: reqwest::Client, base: String, token: String) -> Self {
        Self { http, base, token }
    }

    pub fn with_token(self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self }
    }

    /// Sends a request, and returns the status and the body. Fails only if there is no answer.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<(u16, Value)> {
        self.ask_within(TIMEOUT, method, path, body).await
    }

    /// Sends a request, and returns the body. Fails unless the status is a success.
    pub async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        self.call_within(TIMEOUT, method, path, body).await
    }

    /// As [`Api::call`], for a request that may take long.
    pub async fn call_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        let (status, answer) = self.ask_within(timeout, method, path, body).await?;
        anyhow::ensure!(
            (200..300).contains(&status),
            "{path} at {}: {status}: {}",
            self.base,
            answer["errors"]
        );
        Ok(answer)
    }

    pub async fn health(&self) -> Health {
        match self.ask_within(QUICK, Method::GET, "sys/health", None).await {
            Ok((200, _)) => Health::Leads,
            Ok((429, _)) => Health::Follows,
            Ok((503, _)) => Health::Sealed,
            Ok((501, _)) => Health::NotInitialized,
            Ok((530, _)) => Health::Removed,
            _ => Health::Away,
        }
    }

    /// Returns the sum of this metric over all its labels, or 0 if the node does not report it.
    pub async fn metric(&self, name: &str) -> anyhow::Result<f64> {
        Ok(metric_in(&self.text("sys/metrics?format=prometheus").await?, name))
    }

    /// A successful answer's text.
    pub async fn text(&self, path: &str) -> anyhow::Result<String> {
        Ok(String::from_utf8(self.download(path).await?)?)
    }

    /// Returns the node's wall clock in Unix milliseconds. It is a range, because not every node tells the
    /// time exactly.
    pub async fn wall_clock_ms(&self) -> anyhow::Result<RangeInclusive<i64>> {
        let (_, answer) = self.ask_within(QUICK, Method::GET, "sys/host-info", None).await?;
        if let Some(text) = answer["data"]["timestamp"].as_str() {
            let ms = text.parse::<jiff::Timestamp>()?.as_millisecond();
            return Ok(ms..=ms);
        }

        // A node that cannot check our token with the cluster tells the time in whole seconds only,
        // as to strangers.
        let (_, answer) = self.ask_within(QUICK, Method::GET, "sys/health", None).await?;
        let seconds = answer["server_time_utc"].as_i64().context("it does not tell the time")?;
        Ok(seconds * 1000..=seconds * 1000 + 999)
    }

    /// Fetches a file.
    pub async fn download(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        let request = self.http.get(format!("{}/v1/{path}", self.base)).timeout(TIMEOUT);
        let response = request.header("X-Vault-Token", &self.token).send().await?;
        let bytes = response.error_for_status()?.bytes().await?;
        leaks::search_answer(path, &bytes);
        Ok(bytes.to_vec())
    }

    /// Sends one request to restore a snapshot; returns its status.
    pub async fn restore_once(&self, snapshot: Vec<u8>) -> anyhow::Result<u16> {
        self.restore_once_at(SNAPSHOT, snapshot).await
    }

    async fn restore_once_at(&self, path: &str, snapshot: Vec<u8>) -> anyhow::Result<u16> {
        let url = format!("{}/v1/{path}", self.base);
        let request = self.http.post(url).timeout(RESTORE_TIMEOUT).body(snapshot);
        let response = request.header("X-Vault-Token", &self.token).send().await?;
        Ok(response.status().as_u16())
    }

    /// Restores a snapshot as an operator does: repeats the request while it may not have been done.
    pub async fn restore(&self, snapshot: &[u8]) -> anyhow::Result<u16> {
        self.restore_at(SNAPSHOT, snapshot).await
    }

    /// Like [`Api::restore`], at the given path.
    pub async fn restore_at(&self, path: &str, snapshot: &[u8]) -> anyhow::Result<u16> {
        for _ in 1..RESTORE_TRIES {
            if let Ok(status @ ..500) = self.restore_once_at(path, snapshot.to_vec()).await {
                return Ok(status);
            }
            tokio::time::sleep(RESTORE_PAUSE).await;
        }
        self.restore_once_at(path, snapshot.to_vec()).await
    }

    /// Sends a request that may be refused, and returns how it was answered, or `None` if no answer comes
    /// within `max`.
    pub async fn probe(
        &self,
        max: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Probe> {
        let began = Instant::now();
        let mut request = self.http.request(method, format!("{}/v1/{path}", self.base)).timeout(max);
        request = request.header("X-Vault-Token", &self.token);
        if let Some(body) = body {
            request = request.body(body.to_string());
        }
        let response = request.send().await.ok()?;
        let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let retry_after = response.headers().contains_key("Retry-After");
        Some(Probe { status: response.status().as_u16(), retry_after, waited_ms })
    }

    async fn ask_within(
        &self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<(u16, Value)> {
        let mut request = self.http.request(method, format!("{}/v1/{path}", self.base)).timeout(timeout);
        if !self.token.is_empty() {
            request = request.header("X-Vault-Token", &self.token);
        }
        if let Some(body) = body {
            request = request.body(body.to_string());
        }

        let response = request.send().await.with_context(|| format!("{path} at {}", self.base))?;
        let status = response.status().as_u16();
        let text = response.text().await?;
        leaks::search_answer(path, text.as_bytes());
        // Not all answers have a body.
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::Null)))
    }
}

/// Returns the sum of the metric `name` over all its labels in this Prometheus text.
pub fn metric_in(text: &str, name: &str) -> f64 {
    let lines = text.lines().filter_map(|line| line.strip_prefix(name));
    let values = lines.filter(|rest| rest.starts_with([' ', '{']));
    values.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let text = "# TYPE a counter\na_total 9\na 3\nb{x=\"1\"} 4\nb{x=\"2\"} 5\n";
        assert!((metric_in(text, "a") - 3.0).abs() < f64::EPSILON);
        assert!((metric_in(text, "b") - 9.0).abs() < f64::EPSILON);
        assert!(metric_in(text, "c").abs() < f64::EPSILON);
    }
}
