//! Applies the history, the trash and the protection of objects to requests.

use conclave_access::token::Identified;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, PlanOutcome};
use conclave_proto::log::Txn;
use conclave_system::undo::{Realm, Tracker, VersionCause};

use super::Decision;
use crate::pipeline::access::requester;
use crate::registry::RECORD_TYPES;

impl Decision<'_> {
    /// Refuses changes to protected objects, and adds the history and trash records for other objects. Runs for
    /// every change that policies have allowed and `run_handler` has planned.
    pub(super) fn track_objects(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &MountTable,
        outcome: &mut PlanOutcome,
    ) -> Result<(), Error> {
        let (txn, reply) = match outcome {
            PlanOutcome::Ready(plan) => (&mut plan.txn, Some(&mut plan.reply)),
            PlanOutcome::Blocked(intent, _) => (intent, None),
            // A denial's transaction only records an attempt, or takes back its own intent.
            PlanOutcome::Denied(..) => return Ok(()),
        };
        debug_assert!(is_declared(ctx, table, &self.call.path, txn), "a record has no row in `record_types`");
        if txn.is_empty() || !self.call.changes() {
            return Ok(());
        }

        let (realm, path) = Realm::of(RECORD_TYPES, table, &self.call.path);
        let query = &self.call.query;
        let author = requester(caller, "");
        let undo_hint = Tracker { realm, path, query, author, cause: VersionCause::Write }.track(ctx, txn)?;

        // Programs written for Vault expect no warning here.
        if self.call.headers.all_warnings
            && let Some(reply) = reply
        {
            reply.warnings.extend(undo_hint);
        }
        Ok(())
    }
}

/// Whether all engine records that a request writes below its mount have a type.
fn is_declared(ctx: &Context<'_>, table: &MountTable, path: &str, txn: &Txn) -> bool {
    let is_engine_record = |key: &[u8]| Kind::EngineRecord.matches(key);
    txn.writes.iter().filter(|write| write.value.is_some() && is_engine_record(&write.key)).all(|write| {
        table.resolve(path).is_none_or(|(mount, _)| {
            !write.key.starts_with(&ctx.barrier.key(Kind::EngineRecord, [mount.uuid()]))
                || RECORD_TYPES
                    .rows(Some(mount))
                    .any(|row| write.key.starts_with(&row.prefix(ctx.barrier, Some(mount))))
        })
    })
}
