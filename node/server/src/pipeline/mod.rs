//! The request pipeline. It is the same for every request, on every node.
//!
//! ```text
//! Service::answer -> route -> rate limit -> audit records around the rest (audited/) -> by the route's scope:
//!   Node:       this node answers about itself                           (local.rs)
//!   Replicated: read:  read barrier -> view -> plan -> answer            (read.rs, plan/)
//!               write: view -> plan -> Raft -> answer, at the same node  (write/, plan/)
//!               to the leader, if it changes another system or keeps conflicting (forward.rs)
//!               to the leader, while this node is behind                 (relay.rs)
//!   Leader:     the leader acts on the cluster itself                    (forward.rs)
//! Service::use_key: the same limits and records, around a request to a provider (guarded.rs)
//! ```
//!
//! The decision itself is pure and lives in `node/rules/`; this module brings it a view, the time and randomness, and
//! commits its plan. The handlers are in `routes/` and in the subjects' folders: the service gets them as a table.

pub(crate) mod access;
pub(crate) mod answer;
mod audited;
mod body;
mod call;
pub(crate) mod decided;
pub(crate) mod dry_run;
pub mod effects;
pub mod envelope;
pub(crate) mod forward;
mod guarded;
mod idempotency;
pub(crate) mod in_flight;
mod limit;
mod local;
pub(crate) mod names;
pub mod plan;
pub(crate) mod question;
pub(crate) mod queueing;
pub(crate) mod quotas;
pub(crate) mod read;
mod relay;
pub(crate) mod remote_view;
pub mod request_syntax;
mod revocation;
pub mod route;
mod unread;
pub(crate) mod write;
mod write_groups;
mod write_locks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

pub use answer::{Answer, Bare, Body as AnswerBody, Streamed};
pub use audited::RejectedRequest;
pub use body::{Body, Budget, Reservation, parse_object};
pub use call::{Call, CallHeaders, Consistency, LazyPayload};
use conclave_access::token::Method;
use conclave_drivers::external_client::ExternalClient;
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::{Error, MountTable, ResolvedPath};
use conclave_runtime::yielding::yield_now;
pub use forward::{forwarded_call, to_wire};
pub use idempotency::{REPLAYED, single_use_key};
pub use route::{Route, Scope};
pub use unread::Unread;

use self::effects::EffectRunner;
use self::limit::{Allowance, Limits, RateLimited};
use self::route::{Callers, Place, Special, Table};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::fair::pause_if_throttled;
use crate::node::Node;
use crate::registry::ENGINES;
use crate::telemetry::metrics;

/// Answers requests for one node.
pub struct Service {
    node: Arc<Node>,
    routes: &'static Table,
    /// Keeps this node's writes to one secret in order, so that they do not conflict.
    write_locks: write_locks::KeyedLocks,
    body_budget: Arc<Budget>,
    effects: EffectRunner,
    pub(crate) key_relay: conclave_relay::Relay,
    limits: Limits,
    pub(crate) in_flight: in_flight::InFlight,
    write_groups: write_groups::WriteGroups,
    pub(crate) searcher: crate::audit::search::Searcher,
    /// Whether the last read that accepts stale data timed out while it waited for the read index.
    cut_off: AtomicBool,
}

/// Turns a failure into an answer. The node that decided the request calls this, so that node counts the
/// refusals by lease quotas.
fn refusal(failure: &Failure) -> Answer {
    if let Failure::Rule(Error::LeaseQuota { quota, .. }) = failure {
        metrics::lease_refused(quota);
    }
    Answer::failure(failure)
}

/// Returns the mount table that this node's last decision has read. The table may be outdated.
pub fn known_mounts(cluster: &Cluster) -> Option<Arc<MountTable>> {
    cluster.seal.unsealed().and_then(|unsealed| unsealed.caches.mounts.load_full())
}

/// Finds the endpoint of a request in this node's cached mount table. The table may be outdated: if the
/// decision shows that the request must take another path through the pipeline, it takes that path later.
fn known_endpoint(cluster: &Cluster, call: &Call) -> Option<&'static Endpoint> {
    let unsealed = cluster.seal.borrow_unsealed();
    let mounts = unsealed.as_ref()?.caches.mounts.load();
    ENGINES.endpoint(mounts.as_ref()?, call.operation, &call.path)
}

