//! Deciding a request on one view: the caller's identity, their permissions, and the effect of the request.
//! Everything here is synchronous and reads nothing but the view; a plan names the records it was decided from (I7).

mod logins;
mod probes;
mod review;
mod secrets;
mod statements;
mod system;
mod trace;
mod warnings;
mod watching;

use std::cell::{OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use conclave_access::identity::oidc::OidcRequest;
use conclave_access::policy::{Caller, Permit};
use conclave_access::token::{self, Identified};
use conclave_access::token_api::{self, TokenRequest};
use conclave_access::wrapping::{self, WrappingRequest};
use conclave_core::audit::{self, DeviceTable};
use conclave_core::cubbyhole;
use conclave_core::seal::ceremony::{self, Step};
use conclave_faults::{Bug, planted};
use conclave_kernel::paging::page_of;
use conclave_kernel::{Context, Error, MountTable, Operation, PlanOutcome, Reply, View};
use conclave_proto::log::Txn;
use serde_json::{Map, Value};

pub use self::watching::{may_see, notification, watched_path};
use super::access::{Target, kept, permit};
use super::audited::{AuditCaller, AuditContext};
use super::call::Call;
use super::decided::{Decided, envelope};
use super::idempotency::Name;
use super::queueing;
use super::route::{Action, Route};
use super::sys;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::long_read::{self, StepLimitedView};
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::fair::Resource;
use crate::registry::{ENGINES, METHODS};
use crate::seal::Unsealed;

/// A mount table that a decision has loaded. It is cached only afterwards, because an optimistic read may be
/// repeated.
type LoadedMounts = RefCell<Option<Arc<MountTable>>>;

/// The mount table as it stands in the view.
///
/// # Errors
/// [`Failure::Restoring`]: a member of an earlier release is restoring in place. Its marker is written and
/// removed together with a change of the table, so a cached table that is still current proves that there is
/// none. Otherwise the marker is looked up.
fn mounts(
    view: &dyn View,
    unsealed: &Unsealed,
    loaded_mounts: &LoadedMounts,
) -> Result<Arc<MountTable>, Failure> {
    let barrier = &unsealed.barrier;
    let stamp = view.stamp(&MountTable::record_key(barrier))?;
    let cached = unsealed.caches.mounts.load();
    if let (Some(table), Some(stamp)) = (cached.as_ref(), stamp)
        && table.revision() == stamp.revision
    {
        return Ok(Arc::clone(table));
    }
    if !RestoreMarker::load(view)?.is_whole() {
        return Err(Failure::Restoring);
    }
    let table = Arc::new(MountTable::load(view, barrier)?);
    loaded_mounts.replace(Some(Arc::clone(&table)));
    Ok(table)
}

/// Decides `call` on the current view of this node, at the time of its read point, or at the cluster's as this node knows
/// it.
pub async fn decide(
    cluster: &Cluster,
    route: &'static Route,
    call: &Call,
    read_at_ms: Option<u64>,
) -> Result<Decided, Failure> {
    // Reading RocksDB never yields by itself: without this, busy readers starve the runtime's timers.
    tokio::task::consume_budget().await;
    if call.changes() || route.action == Action::KeyStatus {
        // That records decrypt does not show that the keyring is current, and a retired key must encrypt no
        // more.
        cluster.refresh_keys()?;
    }
    let excess = OnceLock::new();
    let attempt = |steps_max| {
        with_fresh_keys(cluster, |unsealed| {
            let loaded_mounts = LoadedMounts::default();
            let make = |view: &dyn View, now_ms| {
                loaded_mounts.take();
                let view = &StepLimitedView::new(view, steps_max);
                let decision = Decision {
                    cluster,
                    unsealed,
                    route,
                    call,
                    loaded_mounts: &loaded_mounts,
                    caller: OnceCell::new(),
                };
                let decided = cluster.plan_on(view, now_ms, &unsealed.barrier, |ctx| decision.make(ctx));
                if let Some(found) = view.excess() {
                    excess.get_or_init(|| found);
                }
                let mut decided = decided?;
                decided.plan.txn = map_to_slot(view, decided.plan.txn)?;
                Ok(decided)
            };
            // A list reads so much that an optimistic read would often have to be repeated.
            let decided = match route.scans || matches!(call.operation, Operation::List | Operation::Scan) {
                true => cluster.view_at(read_at_ms, make),
                false => cluster.optimistic_at(read_at_ms, make),
            };
            if let Some(table) = loaded_mounts.take() {
                unsealed.caches.mounts.store(Some(table));
            }
            decided
        })
    };
    // Nearly all decisions are short, so each starts on this thread. One that exceeds its steps is run again
    // off it.
    let decided = attempt(long_read::STEPS_MAX);
    let Some(&excess) = excess.get() else { return decided };
    drop(decided);
    let excess = if route.scans { Resource::LongReads } else { excess };
    long_read::run(&cluster.queues, excess, queueing::caller_of(cluster, call), || attempt(usize::MAX)).await
}

/// Runs one step of a request that has several, apart from the threads that answer, with the caller's rights as they are now.
pub async fn as_caller<T>(
    cluster: &Cluster,
    call: &Call,
    step: impl Fn(&mut Context<'_>, &Identified, &MountTable) -> Result<T, Error>,
) -> Result<T, Failure> {
    cluster.refresh_keys()?;
    let run = |unsealed: &Unsealed| {
        cluster.plan(unsealed, |ctx| {
            let caller = identify(ctx.view, unsealed, ctx.now_ms, call)?;
            permit(&caller.identity, call, &Target::default())?;
            let table = mounts(ctx.view, unsealed, &LoadedMounts::default())?;
            Ok(step(ctx, &caller, &table)?)
        })
    };
    let caller = queueing::caller_of(cluster, call);
    long_read::run(&cluster.queues, Resource::LongReads, caller, || with_fresh_keys(cluster, run)).await
}

/// Maps a transaction to the slot in use in this view. It conflicts if a restore has switched slots.
fn map_to_slot(view: &dyn View, txn: Txn) -> Result<Txn, Failure> {
    if txn.is_empty() {
        return Ok(txn);
    }
    Ok(RestoreMarker::load(view)?.map_txn(txn))
}

/// Checks the caller's token and the policy only, for acts that are then done outside the state. The transaction, if there
/// is one, must be committed whatever the verdict is: a token was used that can be used only so often.
pub fn authorize(cluster: &Cluster, call: &Call) -> Result<(Option<Txn>, Result<(), Failure>), Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, now_ms| {
            let identified = identify(view, unsealed, now_ms, call)?;
            let verdict = permit(&identified.identity, call, &Target::default()).map(drop);
            let mut txn = Txn::default();
            cluster.plan_on(view, now_ms, &unsealed.barrier, |ctx| charge(ctx, identified, &mut txn))?;
            Ok((Some(map_to_slot(view, txn)?).filter(|txn| !txn.is_empty()), verdict))
        })
    })
}

