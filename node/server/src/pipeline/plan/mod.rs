//! Decides a request on one view of the state: identifies the caller, checks their permissions, and plans the change.
//!
//! A decision is synchronous, and reads all records from that view. Its plan names the records that it was made
//! from (I7).

mod environment;
mod fields;
pub(crate) mod gate;
mod guard;
mod logins;
mod lookups;
mod mount_harms;
mod moved;
mod objects;
mod probes;
mod references;
mod secrets;
mod side_effects;
mod statements;
mod system;
mod timed_access;
mod trace;
mod usage;
mod warnings;
mod watching;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use conclave_access::policy::{Caller, Permit};
use conclave_access::token::{self, Identified};
use conclave_access::{token_api, wrapping};
use conclave_faults::{Bug, planted};
use conclave_kernel::paging::page_of;
use conclave_kernel::{Context, Error, MountTable, Operation, PlanOutcome, Reply, ResolvedPath, View};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_system::cubbyhole;
use conclave_system::mount::public::visible_to_all;
use conclave_system::seal::ceremony;
use conclave_teams::Actor;
use conclave_teams::project::{advice, names, narrow_tokens};
use serde_json::{Map, Value};

pub(crate) use self::environment::read_environment;
pub(crate) use self::gate::gate;
pub(crate) use self::guard::admit;
pub use self::lookups::{audit_devices, look_up_caller, look_up_token, read_state};
pub(crate) use self::probes::for_path as probes_for_path;
pub(crate) use self::system::{Authenticated, Permitted};
pub(crate) use self::usage::decide_use;
pub use self::watching::{Subscriber, current_mounts, may_see, notification, watched_path};
use super::access::{Target, permit};
use super::audited::Trace;
use super::call::{Call, LazyPayload};
use super::decided::{Decided, envelope};
use super::idempotency::{Name, REPLAYED, Recalled};
use super::route::{Callers, Planner, Route, Special, Table};
use super::{dry_run, queueing};
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::long_read::{self, StepLimitedView};
use crate::failure::Failure;
use crate::fair::Resource;
use crate::pipeline::envelope::Shape;
use crate::registry::{ENGINES, METHODS};
use crate::seal::Unsealed;

/// A mount table that a decision has loaded. It is cached only after the decision, because an optimistic read
/// may see inconsistent data and be repeated.
type LoadedMounts = RefCell<Option<Arc<MountTable>>>;

/// Returns the mount table of `view`, from the cache if that is still current.
///
/// # Errors
/// [`Failure::Restoring`]: a restore is switching the state, or has left it torn. Its marker is written and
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
    if let Some(table) = cached.as_ref()
        && let Some(stamp) = stamp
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

/// Decides `call` on this node's current view. The decision's time is `read_at_ms`, the time of the read
/// index, or else the cluster's time as this node knows it.
pub async fn decide(
    routes: &'static Table,
    cluster: &Cluster,
    route: &'static Route,
    call: &Call,
    read_at_ms: Option<u64>,
) -> Result<Decided, Failure> {
    // Reading RocksDB never yields by itself: without this, busy readers starve the runtime's timers.
    tokio::task::consume_budget().await;
    if call.changes() || route.is(Special::ShowsKeyring) {
        // Being able to decrypt records does not show that the keyring is current, and a retired key must not
        // encrypt anything more.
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
                    routes,
                    cluster,
                    unsealed,
                    route,
                    call,
                    view,
                    trace: call.trace.as_ref(),
                    loaded_mounts: &loaded_mounts,
                    caller: OnceCell::new(),
                    has_passed_gate: Cell::new(false),
                };
                let decided = cluster.plan_on(view, now_ms, &unsealed.barrier, |ctx| decision.make(ctx));
                if let Some(found) = view.excess() {
                    excess.get_or_init(|| found);
                }

                let mut decided = decided?;
                // The guard refuses every dry run, so this one has passed none.
                if call.is_dry_run() {
                    return Err(dry_run::unsupported());
                }
                unsealed.guard(view, &mut decided.plan.txn)?;
                decided.plan.txn = map_to_slot(view, decided.plan.txn)?;
                Ok(decided)
            };

            // A list reads so much that an optimistic read would often have to be repeated.
            let reads_many = route.scans || matches!(call.operation, Operation::List | Operation::Scan);
            let decided = if reads_many {
                cluster.view_at(read_at_ms, make)
            } else {
                cluster.optimistic_at(read_at_ms, make)
            };

            if let Some(table) = loaded_mounts.take() {
                unsealed.caches.mounts.store(Some(table));
            }
            decided
        })
    };

    // Nearly all decisions are short, so each starts on this thread. A decision that exceeds the step limit is
    // run again without a limit, away from the threads that answer requests.
    let decided = attempt(long_read::STEPS_MAX);
    let Some(&excess) = excess.get() else { return decided };

    drop(decided);
    let resource = if route.scans { Resource::LongReads } else { excess };
    long_read::run(&cluster.queues, resource, queueing::queue_caller(cluster, call), || attempt(usize::MAX))
        .await
}

