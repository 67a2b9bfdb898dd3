//! Clients that move secrets, delete them, and get them back from the trash and from a backup. Each judges the answers itself: after
//! each change, every acknowledged version must be at its new path.
//!
//! A request without an answer is repeated, and may still take effect much later. So a secret never returns to a path that it has
//! left: a late request finds nothing to do.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_faults::Checker;
use reqwest::Method;
use serde_json::{Value, json};

use super::Shared;
use super::witness::{Connection, Witness};
use crate::cluster::{Api, SNAPSHOT};
use crate::node::name;

pub const MOUNT: &str = "undo";
/// The first number of the movers' random streams. No other client uses these numbers.
const FIRST_MOVER: u64 = 6_000_000;
/// The number of secrets in one round, and of versions of each secret.
const SECRETS: u64 = 3;
const VERSIONS: u64 = 2;
/// The percentage of rounds with a backup. A backup has the whole state, so only the first client makes any.
const BACKUP_PERCENT: u64 = 50;

/// The folders of a round, named by how secrets get there.
const WRITTEN: &str = "written";
const MOVED: &str = "moved";
const UNDELETED: &str = "undeleted";
const RESTORED: &str = "restored";

/// One request of a round. Its numbers identify a secret and, if there is a second, a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Write(u64, u64),
    Move,
    Delete(u64),
    Undelete,
    Save,
    Purge(u64),
    RestorePart,
    Expect(&'static str, u64, u64),
    ExpectGone(&'static str, u64),
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Done,
    Repeat,
    /// The round is given up, because a write that arrives late would recreate a secret that has moved on.
    Abandon,
    Violation,
}

/// Returns the steps of one round. Each transfer is followed by reads that check its result.
fn round(has_backup: bool) -> VecDeque<Step> {
    let each = |step: fn(u64) -> Step| (0..SECRETS).map(step);
    let versions = || (0..SECRETS).flat_map(|secret| (1..=VERSIONS).map(move |version| (secret, version)));
    let arrived = |from, to| {
        let there = versions().map(move |(secret, version)| Step::Expect(to, secret, version));
        there.chain([Step::ExpectGone(from, SECRETS - 1)])
    };

    let mut steps: VecDeque<_> = versions().map(|(secret, version)| Step::Write(secret, version)).collect();
    steps.extend([Step::Move].into_iter().chain(arrived(WRITTEN, MOVED)));
    steps.extend(each(Step::Delete).chain([Step::Undelete]).chain(arrived(MOVED, UNDELETED)));
    if has_backup {
        steps.extend([Step::Save].into_iter().chain(each(Step::Purge)).chain([Step::RestorePart]));
        steps.extend(arrived(UNDELETED, RESTORED));
    }
    steps
}

impl Step {
    /// Judges the status and the body of the answer to this step. `None` means that the outcome is unknown.
    fn judge(self, round: u64, answer: Option<&(u16, Value)>) -> Verdict {
        let status = answer.map_or(0, |(status, _)| *status);
        let body = answer.map_or(&Value::Null, |(_, body)| body);
        let says = |text: &str| status == 400 && body["errors"].to_string().contains(text);

        match (self, status) {
            (Self::Expect(_, secret, version), 200)
                if body["data"]["data"] == data(round, secret, version) =>
            {
                Verdict::Done
            }
            (Self::ExpectGone(..), 404) => Verdict::Done,
            (Self::Expect(..) | Self::ExpectGone(..), 200 | 404) => Verdict::Violation,
            (_, 200 | 204) => Verdict::Done,
            (Self::Write(..), _) => Verdict::Abandon,
            // Either an earlier attempt has transferred the secrets, or they are lost. The next reads tell which.
            (Self::Move | Self::RestorePart, _) if says("no secret at or below") => Verdict::Done,
            (Self::Undelete, _) if says("the trash has nothing") => Verdict::Done,
            _ => Verdict::Repeat,
        }
    }
}

fn data(round: u64, secret: u64, version: u64) -> Value {
    json!({ "value": format!("{round}-{secret}-{version}") })
}

pub struct Mover {
    id: u32,
    connection: Connection,
    round: u64,
    steps: VecDeque<Step>,
    backup: Vec<u8>,
}

impl Mover {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_MOVER + u64::from(id))?;
        Ok(Self { id, connection, round: 0, steps: VecDeque::new(), backup: Vec::new() })
    }

    async fn send(&mut self, node: usize, step: Step) -> Option<(u16, Value)> {
        let round = self.round;
        let folder = |name: &str| format!("{MOUNT}/{round}/{name}");
        let at = |api: &str, name: &str, secret: u64| format!("{MOUNT}/{api}/{round}/{name}/{secret}");
        let all_to = |name: &str| Some(json!({ "to": folder(name), "recursive": true }));

        let (method, path, body) = match step {
            Step::Write(secret, version) => {
                let body = json!({ "data": data(round, secret, version), "options": { "cas": version - 1 } });
                (Method::POST, at("data", WRITTEN, secret), Some(body))
            }
            Step::Move => (Method::POST, format!("sys/secrets/move/{}", folder(WRITTEN)), all_to(MOVED)),
            Step::Delete(secret) => (Method::DELETE, at("metadata", MOVED, secret), None),
            Step::Undelete => {
                (Method::POST, format!("sys/trash/restore/{}", folder(MOVED)), all_to(UNDELETED))
            }
            Step::Purge(secret) => (Method::DELETE, at("metadata", UNDELETED, secret) + "?purge=true", None),
            Step::Expect(name, secret, version) => {
                (Method::GET, format!("{}?version={version}", at("data", name, secret)), None)
            }
            Step::ExpectGone(name, secret) => (Method::GET, at("metadata", name, secret), None),
            Step::Save => {
                self.backup = self.api(node).download(SNAPSHOT).await.ok()?;
                return Some((200, Value::Null));
            }
            Step::RestorePart => {
                let path = format!("{SNAPSHOT}-part/{}?to={}", folder(UNDELETED), folder(RESTORED));
                return self.connection.upload(node, &path, self.backup.clone()).await;
            }
        };

        self.connection.ask(node, method, &path, body).await
    }

    fn api(&self, node: usize) -> Api {
        let shared = &self.connection.shared;
        Api::new(self.connection.http.clone(), shared.urls[node].clone(), shared.token.clone())
    }
}

