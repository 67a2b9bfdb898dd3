//! Clients that watch a secret of their own. Each version must be reported once and in order, whichever nodes
//! fail meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_faults::Checker;
use reqwest::{Method, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Shared;
use super::witness::{Connection, Witness};
use crate::node::name;

/// The first number of the watchers' random streams.
const FIRST_WATCHER: u64 = 4_000_000;
/// How long a watcher listens in one act.
const LISTENING: Duration = Duration::from_millis(100);
/// A stream that has been open this long must have reported a written version. A node that is cut off ends
/// its streams earlier.
const TOLD_WITHIN: Duration = Duration::from_secs(40);
const LIST_AGAIN: &str = "conclave/list-again";

pub struct Watcher {
    id: u32,
    connection: Connection,
    told: WatchState,
    stream: Option<Stream>,
}

/// What the watcher knows of its secret.
#[derive(Default)]
struct WatchState {
    /// The version in the last event, or 0 if any version may come next.
    version: u64,
    /// The last version that was certainly written, and when.
    written: Option<(u64, Instant)>,
    /// The event ID from which a new stream resumes.
    id: Option<String>,
}

struct Stream {
    response: Response,
    buffer: Vec<u8>,
    node: usize,
    began: Instant,
}

impl WatchState {
    /// Returns the violation in this event, if any.
    fn judge(&mut self, event: &Value) -> Option<String> {
        if event["data"]["event_type"] == LIST_AGAIN {
            self.version = 0;
            return None;
        }

        let told = event["data"]["event"]["metadata"]["current_version"].as_str();
        let version = told.and_then(|version| version.parse().ok()).unwrap_or_default();
        let last = std::mem::replace(&mut self.version, version);
        (last != 0 && version != last + 1).then(|| format!("version {version} is told after {last}"))
    }

    /// Returns a violation if a stream that has been open since `began` is late in reporting a written
    /// version.
    fn judge_silence(&mut self, began: Instant) -> Option<String> {
        let (written, at) = self.written?;
        let is_late = written > self.version && at.max(began).elapsed() > TOLD_WITHIN;
        if !is_late {
            return None;
        }

        // Forget the version, so that it is reported only once.
        self.written = None;
        Some(format!("version {written} is not told"))
    }
}

impl Watcher {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_WATCHER + u64::from(id))?;
        Ok(Self { id, connection, told: WatchState::default(), stream: None })
    }

    fn secret(&self) -> String {
        format!("secret/data/watched-{}-{}", self.id, self.connection.era)
    }

    async fn write(&mut self) {
        let node = self.connection.node();
        let body = json!({ "data": { "n": self.connection.shared.fresh_value() } });
        let path = self.secret();
        if let Some((200, answer)) = self.connection.ask(node, Method::POST, &path, Some(body)).await {
            self.told.written = answer["data"]["version"].as_u64().map(|version| (version, Instant::now()));
        }
    }

    async fn listen(&mut self) {
        if self.stream.is_none() {
            let node = self.connection.node();
            let since = self.told.id.as_ref().map(|id| format!("&since={id}")).unwrap_or_default();
            let path = format!("sys/events/subscribe/kv*?path={}{since}", self.secret());
            let Some(response) = self.connection.open(node, &path).await else { return };
            let index = response.headers().get("x-conclave-index").and_then(|index| index.to_str().ok());
            self.told.id = self.told.id.take().or(index.map(str::to_owned));
            self.stream = Some(Stream { response, buffer: Vec::new(), node, began: Instant::now() });
        }

        let Some(stream) = &mut self.stream else { return };
        let node = stream.node;
        let began = stream.began;
        let mut findings = Vec::new();
        match timeout(LISTENING, stream.response.chunk()).await {
            Err(_) => findings.extend(self.told.judge_silence(began)),
            Ok(Ok(Some(chunk))) => {
                stream.buffer.extend_from_slice(&chunk);
                while let Some(end) = stream.buffer.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = stream.buffer.drain(..=end).collect();
                    let line = String::from_utf8_lossy(&line);
                    match line.trim_end().split_once(": ") {
                        Some(("id", id)) => self.told.id = Some(id.to_owned()),
                        Some(("data", event)) => {
                            findings
                                .extend(self.told.judge(&serde_json::from_str(event).unwrap_or_default()));
                        }
                        _ => {}
                    }
                }
            }
            Ok(_) => self.stream = None,
        }

        for finding in findings {
            let violation = format!("{}: {finding} at {}", Checker::Events.name(), name(node));
            self.connection.shared.accuse(violation);
        }
    }
}

impl Witness for Watcher {
    const THINK_MAX: Duration = Duration::from_millis(100);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Drops the stream and its state, because the watcher uses another secret in each era.
    fn forget(&mut self) {
        (self.told, self.stream) = (WatchState::default(), None);
    }

    async fn act(&mut self) {
        if self.connection.random.index(3) == 0 { self.write().await } else { self.listen().await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_told_once_and_in_order() {
        let event = |version: u64| json!({"data": {"event_type": "t", "event": {"metadata": {"current_version": version.to_string()}}}});
        let mut told = WatchState::default();
        for (version, is_wrong) in [(4, false), (5, false), (5, true), (6, false), (8, true), (9, false)] {
            assert_eq!(told.judge(&event(version)).is_some(), is_wrong, "{version}");
        }
        assert!(told.judge(&json!({"data": {"event_type": LIST_AGAIN}})).is_none());
        assert!(told.judge(&event(20)).is_none(), "nothing is known of those in between");
    }

    #[test]
    fn a_version_that_is_never_told_is_noticed() {
        let long_ago = Instant::now().checked_sub(2 * TOLD_WITHIN).unwrap();
        let mut told = WatchState { version: 3, written: Some((4, long_ago)), id: None };
        assert!(told.judge_silence(Instant::now()).is_none(), "the stream has just begun");
        assert!(told.judge_silence(long_ago).is_some());
        assert!(told.judge_silence(long_ago).is_none(), "it is said once");
    }
}
