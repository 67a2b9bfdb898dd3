//! Clients under test: each has a home node, sends one request at a time, and records the answers.

mod answer;
mod application;
mod aws;
mod certificates;
mod consumer;
mod custodian;
mod gate;
mod indexes;
mod key_user;
mod mounts;
mod mover;
mod provider;
mod recent;
mod request;
mod rewinds;
mod rights;
mod transit;
mod watcher;
mod witness;
mod workload;

pub use application::{Agent, Application};
pub use aws::AwsKey;
pub use certificates::{CERTIFICATES_KEPT, Subscriber};
pub use consumer::Consumer;
pub use custodian::Custodian;
pub use key_user::KeyUser;
pub use mounts::create_mounts;
pub use mover::Mover;
pub use rights::Holder;
pub use transit::KeyOwner;
pub use watcher::Watcher;
pub use witness::Witness;
pub use workload::{folders, keys};

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use conclave_oracle::history::{Action, Operation, Outcome};
use conclave_stress::client::Users;
use parking_lot::Mutex;
use reqwest::RequestBuilder;
use serde_json::Value;

use crate::agents::Agents;
use crate::database::Database;
use crate::leaks;
use crate::random::Random;
use crate::recorder::Recorder;
use answer::Raw;
use gate::Gate;
use indexes::Indexes;
use recent::Recent;
use rewinds::Rewinds;
use rights::Pool;

/// How long a client waits for an answer: some give up before the server does (5 s), some after.
const TIMEOUTS: [Duration; 3] = [Duration::from_millis(1500), Duration::from_secs(4), Duration::from_secs(8)];
const CONNECT_MAX: Duration = Duration::from_millis(800);
/// How often a write with an idempotency key is tried.
const TRIES: u32 = 6;
/// How often a completed write is repeated nevertheless, as if its answer had been lost, in percent.
const AGAIN_PERCENT: u64 = 10;
/// The longest pause before a write is repeated.
const REPEAT_PAUSE_MAX: Duration = Duration::from_millis(400);
/// Longest pause of a client between requests. Faster clients would only make the processors the bottleneck.
const THINK_MAX: Duration = Duration::from_millis(60);

/// Lifetime of a version where the server deletes versions automatically.
const LASTS_MS: u64 = 5_000;
/// How many keys of such versions clients read: about as many as are written in two lifetimes.
const RECENT_MAX: usize = 40;
/// The first ID of the clients that only observe.
const FIRST_OBSERVER: u32 = 1_000_000;
/// How long a client waits after it has found the gate shut.
const SHUT_PAUSE: Duration = Duration::from_millis(20);
/// The most keys whose versions a client remembers.
const VERSIONS_MAX: usize = 1000;

/// State that all clients share. It has no `Debug`: it holds the root token.
pub struct Shared {
    pub urls: Vec<String>,
    pub token: String,
    pub users: Users,
    pub recorder: Recorder,
    /// The database in which the cluster creates users, if the run has one.
    pub database: Option<Arc<Database>>,
    /// The agents that write files for applications.
    pub agents: Agents,
    /// The factor for the pauses between requests.
    pub slower: u32,
    /// The number of the current set of keys. Old sets are mostly left alone, so that no key's history grows
    /// too long to judge.
    pub epoch: AtomicU64,
    /// The first epoch whose keys may still be asked for: a restore leaves those before it behind.
    pub oldest_epoch: AtomicU64,
    pub stop: AtomicBool,
    pub gate: Gate,
    /// Whether the clients' requests are now part of the history. Requests that a restore will undo are not.
    judged: AtomicBool,
    observers: AtomicU32,
    /// Keys whose versions the server deletes automatically.
    recent: Recent<String>,
    /// Tokens, policies and users that the access clients share.
    rights: Pool,
    values: AtomicU64,
    pub indexes: Indexes,
    /// How many folders were read back whole after a move, a restore from the trash, and a restore from a
    /// backup.
    pub transfers: [AtomicU64; 3],
    /// How many OCSP responses said "revoked".
    pub revocations_seen: AtomicU64,
    /// How often a withdrawn credential was refused after a restore.
    pub still_withdrawn: AtomicU64,
    /// How often an earlier ciphertext was decrypted after a restore.
    pub still_decrypted: AtomicU64,
    /// How often a provider has answered a request with a guarded key.
    pub guarded_uses: AtomicU64,
    pub rewinds: Rewinds,
    /// Counts the eras that may have lost all acknowledged writes, including revocations. The count is odd
    /// from the loss of a cluster until it is restored.
    losses: AtomicU64,
    /// Violations found by clients that check the answers themselves.
    pub violations: Mutex<Vec<String>>,
}

