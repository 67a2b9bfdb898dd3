//! `sys/alerts`: alerts, and the receivers of messages.

use conclave_schema::Response;
use zeroize::Zeroizing;

#[derive(Response)]
pub struct Alerts {
    /// The alerts, the newest first.
    pub alerts: Vec<ListedAlert>,
}

#[derive(Response)]
pub struct ListedAlert {
    #[api(flatten)]
    pub details: AlertDetails,
    /// The accessor of the client's token, if the client has no entity.
    pub accessor: String,
}

/// The members of an alert that events, messages and audit records also contain.
#[derive(Response)]
pub struct AlertDetails {
    pub id: String,
    pub rule: String,
    pub summary: String,
    pub entity_id: String,
    pub display_name: String,
    /// The number of requests, secrets or addresses, depending on the rule.
    pub count: u64,
    /// Examples of the paths concerned.
    pub paths: Vec<String>,
    pub networks: Vec<String>,
    /// The ID of one of the requests, to find it in the audit log. Empty if none is known.
    pub request_id: String,
    pub first_time: String,
    pub last_time: String,
}

#[derive(Response)]
pub struct ReceiverStatus {
    /// The host of the receiver's URL. The whole URL is not shown, because it may be a secret.
    pub host: String,
    pub ca_cert: String,
    #[api(omit_empty)]
    pub console_url: Option<String>,
    pub format: String,
    pub topics: Vec<String>,
    /// The projects and environments to which the topic `changes` is limited. Absent if it covers all.
    #[api(omit_empty)]
    pub projects: Vec<String>,
    /// Whether the receiver is called only when the values of its environments have changed.
    #[api(omit_empty)]
    pub deploy_hook: bool,
    /// The names of the headers that each request gets. Their values are never shown.
    #[api(omit_empty)]
    pub headers: Vec<String>,
    /// The branch or tag on which a GitHub workflow is started.
    #[api(omit_empty, rename = "ref")]
    pub git_ref: Option<String>,
    /// The number of messages in the receiver's queue.
    pub waiting: usize,
    /// Why the last message was not accepted.
    pub failure: Option<String>,
    pub failing_since: Option<String>,
}

#[derive(Response)]
pub struct WebhookKey {
    /// The key that the server has made to sign messages. It is not shown again.
    pub secret_key: Zeroizing<String>,
}
