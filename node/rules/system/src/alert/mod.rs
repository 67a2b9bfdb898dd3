//! Alerts about unusual requests.
//!
//! ```text
//! each node:   audited requests -> what each client did, every second   (node: audit/activity.rs, task/activity.rs)
//! the leader:  detector: rules, and what is usual for each client -> alerts, in the replicated state
//! every node:  a new alert -> an event for watchers                     (event.rs)
//! ```
//!
//! One node judges what clients did at all nodes. So a client that uses several nodes has one threshold, and
//! is new to the cluster only once. A client's baseline (`usual`) is in the replicated state, while recent
//! numbers of requests are only in the leader's memory.
//!
//! A client is an entity, a token without one, or the callers of a network (/24, /64) without a valid token. Its
//! repeats within an hour count towards the same alert, except emergencies. Silenced requests are still learned from.
//! The rules about new secrets and networks ignore clients beyond the baselines' limits, and tokens without an entity
//! that expire while they are learned. A failover resets the counts, and `revoked-token` then misses tokens that were
//! revoked earlier. Backups do not include alerts.

pub mod api;
mod detector;
pub mod outbox;
pub mod queue;
mod rule;
mod settings;
mod usual;

use conclave_api::system::{AlertDetails, ListedAlert};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::time::time_text;
use conclave_kernel::{Barrier, Error, View, stored};
use conclave_proto::peer::Activity;
use conclave_schema::Encode as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use self::detector::Detector;
use self::outbox::{Message, quoted};
pub use self::rule::{Rule, Tuning};
pub use self::settings::{Settings, Silence, Webhook, WebhookRequest};

/// Maximum number of alerts that are kept. A new one replaces the oldest.
pub const ALERTS_MAX: u64 = 256;
/// The path of alerts in events and policies.
pub const PATH: &str = "sys/alerts";
/// The type of the events that alerts make.
pub const EVENT_TYPE: &str = "conclave/alert";
/// Maximum number of example paths, and of example networks, in one alert.
const EXAMPLES_MAX: usize = 10;

/// Who an alert is about. That is an entity if there is one, and else a token. All clients in one network that have
/// no valid token count as one client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub entity_id: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub accessor: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub network: String,
}

impl Client {
    pub fn of(activity: &Activity) -> Self {
        if !activity.token_is_valid {
            let network = activity.networks.first().cloned().unwrap_or_default();
            return Self { network, ..Self::default() };
        }
        let display_name = activity.display_name.clone();
        if activity.entity_id.is_empty() {
            return Self { accessor: activity.accessor.clone(), display_name, ..Self::default() };
        }
        Self { entity_id: activity.entity_id.clone(), display_name, ..Self::default() }
    }

    /// Returns the name that identifies the client. The display name is the last resort, because batch tokens
    /// have neither entity nor accessor if a root token made them.
    pub fn key(&self) -> &str {
        let names = [&self.entity_id, &self.accessor, &self.network, &self.display_name];
        names.into_iter().find(|name| !name.is_empty()).map_or("", String::as_str)
    }
}

/// One alert. It counts what one client has done that matches one rule, until the rule's repeat interval is
/// over.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub id: u64,
    #[serde(flatten, with = "rule::stored")]
    pub rule: Rule,
    #[serde(flatten)]
    pub client: Client,
    /// The number of requests, secrets or addresses, depending on the rule.
    pub count: u64,
    /// Examples of the paths that were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// The ID of one of the requests, to find it in the audit log. Empty if none is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub request_id: String,
    /// Unix milliseconds of the cluster's time.
    pub first_ms: u64,
    pub last_ms: u64,
}

impl Alert {
    /// Returns all fields but the accessor, which can revoke a token. Use this for destinations that more people
    /// can read than the alerts API.
    pub fn described(&self) -> Map<String, Value> {
        match self.details().to_json() {
            Value::Object(members) => members,
            _ => Map::new(),
        }
    }

    fn details(&self) -> AlertDetails {
        AlertDetails {
            id: self.id.to_string(),
            rule: self.rule.name().to_owned(),
            summary: self.rule.summary().to_owned(),
            entity_id: self.client.entity_id.clone(),
            display_name: self.client.display_name.clone(),
            count: self.count,
            paths: self.paths.clone(),
            networks: self.networks.clone(),
            request_id: self.request_id.clone(),
            first_time: time_text(self.first_ms),
            last_time: time_text(self.last_ms),
        }
    }

    fn to_listed(&self) -> ListedAlert {
        ListedAlert { details: self.details(), accessor: self.client.accessor.clone() }
    }

    pub fn message(&self) -> Message {
        let client = [&self.client.display_name, &self.client.entity_id]
            .into_iter()
            .chain(&self.networks)
            .find(|name| !name.is_empty());
        let mut text = format!("Conclave has raised an alert: {}", self.rule.summary());
        for (label, value) in [("Client", client), ("Path", self.paths.first())] {
            if let Some(value) = value {
                text += &format!(" {label}: {}.", quoted(value));
            }
        }
        text += " Details: `conclave audit alerts`";

        Message::new(
            format!("alert-{}-{}", self.id, self.first_ms),
            EVENT_TYPE,
            self.first_ms,
            &text,
            &self.details().to_json(),
        )
    }
}

fn alert_key(barrier: &Barrier, id: u64) -> Vec<u8> {
    barrier.key(Kind::Alert, [(id % ALERTS_MAX).to_string().as_str()])
}

/// The alerts that are kept, the newest first, with the revisions of their records.
fn load(view: &dyn View, barrier: &Barrier) -> Result<Vec<(Alert, u64)>, Error> {
    let mut alerts = Vec::new();
    conclave_kernel::scan::scan(view, &plain_key(Kind::Alert), None, |key, record| {
        let opened = barrier.open(key, &record.sealed)?;
        let alert = serde_json::from_slice::<Alert>(&opened.payload).map_err(|_| stored::unknown())?;
        alerts.push((alert, record.revision));
        Ok(std::ops::ControlFlow::Continue(()))
    })?;
    alerts.sort_unstable_by_key(|(alert, _)| std::cmp::Reverse(alert.id));
    Ok(alerts)
}

#[cfg(test)]
mod tests;
