//! The audit records of a request: one before its effect, one before its answer (I9).
//!
//! The node that a client asked writes both records, whichever node decides. On its way, a request collects
//! the caller's identity and the verdict of the policies in a [`Trace`]. The request's record is written just
//! before any step that may have an effect: proposing a transaction, asking the leader to decide, or an
//! action of the node itself. A request without an effect has no such step, so both of its records are
//! written together, before the answer is sent. `strangers.rs` has the exception for floods without a token.

mod observed;
mod response;
mod strangers;
mod usage;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conclave_access::identity::ResolvedEntity;
use conclave_access::token::{Identified, TokenEntry};
use conclave_kernel::backend::read_rights::{TargetRead, targets_json};
use conclave_kernel::{Mount, MountTable, Operation};
use conclave_kv::written::WrittenVersion;
use conclave_runtime::clock::wall_clock_ns;
use conclave_system::audit::{self, AuditedRequest, Caller, MountPoint, Record, Salt};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::response::Response;
use super::access::{Target, granting};
use super::answer::Answer;
use super::call::Call;
use super::route::{Route, Scope};
use super::{Service, names, plan};
use crate::audit::{Devices, Offered, Records, STRANGER_RECORD_BYTES_MAX, Salts};
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::limit::RateLimited;
use crate::seal::Unsealed;

/// How long the audit record of an action may wait for this node to catch up, if the token is unknown here.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// The error in the audit record of a request that its token does not allow. It is written unhashed.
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
    /// Whether the request would create a record that does not exist yet.
    pub creates: bool,
    /// Whether the request needs no token, because its body has credentials or a key share.
    pub proves_identity_in_body: bool,
}

/// The holder of the request's token, as the audit records describe them.
pub struct AuditCaller {
    pub entry: Arc<TokenEntry>,
    pub resolved: Option<Arc<ResolvedEntity>>,
    /// When the token expires, in Unix milliseconds of the cluster's time, or 0 if it never does.
    pub expires_at_ms: u64,
    /// The policies that allow the request, or `None` if the request is denied.
    pub granted_by: Option<Vec<Arc<str>>>,
}

impl AuditCaller {
    pub fn new(caller: &Identified, call: &Call, allowed: bool, target: &Target) -> Self {
        let granted_by = allowed.then(|| granting(&caller.identity, call, target));
        Self {
            entry: Arc::clone(&caller.entry),
            resolved: caller.resolved.clone(),
            expires_at_ms: caller.expires_at_ms,
            granted_by,
        }
    }
}

/// The data that a request collects on its way for its audit records.
pub struct Trace {
    devices: Arc<Devices>,
    arrived_ns: i128,
    /// Whether the route needs no token.
    open: bool,
    /// Whether the path is below an auth mount, where a request that needs no token is a login.
    below_auth: bool,
    /// Whether the response's audit record includes the response's data.
    records_data: bool,
    /// The salts, taken before the request runs, because the request may seal the node.
    salts: Option<Arc<Salts>>,
    /// What the latest decision or lookup has found out about the request.
    seen: Mutex<Option<AuditContext>>,
    /// The secret that the request was refused, as a JSON list, if the request's path does not name it.
    refused_secret: Mutex<Option<String>>,
    /// What the request does with a guarded key, if it uses one. It stands in both records in place of the bodies.
    usage: Mutex<Option<Box<usage::Use>>>,
    /// The request's record for each device. Set once the devices have accepted these records.
    records: OnceLock<Vec<Record>>,
    /// Whether the request has come to a step that may change the state or another system.
    may_have_effect: AtomicBool,
    /// Whether the request has got room in the strangers' share of the log, once it has asked for that.
    has_strangers_room: OnceLock<bool>,
}