/// Runs one step of a request that has several steps, away from the threads that answer requests. The caller's
/// current rights are checked before each step.
pub async fn as_caller<T>(
    routes: &Table,
    cluster: &Cluster,
    call: &Call,
    step: impl Fn(&mut Context<'_>, &Identified, &MountTable) -> Result<T, Error>,
) -> Result<T, Failure> {
    cluster.refresh_keys()?;
    let run = |unsealed: &Unsealed| {
        cluster.plan(unsealed, |ctx| {
            let caller = identify(ctx.view, unsealed, ctx.now_ms, call)?;
            permit(routes, &caller.identity, call, &built_in_target(ctx, unsealed, call)?)?;
            let table = mounts(ctx.view, unsealed, &LoadedMounts::default())?;
            Ok(step(ctx, &caller, &table)?)
        })
    };

    let caller = queueing::queue_caller(cluster, call);
    long_read::run(&cluster.queues, Resource::LongReads, caller, || with_fresh_keys(cluster, run)).await
}

/// Maps a transaction to the slot in use in this view. It conflicts if a restore has switched slots.
fn map_to_slot(view: &dyn View, txn: Txn) -> Result<Txn, Failure> {
    if txn.is_empty() {
        return Ok(txn);
    }
    Ok(RestoreMarker::load(view)?.map_txn(txn))
}

/// Checks only the caller's token and policies, for actions outside the replicated state. Returns a
/// transaction and the verdict. The transaction, if there is one, counts the use of a token with limited
/// uses, and must be committed whatever the verdict is.
pub fn authorize(
    routes: &Table,
    cluster: &Cluster,
    call: &Call,
) -> Result<(Option<Txn>, Result<(), Failure>), Failure> {
    with_fresh_keys(cluster, |unsealed| {
        cluster.optimistic_at(time_of_rights(cluster, call), |view, now_ms| {
            let identified = identify(view, unsealed, now_ms, call)?;
            let target = cluster
                .plan_on(view, now_ms, &unsealed.barrier, |ctx| built_in_target(ctx, unsealed, call))?;
            let verdict = permit(routes, &identified.identity, call, &target).map(drop);

            let mut txn = Txn::default();
            cluster.plan_on(view, now_ms, &unsealed.barrier, |ctx| charge(ctx, identified, &mut txn))?;
            Ok((Some(map_to_slot(view, txn)?).filter(|txn| !txn.is_empty()), verdict))
        })
    })
}

/// Returns the target of a request to a built-in route. While the mounts cannot be read, its path is taken as
/// it is, because the requests that repair a cluster must still be authorized.
fn built_in_target(ctx: &Context<'_>, unsealed: &Unsealed, call: &Call) -> Result<Target, Error> {
    let Ok(table) = mounts(ctx.view, unsealed, &LoadedMounts::default()) else {
        return Ok(Target::default());
    };
    Ok(Target::at(&names::resolve(ctx, &table, call.operation, &call.path)?))
}

pub(crate) const PROMOTION_PATH: &str = "sys/cluster/promote";
pub(crate) const RECOVERY_PATH: &str = "sys/cluster/recover";

/// Returns the time at which the caller's token must have been valid, or `None` for now. Without a leader
/// nobody can renew a token or log in, so the requests that end an outage use the time at which this node
/// last had a leader.
fn time_of_rights(cluster: &Cluster, call: &Call) -> Option<u64> {
    let ends_outage = [PROMOTION_PATH, RECOVERY_PATH].contains(&call.path.as_str());
    ends_outage.then(|| cluster.raft().read_index.complete_until_ms())
}

/// Counts the use of a token with limited uses, and makes a non-empty `txn` require that the records which
/// identified the caller are unchanged.
fn charge(ctx: &mut Context<'_>, by: Identified, txn: &mut Txn) -> Result<(), Failure> {
    token_api::plan_use(ctx, &by, txn)?;
    let unguarded = planted::is(Bug::UnwrapUnguarded) && by.entry.uses_left > 0;
    if !txn.is_empty() && !unguarded {
        // The transaction must conflict if the token was revoked or lost a policy meanwhile (I7).
        txn.preconditions.extend(by.preconditions);
    }
    Ok(())
}

/// Runs `decide`, and runs it again with newer keys if it may have failed because its keys were outdated. A
/// record does not decrypt if the keyring has a newer term, and no token is found if all keys were replaced.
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

/// Refreshes the keys, and returns whether there are newer keys than `used`. Another request may already have
/// loaded them.
fn has_newer_keys(cluster: &Cluster, used: &Arc<Unsealed>) -> Result<bool, Failure> {
    let refreshed = cluster.refresh_keys()?;
    Ok(refreshed || cluster.seal.unsealed().is_none_or(|current| !Arc::ptr_eq(&current, used)))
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
    let barrier = &unsealed.barrier;
    let caches = unsealed.caches.tokens.local();
    match token::identify(view, barrier, caches, now_ms, token, from) {
        // During a restore, a missing token may still come back.
        Err(Error::Denied) if !RestoreMarker::load(view)?.is_whole() => Err(Failure::Restoring),
        Err(Error::Denied) => Err(Failure::TokenNotValid),
        identified => Ok(identified?),
    }
}

/// One attempt to decide a request.
pub(crate) struct Decision<'a> {
    pub routes: &'static Table,
    pub cluster: &'a Cluster,
    pub unsealed: &'a Unsealed,
    pub route: &'static Route,
    pub call: &'a Call,
    /// The state to decide on, without the wrapper that records a caller's reads.
    view: &'a dyn View,
    /// The trace of the request as it was sent. `call` has none if it has followed a rename.
    trace: Option<&'a Trace>,
    loaded_mounts: &'a LoadedMounts,
    /// The caller with the attributes for IAM statements, looked up when first needed.
    caller: OnceCell<Caller>,
    /// Whether the handler has already passed its plan through the gate for old and foreign state.
    has_passed_gate: Cell<bool>,
}

