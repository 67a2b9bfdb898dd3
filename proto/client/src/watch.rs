//! Watches secrets: a stream of events that resumes at another node when one fails, without a gap.

use std::time::Duration;

use conclave_proto::backoff::Backoff;
use reqwest::Response;
use reqwest::header::ACCEPT;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::address::EncodedPath;
use crate::attempt::{Attempt, Failure};
use crate::client::Client;
use crate::error::{Error, NodeFailure};
use crate::origin;
use crate::retry::{self, Verdict};

/// How long a stream may be silent before its node counts as failed. A node sends heartbeats more often than
/// this.
const SILENCE_MAX: Duration = Duration::from_secs(40);
/// How long a stream may last; then it is resumed.
const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum length of a line of the stream. Real events are much smaller.
const LINE_BYTES_MAX: usize = 1024 * 1024;
/// A stream that ends sooner than this is reopened after a pause, which grows up to this length.
const STREAM_MIN: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// How often a stream checks whether its client has failed over to another node.
const FAILOVER_INTERVAL: Duration = Duration::from_secs(1);
const EVENT_STREAM: &str = "text/event-stream";
const LIST_AGAIN: &str = "conclave/list-again";

/// What has happened to a watched secret.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub enum Event {
    Changed(Changed),
    /// Changes may have been missed, so the caller must read the secrets again. The nodes no longer keep the
    /// events, or a backup was restored.
    ListAgain,
}

/// The result of [`Watch::progress`].
#[derive(Debug, Clone, PartialEq)]
pub enum Progress {
    Event(Event),
    /// The node has proven that nothing else has changed until now.
    Quiet,
    /// The stream has ended. The next call resumes it.
    Interrupted,
}

/// A change of a secret. It never contains a value.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct Changed {
    /// Such as `kv-v2/data-write`.
    pub event_type: String,
    /// The path at which the secret is read, such as `secret/data/shop`.
    pub path: String,
    /// The current version, where there are versions.
    pub version: Option<u64>,
    /// The whole event, in Vault's format.
    pub body: Value,
}

/// A stream of events: [`Client::watch`].
pub struct Watch {
    client: Client,
    /// The event types to report, with `*` for any text.
    pattern: String,
    path: Option<String>,
    /// The next stream resumes after this event.
    last_event_id: Option<String>,
    stream: Option<Stream>,
    /// The node that serves the stream, or that is tried next.
    node: usize,
    /// The pause before the next stream is opened.
    pause: Duration,
    backoff: Backoff,
}

struct Stream {
    response: Response,
    begun: Instant,
    buffer: Vec<u8>,
    /// The fields of the event that is being read. They are kept here because `next` may be cancelled.
    id: String,
    data: String,
}

impl Client {
    /// Watches the secret at `path`, and all below it: `secret/shop` or `secret/data/shop`. An empty path stands for all that the
    /// token may read.
    pub fn watch(&self, path: impl Into<String>) -> Watch {
        let path = Some(path.into()).filter(|path| !path.is_empty());
        Watch {
            client: self.clone(),
            pattern: "*".to_owned(),
            path,
            last_event_id: None,
            stream: None,
            node: 0,
            pause: Duration::ZERO,
            backoff: Backoff::new(PAUSE_MIN, STREAM_MIN),
        }
    }
}

impl Watch {
    /// Limits the watch to the event types that match `pattern`. `*` stands for any text, as in
    /// `kv-v2/data-*`.
    #[must_use]
    pub fn event_types(self, pattern: impl Into<String>) -> Self {
        Self { pattern: pattern.into(), ..self }
    }

    /// Begins after the answer with this [`index`](crate::Answer::index), so that no change since that read is missed.
    #[must_use]
    pub fn since(self, index: u64) -> Self {
        Self { last_event_id: Some(index.to_string()), ..self }
    }

    /// Opens the stream now, so that no later change is missed. Otherwise the first [`Watch::next`] does.
    pub async fn begin(&mut self) -> Result<(), Error> {
        while self.stream.is_none() {
            tokio::time::sleep(self.pause).await;
            let client = self.client.clone();
            if client.has_fast_failover {
                self.node = client.preferred_node();
            }

            let node = self.node;
            self.stream = tokio::select! {
                stream = self.find_node() => Some(stream?),
                () = client.wait_for_failover(node) => None,
            };
            if client.has_fast_failover && self.stream.is_some() {
                client.preferred.replace(node, self.node);
            }
        }
        Ok(())
    }

