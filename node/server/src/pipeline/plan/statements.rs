//! Supports policies in IAM's language during a decision. Such policies play no part for root, or if neither the
//! caller nor the secret has one.

use conclave_access::identity::users::{self, Arrival};
use conclave_access::policy::{Caller, Policy};
use conclave_access::principals;
use conclave_access::rights::Paths;
use conclave_access::token::{Identified, load_caller};
use conclave_kernel::{Context, Error, Mount, MountTable, PlanOutcome, Reply};
use conclave_kv::{references, statements};
use conclave_teams::project::names;

use super::{Decision, moved};
use crate::pipeline::access::path_properties;

const UNDOING_ROUTES: [&str; 2] = ["sys/trash/restore/", "sys/history/rollback/"];

impl Decision<'_> {
    /// Returns the caller with all attributes that IAM statements can ask about. They are looked up once per
    /// decision.
    pub(super) fn caller(
        &self,
        ctx: &Context<'_>,
        by: &Identified,
        table: &MountTable,
    ) -> Result<&Caller, Error> {
        if let Some(known) = self.caller.get() {
            return Ok(known);
        }
        let made = load_caller(ctx, by, table, self.call.origin())?;
        Ok(self.caller.get_or_init(|| made))
    }

    /// Returns the caller for a request to `mount`. Skips the lookup of their attributes for a read to which
    /// no IAM statement can apply.
    pub(super) fn caller_at<'c>(
        &'c self,
        ctx: &Context<'_>,
        by: &'c Identified,
        table: &MountTable,
        mount: &Mount,
    ) -> Result<&'c Caller, Error> {
        let may_be_judged = mount.record.has_resource_policies || by.identity.acl().has_statements();
        // A change can reach into the mounts of other regions.
        match may_be_judged || self.call.changes() {
            true => self.caller(ctx, by, table),
            false => Ok(by.identity.plain_caller()),
        }
    }

    /// Calls `report` with the caller, and with what the server knows about paths.
    pub(super) fn rights<R>(
        &self,
        ctx: &Context<'_>,
        by: &Identified,
        table: &MountTable,
        report: impl FnOnce(&Caller, Paths<'_>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let caller = self.caller(ctx, by, table)?;
        let paths = Paths {
            mounts: table,
            resolve: names::resolve,
            may_learn_name: &|operation, path| moved::may_learn_name(ctx, by, table, operation, path),
            place_of: &|operation, path| path_properties(self.routes, ctx, operation, path, table, caller),
            equivalent: &|action, path, members| statements::equivalent(table, action, path, members),
            scope: &|caller, path, access, action| statements::scope(ctx, caller, path, access, action),
            targets: &|path| {
                let Some(typed) = path.path_of_values() else { return Ok(Vec::new()) };
                Ok(references::targets(ctx, table, &typed)?.targets)
            },
        };
        report(caller, paths)
    }

    /// Records the names of users and other principals that a change releases or takes, and reports the IAM statements that
    /// then match nobody.
    pub(super) fn follow_names(
        &self,
        ctx: &mut Context<'_>,
        by: &Identified,
        table: &MountTable,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Error> {
        let PlanOutcome::Ready(plan) = outcome else { return Ok(()) };
        if self.route.is_engine() || plan.txn.is_empty() {
            return Ok(());
        }

        let is_undo = UNDOING_ROUTES.iter().any(|route| self.call.path.starts_with(route));
        let arrival = match is_undo {
            true => Arrival::Restored,
            false if self.is_import() => Arrival::Imported,
            false => Arrival::New,
        };
        plan.reply.harms.extend(users::follow(ctx, table, &mut plan.txn, arrival)?);
        principals::follow(ctx, by.identity.acl(), table, plan, is_undo)?;

        // Clients of this route expect warnings. Elsewhere programs rely on the status 204.
        if self.route.pattern == "sys/config/cloud-apis" {
            plan.reply.show_warnings();
        }
        Ok(())
    }

    /// Adds the warnings about a policy in IAM's language, which depend on regions and secrets.
    pub(super) fn lint<T>(
        &self,
        ctx: &Context<'_>,
        (by, table): (&Identified, &MountTable),
        policy: Option<Policy>,
        reply: &mut Reply<T>,
    ) -> Result<(), Error> {
        if let Some(document) = policy.and_then(|policy| policy.document) {
            reply.warnings.extend(statements::lint(ctx, table, self.caller(ctx, by, table)?, &document)?);
            reply.show_warnings();
        }
        Ok(())
    }
}