impl Decision<'_> {
    /// Decides the request: identifies the caller if a token is needed, checks their rights, and runs the
    /// handler.
    fn make(&self, ctx: &mut Context<'_>) -> Result<Decided, Failure> {
        // First come the requests that need no token.
        let has_token = self.call.headers.token.is_some();
        match (self.route.callers, self.route.planner()) {
            (Callers::Anybody, Some(Planner::Anonymous(function, handle))) => {
                return handle(function, ctx, self);
            }
            (Callers::PolicyOrKeyShare, Some(Planner::Ceremony(step, form))) if !has_token => {
                return self.authorize_by_key_share(ctx, step, form);
            }
            (Callers::OptionalToken, _) if !has_token && self.route.is(Special::ListsVisibleMounts) => {
                let table = mounts(ctx.view, self.unsealed, self.loaded_mounts)?;
                self.trace(None, &table, &Target::default());
                let visible = visible_to_all(&table, &self.call.query)?;
                return Ok(envelope(Reply::of(&visible).erase_type().into()));
            }
            _ => {}
        }
        if self.route.is_login_method()
            && let Some(decided) = self.login(ctx)?
        {
            return Ok(decided);
        }

        // Some endpoints of secrets engines need no token either.
        let load_mounts = |view| mounts(view, self.unsealed, self.loaded_mounts);
        let table = if self.route.is_engine() { Some(load_mounts(ctx.view)?) } else { None };
        if let Some(table) = &table
            && let Some(decided) = self.open_endpoint(ctx, table)?
        {
            return Ok(decided);
        }

        // All other requests need a valid token.
        let identified = match identify(ctx.view, self.unsealed, ctx.now_ms, self.call) {
            Err(Failure::TokenNotValid) if self.route.is(Special::SpendsWrappingToken) => {
                self.trace_unauthenticated(&Failure::TokenNotValid);
                return Err(wrapping::not_valid().into());
            }
            identified => identified.inspect_err(|failure| self.trace_unauthenticated(failure))?,
        };
        // A token with limited uses pays for each decision, and a dry run commits nothing.
        if self.call.is_dry_run() && identified.entry.uses_left > 0 {
            return Err(dry_run::unsupported());
        }
        let table = match table {
            Some(table) => table,
            None => load_mounts(ctx.view)?,
        };

        let decided = self
            .at_present_path(ctx, &identified, &table)
            .map_err(|failure| with_advice(ctx, &system::actor(&identified, &table), failure));
        let mut decided = match decided {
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
            self.wrap(ctx, &mut decided, Some(&identified))?;
        }

        if decided.has_more_steps() {
            // A request uses its token once, however many steps it has: only the last is charged.
            decided.plan.txn.preconditions.extend(identified.preconditions);
        } else {
            charge(ctx, identified, &mut decided.plan.txn)?;
        }
        Ok(decided)
    }

    /// Checks the caller's policies, and decides the request if they allow it.
    fn check_and_decide(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
        path: &ResolvedPath<'_>,
    ) -> Result<Decided, Failure> {
        if !self.route.needs_policy()
            && let Some(Planner::Authenticated(function, handle)) = self.route.planner()
        {
            let admitted = narrow_tokens::admit(&caller.entry, self.route.pattern);
            self.trace(Some((caller, admitted.is_ok())), table, &Target::default());
            admitted?;
            return handle(function, ctx, &Authenticated { decision: self, caller, mounts: table });
        }

        // The verdict is traced before it is acted on, so that the audit records show a denial too.
        let creates = self.creates(ctx, caller, table)?;
        let (target, secret) =
            Target::find(ctx, caller, &self.caller, (self.routes, table), self.call, path, creates)?;
        let permit = permit(self.routes, &caller.identity, self.call, &target);
        self.trace(Some((caller, permit.is_ok())), table, &target);
        let permit = permit?;
        path.check_name_allowed(self.call.operation)?;

        if self.route.scans {
            // Use up the step limit, so that the decision is run again off this thread. This comes after the
            // permit, because callers without rights must not take the turns for long reads.
            ctx.view.spend(long_read::STEPS_MAX)?;
        }

        // The handler gets the fields only now that the policies have allowed the request.
        let mut decided = self.with_fields(ctx, target.has_raw_body, |ctx, fields| {
            self.run_handler(ctx, &permit, caller, table, fields)
        })?;
        if let Some(secret) = secret
            && !decided.plan.txn.is_empty()
        {
            secret.guard(ctx, &mut decided.plan.txn)?;
        }
        Ok(decided)
    }

    /// Calls `decide` with the fields of the request: the query's for a read, and the body's for a change. A
    /// repeated change gets its stored answer instead.
    pub fn with_fields<T>(
        &self,
        ctx: &mut Context<'_>,
        has_raw_body: bool,
        decide: impl FnOnce(&mut Context<'_>, &Map<String, Value>) -> Result<Decided<T>, Failure>,
    ) -> Result<Decided<T>, Failure> {
        if !self.call.changes() {
            return decide(ctx, &self.call.query.fields());
        }
        let none = Map::new();
        let fields = if has_raw_body { &none } else { self.call.json()? };

        // A stored answer was made by the same handler, so its data has the same type.
        self.once(ctx, |ctx| decide(ctx, fields).map(Decided::erase_type)).map(Decided::assume_type)
    }

    /// Like [`Self::with_fields`], for an anonymous handler whose signature names the fields.
    pub fn with_payload<P, T>(
        &self,
        ctx: &mut Context<'_>,
        _declared: LazyPayload<'_, P>,
        decide: impl FnOnce(&mut Context<'_>, Payload<'_, P>) -> Result<Decided<T>, Failure>,
    ) -> Result<Decided<T>, Failure> {
        self.with_fields(ctx, false, |ctx, fields| decide(ctx, Payload::new(fields)))
    }

    /// Makes a change idempotent. Returns the stored answer if the change was made before. Otherwise calls
    /// `decide` and stores its answer.
    fn once(
        &self,
        ctx: &mut Context<'_>,
        decide: impl FnOnce(&mut Context<'_>) -> Result<Decided, Failure>,
    ) -> Result<Decided, Failure> {
        let Some(name) = Name::for_call(ctx, self.call) else { return decide(ctx) };
        match name.recall(ctx)? {
            Recalled::Nothing => {}
            Recalled::Reply(reply) => return Ok(Decided::new((*reply).into(), self.route.shape)),
            Recalled::SpentSignature => {
                // AWS's handlers recognize a repeat by its token, and answer it without a change. The stored
                // reply is not used, because it would also acknowledge a change that has been undone since.
                if self.call.json()?.contains_key("ClientRequestToken") {
                    let decided = decide(ctx)?;
                    if decided.plan.txn.is_empty() && !decided.is_blocked() {
                        return Ok(decided);
                    }
                }
                return Err(Failure::invalid(REPLAYED));
            }
        }

        let mut decided = decide(ctx)?;
        let is_done = !decided.plan.txn.is_empty() && decided.answers() && !decided.has_more_steps();
        if is_done {
            name.remember(ctx, &mut decided.plan)?;
        }
        Ok(decided)
    }

    /// Wraps the response, if the client asked for that.
    fn wrap(
        &self,
        ctx: &mut Context<'_>,
        decided: &mut Decided,
        caller: Option<&Identified>,
    ) -> Result<(), Failure> {
        let Some(ttl_s) = self.call.headers.wrap_ttl_s else { return Ok(()) };
        if decided.shape == Shape::Bare || decided.plan.reply.raw.is_some() {
            return Err(not_wrappable());
        }

        let path = self.call.path.trim_end_matches('/');
        let slash = if matches!(self.call.operation, Operation::List | Operation::Scan) { "/" } else { "" };
        Ok(wrapping::wrap(ctx, &mut decided.plan, caller, ttl_s, &format!("{path}{slash}"))?)
    }

    /// Returns whether the request creates a record. If so, policies must allow `create`, and the audit
    /// record names that operation.
    fn creates(&self, ctx: &Context<'_>, caller: &Identified, table: &MountTable) -> Result<bool, Failure> {
        if self.route.is(Special::WritesTokenRole) {
            return Ok(!token::has_role(ctx, self.captured())?);
        }
        if !self.route.is_below_mount() || self.call.operation != Operation::Write {
            return Ok(false);
        }
        // Root may both create and update, so only an audit record would need the lookup.
        if caller.identity.is_root() && self.trace.is_none() {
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

    /// Runs the route's handler for a permitted request, and then the checks and warnings that all handlers
    /// share.
    fn run_handler(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Decided, Failure> {
        let request = || Permitted {
            decision: self,
            call: self.call,
            permit,
            caller,
            mounts: table,
            captured: self.captured(),
            fields: body,
        };
        let mut outcome = match self.route.planner() {
            Some(Planner::Engine) => self.secret(ctx, permit, caller, table, body)?,
            Some(Planner::LoginMethod) => self.below_auth(ctx, permit, caller, table, body)?,
            Some(Planner::Permitted(function, handle)) => handle(function, ctx, &request())?,
            Some(Planner::Ceremony(step, form)) => {
                let may_sudo = caller.identity.acl().may_sudo(&self.call.path);
                let caller = ceremony::Caller::Token { hash: caller.hash(), may_sudo };
                self.ceremony(ctx, step, form, caller, body)?.into()
            }
            // These handlers are called before this point. They get here only if a peer forwards a request that
            // it should have answered itself.
            Some(Planner::Authenticated(..) | Planner::Anonymous(..)) | None => {
                return Err(Failure::Unsupported);
            }
        };

        self.track_objects(ctx, caller, table, &mut outcome)?;
        self.track_grants(ctx, caller, table, &mut outcome)?;
        self.follow_names(ctx, caller, table, &mut outcome)?;
        self.guard(ctx, caller, table, body, &mut outcome)?;
        self.warn(ctx, caller, table, body, &mut outcome)?;
        // These revocations are intended, so they come after the guard.
        if let PlanOutcome::Ready(plan) = &mut outcome {
            narrow_tokens::follow_makers(ctx, &mut plan.txn)?;
        }
        self.finish(ctx, permit, caller, outcome)
    }

    /// Finishes a decision that policies have allowed: cuts a list to its page, and wraps the response.
    fn finish(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        caller: &Identified,
        outcome: PlanOutcome,
    ) -> Result<Decided, Failure> {
        let mut decided = Decided::from_outcome(outcome, self.route.shape);
        if !decided.answers() {
            return Ok(decided);
        }

        let pages_itself = self.route.is_below_mount() || self.route.is(Special::PagesItself);
        if matches!(self.call.operation, Operation::List | Operation::Scan) && !pages_itself {
            decided.plan.reply = page_of(decided.plan.reply, &self.call.query.paged(permit.page()))?;
        }

        self.wrap(ctx, &mut decided, Some(caller))?;
        Ok(decided)
    }
}

/// Adds a project's advice to the refusal of a request for its secrets.
fn with_advice(ctx: &Context<'_>, actor: &Actor<'_>, mut failure: Failure) -> Failure {
    match &mut failure {
        Failure::NotAllowed { operation, path, advice } => {
            *advice = advice::refused(ctx, actor, *operation, path);
        }
        Failure::NoMountToSee { path, advice } => {
            *advice = advice::without_mount(ctx, actor, path).map(Box::from)
        }
        _ => {}
    }
    failure
}

/// Returns the failure for a request to wrap a response that is not made from the replicated state alone.
pub fn not_wrappable() -> Failure {
    Failure::invalid("this response cannot be wrapped: remove the header X-Vault-Wrap-TTL")
}
