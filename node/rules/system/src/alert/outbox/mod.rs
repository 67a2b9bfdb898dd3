//! The one queue of messages to people: alerts, requests, findings and the changes of projects.
//!
//! ```text
//! Outbox [receiver, "queue"] time, ID   a message that waits
//!        [receiver, "failure"]          why the last one was not accepted
//!        [receiver, "posts"]            how often a deploy hook was called with its oldest message
//!        [receiver, "sent", scope]      the findings that it knows of
//!        [receiver, "changes", project] the changes that it knows of
//! ```
//!
//! The transaction that records an alert or a request also queues its message, once for each receiver. A message
//! about findings or changes is queued together with the record of what the receiver knows. The leader deletes a
//! copy once its receiver has accepted it. So a failover loses no message, though one may arrive twice, and a
//! receiver that fails holds up no other.

pub mod api;
pub mod credential;
pub mod deployment;
pub mod findings;
mod format;
pub mod project_hook;
mod receiver;
mod rejection;
mod subscription;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::external_call::ExternalRequest;
use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::scan::{delete_below, scan};
use conclave_kernel::time::{DAY_MS, time_text};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::format::{Format, quoted};
pub use self::receiver::{DeliveryRequest, Receiver};
pub use self::rejection::{Blame, Rejection};
pub use self::subscription::{Projects, Selection, Subscription};
use super::Settings;

/// The names of the two receivers that `sys/alerts/webhook` and `sys/requests/webhook` configure.
pub const ALERTS_WEBHOOK: &str = "alerts-webhook";
pub const REQUESTS_WEBHOOK: &str = "requests-webhook";
/// The `type` of the messages of [`Topic::Changes`].
pub const CHANGES_TYPE: &str = "conclave/changes";
/// How long a message waits for its receiver, and how long a failure is remembered. It is longer than a weekend.
const RETENTION_MS: u64 = 3 * DAY_MS;
/// No more alerts are queued for a receiver that has this many messages waiting, because strangers can raise
/// alerts.
const WAITING_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Topic {
    Alerts,
    Requests,
    Findings,
    /// The changes of projects. This topic is stored only since storage format 10.
    Changes,
}

#[derive(Clone)]
pub struct Message {
    /// Identifies the message. A repeated delivery has the same ID.
    id: String,
    /// The message as the format `json` sends it.
    body: Value,
}

impl Message {
    /// Creates a message. `text` is what a chat shows, and everything in it that users have chosen must be
    /// [`quoted`].
    pub fn new(id: String, event_type: &str, at_ms: u64, text: &str, data: &Value) -> Self {
        Self {
            id,
            body: json!({ "type": event_type, "timestamp": time_text(at_ms), "text": text, "data": data }),
        }
    }

    pub fn data(&self) -> &Value {
        &self.body["data"]
    }

    fn is_about_changes(&self) -> bool {
        self.body["type"] == CHANGES_TYPE
    }

    /// Links a message about a request or about changes to its page in the console. The address comes from an
    /// operator and never from the requester, who could otherwise lead approvers to a false login.
    #[must_use]
    pub fn with_link(mut self, receiver: &Receiver, own_console: Option<&str>) -> Self {
        let console = receiver.webhook.console_url.as_deref().or(own_console);
        let data = self.data();
        let page = match self.body["type"].as_str() {
            Some("conclave/request") => data["id"].as_str().map(|id| format!("requests/{id}")),
            Some(CHANGES_TYPE) => data["project"].as_str().map(|name| format!("projects/{name}/activity")),
            _ => None,
        };
        if let Some((console, page)) = console.zip(page) {
            self.body["link"] = format!("{}/ui/{page}", console.trim_end_matches('/')).into();
        }
        self
    }

    fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, key: &[u8]) -> Result<(), Error> {
        let until_ms = ctx.now_ms + RETENTION_MS;
        stored::put(ctx, txn, key, &self.id, &self.body, until_ms)
    }

    /// Builds the signed request that sends the message to `receiver`.
    pub fn request(&self, ctx: &Context<'_>, receiver: &Receiver) -> Result<ExternalRequest, Error> {
        let body = match &receiver.git_ref {
            // GitHub refuses any input that the workflow does not declare.
            Some(git_ref) => json!({ "ref": git_ref }),
            None => receiver.format.render(&self.body),
        };
        let body = body.to_string().into_bytes();
        let mut request =
            receiver.webhook.receiver().request(&self.id, ctx.agreed_ms / 1_000, body.into())?;
        request.headers.extend(receiver.headers.clone());
        Ok(request)
    }
}

#[derive(Serialize, Deserialize)]
struct Failure {
    since_ms: u64,
    rejection: StoredRejection,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct StoredRejection {
    reason: String,
    /// Whether the message was dropped.
    is_final: bool,
}

/// The messages of the receiver with this name.
#[derive(Clone, Copy)]
pub struct Queue<'a>(pub &'a str);

/// A message in a queue.
pub struct Waiting {
    pub key: Vec<u8>,
    pub message: Message,
}

/// Queues messages for all receivers of their topic. Alerts are dropped for a receiver whose queue is full.
pub fn plan(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    settings: &Settings,
    topic: Topic,
    messages: &[Message],
) -> Result<(), Error> {
    for (name, _) in settings.receivers_of(topic) {
        let queue = Queue(name);
        if topic != Topic::Alerts || queue.count(ctx)? < WAITING_MAX {
            messages.iter().try_for_each(|message| queue.push(ctx, txn, message))?;
        }
    }
    Ok(())
}

