//! Plays the application of one agent: reads its files again and again, tries what they hold, and keeps samples for the oracle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_oracle::delivery::{Credential, Sample, Validity};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use super::agent::Agent;
use crate::cluster::Api;
use crate::database::{BRIEF_CREDS, Database, Login};

/// A node that needs longer for an answer does not count as serving.
const ANSWER_MAX: Duration = Duration::from_millis(1500);
/// The secret gets a new value when the application has had the current value for this many looks.
const LOOKS_PER_VALUE: u32 = 8;
/// The path of a write that shows whether the cluster serves.
const PROBE: &str = "secret/data/harness/serves";

pub struct Observer {
    pub agent: Agent,
    nodes: Vec<Api>,
    database: Option<Arc<Database>>,
    began: Instant,
    samples: Mutex<Vec<Sample>>,
    /// The start of the latest look at which all credentials worked.
    worked: Mutex<Option<Instant>>,
}

/// The state that [`Observer::look`] keeps between its calls.
#[derive(Default)]
pub struct Memory {
    /// The node that is asked, until it fails.
    node: usize,
    /// What each file held last.
    held: BTreeMap<Credential, String>,
    looks_at_value: u32,
    value: u64,
}

impl Observer {
    pub fn new(agent: Agent, nodes: Vec<Api>, database: Option<Arc<Database>>, began: Instant) -> Self {
        Self { agent, nodes, database, began, samples: Mutex::default(), worked: Mutex::default() }
    }

    fn credentials(&self) -> impl Iterator<Item = Credential> {
        let user = self.database.is_some().then_some(Credential::DatabaseUser);
        [Credential::Token, Credential::Secret].into_iter().chain(user)
    }

    pub fn has_files(&self) -> bool {
        let mut files = self.credentials().filter(|credential| *credential != Credential::Token);
        files.all(|credential| self.agent.read(credential).is_some())
    }

    /// Whether the application has had all that it needs at some time after this moment.
    pub fn has_worked_since(&self, moment: Instant) -> bool {
        self.worked.lock().is_some_and(|worked| worked > moment)
    }

    /// Samples each file. Returns whether the application has all that it needs.
    pub async fn look(&self, memory: &mut Memory) -> bool {
        let api = &self.nodes[memory.node % self.nodes.len()];
        let serves = matches!(ask(api, Method::POST, PROBE, json!({"data": {}})).await, Some((200, _)));
        if !serves {
            memory.node += 1;
        }

        let (began, mut all_work) = (Instant::now(), true);
        for credential in self.credentials() {
            let (at_us, now) = (self.now_us(), self.agent.read(credential));
            let is_there = now.is_some();
            if let Some(text) = now {
                memory.held.insert(credential, text);
            }
            let validity = match memory.held.get(&credential) {
                Some(text) => self.try_out(serves.then_some(api), credential, text).await,
                None => Validity::Unknown,
            };

            let works = is_there && validity == Validity::Alive;
            let mut cluster_serves = serves;
            if serves && !works && credential == Credential::DatabaseUser {
                // To get a new user, the agent needs the database as well as the cluster.
                cluster_serves =
                    matches!(ask(api, Method::GET, BRIEF_CREDS, Value::Null).await, Some((200, _)));
            }

            self.samples.lock().push(Sample { at_us, credential, is_there, validity, cluster_serves });
            all_work &= works;
            if works && credential == Credential::Secret {
                memory.looks_at_value += 1;
            }
        }

        if all_work {
            *self.worked.lock() = Some(began);
        }

        if serves && memory.looks_at_value >= LOOKS_PER_VALUE {
            (memory.looks_at_value, memory.value) = (0, memory.value + 1);
            // The agent may learn of the write, and drop its cached value, just before the cluster is lost.
            self.doubt(Credential::Secret);
            ask(
                api,
                Method::POST,
                &self.agent.secret(),
                json!({"data": {"value": memory.value.to_string()}}),
            )
            .await;
        }
        all_work
    }

    /// Checks whether the credential in `text` is still valid. `api` is `None` if the cluster does not serve.
    async fn try_out(&self, api: Option<&Api>, credential: Credential, text: &str) -> Validity {
        let is_alive = match (credential, api, &self.database) {
            (Credential::Token, Some(api), _) => {
                let answer = ask(api, Method::POST, "auth/token/lookup", json!({"token": text})).await;
                answer.filter(|(status, _)| *status < 500).map(|(status, _)| status == 200)
            }
            (Credential::Secret, Some(api), _) => {
                let answer = ask(api, Method::GET, &self.agent.secret(), Value::Null).await;
                answer
                    .filter(|(status, _)| *status == 200)
                    .map(|(_, body)| body["data"]["data"]["value"] == text)
            }
            (Credential::DatabaseUser, _, Some(database)) => {
                let (name, password) = text.split_once(' ').unwrap_or_default();
                let login = database.login(name, password).await;
                (login != Login::Unknown).then_some(login == Login::Accepted)
            }
            _ => None,
        };
        is_alive.map_or(Validity::Unknown, |is_alive| if is_alive { Validity::Alive } else { Validity::Dead })
    }

    /// Notes that the harness may have revoked or replaced this credential. The agent's cache then need not
    /// deliver the credential until a sample has shown it to be alive again.
    pub fn doubt(&self, credential: Credential) {
        let (at_us, is_there) = (self.now_us(), self.agent.read(credential).is_some());
        let sample = Sample { at_us, credential, is_there, validity: Validity::Dead, cluster_serves: false };
        self.samples.lock().push(sample);
    }

    /// Revokes the token in the agent's sink. Returns whether that was confirmed.
    pub async fn revoke_token(&self, api: &Api) -> bool {
        let Some(token) = self.agent.read(Credential::Token) else { return false };
        self.doubt(Credential::Token);
        let revoked = api.call(Method::POST, "auth/token/revoke", Some(&json!({"token": token}))).await;
        self.doubt(Credential::Token);
        revoked.is_ok()
    }

    /// Revokes the leases of the agent's database users, as an operator does. Returns whether that was confirmed.
    pub async fn revoke_users(&self, api: &Api) -> bool {
        let path = format!("sys/leases/revoke-prefix/{}", self.agent.creds());
        api.call(Method::PUT, &path, Some(&json!({"sync": true}))).await.is_ok()
    }

    /// Returns all samples, the earliest first.
    pub fn samples(&self) -> Vec<Sample> {
        let mut samples = self.samples.lock().clone();
        samples.sort_by_key(|sample| sample.at_us);
        samples
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("no run lasts for ages")
    }
}

/// Sends a request, and returns the status and the body, or `None` if no answer comes in time.
async fn ask(api: &Api, method: Method, path: &str, body: Value) -> Option<(u16, Value)> {
    let body = Some(&body).filter(|body| !body.is_null());
    tokio::time::timeout(ANSWER_MAX, api.ask(method, path, body)).await.ok()?.ok()
}
