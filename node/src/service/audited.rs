//! The audit records of a request: one before its effect, one before its answer (I9).
//!
//! The node that a client asked writes both, whichever node decides. On its way a request gathers the caller's identity
//! and the verdict of its policies ([`Trace`]); its record is left just before any step that may have an effect: before a
//! transaction is proposed, before the leader is asked to decide, and before anything that a node does of itself. A
//! request without effect has no step that a record must come before, so both of its records are written together, while
//! the answer waits.

mod observed;
mod response;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conclave_access::identity::ResolvedEntity;
use conclave_access::token::{Identified, TokenEntry};
use conclave_core::audit::{self, AuditedRequest, Caller, MountPoint, Record, Salt};
use conclave_kernel::{Mount, MountTable, Operation};
use conclave_kv::written::WrittenVersion;
use conclave_runtime::clock::wall_clock_ns;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::response::Response;
use super::access::{Target, granting};
use super::answer::Answer;
use super::call::Call;
use super::route::{Route, Scope};
use super::{Service, plan};
use crate::audit::{Devices, Records, Salts};
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::limit::RateLimited;
use crate::seal::Unsealed;

/// How long the record of an act may wait for this node to know whether a token that it does not know is valid.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// The error, in clear, in the record of a request that its token does not allow.
const DENIED: &str = "permission denied";

type RouteLookup = Result<&'static Route, Failure>;

/// The data of a request that is refused before anything is decided.
pub struct RejectedRequest<'a> {
    pub id: &'a str,
    /// The client's address; `None` for requests of this node itself.
    pub client: Option<SocketAddr>,
    pub operation: &'static str,
    pub path: &'a str,
}

impl<'a> From<&'a Call> for RejectedRequest<'a> {
    fn from(call: &'a Call) -> Self {
        let operation = audit::operation_name(call.operation);
        Self { id: &call.request_id, client: call.client, operation, path: &call.path }
    }
}

/// The caller, the mounts and the effect of a request, as the decision found them.
#[derive(Default)]
pub struct AuditContext {
    pub caller: Option<AuditCaller>,
    pub mounts: Option<Arc<MountTable>>,
    /// It would create a record that is not there yet.
    pub creates: bool,
    /// The request needs no token, because its body has the proof: a login, or a key share.
    pub proves_identity_in_body: bool,
}

/// The holder of the token.
pub struct AuditCaller {
    pub entry: Arc<TokenEntry>,
    pub resolved: Option<Arc<ResolvedEntity>>,
    /// Unix milliseconds of the cluster's time at which the token expires; 0: never.
    pub expires_at_ms: u64,
    /// The policies by which it is allowed; `None`: it is not.
    pub granted_by: Option<Vec<Arc<str>>>,
}

impl AuditCaller {
    pub fn of(caller: &Identified, call: &Call, allowed: bool, target: &Target) -> Self {
        let granted_by = allowed.then(|| granting(&caller.identity, call, target));
        Self {
            entry: Arc::clone(&caller.entry),
            resolved: caller.resolved.clone(),
            expires_at_ms: caller.expires_at_ms,
            granted_by,
        }
    }
}

/// The data that a request gathers on its way for its records.
pub struct Trace {
    devices: Arc<Devices>,
    arrived_ns: i128,
    /// It needs no token.
    open: bool,
    /// If it needs none, it is a login.
    below_auth: bool,
    /// The salts from before the request, which may be the one that seals the node.
    salts: Option<Arc<Salts>>,
    seen: Mutex<Option<AuditContext>>,
    /// Set once that of the request is left.
    records: OnceLock<Vec<Record>>,
}

impl Service {
    /// The data for a request's records, if there is a device for them.
    pub(super) async fn trace(&self, lookup: &RouteLookup) -> Option<Trace> {
        if lookup.as_ref().is_ok_and(|route| !route.recorded) {
            return None;
        }
        self.adopt_audit_devices().await;
        let devices = self.node.audit().devices()?;
        Some(Trace {
            salts: self.salts(&devices),
            devices,
            arrived_ns: wall_clock_ns(),
            open: lookup.as_ref().is_ok_and(|route| route.open),
            below_auth: lookup.as_ref().is_ok_and(|route| route.is_login_method()),
            seen: Mutex::default(),
            records: OnceLock::new(),
        })
    }