impl Service {
    /// Starts the trace for a request's audit records. Returns `None` if the route is not audited, or if
    /// there is no audit device.
    pub(crate) async fn trace(&self, lookup: &RouteLookup) -> Option<Trace> {
        if lookup.as_ref().is_ok_and(|route| !route.recorded) {
            return None;
        }

        self.adopt_audit_devices().await;
        let devices = self.node.audit().devices()?;
        Some(Trace {
            salts: self.salts(&devices),
            devices,
            arrived_ns: wall_clock_ns(),
            open: lookup.as_ref().is_ok_and(|route| route.is_open()),
            records_data: lookup.as_ref().map_or(true, |route| route.records_data),
            below_auth: lookup.as_ref().is_ok_and(|route| route.is_login_method()),
            seen: Mutex::default(),
            refused_secret: Mutex::default(),
            usage: Mutex::default(),
            records: OnceLock::new(),
            may_have_effect: AtomicBool::new(false),
            has_strangers_room: OnceLock::new(),
        })
    }

    /// Makes this node use the audit devices that are enabled in its current state.
    pub async fn adopt_audit_devices(&self) {
        let audit_log = self.node.audit();
        let Some(cluster) = &*self.node.borrow_cluster() else { return };

        // Read the applied index before the devices. The state may advance meanwhile, and must not count as
        // checked at a later index than the one that was read.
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

    /// Answers a request, and writes its audit records if there is an audit log.
    pub(crate) async fn answer_audited(self: &Arc<Self>, lookup: &RouteLookup, call: &Call) -> Answer {
        let mut guard =
            call.trace.as_ref().map(|trace| AuditGuard { service: self, call, trace, is_answered: false });

        // A node or the leader acts outside of any transaction, so the request must be recorded first.
        let acts_without_txn = lookup.as_ref().is_ok_and(|route| route.scope() != Scope::Replicated);
        if acts_without_txn && let Err(failure) = Box::pin(self.record_before_act(call)).await {
            // No device accepted the request's record, so none would accept the response's record either.
            if let Some(guard) = &mut guard {
                guard.is_answered = true;
            }
            return Answer::failure(&failure);
        }

        let mut answer = self.answer_unaudited(lookup, call).await;
        if let (Some(index), Some(cluster)) = (&mut answer.index, &*self.node.borrow_cluster()) {
            *index = crate::cluster::cuts::public_index(cluster.epoch_number(), *index);
        }

        match guard {
            None => answer,
            Some(guard) => guard.record(answer).await,
        }
    }

    /// Offers the records to write once there is an answer: the response's record, and before it the request's
    /// record if that has not been written yet. Returns `None` if the request is only counted.
    fn offer_last<'t>(&self, call: &Call, trace: &'t Trace, answer: &Answer) -> Option<Offered<'t>> {
        let earlier = trace.records.get();
        if earlier.is_none() {
            self.look_up_caller(call, trace);
        }
        let bytes_max = trace.last_bytes_max(self.node.audit(), call, answer)?;

        let refused_secret = if answer.status == 403 { trace.refused_secret.lock().take() } else { None };
        let targets = targets_json(&answer.headers).or(refused_secret.as_deref());
        let usage = trace.usage_json();
        let response = Response::from_answer(answer, targets, trace.records_data).or_data(usage.as_deref());
        let error = trace.denial(call);
        let made = if earlier.is_none() { trace.request_records(call) } else { Vec::new() };
        let is_login = trace.is_login();