impl Service {
    pub fn new(node: Arc<Node>, routes: &'static Table) -> Self {
        let effects = EffectRunner::new(
            ExternalClient::new(node.config.service_account_dir.clone()),
            Arc::clone(&node.executor),
        );
        Self {
            node,
            routes,
            write_locks: write_locks::KeyedLocks::default(),
            body_budget: Arc::default(),
            effects,
            key_relay: Default::default(),
            limits: Limits::default(),
            in_flight: Default::default(),
            write_groups: Default::default(),
            searcher: Default::default(),
            cut_off: AtomicBool::new(false),
        }
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    pub fn node_name(&self) -> &str {
        &self.node.config.node_name
    }

    /// Returns the cluster, or the reason why this node takes part in none.
    pub fn cluster(&self) -> Result<Arc<Cluster>, Failure> {
        self.node.cluster().ok_or_else(|| match self.node.rejoining() {
            Some(reason) => Failure::Rejoining(reason.to_string()),
            None if self.node.is_starting() => Failure::Starting,
            None => Failure::NotInitialized,
        })
    }

    /// Returns the cluster, if this node is unsealed and not fenced.
    pub fn unsealed_cluster(&self) -> Result<Arc<Cluster>, Failure> {
        let cluster = self.cluster()?;
        if cluster.fence.is_fenced() {
            return Err(Failure::Fenced);
        }
        if cluster.seal.is_sealed() {
            let is_empty = cluster.reader.applied_index() == 0;
            return Err(if is_empty { Failure::AwaitingState } else { Failure::Sealed });
        }
        Ok(cluster)
    }

    /// Returns the memory budget that all request bodies share.
    pub fn body_budget(&self) -> &Arc<Budget> {
        &self.body_budget
    }

    /// Answers one request from a client.
    pub async fn answer(self: &Arc<Self>, call: &mut Call) -> Answer {
        let began = Instant::now();
        if planted::is(Bug::PathInLog) {
            tracing::info!(path = %call.path, "asked");
        }
        if planted::is(Bug::MemoryLeaked) {
            std::hint::black_box(vec![1_u8; 16 * 1024].leak());
        }

        let lookup = self.routes.find(call.operation, &call.path);
        let _listed = lookup.as_ref().ok().map(|route| self.in_flight.add(route, call, began));
        let _counted = self.write_groups.count(call.changes());

        let role_of = |cluster: &Cluster| quotas::role_of_login(cluster, call);
        let answer = match self.limit(&call.path, call.client, role_of) {
            Ok(allowance) => {
                let is_metrics = lookup.as_ref().is_ok_and(|route| route.is(Special::Metrics));
                let answer = if is_metrics {
                    (self.routes.answer_metrics)(self, &lookup, call).await
                } else {
                    call.trace = self.trace(&lookup).await;
                    self.answer_audited(&lookup, call).await
                };
                Answer { allowance, ..answer }
            }
            Err(limited) => {
                Box::pin(self.refuse_rate_limited(&RejectedRequest::from(&*call), &limited)).await
            }
        };

        // Count the request in the metrics.
        let route = lookup.as_ref().ok().copied();
        let label = route.map_or(metrics::UNKNOWN_OPERATION, |route| route.label.name(call.operation));
        let login_method = route.and_then(|route| self.login_method(route, call));
        metrics::request(label, answer.status, began.elapsed(), login_method.is_some());
        match &answer.body {
            AnswerBody::Failure(Failure::Unrecorded) => metrics::unrecorded_request(),
            AnswerBody::Failure(Failure::AnswerUnrecorded) => metrics::unrecorded_response(),
            _ => {}
        }
        if matches!(answer.status, 400 | 403)
            && !answer.is_pending_login()
            && let Some(method) = login_method
        {
            metrics::login_failed(method);
        }

        tracing::debug!(
            request_id = %call.request_id,
            route = route.map(|route| route.pattern),
            label,
            operation = ?call.operation,
            status = answer.status,
            elapsed_us = began.elapsed().as_micros() as u64,
            "answered"
        );

        if let AnswerBody::Failure(failure) = &answer.body {
            pause_if_throttled(failure).await;
        }
        answer
    }

    /// Checks a request against the rate limits, before it costs any work.
    fn limit(
        &self,
        path: &str,
        client: Option<SocketAddr>,
        role_of: impl Fn(&Cluster) -> Option<String>,
    ) -> Result<Option<Allowance>, RateLimited> {
        // Both paths reveal whether a key share is correct, so they share their limits and their exemption.
        let path = if path == "sys/check-share" { "sys/unseal" } else { path };

        // A request without a client address was made by this node itself.
        let Some(client) = client else { return Ok(None) };
        let Some(cluster) = &*self.node.borrow_cluster() else { return Ok(None) };
        let now = Instant::now();
        if !self.limits.has_rules(cluster, now) {
            return Ok(None);
        }

        let table = plan::current_mounts(cluster).ok();
        let path = match &table {
            Some(table) => names::resolve_locally(cluster, table, path),
            // A sealed node serves no secret.
            None => ResolvedPath::without_secret(path),
        };
        self.limits.admit(&path, || role_of(cluster), client.ip(), now)
    }

    /// Returns the name of the login method that a request uses, or `None` if the request is not a login.
    fn login_method(&self, route: &Route, call: &Call) -> Option<&'static str> {
        if route.is_login_method() {
            return quotas::login_method(self.node.cluster()?.as_ref(), call).map(Method::name);
        }
        route.is(Special::CompletesLogin).then_some("mfa")
    }