    /// Has this node use the devices that are enabled by now.
    pub async fn adopt_audit_devices(&self) {
        let audit_log = self.node.audit();
        let Some(cluster) = &*self.node.borrow_cluster() else { return };
        // Read this index before the state, which may advance meanwhile.
        let applied = cluster.reader.applied_index();
        if audit_log.is_checked_at(cluster.reader.visible_index()) {
            return;
        }
        match plan::audit_devices(cluster, Some(audit_log.revision())) {
            Ok(None) => audit_log.set_checked_at(applied),
            Err(Failure::Sealed) => {}
            Ok(Some(table)) => Box::pin(audit_log.adopt(table)).await,
            Err(error) => tracing::error!(%error, "the enabled audit devices cannot be read"),
        }
    }

    /// Answers a request, and leaves its records if there is an audit log.
    pub(super) async fn recorded(self: &Arc<Self>, lookup: &RouteLookup, call: &Call) -> Answer {
        let acts = lookup.as_ref().is_ok_and(|route| route.scope() != Scope::Replicated);
        let mut watched =
            call.trace.as_ref().map(|trace| AuditGuard { service: self, call, trace, is_answered: false });
        if acts && let Err(failure) = Box::pin(self.record_before_act(call)).await {
            // No device accepted the record of the request, so none would accept that of the response.
            watched.iter_mut().for_each(|watched| watched.is_answered = true);
            return Answer::failure(&failure);
        }
        let mut answer = self.decided(lookup, call).await;
        if let (Some(index), Some(cluster)) = (&mut answer.index, &*self.node.borrow_cluster()) {
            *index = crate::cluster::cuts::public_index(cluster.epoch_number(), *index);
        }
        match watched {
            None => answer,
            Some(watched) => watched.record(answer).await,
        }
    }

    /// The records that are left once there is an answer: its own, and that of the request if there is none yet.
    fn last_records(
        &self,
        call: &Call,
        trace: &Trace,
        response: &Response<'_>,
    ) -> impl FnMut(usize) -> Records {
        let earlier = trace.records.get();
        if earlier.is_none() {
            self.look_up_caller(call, trace);
        }
        let error = trace.error(call);
        let made = earlier.map_or_else(|| trace.records_of(call), |_| Vec::new());
        let is_login = trace.is_login();
        move |device| {
            let record = &earlier.unwrap_or(&made)[device];
            let seen = trace.seen.lock();
            let mount = seen.as_ref().and_then(|seen| seen.mounts.as_ref()?.resolve_shown(&call.path));
            let plain = mount.map_or(&[][..], |mount| mount.audit_plain_response_keys());
            let mut records = Records::default();
            if earlier.is_none() {
                records.add(|out| record.request(trace.arrived_ns, error, out));
            }
            records.add(|out| response.record(record, trace.salt(device), plain, is_login, out));
            records
        }
    }

    /// Leaves the record of a request of a client of this node, once, before any step that may have an effect.
    pub(super) async fn record_before_effect(&self, call: &Call) -> Result<(), Failure> {
        let Some(trace) = call.trace.as_ref().filter(|trace| trace.records.get().is_none()) else {
            return Ok(());
        };
        self.look_up_caller(call, trace);
        let records = trace.records_of(call);
        let error = trace.error(call);
        let request =
            |device: usize| Records::of(|out| records[device].request(trace.arrived_ns, error, out));
        trace.devices.offer(request).taken().await.map_err(|_| Failure::Unrecorded)?;
        let _only_once = trace.records.set(records);
        Ok(())
    }

    /// As [`Service::record_before_effect`], for acts of this node or of the leader. No decision has
    /// identified the caller for these, so this does.
    async fn record_before_act(&self, call: &Call) -> Result<(), Failure> {
        let Some(trace) = &call.trace else { return Ok(()) };
        self.look_up_caller(call, trace);
        if trace.has_unknown_token(call) {
            self.catch_up().await;
            *trace.seen.lock() = None;
        }
        self.record_before_effect(call).await
    }