        Some(self.offer(&trace.devices, &call.path, targets, |device| {
            let record = &earlier.unwrap_or(&made)[device];
            let seen = trace.seen.lock();
            let mount = seen.as_ref().and_then(|seen| seen.mounts.as_ref()?.resolve_shown(&call.path));
            let plain = mount.map_or(&[][..], |mount| mount.audit_plain_response_keys());
            let plain = if usage.is_some() { &usage::PLAIN_KEYS[..] } else { plain };

            let mut records = Records::default();
            if earlier.is_none() {
                records.add(|out| record.request(trace.arrived_ns, error, out));
            }
            records.add(|out| response.record(record, trace.salt(device), plain, is_login, out));
            records.shorten(bytes_max)
        }))
    }

    /// Offers the records of a request to the devices. Filters match every name of the request's path, and of
    /// each secret in `targets`, which is the JSON list of the other secrets that the request has reached.
    fn offer<'d>(
        &self,
        devices: &'d Devices,
        path: &str,
        targets: Option<&str>,
        records: impl FnMut(usize) -> Records,
    ) -> Offered<'d> {
        if devices.have_filter()
            && let Some(cluster) = self.node.cluster()
            && let Ok(table) = plan::current_mounts(&cluster)
        {
            let targets: Vec<TargetRead> =
                targets.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();

            let mut paths = vec![names::resolve_locally(&cluster, &table, path)];
            paths.extend(targets.iter().map(|target| table.resolve_path(&target.data_path)));
            return devices.offer_about(&paths, records);
        }
        devices.offer(records)
    }

    /// Writes the request's audit record, unless that is already done. Must be called before any step that
    /// may have an effect. Does nothing for a request without a trace.
    pub(crate) async fn record_before_effect(&self, call: &Call) -> Result<(), Failure> {
        let Some(trace) = &call.trace else { return Ok(()) };
        self.record_request(call, trace).await?;
        trace.may_have_effect.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn record_request(&self, call: &Call, trace: &Trace) -> Result<(), Failure> {
        if trace.records.get().is_some() {
            return Ok(());
        }

        self.look_up_caller(call, trace);
        let Some(bytes_max) = trace.first_bytes_max(self.node.audit()) else { return Ok(()) };
        let records = trace.request_records(call);
        let error = trace.denial(call);

        let request = |device: usize| {
            Records::of(|out| records[device].request(trace.arrived_ns, error, out)).shorten(bytes_max)
        };
        let offered = self.offer(&trace.devices, &call.path, None, request);
        offered.taken().await.map_err(|_| Failure::Unrecorded)?;
        let _only_once = trace.records.set(records);
        Ok(())
    }

    /// Like [`Service::record_before_effect`], for actions of this node or of the leader. No decision has
    /// identified their caller, so this function does.
    async fn record_before_act(&self, call: &Call) -> Result<(), Failure> {
        let Some(trace) = &call.trace else { return Ok(()) };
        self.look_up_caller(call, trace);
        if trace.has_unknown_token(call) {
            // The token may be newer than this node's state, so catch up and look it up again.
            self.catch_up().await;
            *trace.seen.lock() = None;
        }
        self.record_request(call, trace).await
    }

    /// Refuses a request that could not be parsed, and writes its audit records. It counts for the rate
    /// limits like any other request, so that a client cannot fill the audit log with such requests.
    pub async fn refuse(&self, rejected: &RejectedRequest<'_>, failure: &Failure) -> Answer {
        match self.limit(rejected.path, rejected.client, |_| None) {
            Ok(allowance) => Answer { allowance, ..self.refuse_and_record(rejected, failure).await },
            Err(limited) => self.refuse_rate_limited(rejected, &limited).await,
        }
    }

    /// Writes the audit records of a refused request, and returns its answer.
    async fn refuse_and_record(&self, rejected: &RejectedRequest<'_>, failure: &Failure) -> Answer {
        let answer = Answer::failure(failure);
        let audit_log = self.node.audit();
        if audit_log.devices().is_some_and(|devices| !audit_log.admits_stranger(&devices)) {
            audit_log.strangers.omit();
        } else if !self.record_undecided(rejected, &answer).await {
            return Answer::failure(&Failure::Unrecorded);
        }
        answer
    }

    /// Writes both audit records of a request that reaches no route. Returns `false` if no required device
    /// has accepted them.
    pub(crate) async fn record_undecided(&self, rejected: &RejectedRequest<'_>, answer: &Answer) -> bool {
        let &RejectedRequest { id, client, operation, path } = rejected;
        let asked = AuditedRequest { id, operation, path, client, ..AuditedRequest::default() };
        self.record_both(&asked, answer).await
    }

    /// Writes the audit records of a write for a secret version that a rotation has made.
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
        let answer = Answer::data(&serde_json::json!({ "version": number }), Shape::Envelope).erase_type();
        if !self.record_both(&asked, &answer).await {
            tracing::error!("no audit device has accepted the record of a rotation");
        }
    }

    /// Writes the audit records of a run of the sync at `path`, which is about to send values of the secrets `reads`.
    /// Returns whether they were accepted.
    pub async fn record_sync(&self, path: &str, reads: &[TargetRead]) -> bool {
        self.adopt_audit_devices().await;

        let id = &uuid::Uuid::new_v4().to_string();
        let asked =
            AuditedRequest { id, operation: "update", path, task: Some("sync"), ..AuditedRequest::default() };
        let mut reply: conclave_kernel::Reply = conclave_kernel::Reply::no_content();
        conclave_kernel::backend::read_rights::report(&mut reply, reads);
        self.record_both(&asked, &Answer::from_reply(reply, Shape::Envelope, None)).await
    }

    /// Writes the request's and the response's record together, for a request without a caller. Returns whether they
    /// were accepted, or `true` if there is no audit device.
    async fn record_both(&self, asked: &AuditedRequest<'_>, answer: &Answer) -> bool {
        let Some(devices) = self.node.audit().devices() else { return true };
        let salts = self.salts(&devices);
        let salt = |device: usize| salts.as_ref().map(|salts| &salts.list()[device]);
        let now_ns = wall_clock_ns();
        let response = Response::from_answer(answer, targets_json(&answer.headers), true);

        let offered = self.offer(&devices, asked.path, None, |device| {
            let record = asked.write(salt(device));
            let mut records = Records::of(|out| record.request(now_ns, None, out));
            records.add(|out| response.record(&record, salt(device), &[], false, out));
            if asked.task.is_some() { records } else { records.shorten(STRANGER_RECORD_BYTES_MAX) }
        });
        offered.taken().await.is_ok()
    }

    /// Refuses a request that exceeds a rate limit. The refusal is audited only if the operator has enabled
    /// that.
    pub(super) async fn refuse_rate_limited(
        &self,
        rejected: &RejectedRequest<'_>,
        limited: &RateLimited,
    ) -> Answer {
        let failure =
            Failure::RateLimited { path: rejected.path.to_owned(), retry_after: limited.retry_after };
        let answer = match limited.recorded {
            true => self.refuse_and_record(rejected, &failure).await,
            false => Answer::failure(&failure),
        };
        Answer { allowance: limited.allowance, ..answer }
    }

    /// Returns the salts with which `devices` hash secret values, or `None` while this node has no keys.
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
        let seen =
            self.node.cluster().and_then(|cluster| plan::look_up_caller(self.routes, &cluster, call).ok());
        *trace.seen.lock() = seen;
    }

    /// Waits briefly until this node has applied all committed writes. Does not wait if there is no leader.
    async fn catch_up(&self) {
        let Some(cluster) = self.node.cluster() else { return };
        if cluster.leader().is_some() {
            let _unproven = cluster.read_index.catch_up(Instant::now() + LOOK_TIMEOUT).await;
        }
    }
}

