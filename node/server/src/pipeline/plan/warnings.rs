//! Adds the warnings that all requests to change something have in common.

use conclave_access::review::tokens;
use conclave_access::token::Identified;
use conclave_kernel::{Context, Error, MountTable, Operation, PlanOutcome};
use conclave_proto::log::Txn;
use conclave_proto::wire::WARNING_NOTHING_CHANGED;
use conclave_system::credentials::Credentials;
use conclave_system::offboard::Revocations;
use conclave_teams::project::advice;
use serde_json::{Map, Value};

use super::Decision;
use super::system::actor;
use crate::cluster::long_read::StepLimitedView;
use crate::failure::Failure;
use crate::pipeline::route::Special;
use crate::registry::{ENGINES, METHODS};

/// Limits the count of the credentials that a revocation leaves valid. The revocation waits for that count,
/// so it may take only a fraction of a second.
const SURVIVORS_STEPS_MAX: usize = 50_000;
const CLOCK_JUMP: &str = "The cluster's time is far behind its clocks, so what is issued now may expire early. \
    An operator should run 'conclave doctor'";

impl Decision<'_> {
    /// Warns of unknown fields and of a jump of the clocks. A client that asks for all warnings also learns
    /// of policies that do not exist, of tokens that outlive their token role, and that its request changed
    /// nothing. It gets a body with the warnings where other clients get the status 204.
    pub(super) fn warn(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Failure> {
        let PlanOutcome::Ready(plan) = outcome else { return Ok(()) };
        if !self.call.changes() || plan.reply.status >= 300 {
            return Ok(());
        }

        let wants_all = self.call.headers.all_warnings;
        let is_silent =
            plan.reply.status == 204 || (plan.reply.status == 202 && plan.reply.warnings.is_empty());
        if wants_all && is_silent && plan.txn.is_empty() && self.call.results.lock().change.is_none() {
            plan.reply.warnings.push(WARNING_NOTHING_CHANGED.to_owned());
        }

        self.warn_of_fields(ctx, caller, table, body, &mut plan.reply)?;

        if ctx.view.clock_jump().is_pending() {
            plan.reply.warnings.push(CLOCK_JUMP.to_owned());
        }

        if wants_all {
            if self.call.operation != Operation::Delete {
                plan.reply.warnings.extend(advice::written(ctx, &actor(caller, table), &self.call.path));
            }
            self.warn_of_side_effects(ctx, caller, table, body, plan)?;
            if self.route.is(Special::DeletesTokenRole) {
                plan.reply.warnings.extend(tokens::survivors_warning(ctx, self.captured())?);
            }
            plan.reply.warnings.extend(self.credentials_warning(ctx, table, &plan.txn)?);
            plan.reply.show_warnings();
        }
        Ok(())
    }

    /// If the request revokes a token, or disables or deletes an entity, returns a warning that says which of
    /// its credentials stay valid.
    fn credentials_warning(
        &self,
        ctx: &mut Context<'_>,
        mounts: &MountTable,
        txn: &Txn,
    ) -> Result<Option<String>, Error> {
        if !["auth/token/revoke", "identity/entity"].iter().any(|prefix| self.call.path.starts_with(prefix)) {
            return Ok(None);
        }
        let Some(revocations) = Revocations::by(ctx, txn)? else { return Ok(None) };

        let view = StepLimitedView::new(ctx.view, SURVIVORS_STEPS_MAX);
        let ctx = &mut Context { view: &view, rng: &mut *ctx.rng, ..*ctx };
        let credentials = Credentials { engines: ENGINES, methods: METHODS, mounts, grants: &[] };
        // Neither many credentials nor a damaged one may hold up a revocation.
        let counted = revocations.survivors_warning(ctx, credentials);
        Ok(counted.unwrap_or_else(|_| {
            Some(format!(
                "What was created with the revoked credential stays valid, and could not be counted. To \
                 list or revoke it: {}",
                revocations.command
            ))
        }))
    }
}