impl Shared {
    pub fn new(
        urls: Vec<String>,
        token: String,
        users: Users,
        recorder: Recorder,
        database: Option<Arc<Database>>,
        agents: Agents,
        slower: u32,
    ) -> Self {
        Self {
            urls,
            token,
            users,
            recorder,
            database,
            agents,
            slower,
            epoch: AtomicU64::new(0),
            oldest_epoch: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            gate: Gate::default(),
            judged: AtomicBool::new(true),
            observers: AtomicU32::new(FIRST_OBSERVER),
            recent: Recent::new(RECENT_MAX),
            rights: Pool::default(),
            values: AtomicU64::new(1),
            indexes: Indexes::default(),
            transfers: Default::default(),
            revocations_seen: AtomicU64::new(0),
            still_withdrawn: AtomicU64::new(0),
            still_decrypted: AtomicU64::new(0),
            guarded_uses: AtomicU64::new(0),
            rewinds: Rewinds::default(),
            losses: AtomicU64::new(0),
            violations: Mutex::default(),
        }
    }

    /// Switches to new keys when the cluster is lost or replaced. No earlier key is requested again. The gate
    /// must be shut during this call.
    pub fn begin_era(&self, judged: bool) {
        self.losses.fetch_add(1, Ordering::Relaxed);
        self.begin_era_of_restore(judged);
    }

    /// As [`Shared::begin_era`], for a restore into the same cluster, which keeps revocations and keys.
    pub fn begin_era_of_restore(&self, judged: bool) {
        let epoch = self.epoch.fetch_add(1, Ordering::Relaxed) + 1;
        self.oldest_epoch.store(epoch, Ordering::Relaxed);
        self.recent.clear();
        self.rights.clear();
        self.judged.store(judged, Ordering::Relaxed);
    }

    /// Returns the outcome that an answer, or its absence, proves.
    fn outcome(&self, action: &Action, answer: Result<Raw, reqwest::Error>) -> Outcome {
        let mut outcome = answer::outcome(action, answer);
        if let Outcome::Ok(answer) = &mut outcome {
            answer.index = answer.index.map(|index| self.indexes.in_run(index));
        }
        outcome
    }

    /// Records a violation, unless a restore will undo the writes that it is about.
    fn accuse(&self, violation: String) {
        if self.judged.load(Ordering::Relaxed) {
            self.violations.lock().push(violation);
        }
    }

    /// Records a violation about revocations or keys, unless the cluster is lost. Their guarantees also hold
    /// during a restore into the same cluster.
    fn accuse_unless_lost(&self, violation: String) {
        if self.losses.load(Ordering::Relaxed).is_multiple_of(2) {
            self.violations.lock().push(violation);
        }
    }

    fn is_restoring(&self) -> bool {
        !self.judged.load(Ordering::Relaxed)
    }

    /// The current era, named by its first epoch.
    fn era(&self) -> u64 {
        self.oldest_epoch.load(Ordering::Relaxed)
    }

    /// Returns a number that was never written before.
    fn fresh_value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }
}

pub struct Client {
    id: u32,
    home: usize,
    shared: Arc<Shared>,
    http: reqwest::Client,
    random: Random,
    timeout: Duration,
    /// The newest version of each key that this client was told of, for check-and-set.
    versions: HashMap<String, u64>,
    /// With this key, the client uses AWS's API for every request that this API can express.
    aws_key: Option<Arc<AwsKey>>,
}

/// Returns an HTTP client and the request timeout for the client with this ID.
fn connection(id: u32) -> anyhow::Result<(reqwest::Client, Duration)> {
    let http =
        reqwest::Client::builder().no_proxy().tls_certs_only([]).connect_timeout(CONNECT_MAX).build()?;
    Ok((http, TIMEOUTS[id as usize % TIMEOUTS.len()]))
}