impl Trace {
    /// Stores what a decision has found out about the request. A later decision replaces the earlier
    /// findings.
    pub fn set_context(&self, seen: AuditContext) {
        *self.seen.lock() = Some(seen);
    }

    /// Notes the secret that the caller may not read, so that a search for that secret finds the attempt.
    pub fn refuse_secret(&self, secret: &TargetRead) {
        *self.refused_secret.lock() = serde_json::to_string(&[secret]).ok();
    }

    /// Returns whether the request has a token that this node does not know. The cluster may still know it.
    fn has_unknown_token(&self, call: &Call) -> bool {
        let is_stranger = self.seen.lock().as_ref().is_none_or(|seen| seen.caller.is_none());
        self.salts.is_some() && is_stranger && call.headers.token.is_some()
    }

    /// Returns whether the request is a login: it proves the caller's identity itself, and the caller is
    /// known by the token that they get.
    fn is_login(&self) -> bool {
        self.below_auth && self.seen.lock().as_ref().is_some_and(|seen| seen.proves_identity_in_body)
    }

    fn salt(&self, device: usize) -> Option<&Salt> {
        self.salts.as_ref().map(|salts| &salts.list()[device])
    }

    /// Makes the request's audit record for each device.
    fn request_records(&self, call: &Call) -> Vec<Record> {
        let seen = self.seen.lock();
        let nothing = AuditContext::default();
        let seen = seen.as_ref().unwrap_or(&nothing);

        // A node that relays a request is behind, so its denial may be wrong and is not recorded. The leader's
        // records have the verdict.
        let known = seen.caller.as_ref().filter(|known| known.granted_by.is_some() || !call.is_relayed());
        let caller = known.map(|known| Caller {
            entry: &known.entry,
            resolved: known.resolved.as_ref(),
            granted_by: known.granted_by.as_deref(),
        });

        // A body is parsed only if its sender is known, even if denied, or if the request needs no token.
        let reads_body =
            (caller.is_some() || seen.proves_identity_in_body) && call.changes() && call.json().is_ok();
        let headers = self.devices.recorded_headers(&call.headers.sent);
        let usage = self.usage_json();
        let mut mount = seen.mount_point(call);
        if usage.is_some()
            && let Some(mount) = &mut mount
        {
            mount.plain_request_keys = &usage::PLAIN_KEYS[..];
        }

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
            mount,
            caller,
            task: None,
            proves_identity_in_body: seen.proves_identity_in_body,
            body: usage.as_deref().or(reads_body.then(|| call.body.bytes().as_ref())),
            query: &call.query.0,
            wrap_ttl_s: call.headers.wrap_ttl_s,
            headers: &headers,
        };
        (0..self.devices.count()).map(|device| asked.write(self.salt(device))).collect()
    }

    /// Returns the error for the request's record, if it is already known that the request will be denied.
    fn denial(&self, call: &Call) -> Option<&'static str> {
        let seen = self.seen.lock();
        let denied = match seen.as_ref().and_then(|seen| seen.caller.as_ref()) {
            Some(known) => known.granted_by.is_none(),
            None if seen.as_ref().is_some_and(|seen| seen.proves_identity_in_body) => false,
            None => {
                // Without salts this node is sealed, and has not looked for the caller at all.
                let needs_no_caller = self.open && call.headers.token.is_none();
                self.salts.is_some() && !needs_no_caller
            }
        };
        (denied && !call.is_relayed()).then_some(DENIED)
    }
}

/// Guards a request that is being answered. If the client disconnects, the request is still recorded in the
/// audit log. It is recorded twice if its request record was being written at that moment.
struct AuditGuard<'a> {
    service: &'a Service,
    call: &'a Call,
    trace: &'a Trace,
    is_answered: bool,
}

impl AuditGuard<'_> {
    /// Writes the remaining audit records and returns `answer`, or a failure if they are not accepted.
    async fn record(mut self, answer: Answer) -> Answer {
        self.is_answered = true;
        let has_acted =
            self.trace.records.get().is_some() || self.trace.may_have_effect.load(Ordering::Relaxed);
        let offered = self.service.offer_last(self.call, self.trace, &answer);
        observed::count(&self.service.node, self.call, self.trace, &answer);

        let Some(offered) = offered else { return answer };
        match offered.taken().await {
            Ok(()) => answer,
            Err(_) if has_acted => Answer::failure(&Failure::AnswerUnrecorded),
            Err(_) => Answer::failure(&Failure::Unrecorded),
        }
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            let _nobody_waits =
                self.service.offer_last(self.call, self.trace, &Answer::failure(&Failure::Unknown));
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