    /// Refuses a request that was not understood, and leaves its records. Like any other it counts for the rate limits: a client
    /// that sends many must not fill the audit log.
    pub async fn refuse(&self, rejected: &RejectedRequest<'_>, failure: &Failure) -> Answer {
        match self.limit(rejected.path, rejected.client, |_| None) {
            Ok(allowance) => Answer { allowance, ..self.refused(rejected, failure).await },
            Err(limited) => self.refuse_rate_limited(rejected, &limited).await,
        }
    }

    async fn refused(&self, rejected: &RejectedRequest<'_>, failure: &Failure) -> Answer {
        let answer = Answer::failure(failure);
        if self.record_undecided(rejected, &answer).await {
            answer
        } else {
            Answer::failure(&Failure::Unrecorded)
        }
    }

    /// Leaves both records of a request that passes no route. `false`: no required device has taken them.
    pub(super) async fn record_undecided(&self, rejected: &RejectedRequest<'_>, answer: &Answer) -> bool {
        let &RejectedRequest { id, client, operation, path } = rejected;
        let asked = AuditedRequest { id, operation, path, client, ..AuditedRequest::default() };
        self.record_both(&asked, answer).await
    }

    /// Leaves the records of a write, for a version that a rotation has made.
    pub async fn record_rotation(&self, WrittenVersion { mount, data_path, number }: &WrittenVersion) {
        self.adopt_audit_devices().await;
        let asked = AuditedRequest {
            id: &uuid::Uuid::new_v4().to_string(),
            operation: "update",
            path: data_path,
            task: Some("rotation"),
            mount: Some(mount_point(mount)),
            ..AuditedRequest::default()
        };
        let answer = Answer::data(&serde_json::json!({ "version": number }), Shape::Envelope);
        if !self.record_both(&asked, &answer).await {
            tracing::error!("no audit device has taken the record of a rotation");
        }
    }

    async fn record_both(&self, asked: &AuditedRequest<'_>, answer: &Answer) -> bool {
        let Some(devices) = self.node.audit().devices() else { return true };
        let salts = self.salts(&devices);
        let salt = |device: usize| salts.as_ref().map(|salts| &salts.list()[device]);
        let (now, response) = (wall_clock_ns(), Response::of(answer));
        let left = devices.offer(|device| {
            let record = asked.write(salt(device));
            let mut records = Records::of(|out| record.request(now, None, out));
            records.add(|out| response.record(&record, salt(device), &[], false, out));
            records
        });
        left.taken().await.is_ok()
    }

    /// Refuses a request that a rate limit does not let through, and records that if an operator wants it.
    pub(super) async fn refuse_rate_limited(
        &self,
        rejected: &RejectedRequest<'_>,
        limited: &RateLimited,
    ) -> Answer {
        let failure =
            Failure::RateLimited { path: rejected.path.to_owned(), retry_after: limited.retry_after };
        let answer = match limited.recorded {
            true => self.refused(rejected, &failure).await,
            false => Answer::failure(&failure),
        };
        Answer { allowance: limited.allowance, ..answer }
    }

    fn salts(&self, devices: &Arc<Devices>) -> Option<Arc<Salts>> {
        let unsealed = self.node.borrow_cluster().as_ref()?.seal.borrow_unsealed();
        let Unsealed { barrier, caches, .. } = &**unsealed.as_ref()?;
        Some(devices.salts(barrier, caches.audit_salts.local()))
    }

    /// Looks up the caller in this node's own state, unless a decision has identified them.
    fn look_up_caller(&self, call: &Call, trace: &Trace) {
        if trace.salts.is_none() || trace.seen.lock().is_some() {
            return;
        }
        let seen = self.node.cluster().and_then(|cluster| plan::look_up_caller(&cluster, call).ok());
        *trace.seen.lock() = seen;
    }

    async fn catch_up(&self) {
        let Some(cluster) = self.node.cluster() else { return };
        if cluster.leader().is_some() {
            let _unproven = cluster.read_index.catch_up(Instant::now() + LOOK_TIMEOUT).await;
        }
    }
}

impl Trace {
    /// Notes the findings of a decision about the request; the last one counts.
    pub fn saw(&self, seen: AuditContext) {
        *self.seen.lock() = Some(seen);
    }

    /// Whether the cluster may know the token, though this node does not.
    fn has_unknown_token(&self, call: &Call) -> bool {
        let is_stranger = self.seen.lock().as_ref().is_none_or(|seen| seen.caller.is_none());
        self.salts.is_some() && is_stranger && call.headers.token.is_some()
    }

