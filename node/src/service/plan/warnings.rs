//! Adds the warnings that all requests to change something have in common.

use conclave_access::policy::{Acl, Right};
use conclave_core::warnings;
use conclave_kernel::backend::endpoint;
use conclave_kernel::known_fields::{self, KnownFields};
use conclave_kernel::{Context, MountTable, Operation, PlanOutcome};
use conclave_proto::wire::WARNING_NOTHING_CHANGED;
use serde_json::{Map, Value};

use super::super::route::Action;
use super::Decision;
use crate::failure::Failure;
use crate::registry::{ENGINES, METHODS};

impl Decision<'_> {
    /// Warns of unknown fields. A client that asks for all warnings also learns of policies that do not exist, of tokens
    /// that outlive their user or role, and that its request changed nothing, and gets a body with them where others get the status 204.
    pub(super) fn warn(
        &self,
        ctx: &Context<'_>,
        acl: &Acl,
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
        if !body.is_empty()
            && let Some(known) = self.known_fields(table)
        {
            known_fields::warn_of_unknown(&mut plan.reply, body, known);
            if wants_all {
                let may_list = acl.holds(&Right::new(Operation::List, "sys/policies/acl/"));
                warnings::of_policies(ctx, &mut plan.reply, body, known, may_list)?;
            }
        }
        if wants_all {
            plan.reply.warnings.extend(self.survivors_warning(ctx, table)?);
            plan.reply.show_warnings();
        }
        Ok(())
    }

    fn known_fields(&self, table: &MountTable) -> Option<KnownFields> {
        if !matches!(self.route.action, Action::Secret | Action::Auth) {
            return self.route.known_fields();
        }
        if conclave_kv::dialects::is_asked(&self.call.query) {
            return None;
        }
        let (mount, rest) = table.resolve(&self.call.path)?;
        let endpoints = match METHODS.of(mount) {
            Some(method) => method.endpoints(),
            None => ENGINES.of(mount).ok()?.endpoints(),
        };
        endpoint::find(endpoints, rest)?.fields
    }
}
