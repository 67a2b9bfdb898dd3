//! Follows the former names of projects and environments. A request that uses a former name is decided at the
//! present path, by the rights at that path. Watchers of a former path get the events of the present path.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use conclave_access::token::Identified;
use conclave_kernel::backend::read_rights::{self, TARGETS_HEADER, TargetRead};
use conclave_kernel::{Context, Error, MountTable, Operation, Reply, ResolvedPath, stored};
use conclave_system::event::Event;
use conclave_teams::project::{advice, names};

use super::{Decision, system};
use crate::failure::Failure;
use crate::pipeline::decided::Decided;

/// Returns a copy of the event for each former path of its secret.
pub(super) fn former_events(table: &MountTable, event: &Event) -> Vec<Event> {
    let path = table.resolve_path(&event.data_path);
    let Some((mount, secret)) = path.secret() else { return Vec::new() };
    let paths = mount.former_paths(secret).into_iter().enumerate();
    paths.filter_map(|(number, former)| event.at_former_path(secret, &former, number)).collect()
}

/// Whether a caller who is denied at a former path may learn the present one. Only members of the project,
/// and callers with a rule for either path, may.
pub(super) fn may_learn_name(
    ctx: &Context<'_>,
    caller: &Identified,
    table: &MountTable,
    operation: Operation,
    path: &ResolvedPath<'_>,
) -> bool {
    let acl = caller.identity.acl();
    acl.is_root()
        || [path.given(), path.present()].iter().any(|name| acl.find(name, operation).is_some())
        || advice::refused(ctx, &system::actor(caller, table), operation, path.present()).is_some()
}

impl Decision<'_> {
    /// Resolves the request's path, and decides the request at the present path.
    pub(super) fn at_present_path(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
    ) -> Result<Decided, Failure> {
        let path = names::resolve(ctx, table, self.call.operation, &self.call.path)?;
        let mut decided = if path.is_former() {
            self.by_former_name(ctx, caller, table, &path)?
        } else {
            self.decide_recording_reads(ctx, caller, table, &path)?
        };

        // A cache may have rules for another name of the secret than the one that its client has used.
        if self.call.operation == Operation::Read && path.kv_mount().is_some() {
            decided.plan.reply.renamed_paths.extend(path.names());
        }
        Ok(decided)
    }

    /// Decides a copy of the request that has the present path.
    fn by_former_name(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
        path: &ResolvedPath<'_>,
    ) -> Result<Decided, Failure> {
        let call = &self.call.at(path.present().to_owned());
        let decision = Decision { call, caller: OnceCell::new(), has_passed_gate: Cell::new(false), ..*self };
        let mut decided = decision.decide_recording_reads(ctx, caller, table, path);

        // A denial must not reveal the present name to a caller who may not know it.
        if let Err(Failure::NotAllowed { operation, path: refused, .. }) = &mut decided
            && !may_learn_name(ctx, caller, table, *operation, path)
        {
            *refused = path.given().into();
        }
        let mut decided = decided?;

        // Tell the audit log which secret the former name stands for.
        if let Some(secret) = path.path_of_values() {
            let target = TargetRead {
                path: secret,
                data_path: call.path.clone(),
                operation: call.changes().then(|| "update".to_owned()),
                is_requested: true,
                ..TargetRead::default()
            };
            add_target(&mut decided.plan.reply, target)?;
        }
        Ok(decided)
    }
}

/// Adds `target` to those that the reply reports to the audit log. The audit record has the path as it was
/// sent, but a search for the present path must find it too.
fn add_target(reply: &mut Reply, target: TargetRead) -> Result<(), Error> {
    let known = read_rights::targets_json(&reply.headers).unwrap_or("[]");
    let mut targets: Vec<TargetRead> = serde_json::from_str(known).map_err(|_| stored::unknown())?;
    targets.push(target);
    reply.headers.retain(|(name, _)| name != TARGETS_HEADER);
    read_rights::report(reply, &targets);
    Ok(())
}