/// Counts the use of a token that can be used only so often, and ties the writes to all records that they were decided by.
fn charge(ctx: &mut Context<'_>, by: Identified, txn: &mut Txn) -> Result<(), Failure> {
    token_api::plan_use(ctx, &by, txn)?;
    let unguarded = planted::is(Bug::UnwrapUnguarded) && by.entry.uses_left > 0;
    if !txn.is_empty() && !unguarded {
        // The transaction must conflict if the token was revoked or lost a policy meanwhile (I7).
        txn.preconditions.extend(by.preconditions);
    }
    Ok(())
}

/// The caller and the mounts, as this node's state stands: for the audit record of a request that is not decided from the state.
pub fn look_up_caller(cluster: &Cluster, call: &Call) -> Result<AuditContext, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        let loaded_mounts = LoadedMounts::default();
        let seen = cluster.optimistic_now(|view, now_ms| {
            loaded_mounts.take();
            let caller = match identify(view, unsealed, now_ms, call) {
                Ok(caller) => {
                    let target = Target::default();
                    let allowed = permit(&caller.identity, call, &target).is_ok();
                    Some(AuditCaller::of(&caller, call, allowed, &target))
                }
                Err(failure) if failure.is_denial() => None,
                Err(failure) => return Err(failure),
            };
            Ok(AuditContext {
                caller,
                mounts: mounts(view, unsealed, &loaded_mounts).ok(),
                ..AuditContext::default()
            })
        });
        if let Some(table) = loaded_mounts.take() {
            unsealed.caches.mounts.store(Some(table));
        }
        seen
    })
}

