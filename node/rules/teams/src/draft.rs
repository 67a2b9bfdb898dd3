//! Joins the plans of several requests into one transaction. Each step is planned on top of the earlier
//! steps' writes. History, trash and deletion protection treat each step as if it had been sent alone.

use conclave_access::identity::{self, AuthMounts, Selector};
use conclave_access::policy::{Right, authorize};
use conclave_access::review::preview::{Preview, append_step};
use conclave_api::identity::GroupRequest;
use conclave_kernel::backend::{RecordTypes, endpoint};
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::plan::Requester;
use conclave_kernel::{
    Context, Error, Harm, Mount, MountTable, Operation, Plan, PlanOutcome, Query, Reply, Request, stored,
};
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Response};
use conclave_system::mount;
use conclave_system::undo::{Realm, Tracker, VersionCause, on_view};
use serde_json::{Map, Value};

use crate::actor::Actor;

/// The cost that each step reports to the view, so that a draft with many steps is moved off the threads that
/// answer requests.
const STEP_COST: usize = 100;

/// A transaction that is built from several steps.
///
/// Only [`Draft::ensure_mount`] checks rights. The code that adds any other step must have decided that the
/// caller may cause it.
pub struct Draft<'a> {
    txn: Txn,
    types: RecordTypes,
    author: Requester<'a>,
    /// Whether deletion protection is ignored. Set for revocations, which nothing may hold up.
    pub(crate) ignores_protection: bool,
    /// Warnings that are added to the response.
    pub warnings: Vec<String>,
    /// The harms of the steps so far.
    pub harms: Vec<Harm>,
}

impl<'a> Draft<'a> {
    pub fn new(types: RecordTypes, author: Requester<'a>) -> Self {
        Self {
            txn: Txn::default(),
            types,
            author,
            ignores_protection: false,
            warnings: Vec::new(),
            harms: Vec::new(),
        }
    }

    pub fn of(actor: &Actor<'a>) -> Self {
        Self::new(actor.types, actor.caller.requester(""))
    }