impl Queue<'_> {
    fn prefix(self, ctx: &Context<'_>) -> Vec<u8> {
        // Stored data has this queue under a prefix of its own.
        if self.0 == REQUESTS_WEBHOOK {
            plain_key(Kind::RequestNotice)
        } else {
            ctx.barrier.key(Kind::Outbox, [self.0, "queue"])
        }
    }

    fn failure_key(self, ctx: &Context<'_>) -> Vec<u8> {
        ctx.barrier.key(Kind::Outbox, [self.0, "failure"])
    }

    fn posts_key(self, ctx: &Context<'_>) -> Vec<u8> {
        ctx.barrier.key(Kind::Outbox, [self.0, "posts"])
    }

    fn failure(self, ctx: &Context<'_>) -> Result<Option<Failure>, Error> {
        Ok(stored::load(ctx.view, ctx.barrier, &self.failure_key(ctx), ctx.now_ms)?.map(|found| found.value))
    }

    fn push(self, ctx: &mut Context<'_>, txn: &mut Txn, message: &Message) -> Result<(), Error> {
        let hashed_id = ctx.barrier.key(Kind::Outbox, [message.id.as_str()]);
        let key = [&self.prefix(ctx)[..], &ctx.now_ms.to_be_bytes(), &hashed_id].concat();
        message.put(ctx, txn, &key)
    }

    /// Queues a message, or fails if too many are waiting.
    pub fn push_unless_full(
        self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        message: &Message,
    ) -> Result<(), Error> {
        if self.count(ctx)? >= WAITING_MAX {
            return Err(Error::invalid(format!(
                "{WAITING_MAX} messages wait for a receiver: repair or remove it"
            )));
        }
        self.push(ctx, txn, message)
    }

    /// Returns the key of the record that says which changes of a project the receiver knows. `project` is the
    /// project's fixed name, which no rename changes.
    pub fn progress_key(self, ctx: &Context<'_>, project: &str) -> Vec<u8> {
        ctx.barrier.key(Kind::Outbox, [self.0, "changes", project])
    }

    /// Returns the keys of the oldest messages that follow the key `after`.
    fn keys(self, ctx: &Context<'_>, after: Option<&[u8]>, count_max: usize) -> Result<Vec<Vec<u8>>, Error> {
        let mut keys = Vec::new();
        scan(ctx.view, &self.prefix(ctx), after, |key, record| {
            if after != Some(key) && !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
                keys.push(key.to_vec());
            }
            Ok(if keys.len() < count_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(keys)
    }

    fn count(self, ctx: &Context<'_>) -> Result<usize, Error> {
        Ok(self.keys(ctx, None, WAITING_MAX)?.len())
    }

    /// Returns the oldest message that follows the key `after`, or the oldest of all.
    pub fn next(self, ctx: &Context<'_>, after: Option<&[u8]>) -> Result<Option<Waiting>, Error> {
        let Some(key) = self.keys(ctx, after, 1)?.pop() else { return Ok(None) };
        let found = stored::load_named(ctx.view, ctx.barrier, &key, ctx.now_ms)?;
        Ok(found.map(|(id, found)| Waiting { key, message: Message { id, body: found.value } }))
    }

    /// Records an attempt to send the message at `key`, or a test message if `key` is `None`. If the recorded
    /// failure is that of a dropped message, only a successful test message clears it.
    pub fn plan_outcome(
        self,
        ctx: &mut Context<'_>,
        key: Option<Vec<u8>>,
        rejection: Option<&Rejection>,
    ) -> Result<Option<Txn>, Error> {
        let rejection = rejection.map(|rejection| StoredRejection {
            reason: rejection.reason.clone(),
            is_final: rejection.blame == Blame::Message,
        });
        let before = self.failure(ctx)?;
        let failure_key = self.failure_key(ctx);
        let is_test = key.is_none();
        let mut txn = Txn::default();

        // A message leaves the queue when it is accepted, or refused for good.
        if let Some(key) = key
            && rejection.as_ref().is_none_or(|rejection| rejection.is_final)
        {
            txn.delete(key);
        }

        match (rejection, before) {
            (None, Some(before)) if is_test || !before.rejection.is_final => {
                txn.delete(failure_key);
            }
            (Some(rejection), Some(before)) if !rejection.is_final && rejection == before.rejection => {}
            (Some(rejection), before) => {
                let since_ms = before.map_or(ctx.now_ms, |before| before.since_ms);
                let until_ms = ctx.now_ms + RETENTION_MS;
                stored::put(
                    ctx,
                    &mut txn,
                    &failure_key,
                    "failure",
                    &Failure { since_ms, rejection },
                    until_ms,
                )?;
            }
            _ => {}
        }

        Ok(Some(txn).filter(|txn| !txn.is_empty()))
    }

    /// Deletes the messages and other records of a receiver that is deleted, so that a later one of the same
    /// name begins afresh.
    pub(super) fn clear(self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        for scope in findings::Scope::ALL {
            txn.delete(scope.key(ctx, self.0));
        }
        txn.delete(self.failure_key(ctx));
        txn.delete(self.posts_key(ctx));
        for key in self.keys(ctx, None, 2 * WAITING_MAX)? {
            txn.delete(key);
        }

        // Delete the records of which changes the receiver knows. Any that are left over do no harm: each names the
        // start of its subscription, so it does not count for a later one.
        let writes_max = txn.writes.len() + WAITING_MAX;
        delete_below(ctx.view, txn, [ctx.barrier.key(Kind::Outbox, [self.0, "changes"])], writes_max)?;
        Ok(())
    }
}

/// Returns a finding for each receiver that fails or is too slow.
pub fn failing(ctx: &Context<'_>) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for (name, receiver) in Settings::load(ctx.view, ctx.barrier)?.receivers() {
        let test_command = format!("conclave receiver test {name}");
        if receiver.is_deploy_hook() {
            findings.extend(deployment::finding(ctx, name, name, &test_command)?);
            continue;
        }

        let problem = match Queue(name).failure(ctx)? {
            Some(Failure { since_ms, rejection }) => {
                let what = if rejection.is_final {
                    "has refused messages, which are lost,"
                } else {
                    "has accepted no message"
                };
                format!("The receiver {name} {what} since {}: {}", shown(since_ms), rejection.reason)
            }
            None if Queue(name).count(ctx)? >= WAITING_MAX => {
                format!("The receiver {name} is too slow, so alerts are dropped")
            }
            None => continue,
        };

        let finding = Finding::new(
            "receiver",
            problem,
            "Repair or remove the receiver. A successful test clears this finding",
        );
        findings.push(finding.with_command(test_command));
    }
    Ok(findings)
}
