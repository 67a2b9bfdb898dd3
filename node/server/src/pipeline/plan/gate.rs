//! Passes requests through the gate for old and foreign state, and keeps the ledger of grants up to date.

use conclave_access::policy::{Acl, Named, Subject, api};
use conclave_access::review::Review;
use conclave_access::token::Identified;
use conclave_kernel::backend::Replay;
use conclave_kernel::view::View;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, PlanOutcome};
use conclave_kv::import::keep_unversioned;
use conclave_proto::wire::WARNING_IMPORT;
use conclave_schema::Request;
use conclave_system::gate::Gate;
use conclave_teams::review::leaver;

use super::{Decision, Permitted};
use crate::pipeline::route::Special;
use crate::registry::{ENGINES, METHODS, RECORD_TYPES};

/// The field that all requests which pass the gate have. Each request's own type documents it.
#[derive(Request)]
struct GatedRequest {
    dry_run: bool,
}

/// Creates the gate for a caller's request. `named` is the API path that the request asks for.
pub fn gate<'a>(
    present: &'a dyn View,
    caller: &'a Identified,
    mounts: &'a MountTable,
    named: &'a str,
) -> Gate<'a> {
    Gate {
        types: RECORD_TYPES,
        review: Review { acl: caller.identity.acl(), mounts, methods: METHODS },
        replay: Replay {
            present,
            backup_mounts: None,
            author: caller.requester(""),
            named: named.trim_matches('/'),
            is_exact: false,
            is_import: false,
        },
    }
}

impl Permitted<'_> {
    /// Passes the plan of a rollback, or of a restore from the trash, through the gate. A dry run drops its
    /// transaction only afterwards, so that it reports the same as a real run.
    pub fn pass_gate<T>(&self, ctx: &mut Context<'_>, mut plan: Plan<T>) -> Result<Plan<T>, Error> {
        let passed = gate(ctx.view, self.caller, self.mounts, self.captured).pass(ctx, &mut plan.txn)?;
        self.decision.has_passed_gate.set(true);
        plan.reply.warnings.extend(passed.warnings);
        plan.reply.harms.extend(passed.harms);
        Ok(plan.with_dry_run(GatedRequest::parse(self.fields)?.dry_run))
    }
}

impl Decision<'_> {
    /// Updates the ledger of grants for a change, or passes the change through the gate if it is an import.
    /// Runs for every change that policies have allowed and `run_handler` has planned.
    pub(super) fn track_grants(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Error> {
        let PlanOutcome::Ready(plan) = outcome else { return Ok(()) };
        if plan.txn.is_empty() || self.has_passed_gate.get() {
            return Ok(());
        }
        if !self.is_import() {
            if self.cluster.has_newest_format() {
                leaver::note_lost_roles(ctx, &mut plan.txn, || caller.maker())?;
            }
            return conclave_teams::grant::track(ctx, &mut plan.txn, || caller.maker());
        }

        let mut gate = gate(ctx.view, caller, table, "");
        gate.replay.is_import = true;
        let mut warnings = gate.pass(ctx, &mut plan.txn)?.warnings;
        if self.call.operation == Operation::Write {
            warnings.extend(self.own_routes_warning(ctx, caller, table)?);
            let kept = keep_unversioned(ctx, &mut plan.txn, table, &self.call.path, gate.replay.author)?;
            plan.reply.warnings.extend(kept);
        }

        plan.reply.warnings.extend(warnings.iter().map(|warning| format!("{WARNING_IMPORT}{warning}")));
        // Only an importer expects a body with the warnings. Other programs rely on the status 204.
        if self.call.headers.is_import {
            plan.reply.show_warnings();
        }
        Ok(())
    }

    pub(super) fn is_import(&self) -> bool {
        let is_below = |folder| self.call.path.starts_with(folder);
        // No other server has projects, so a grant in a project is never imported: the caller has decided on
        // it.
        (self.call.headers.is_import && !is_below("sys/projects/"))
            || is_below("sys/import/")
            || is_below("identity/import/")
    }

    /// Returns a warning if an imported policy allows more here, only because this server has more routes
    /// than Vault or OpenBao.
    fn own_routes_warning(
        &self,
        ctx: &Context<'_>,
        caller: &Identified,
        table: &MountTable,
    ) -> Result<Option<String>, Error> {
        if !self.route.is(Special::WritesPolicy) {
            return Ok(None);
        }
        let Ok(body) = self.call.json() else { return Ok(None) };
        let Some(policy) = api::written(api::Form::Policies, body) else { return Ok(None) };

        let name = self.captured();
        let acl = Acl::compile(&[Named::new(name, policy)], &Subject::default(), ctx.now_ms)?;

        let visible = table.iter().filter(|mount| caller.identity.acl().reaches_below(mount.path()));
        let gained = acl.gained_routes(visible, &|operation, path| {
            let route = self.routes.find(operation, path).ok()?;
            match ENGINES.resolve(table, path) {
                Some(_) => Some(ENGINES.endpoint(table, operation, path)?.sudo.contains(&operation)),
                None => (!route.is_engine()).then_some(route.sudo),
            }
        });

        if gained.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!(
            "Access is gained by all who have the policy {name:?}: its wildcards match routes that Vault \
             or OpenBao lacks. Deny the routes that they should not reach: {}",
            gained.join(", ")
        )))
    }
}
