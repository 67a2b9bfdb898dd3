//! Where requests meet the gate for old and foreign state, and the ledger of grants.

use conclave_access::review::Review;
use conclave_access::token::Identified;
use conclave_core::gate::Gate;
use conclave_kernel::backend::Replay;
use conclave_kernel::view::View;
use conclave_kernel::{Context, Error, MountTable, Plan, PlanOutcome, fields};
use conclave_proto::log::Txn;

use super::{Decision, Permitted};
use crate::registry::{METHODS, RECORD_TYPES};

/// `named`: the API path that the request asks for.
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
            author: caller.requester(""),
            named: named.trim_matches('/'),
            is_exact: false,
        },
        is_import: false,
    }
}

impl Permitted<'_> {
    /// For the plan of a rollback or of the trash. A dry run loses its transaction only here, so it reports the same.
    pub fn pass_gate(&self, ctx: &mut Context<'_>, mut plan: Plan) -> Result<Plan, Error> {
        let passed = gate(ctx.view, self.caller, self.mounts, self.captured).pass(ctx, &mut plan.txn)?;
        self.decision.has_passed_gate.set(true);
        plan.reply.warnings.extend(passed.warnings);
        if fields::boolean(self.fields, "dry_run")? == Some(true) {
            plan.txn = Txn::default();
        }
        Ok(plan)
    }
}

impl Decision<'_> {
    /// Every change that policies have allowed passes here, whatever its handler.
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
        if !self.call.path.starts_with("sys/import/") {
            return conclave_teams::grant::track(ctx, &mut plan.txn, || caller.maker());
        }
        let gate = Gate { is_import: true, ..gate(ctx.view, caller, table, "") };
        plan.reply.warnings.extend(gate.pass(ctx, &mut plan.txn)?.warnings);
        plan.reply.show_warnings();
        Ok(())
    }
}