    /// The next event; waits for as long as it takes.
    ///
    /// # Errors
    /// [`Error::Refused`]: the token may not watch. [`Error::Unreachable`]: no node can serve the stream at present; the next call tries again,
    /// and resumes after the last event.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Progress::Event(event) = self.progress().await? {
                return Ok(event);
            }
        }
    }

    /// As [`Watch::next`], but also returns when nothing has changed, and when the stream is interrupted.
    pub async fn progress(&mut self) -> Result<Progress, Error> {
        self.begin().await?;
        let Some(stream) = &mut self.stream else { return Ok(Progress::Interrupted) };

        let client = &self.client;
        let node = self.node;
        let failed_over = async {
            while client.preferred_node() == node {
                tokio::time::sleep(FAILOVER_INTERVAL).await;
            }
        };
        let next = tokio::select! {
            biased;
            next = stream.next() => next,
            () = failed_over, if client.has_fast_failover => None,
        };

        let Some((id, text)) = next else {
            let was_short = stream.begun.elapsed() < STREAM_MIN;
            if was_short {
                self.pause = self.backoff.pause();
            } else {
                self.pause = Duration::ZERO;
                self.backoff.reset();
            }
            self.stream = None;
            return Ok(Progress::Interrupted);
        };
        self.last_event_id = Some(id);
        Ok(parse_event(&text).map_or(Progress::Quiet, Progress::Event))
    }

    /// Opens a stream at any node, within the limits of the client.
    async fn find_node(&mut self) -> Result<Stream, Error> {
        let path = EncodedPath::parse(&format!("sys/events/subscribe/{}", self.pattern))?;
        let mut failures: Vec<NodeFailure> = Vec::new();
        let mut waits = retry::waits(retry::rounds(self.client.rounds_max));
        loop {
            let mut pause = Duration::ZERO;
            for _ in 0..self.client.addresses.len() {
                let (ending, error) = match self.subscribe(&path).await {
                    Ok(stream) => return Ok(stream),
                    Err(failure) => (failure.ending, failure.error),
                };
                self.node = (self.node + 1) % self.client.addresses.len();
                match retry::classify(&ending, true) {
                    Verdict::Final => return Err(error),
                    Verdict::Again { after } | Verdict::Patiently { after } | Verdict::Pause { after } => {
                        pause = pause.max(after).min(self.client.timeout);
                    }
                    Verdict::OtherNodes => {}
                }

                // Keep only the last failure of each node.
                if let Some(failure) = node_failure(error)? {
                    failures.retain(|known| known.address != failure.address);
                    failures.push(failure);
                }
            }

            let Some(wait) = waits.next() else { return Err(Error::Unreachable { failures }) };
            tokio::time::sleep(wait.max(pause)).await;
        }
    }

    /// Opens a stream at the current node.
    async fn subscribe(&mut self, path: &EncodedPath) -> Result<Stream, Failure> {
        let address = &self.client.addresses[self.node];
        let attempt = Attempt {
            address: address.as_str(),
            changes: false,
            any_status: false,
            requires_proof: false,
            idempotency_key: None,
            timeout: STREAM_TIMEOUT,
        };

        let mut query = Vec::new();
        if let Some(watched) = &self.path {
            query.push(("path".to_owned(), watched.clone()));
        }
        if let Some(id) = &self.last_event_id {
            query.push(("since".to_owned(), id.clone()));
        }

        let request =
            self.client.http.get(address.endpoint(path, &query)).headers(self.client.headers.clone());
        let sent = request.header(ACCEPT, EVENT_STREAM).timeout(attempt.timeout).send();
        let Ok(response) = timeout(self.client.timeout, sent).await else {
            return Err(attempt.timeout_failure());
        };
        let response = response.map_err(|error| attempt.transport_failure(error))?;

        if !response.status().is_success() {
            return Err(attempt.read(response).await.expect_err("an error status is a failure"));
        }
        if !origin::is_marked(response.headers()) && !origin::has_media_type(response.headers(), EVENT_STREAM)
        {
            return Err(attempt.proxy_failure(response.status().as_u16(), response.headers()));
        }

        // A stream that breaks before its first event resumes at the index where it began.
        if self.last_event_id.is_none()
            && let Some(index) = response.headers().get(conclave_proto::wire::HEADER_INDEX)
        {
            self.last_event_id = index.to_str().ok().map(str::to_owned);
        }

        Ok(Stream {
            response,
            begun: Instant::now(),
            buffer: Vec::new(),
            id: String::new(),
            data: String::new(),
        })
    }
}