impl Witness for Mover {
    const THINK_MAX: Duration = Duration::from_millis(120);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn forget(&mut self) {
        self.steps.clear();
    }

    async fn act(&mut self) {
        let Some(&step) = self.steps.front() else {
            self.round = self.connection.shared.fresh_value();
            self.steps = round(self.id == 0 && self.connection.random.chance(BACKUP_PERCENT));
            return;
        };

        let node = self.connection.node();
        let answer = self.send(node, step).await;
        let shared = &self.connection.shared;
        match step.judge(self.round, answer.as_ref()) {
            Verdict::Done => {
                self.steps.pop_front();
                if let Step::ExpectGone(from, _) = step {
                    // The index into `transfers`: 0 for a move, 1 for the trash, 2 for a backup.
                    let kind = [WRITTEN, MOVED].iter().take_while(|name| **name != from).count();
                    shared.transfers[kind].fetch_add(1, Ordering::Relaxed);
                }
            }
            Verdict::Repeat => {}
            Verdict::Abandon => self.steps.clear(),
            Verdict::Violation => {
                let checker = Checker::LostWrites.name();
                let status = answer.map_or(0, |(status, _)| status);
                shared.accuse(format!(
                    "{checker}: {step:?} of {MOUNT}/{}: {status} at {}",
                    self.round,
                    name(node)
                ));
                self.steps.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_that_is_missing_changed_or_left_behind_is_a_violation() {
        let (read, gone) = (Step::Expect(MOVED, 1, 2), Step::ExpectGone(WRITTEN, 1));
        let holding = |version| json!({ "data": { "data": data(7, 1, version) } });
        let refusal = |text: &str| json!({ "errors": [text] });
        for (step, answer, verdict) in [
            (read, Some((200, holding(2))), Verdict::Done),
            (read, Some((200, holding(1))), Verdict::Violation),
            (read, Some((404, Value::Null)), Verdict::Violation),
            (read, None, Verdict::Repeat),
            (gone, Some((200, Value::Null)), Verdict::Violation),
            (gone, Some((404, Value::Null)), Verdict::Done),
            (Step::Write(1, 1), None, Verdict::Abandon),
            (Step::Move, Some((400, refusal("there is no secret at or below x"))), Verdict::Done),
            (Step::RestorePart, Some((400, refusal("a member cannot be reached"))), Verdict::Repeat),
        ] {
            assert_eq!(step.judge(7, answer.as_ref()), verdict, "{step:?}");
        }
    }
}