    /// Reads the state as it will be after the steps so far.
    pub fn read<T>(
        &self,
        ctx: &mut Context<'_>,
        read: impl FnOnce(&mut Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let preview = Preview::new(ctx.view, &self.txn.writes, None);
        read(&mut on_view(ctx, &preview))
    }

    /// Adds one step: the writes that `plan` puts into the transaction that it is given. `path` is the full
    /// API path of the object that the step changes.
    pub fn step<T>(
        &mut self,
        ctx: &mut Context<'_>,
        path: &str,
        plan: impl FnOnce(&mut Context<'_>, &MountTable, &mut Txn) -> Result<T, Error>,
    ) -> Result<T, Error> {
        ctx.view.spend(STEP_COST)?;
        let mut txn = Txn::default();
        let result = self.read(ctx, |ctx| {
            let mut table = MountTable::load(ctx.view, ctx.barrier)?;
            let result = plan(ctx, &table, &mut txn)?;

            // Apply history, trash and deletion protection, as for a request of its own.
            if self.ignores_protection {
                table.protected.clear();
                table.mounts.values_mut().for_each(|mount| mount.record.protected.clear());
            }
            let (realm, path) = Realm::of(self.types, &table, path);
            let query = &Query::default();
            let author = self.author;
            Tracker { realm, path, query, author, cause: VersionCause::Write }.track(ctx, &mut txn)?;
            Ok(result)
        })?;

        append_step(&mut self.txn, txn);
        Ok(result)
    }

    /// Like [`Draft::step`], for a planner that returns a `Plan`. Returns the data of the plan's reply.
    pub fn plan(
        &mut self,
        ctx: &mut Context<'_>,
        path: &str,
        plan: impl FnOnce(&mut Context<'_>, &MountTable) -> Result<Plan, Error>,
    ) -> Result<Value, Error> {
        self.step(ctx, path, |ctx, table, txn| {
            let planned = plan(ctx, table)?;
            txn.append(planned.txn);
            let Some(data) = planned.reply.data else { return Ok(Value::Null) };
            serde_json::from_slice(&data).map_err(|_| stored::unknown())
        })
    }

    /// Adds a request below `identity/` as a step. `handler` is the handler of the request's route.
    pub fn identity<P, T>(
        &mut self,
        ctx: &mut Context<'_>,
        body: &Value,
        handler: impl FnOnce(&mut Context<'_>, &AuthMounts, Payload<'_, P>) -> Result<Plan<T>, Error>,
    ) -> Result<(), Error> {
        let none = Map::new();
        let payload = Payload::new(body.as_object().unwrap_or(&none));
        self.step(ctx, "identity", |ctx, table, txn| {
            let mounts = AuthMounts::of(ctx.barrier, table);
            txn.append(handler(ctx, &mounts, payload)?.txn);
            Ok(())
        })
    }

    /// Adds a step that creates or updates a group.
    pub fn write_group(
        &mut self,
        ctx: &mut Context<'_>,
        group: Selector<'_>,
        body: &Value,
    ) -> Result<(), Error> {
        self.identity(ctx, body, |ctx, _, payload| identity::group::write(ctx, group, payload))
    }

    /// Adds an entity to a group, or removes it.
    pub(crate) fn set_member(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &str,
        entity_id: &str,
        is_member: bool,
    ) -> Result<(), Error> {
        let ids = vec![entity_id.to_owned()];
        let request = match is_member {
            true => GroupRequest { add_member_entity_ids: ids, ..GroupRequest::default() },
            false => GroupRequest { remove_member_entity_ids: ids, ..GroupRequest::default() },
        };
        self.write_group(ctx, Selector::Id(group_id), &request.to_body())
    }

    pub(crate) fn set_subgroups(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &str,
        subgroup_ids: Vec<String>,
    ) -> Result<(), Error> {
        let request = GroupRequest { member_group_ids: Some(subgroup_ids), ..GroupRequest::default() };
        self.write_group(ctx, Selector::Id(group_id), &request.to_body())
    }

    /// Adds a request to a login mount as a step. `path` is the full API path. The request must not need an
    /// effect.
    pub fn login_method(
        &mut self,
        ctx: &mut Context<'_>,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let requester = self.author;
        let query = Query::default();
        let none = Map::new();
        self.plan(ctx, path, |ctx, table| {
            let (mount, rest) = table.resolve(path).ok_or(Error::NotFound)?;
            let method = METHODS.of(mount).ok_or(Error::NotFound)?;
            let request = Request::new(operation, rest, &query, body.as_object().unwrap_or(&none));
            let request = Request { full_path: path, requester, ..request };
            match endpoint::route(method.endpoints(), ctx, mount, &request)? {
                PlanOutcome::Ready(plan) => Ok(plan),
                PlanOutcome::Denied(_, error) => Err(error),
                PlanOutcome::Blocked(..) => Err(Error::Unsupported),
            }
        })
    }

    /// Returns the mount at `path`, such as `secret/` or `auth/approle/`. A missing mount is enabled with the
    /// caller's own rights.
    ///
    /// # Errors
    /// [`Error::Refused`]: the caller may not enable the mount. [`Error::Invalid`]: the existing mount has
    /// another type.
    pub fn ensure_mount(
        &mut self,
        ctx: &mut Context<'_>,
        actor: &Actor<'_>,
        path: &str,
        kind: &str,
    ) -> Result<Mount, Error> {
        let path = path.trim_end_matches('/');
        self.step(ctx, "sys/mounts", |ctx, table, txn| {
            txn.append(match table.find(path) {
                Some(found) => found.guarded_txn(ctx),
                None => enable(ctx, actor, table, path, kind)?.txn,
            });
            Ok(())
        })?;

        let table = self.read(ctx, |ctx| MountTable::load(ctx.view, ctx.barrier))?;
        let fits = |found: &&Mount| found.engine_type() == kind || (kind == "kv-v2" && found.is_versioned());
        let found = table.find(path).filter(fits).cloned();
        found.ok_or_else(|| Error::invalid(format!("{path}/ is not of the type {kind}: name another mount")))
    }

    pub fn finish<T>(self, mut reply: Reply<T>) -> Plan<T> {
        reply.warnings.extend(self.warnings);
        reply.harms.extend(self.harms);
        reply.show_warnings();
        Plan { txn: self.txn, reply }
    }
}

/// Parses the reply data of another planner.
pub(crate) fn decode<T: Response>(data: &Value) -> Result<T, Error> {
    T::from_json(data).map_err(|_| stored::unknown())
}

/// Plans on top of the writes of `txn`, and appends the result. Unlike with separate steps, history and trash
/// see all these writes as one change.
pub fn append_planned(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    plan: impl FnOnce(&mut Context<'_>) -> Result<Txn, Error>,
) -> Result<(), Error> {
    ctx.view.spend(STEP_COST)?;
    let preview = Preview::new(ctx.view, &txn.writes, None);
    let step = plan(&mut on_view(ctx, &preview))?;
    append_step(txn, step);
    Ok(())
}

/// Plans to enable a secrets engine or a login method, if the caller's own policies allow that.
fn enable(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    table: &MountTable,
    path: &str,
    kind: &str,
) -> Result<Plan, Error> {
    let login = path.strip_prefix(AUTH_PREFIX);
    let (route, command) = if login.is_some() { ("auth", "auth") } else { ("mounts", "secrets") };
    let name = login.unwrap_or(path);
    let right = Right::new(Operation::Write, format!("sys/{route}/{name}")).with_sudo(login.is_some());
    let permit = authorize(&actor.caller.identity, &right.access()).map_err(|_| {
        Error::refused(format!(
            "{path}/ is not enabled. Ask an administrator to run: conclave {command} enable -path={name} {kind}"
        ))
    })?;

    let body = Map::from_iter([("type".to_owned(), kind.into())]);
    match login {
        Some(name) => mount::enable_auth(ctx, &permit, table, name, Payload::new(&body)),
        None => mount::enable(ctx, actor.types.engines, &permit, table, name, Payload::new(&body)),
    }
}