/// The holder of a token, as this node's state stands.
pub fn look_up_token(cluster: &Cluster, token: &str, from: Option<IpAddr>) -> Result<Identified, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, now_ms| identify_token(view, unsealed, now_ms, token, from))
    })
}

/// Reads a few records of this node's state, for a wire API that must know them to make its call.
pub fn read_state<T>(
    cluster: &Cluster,
    read: impl Fn(&mut Context<'_>) -> Result<T, Error>,
) -> Result<T, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        Ok(cluster.optimistic_now(|view, now_ms| cluster.plan_on(view, now_ms, &unsealed.barrier, &read))?)
    })
}

/// The audit devices that are enabled, as this node's state stands, if they are not those of `revision`.
pub fn audit_devices(cluster: &Cluster, revision: Option<u64>) -> Result<Option<DeviceTable>, Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_now(|view, _| {
            let stamp = view.stamp(&audit::devices_key())?;
            if revision.is_some_and(|revision| stamp.map_or(0, |stamp| stamp.revision) == revision) {
                return Ok(None);
            }
            Ok(Some(audit::devices(view, &unsealed.barrier)?))
        })
    })
}

/// Runs `decide`; when a record does not open because the keyring has a newer term, or no token is known any more because
/// all keys were replaced, takes that over and runs it again.
fn with_fresh_keys<T>(
    cluster: &Cluster,
    decide: impl Fn(&Unsealed) -> Result<T, Failure>,
) -> Result<T, Failure> {
    loop {
        let Some(unsealed) = &*cluster.seal.borrow_unsealed() else { return Err(Failure::Sealed) };
        match decide(unsealed) {
            Err(Failure::TokenNotValid | Failure::Rule(Error::Corrupt(_) | Error::Denied))
                if has_newer_keys(cluster, unsealed)? => {}
            decided => return decided,
        }
    }
}

/// Whether there are newer keys than these; another request may have taken them over already.
fn has_newer_keys(cluster: &Cluster, used: &Arc<Unsealed>) -> Result<bool, Failure> {
    let refreshed = cluster.refresh_keys()?;
    Ok(refreshed || cluster.seal.unsealed().is_some_and(|current| !Arc::ptr_eq(&current, used)))
}

fn identify(view: &dyn View, unsealed: &Unsealed, now_ms: u64, call: &Call) -> Result<Identified, Failure> {
    identify_token(view, unsealed, now_ms, call.token()?, call.client.map(|client| client.ip()))
}

fn identify_token(
    view: &dyn View,
    unsealed: &Unsealed,
    now_ms: u64,
    token: &str,
    from: Option<IpAddr>,
) -> Result<Identified, Failure> {
    let (barrier, caches) = (&unsealed.barrier, unsealed.caches.tokens.local());
    match token::identify(view, barrier, caches, now_ms, token, from) {
        // A token that is not there may be one that comes back.
        Err(Error::Denied) if !RestoreMarker::load(view)?.is_whole() => Err(Failure::Restoring),
        Err(Error::Denied) => Err(Failure::TokenNotValid),
        identified => Ok(identified?),
    }
}

struct Decision<'a> {
    cluster: &'a Cluster,
    unsealed: &'a Unsealed,
    route: &'static Route,
    call: &'a Call,
    loaded_mounts: &'a LoadedMounts,
    /// Made when it is first needed.
    caller: OnceCell<Caller>,
}

