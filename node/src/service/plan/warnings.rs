//! Adds the warnings that all requests to change something have in common.

use conclave_core::engine::{self, mount::MountTable};
use conclave_core::known_fields::KnownFields;
use conclave_core::plan::{Context, PlanOutcome};
use conclave_core::warnings;
use conclave_proto::wire::WARNING_NOTHING_CHANGED;
use serde_json::{Map, Value};

use super::super::route::Action;
use super::Decision;
use crate::failure::Failure;

impl Decision<'_> {
    /// Warns of unknown fields. A client that asks for all warnings also learns of policies that do not exist and that its
    /// request changed nothing, and gets a body with them where others get the status 204.
    pub(super) fn warn(
        &self,
        ctx: &Context<'_>,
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
        if wants_all && is_silent && plan.txn.is_empty() && self.call.changed.lock().is_none() {
            plan.reply.warnings.push(WARNING_NOTHING_CHANGED.to_owned());
        }
        if !body.is_empty()
            && let Some(known) = self.known_fields(table)
        {
            warnings::of_fields(&mut plan.reply, body, known);
            if wants_all {
                warnings::of_policies(ctx, &mut plan.reply, body, known)?;
            }
        }
        if wants_all {
            warnings::show(&mut plan.reply);
        }
        Ok(())
    }

    fn known_fields(&self, table: &MountTable) -> Option<KnownFields> {
        if !matches!(self.route.action, Action::Secret | Action::Auth) {
            return KnownFields::of_route(&self.route.template());
        }
        let (mount, rest) = table.resolve(&self.call.path)?;
        let name = if mount.is_auth() { mount.engine_type() } else { engine::of(mount).ok()?.name() };
        KnownFields::below_mount(name, rest)
    }
}

#[cfg(test)]
mod tests {
    use conclave_core::plan::Operation;

    use super::*;
    use crate::service::route::{Route, routes};

    #[test]
    fn each_row_of_known_fields_is_of_a_route_that_takes_writes() {
        let writes = routes().filter(|route| route.operations().contains(&Operation::Write));
        let templates: Vec<String> = writes.map(Route::template).collect();
        for template in KnownFields::routes() {
            assert!(templates.iter().any(|known| known == template), "{template}");
        }
    }
}