    /// Calls `learn`, which stores another server's response. If the role of a login is known only from that
    /// response, counts the login for the role's rate limit: until then it was counted without a role.
    fn limit_by_answer(&self, cluster: &Cluster, call: &Call, learn: impl FnOnce()) -> Result<(), Failure> {
        let role = || quotas::role_of_login(cluster, call);
        let awaits_role = self.limits.depend_on_role(&call.path) && role().is_none();
        learn();
        if !awaits_role {
            return Ok(());
        }

        let Some(role) = role() else { return Ok(()) };
        let Some(client) = call.client else { return Ok(()) };
        let admitted = self.limits.admit_role(&call.path, &role, client.ip(), Instant::now());
        admitted.map_err(|limited| Failure::RateLimited {
            path: call.path.clone(),
            retry_after: limited.retry_after,
        })
    }

    /// Decides a request and returns its answer, which is not in the audit log yet.
    async fn answer_unaudited(
        self: &Arc<Self>,
        lookup: &Result<&'static Route, Failure>,
        call: &Call,
    ) -> Answer {
        let route = match lookup {
            Ok(route) => route,
            Err(failure) => {
                return Answer::failure(&Box::pin(self.refuse_unknown(call, failure.clone())).await);
            }
        };

        self.dispatch(route, call).await.unwrap_or_else(|failure| {
            if failure.is_fault() {
                tracing::error!(request_id = %call.request_id, route = route.pattern, %failure, "a request failed");
            }
            refusal(&self.explain_fence(failure))
        })
    }

    /// Reports a fence as "rejoining" if a promotion has caused it. Such a node was not removed, and comes
    /// back by itself.
    fn explain_fence(&self, failure: Failure) -> Failure {
        let Failure::Fenced = failure else { return failure };
        match self.cluster().map(|cluster| cluster.epochs().departure()) {
            Ok(Some(departure)) => Failure::Rejoining(departure.reason()),
            Err(rejoining @ Failure::Rejoining(_)) => rejoining,
            _ => failure,
        }
    }

    /// Refuses an unknown path, but checks the token first: unauthorized clients must not learn which paths
    /// exist.
    async fn refuse_unknown(&self, call: &Call, failure: Failure) -> Failure {
        match self.authorize(call).await {
            Ok(_) => failure,
            Err(refusal) => refusal,
        }
    }

    /// Returns whether the caller may make this request, without counting a use of the token. If not, the
    /// caller learns the reason when the request itself is decided.
    pub(crate) async fn is_allowed(&self, cluster: &Cluster, call: &Call) -> bool {
        // The token may be newer than this node's state.
        matches!(Box::pin(self.try_read_index(cluster)).await, Ok(Some(_)))
            && matches!(plan::authorize(self.routes, cluster, call), Ok((_, Ok(()))))
    }

    /// Passes a request to the middleware, the handler, or the read or write path that its route and endpoint
    /// call for.
    async fn dispatch(self: &Arc<Self>, route: &'static Route, call: &Call) -> Result<Answer, Failure> {
        self.check_addressee(call)?;
        dry_run::check(route, call)?;

        // Here and below, the rarer paths are boxed, so that the future of a plain read stays small.
        if let Place::NodeEvenSealed(function, handle) = route.place {
            return handle(function, self, call).await;
        }

        // Yield, so that requests which arrived together are all parsed first and then all decided. The code of
        // each step then stays in the processor's cache, which saves a tenth of their time.
        yield_now().await;

        let cluster = self.unsealed_cluster()?;
        if route.scope() != Scope::Replicated && !route.is_open() && call.headers.wrap_ttl_s.is_some() {
            // The response does not come from the replicated state, so it cannot be wrapped there.
            return Err(plan::not_wrappable());
        }

        if let Some(middleware) = route.middleware {
            return middleware(self, &cluster, route, call).await;
        }

        let endpoint = known_endpoint(&cluster, call);
        match route.place {
            Place::Node(function, handle) => {
                let cluster = match route.callers {
                    Callers::PolicyAllowingStale => {
                        Box::pin(self.authorize_allowing_stale(call)).await?;
                        cluster
                    }
                    Callers::PolicyDuringOutage => {
                        Box::pin(self.authorize_within(call, None)).await?;
                        cluster
                    }
                    _ => Box::pin(self.authorize(call)).await?,
                };
                handle(function, self, &cluster, call, route.capture(&call.path).unwrap_or_default()).await
            }
            Place::Leader(..) => Box::pin(self.write(&cluster, route, call, None)).await,
            _ if endpoint.is_some_and(|endpoint| endpoint.at_leader)
                && cluster.leader() != Some(cluster.node_id) =>
            {
                if relay::is_needed(&cluster, route, call) {
                    return Box::pin(self.relay(&cluster, route, call)).await;
                }
                Box::pin(self.forward_external_change(&cluster, route, call)).await
            }
            _ if !call.changes() || endpoint.is_some_and(|endpoint| endpoint.only_reads) => {
                self.read(&cluster, route, call).await
            }
            _ => Box::pin(self.write(&cluster, route, call, None)).await,
        }
    }
}