impl Decision<'_> {
    fn make(&self, ctx: &mut Context<'_>) -> Result<Decided, Failure> {
        if self.route.action == Action::VisibleMounts && self.call.headers.token.is_none() {
            let table = mounts(ctx.view, self.unsealed, self.loaded_mounts)?;
            self.trace(None, &table, &Target::default());
            return Ok(envelope(Reply::json(&sys::mounts::visible_to_all(&table)).into()));
        }
        if let (Action::Ceremony(step, form), None) = (self.route.action, &self.call.headers.token) {
            return self.authorize_by_key_share(ctx, step, form);
        }
        if self.route.action == Action::Wrapping(WrappingRequest::Lookup) {
            // A caller without a token must not make anything in the state, such as a token for another wrapped answer.
            if self.call.headers.wrap_ttl_s.is_some() {
                return Err(not_wrappable());
            }
            self.trace_open(&mounts(ctx.view, self.unsealed, self.loaded_mounts)?);
            return Ok(envelope(self.wrapping(ctx, WrappingRequest::Lookup)?));
        }
        if self.route.action == Action::MfaValidate {
            return self.validate(ctx);
        }
        if let (Action::Oidc(request), true) = (self.route.action, self.route.open) {
            return self.open_oidc(ctx, request);
        }
        if self.route.action == Action::Auth
            && let Some(decided) = self.login(ctx)?
        {
            return Ok(decided);
        }
        let load_mounts = |view| mounts(view, self.unsealed, self.loaded_mounts);
        let table = (self.route.action == Action::Secret).then(|| load_mounts(ctx.view)).transpose()?;
        if let Some(table) = &table
            && let Some(decided) = self.open_endpoint(ctx, table)?
        {
            return Ok(decided);
        }
        let identified = match identify(ctx.view, self.unsealed, ctx.now_ms, self.call) {
            // Most callers with no valid token here show a wrapping token that was used.
            Err(Failure::TokenNotValid)
                if matches!(
                    self.route.action,
                    Action::Wrapping(WrappingRequest::Unwrap | WrappingRequest::Rewrap)
                ) =>
            {
                self.trace_unauthenticated(&Failure::TokenNotValid);
                return Err(wrapping::not_valid().into());
            }
            identified => identified.inspect_err(|failure| self.trace_unauthenticated(failure))?,
        };
        let table = table.map_or_else(|| load_mounts(ctx.view), Ok)?;
        let mut decided = match self.allowed(ctx, &identified, &table) {
            // A token with limited uses loses one even if the request is refused, so the refusal must be
            // committed.
            Err(refusal) if identified.entry.uses_left > 0 && !refusal.is_fault() => {
                Decided { refusal: Some(refusal), ..envelope(Reply::no_content().into()) }
            }
            decided => decided?,
        };
        if decided.is_blocked() {
            return Ok(decided);
        }
        if decided.refusal.is_none() {
            self.wrap(ctx, &mut decided)?;
        }
        if decided.has_more_steps() {
            // A request uses its token once, however many steps it has: only the last is charged.
            decided.plan.txn.preconditions.extend(identified.preconditions);
        } else {
            charge(ctx, identified, &mut decided.plan.txn)?;
        }
        Ok(decided)
    }

    /// The decision within the caller's policies.
    fn allowed(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
    ) -> Result<Decided, Failure> {
        let acl = caller.identity.acl();
        match self.route.action {
            // Clients send these before any other request, so they need no policy. The answer names only what
            // the caller may see.
            Action::VisibleMounts => {
                self.trace(Some((caller, true)), table, &Target::default());
                let visible = sys::mounts::visible(table, self.caller(ctx, caller, table)?);
                return Ok(envelope(Reply::json(&visible).into()));
            }
            Action::VisibleMount => {
                self.trace(Some((caller, true)), table, &Target::default());
                let path = self.route.capture(&self.call.path).unwrap_or_default();
                return Ok(envelope(
                    sys::mounts::serving(table, self.caller(ctx, caller, table)?, path)?.into(),
                ));
            }
            Action::PathHelp => {
                self.trace(Some((caller, true)), table, &Target::default());
                let path = self.route.capture(&self.call.path).unwrap_or_default();
                let help = sys::path_help::answer(table, acl, path)?;
                return Ok(Decided::new(help.into(), Shape::of(self.route.action)));
            }
            _ => {}
        }
        let endpoint = ENGINES.endpoint(table, self.call.operation, &self.call.path);
        let (creates, secret) = (self.creates(ctx, caller, table)?, self.judged_target(ctx, caller, table)?);
        let target = Target {
            creates,
            judged: secret
                .as_ref()
                .map(|secret| self.judged(ctx, (caller, table), secret, creates))
                .transpose()?,
            kept: kept(self.call.operation, &self.call.path, table),
            root_protected: endpoint.is_some_and(|endpoint| endpoint.sudo.contains(&self.call.operation)),
            has_raw_body: endpoint.is_some_and(|endpoint| endpoint.takes_raw_body),
        };
        let permit = permit(&caller.identity, self.call, &target);
        self.trace(Some((caller, permit.is_ok())), table, &target);
        let permit = permit?;
        if self.route.scans {
            // Leaves this thread, and only now: callers without rights must not take the turns for long reads.
            ctx.view.spend(long_read::STEPS_MAX)?;
        }
        // Only now: the body of an unauthorized client is not worth parsing.
        let mut decided = self.with_fields(ctx, target.has_raw_body, |ctx, fields| {
            self.decide(ctx, &permit, caller, table, fields)
        })?;
        if let Some(secret) = secret.filter(|_| !decided.plan.txn.is_empty()) {
            secret.guard(ctx, &mut decided.plan.txn)?;
        }
        Ok(decided)
    }

    /// Calls `decide` with the fields of the request: those of the query for a read, and else those of the body. A change is
    /// decided at most once.
    fn with_fields(
        &self,
        ctx: &mut Context<'_>,
        has_raw_body: bool,
        decide: impl FnOnce(&mut Context<'_>, &Map<String, Value>) -> Result<Decided, Failure>,
    ) -> Result<Decided, Failure> {
        if !self.call.changes() {
            return decide(ctx, &self.call.query.fields());
        }
        let none = Map::new();
        let fields = if has_raw_body { &none } else { self.call.json()? };
        self.once(ctx, |ctx| decide(ctx, fields))
    }

    /// Makes a change idempotent: returns the stored answer if it was made before, and else stores that of
    /// `decide`.
    fn once(
        &self,
        ctx: &mut Context<'_>,
        decide: impl FnOnce(&mut Context<'_>) -> Result<Decided, Failure>,
    ) -> Result<Decided, Failure> {
        let name = Name::of(ctx, self.call);
        if let Some(reply) = name.as_ref().map(|name| name.recall(ctx)).transpose()?.flatten() {
            return Ok(Decided::new(reply.into(), Shape::of(self.route.action)));
        }
        let mut decided = decide(ctx)?;
        let is_done = !decided.plan.txn.is_empty() && decided.answers() && !decided.has_more_steps();
        if let Some(name) = name.filter(|_| is_done) {
            name.remember(ctx, &mut decided.plan)?;
        }
        Ok(decided)
    }

    /// Decides for a caller that sends a key share instead of a token. A repeat proves itself by the same
    /// share.
    fn authorize_by_key_share(
        &self,
        ctx: &mut Context<'_>,
        step: Step,
        form: ceremony::Form,
    ) -> Result<Decided, Failure> {
        if !self.call.changes() {
            return Err(Failure::NoToken);
        }
        match mounts(ctx.view, self.unsealed, self.loaded_mounts) {
            Ok(table) => self.trace_open(&table),
            // An operator without a token needs a new one to end a restore that was interrupted.
            Err(Failure::Restoring) => {}
            Err(failure) => return Err(failure),
        }
        let body = self.call.json()?;
        self.once(ctx, |ctx| {
            let plan = self.ceremony(ctx, step, form, ceremony::Caller::Keeper, body)?;
            let mut decided = Decided::new(plan, Shape::of(self.route.action));
            self.wrap(ctx, &mut decided)?;
            Ok(decided)
        })
    }

    /// Wraps the response, if the client asked for that.
    fn wrap(&self, ctx: &mut Context<'_>, decided: &mut Decided) -> Result<(), Failure> {
        let Some(ttl_s) = self.call.headers.wrap_ttl_s else { return Ok(()) };
        if decided.shape == Shape::Bare || decided.plan.reply.raw.is_some() {
            return Err(not_wrappable());
        }
        let path = self.call.path.trim_end_matches('/');
        let slash = if matches!(self.call.operation, Operation::List | Operation::Scan) { "/" } else { "" };
        Ok(wrapping::wrap(ctx, &mut decided.plan, ttl_s, &format!("{path}{slash}"))?)
    }

    /// Decides the OIDC requests that need no token: they are public, or bring credentials of their own.
    fn open_oidc(&self, ctx: &mut Context<'_>, request: OidcRequest) -> Result<Decided, Failure> {
        if self.call.headers.wrap_ttl_s.is_some() {
            return Err(not_wrappable());
        }
        self.trace_open(&mounts(ctx.view, self.unsealed, self.loaded_mounts)?);
        let decide = |ctx: &mut Context<'_>, body: &Map<String, Value>| {
            let plan = self.oidc(ctx, request, None, body)?;
            Ok(Decided::new(plan, Shape::of(self.route.action)))
        };
        self.with_fields(ctx, false, decide)
    }

    /// Whether policies must allow `create`, and the audit record says so.
    fn creates(&self, ctx: &Context<'_>, caller: &Identified, table: &MountTable) -> Result<bool, Failure> {
        if self.route.action == Action::Token(TokenRequest::RoleWrite) {
            let name = self.route.capture(&self.call.path).unwrap_or_default();
            return Ok(!token::has_role(ctx, name)?);
        }
        if !matches!(self.route.action, Action::Secret | Action::Auth)
            || self.call.operation != Operation::Write
            || (caller.identity.is_root() && self.call.trace.is_none())
        {
            return Ok(false);
        }
        if let Some(rest) = cubbyhole::below(&self.call.path) {
            return Ok(cubbyhole::creates(ctx, caller, rest)?);
        }
        let Some((mount, rest)) = table.resolve(&self.call.path) else { return Ok(false) };
        Ok(match METHODS.of(mount) {
            Some(method) => method.creates(ctx, mount, rest)?,
            None => ENGINES.of(mount)?.creates(ctx, mount, rest)?,
        })
    }

    fn decide(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Decided, Failure> {
        let mut outcome = match self.route.action {
            Action::Secret => self.secret(ctx, permit, caller, table, body)?,
            Action::Auth => self.below_auth(ctx, permit, caller, table, body)?,
            Action::Token(request) => PlanOutcome::of(self.token(ctx, request, caller, table, body))?,
            Action::Lease(request) => self.lease(ctx, request, permit, table, body)?,
            _ => self.plan(ctx, permit, caller, table, body)?.into(),
        };
        self.refuse_ignored_fields(table, body, &outcome)?;
        self.warn_of_lock_out(ctx, caller, table, &mut outcome)?;
        self.warn(ctx, caller.identity.acl(), table, body, &mut outcome)?;
        self.completed(ctx, permit, outcome)
    }

    /// The common end of all decisions that are made within policies.
    fn completed(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        outcome: PlanOutcome,
    ) -> Result<Decided, Failure> {
        let mut decided = Decided::of(outcome, Shape::of(self.route.action));
        if !decided.answers() {
            return Ok(decided);
        }
        let pages_itself = matches!(self.route.action, Action::Secret | Action::Auth | Action::Lease(_));
        if matches!(self.call.operation, Operation::List | Operation::Scan) && !pages_itself {
            decided.plan.reply = page_of(decided.plan.reply, &self.call.query.paged(permit.page()))?;
        }
        self.wrap(ctx, &mut decided)?;
        Ok(decided)
    }
}

/// The refusal to wrap an answer that is not made from the replicated state alone.
pub fn not_wrappable() -> Failure {
    Failure::invalid("this response cannot be wrapped: remove the header X-Vault-Wrap-TTL")
}