impl Stream {
    /// Returns the ID and the text of the next event, or `None` if the stream has ended. An ID with an empty
    /// text means that nothing has happened up to that ID.
    async fn next(&mut self) -> Option<(String, String)> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let line = String::from_utf8(line).ok()?;
                match line.trim_end().split_once(": ") {
                    Some(("id", value)) => value.clone_into(&mut self.id),
                    Some(("data", value)) => value.clone_into(&mut self.data),
                    None if line.trim_end().is_empty() && !self.id.is_empty() => {
                        return Some((std::mem::take(&mut self.id), std::mem::take(&mut self.data)));
                    }
                    _ => {}
                }
            }

            if self.buffer.len() > LINE_BYTES_MAX {
                return None;
            }
            let chunk = timeout(SILENCE_MAX, self.response.chunk()).await.ok()?.ok()??;
            self.buffer.extend_from_slice(&chunk);
        }
    }
}

/// Describes a failed subscription as the failure of its node. Passes on any error that is not about a node.
fn node_failure(error: Error) -> Result<Option<NodeFailure>, Error> {
    match error {
        Error::Unreachable { mut failures } => Ok(failures.pop()),
        Error::Refused(refusal) => {
            let address = refusal.address().to_owned();
            Ok(Some(NodeFailure { address, reason: refusal.errors().join("; ") }))
        }
        Error::Intercepted { ref address, .. } => {
            Ok(Some(NodeFailure { address: address.clone(), reason: error.to_string() }))
        }
        other => Err(other),
    }
}

/// Parses an event. Returns `None` for a text that is not an event, such as the empty text of a heartbeat.
fn parse_event(text: &str) -> Option<Event> {
    let body: Value = serde_json::from_str(text).ok()?;
    let event_type = body["data"]["event_type"].as_str()?.to_owned();
    if event_type == LIST_AGAIN {
        return Some(Event::ListAgain);
    }

    let metadata = &body["data"]["event"]["metadata"];
    let path = metadata["data_path"].as_str()?.to_owned();
    let version = metadata["current_version"].as_str().and_then(|version| version.parse().ok());
    Some(Event::Changed(Changed { event_type, path, version, body }))
}

/// Shows no path.
impl std::fmt::Debug for Event {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Changed(_) => "Changed",
            Self::ListAgain => "ListAgain",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Reply, Server};

    fn told(id: &str, event_type: &str) -> String {
        let event = format!(
            r#"{{"data":{{"event_type":"{event_type}","event":{{"metadata":{{"data_path":"s/data/a","current_version":"2"}}}}}}}}"#
        );
        format!(":\n\nid: {id}\ndata: {event}\n\n")
    }

    #[tokio::test]
    async fn a_stream_that_breaks_goes_on_behind_its_last_id_at_the_next_node() {
        let first = Server::start([Reply::json(200, &(told("7.1", "kv-v2/data-write") + "id: 8\n\n"))]).await;
        let second = Server::start([
            Reply::json(503, r#"{"errors":["Vault is sealed"]}"#),
            Reply::json(200, &told("9", LIST_AGAIN)),
        ])
        .await;
        let client = Client::builder().address(first.address()).address(second.address()).build().unwrap();
        let mut watch = client.watch("s/a").since(5);
        let Event::Changed(changed) = watch.next().await.unwrap() else { panic!("a change") };
        assert_eq!((&*changed.path, changed.version), ("s/data/a", Some(2)));
        assert_eq!(watch.next().await.unwrap(), Event::ListAgain);
        assert!(
            first.seen()[0].line.contains("subscribe/%2A?path=s%2Fa&since=5 "),
            "{}",
            first.seen()[0].line
        );
        assert!(second.seen().iter().all(|seen| seen.line.contains("since=8 ")));
    }

    #[tokio::test]
    async fn a_refusal_is_final() {
        let server = Server::start([Reply::json(403, r#"{"errors":["permission denied"]}"#)]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        assert_eq!(client.watch("").next().await.unwrap_err().status(), Some(403));
    }
}