impl Client {
    pub fn new(id: u32, home: usize, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let (http, timeout) = connection(id)?;
        let random = Random::part(seed, u64::from(id) + 1000);
        Ok(Self { id, home, shared, http, random, timeout, versions: HashMap::new(), aws_key: None })
    }

    #[must_use]
    pub fn with_aws_key(self, aws_key: Option<Arc<AwsKey>>) -> Self {
        Self { aws_key, ..self }
    }

    /// A client that only sends the requests it is given.
    pub fn observer(home: usize, shared: Arc<Shared>) -> anyhow::Result<Self> {
        let id = shared.observers.fetch_add(1, Ordering::Relaxed);
        Self::new(id, home, shared, 0)
    }

    pub async fn run(mut self) -> anyhow::Result<()> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let era = self.shared.era();
            let action = workload::choose(&mut self.random, &self.shared, &self.versions);
            self.perform(action, era).await?;
            tokio::time::sleep(self.random.between(Duration::ZERO, THINK_MAX * self.shared.slower)).await;
        }
        Ok(())
    }

    /// Sends a request, and repeats it at any node, where that is safe, until its outcome is certain.
    async fn perform(&mut self, action: Action, era: u64) -> anyhow::Result<()> {
        let repeatable = matches!(&action, Action::Write { idempotency_key: Some(_), .. });
        let mut node = self.home;
        for attempt in 1.. {
            let shared = self.shared.clone();
            let Some(inside) = shared.gate.enter() else {
                tokio::time::sleep(SHUT_PAUSE).await;
                return Ok(());
            };

            // The action's key belongs to its era. While a request is inside the gate, the era does not
            // change.
            if shared.era() != era {
                return Ok(());
            }
            let outcome = self.ask(node, &action).await?;
            drop(inside);

            let done = matches!(outcome, Outcome::Ok(_)) && !self.random.chance(AGAIN_PERCENT);
            if !repeatable || done || attempt == TRIES {
                return Ok(());
            }
            if let Outcome::Failed { status: 400..500 } = outcome {
                return Ok(());
            }

            node = self.random.index(self.shared.urls.len());
            tokio::time::sleep(self.random.between(Duration::ZERO, REPEAT_PAUSE_MAX)).await;
        }
        Ok(())
    }

    /// Sends one request and records it in the history.
    pub async fn ask(&mut self, node: usize, action: &Action) -> anyhow::Result<Outcome> {
        let operation = self.look(node, action).await?;
        let outcome = operation.outcome.clone();

        if let (Outcome::Ok(answer), Action::Read { key, .. } | Action::Write { key, .. }) =
            (&outcome, action)
        {
            if self.versions.len() >= VERSIONS_MAX {
                self.versions.clear();
            }
            self.versions.insert(key.clone(), answer.version.unwrap_or(0));
        }

        if self.shared.judged.load(Ordering::Relaxed) {
            self.shared.recorder.record(operation)?;
        }
        Ok(outcome)
    }

    /// Sends one request that is not recorded: only the caller learns its outcome.
    pub async fn look(&self, node: usize, action: &Action) -> anyhow::Result<Operation> {
        let request = self.request(node, action);
        let invoked_us = self.shared.recorder.now();
        let answer = send(request).await;
        let returned_us = self.shared.recorder.now();
        let outcome = self.shared.outcome(action, answer);
        let (client, node) = (self.id, u32::try_from(node)?);
        Ok(Operation { client, node, invoked_us, returned_us, action: action.clone(), outcome })
    }

    fn request(&self, node: usize, action: &Action) -> RequestBuilder {
        let url = &self.shared.urls[node];
        if let Some(signed) = self.aws_key.as_ref().and_then(|key| key.request(&self.http, url, action)) {
            return signed.timeout(self.timeout);
        }
        let request = request::request(&self.http, url, action);
        request.header("X-Vault-Token", &self.shared.token).timeout(self.timeout)
    }
}

async fn send(request: RequestBuilder) -> Result<Raw, reqwest::Error> {
    let response = request.send().await?;
    let status = response.status().as_u16();
    let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
    let (index, stale_for) = (header("X-Conclave-Index"), header("X-Conclave-Stale-For"));
    let path = response.url().path().to_owned();
    let text = response.text().await?;
    leaks::search_answer(&path, text.as_bytes());
    Ok(Raw { status, index, stale_for, body: serde_json::from_str(&text).unwrap_or(Value::Null) })
}
