//! Warns of the services and references that a change leaves without their secrets.

use conclave_access::token::Identified;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, PlanOutcome};
use conclave_kv::references::{self, Rights};
use conclave_teams::project::startup::{self, Verdict};

use super::Decision;

/// The routes whose handlers look for locked-out services themselves, because they refuse such a change.
const REFUSING_ROUTES: [&str; 2] =
    ["sys/projects/{project}/changes", "sys/projects/{project}/requests/{id}/approve"];

impl Decision<'_> {
    /// Warns of the services that a change leaves without their secrets, whatever the change's handler is.
    pub(super) fn warn_of_locked_out_services(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Error> {
        let PlanOutcome::Ready(plan) = outcome else { return Ok(()) };
        if plan.txn.is_empty() || REFUSING_ROUTES.contains(&self.route.pattern) {
            return Ok(());
        }

        match self.lockout_warnings(ctx, caller, table, plan) {
            // A damaged record must not block a change to another record.
            Err(Error::Corrupt(_)) => {}
            warnings => plan.reply.warnings.extend(warnings?),
        }
        Ok(())
    }

    fn lockout_warnings(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        plan: &Plan,
    ) -> Result<Vec<String>, Error> {
        // A program that does not ask for all warnings pays for the search only if it writes a new reference, a
        // project, or a version in a project.
        let writes_version =
            self.call.cloud.is_none() && matches!(self.call.operation, Operation::Write | Operation::Patch);
        let is_wanted = self.call.headers.all_warnings
            || references::adds_target(&plan.txn)
            || plan.txn.writes.iter().any(|write| Kind::Project.matches(&write.key))
            || (writes_version && startup::is_in_project(ctx, table, &self.call.path)?);
        if !is_wanted {
            return Ok(Vec::new());
        }

        let rights = Rights { caller: self.caller(ctx, caller, table)?, table };
        Ok(Verdict::of(ctx, &rights, None, &plan.txn)?.warnings())
    }
}