    /// Whether the request itself proves the caller's identity, and the caller is then known by the token that they get.
    fn is_login(&self) -> bool {
        self.below_auth && self.seen.lock().as_ref().is_some_and(|seen| seen.proves_identity_in_body)
    }

    fn salt(&self, device: usize) -> Option<&Salt> {
        self.salts.as_ref().map(|salts| &salts.list()[device])
    }

    fn records_of(&self, call: &Call) -> Vec<Record> {
        let seen = self.seen.lock();
        let nothing = AuditContext::default();
        let seen = seen.as_ref().unwrap_or(&nothing);
        // A node that is behind denies nothing: the leader's records have the verdict.
        let known = seen.caller.as_ref().filter(|known| known.granted_by.is_some() || !call.is_relayed());
        let caller = known.map(|known| Caller {
            entry: &known.entry,
            resolved: known.resolved.as_ref(),
            granted_by: known.granted_by.as_deref(),
        });
        // The bodies of unauthorized clients are not parsed.
        let reads_body =
            (caller.is_some() || seen.proves_identity_in_body) && call.changes() && call.json().is_ok();
        let headers = self.devices.recorded_headers(&call.headers.sent);
        let asked = AuditedRequest {
            id: &call.request_id,
            operation: match call.operation {
                Operation::Write if seen.creates => "create",
                operation => audit::operation_name(operation),
            },
            path: &call.path,
            cloud: call.cloud,
            client: call.client,
            token: call.headers.token.as_ref().map(|token| token.expose().as_str()),
            mount: seen.mount_point(call),
            caller,
            task: None,
            proves_identity_in_body: seen.proves_identity_in_body,
            body: reads_body.then(|| call.body.bytes().as_ref()),
            query: &call.query.0,
            wrap_ttl_s: call.headers.wrap_ttl_s,
            headers: &headers,
        };
        (0..self.devices.count()).map(|device| asked.write(self.salt(device))).collect()
    }

    /// Why it is already known that the request will be refused.
    fn error(&self, call: &Call) -> Option<&'static str> {
        let seen = self.seen.lock();
        let denied = match seen.as_ref().and_then(|seen| seen.caller.as_ref()) {
            Some(known) => known.granted_by.is_none(),
            None if seen.as_ref().is_some_and(|seen| seen.proves_identity_in_body) => false,
            None => self.salts.is_some() && !(self.open && call.headers.token.is_none()),
        };
        (denied && !call.is_relayed()).then_some(DENIED)
    }
}

/// A request that is being answered. If the client disconnects, the request is still recorded in the audit
/// log; twice if its own record was just being written.
struct AuditGuard<'a> {
    service: &'a Service,
    call: &'a Call,
    trace: &'a Trace,
    is_answered: bool,
}

impl AuditGuard<'_> {
    /// Leaves the remaining records before the answer is given.
    async fn record(mut self, answer: Answer) -> Answer {
        self.is_answered = true;
        let unrecorded = match self.trace.records.get() {
            Some(_) => Failure::AnswerUnrecorded,
            // The request had no effect, or its record would have been written before that.
            None => Failure::Unrecorded,
        };
        let left = {
            let response = Response::of(&answer);
            self.trace.devices.offer(self.service.last_records(self.call, self.trace, &response))
        };
        observed::count(&self.service.node, self.call, self.trace, &answer);
        left.taken().await.map_or_else(|_| Answer::failure(&unrecorded), |()| answer)
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            let answer = Answer::failure(&Failure::Unknown);
            let response = Response::of(&answer);
            let records = self.service.last_records(self.call, self.trace, &response);
            let _nobody_waits = self.trace.devices.offer(records);
        }
    }
}

impl AuditContext {
    fn mount_point(&self, call: &Call) -> Option<MountPoint<'_>> {
        self.mounts.as_ref()?.resolve_shown(&call.path).map(mount_point)
    }
}

fn mount_point(mount: &Mount) -> MountPoint<'_> {
    MountPoint {
        path: mount.path(),
        engine_type: mount.engine_type(),
        accessor: mount.accessor(),
        plain_request_keys: mount.audit_plain_request_keys(),
    }
}
