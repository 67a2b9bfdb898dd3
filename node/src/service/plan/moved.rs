//! The former names of projects and environments. A request with one is decided at the present path, by the rights there. Watchers
//! of a former path get the events of the present one.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use conclave_access::token::Identified;
use conclave_core::event::Event;
use conclave_kernel::backend::read_rights::{self, TARGETS_HEADER, TargetRead};
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Reply, stored};
use conclave_kv::references::typed_path;
use conclave_teams::project::{Project, advice};
use conclave_teams::rename::ENVIRONMENT_ROUTES;

use super::super::decided::Decided;
use super::{Decision, system};
use crate::failure::Failure;

const PROJECTS: &str = "sys/projects/";

/// An API path in a mount that has former folders.
struct Place<'a> {
    mount: &'a Mount,
    /// The first segment below the mount, such as `data`.
    endpoint: &'a str,
    secret: &'a str,
}

impl<'a> Place<'a> {
    fn find(table: &'a MountTable, api_path: &'a str) -> Option<Self> {
        let (mount, rest) =
            table.resolve(api_path).filter(|(mount, _)| !mount.record.moved_folders.is_empty())?;
        let (endpoint, secret) = rest.split_once('/').filter(|(endpoint, _)| *endpoint != "rotators")?;
        Some(Self { mount, endpoint, secret })
    }

    fn present_path(&self) -> Option<String> {
        Some(format!("{}{}/{}", self.mount.path(), self.endpoint, self.mount.moved_to(self.secret)?))
    }
}

/// Returns the present path for a path in a former folder, or `None` if it is in no former folder.
pub(super) fn present_path(table: &MountTable, api_path: &str) -> Option<String> {
    Place::find(table, api_path)?.present_path()
}

/// Returns a copy of the event for each former path of its secret.
pub(super) fn former_events(table: &MountTable, event: &Event) -> Vec<Event> {
    let Some(Place { mount, secret, .. }) = Place::find(table, &event.data_path) else { return Vec::new() };
    let paths = mount.former_paths(secret).into_iter().enumerate();
    paths.filter_map(|(number, former)| event.at_former_path(secret, &former, number)).collect()
}

impl Decision<'_> {
    /// Like [`Decision::allowed_and_recorded`], but a request with a former name is decided at the present
    /// path.
    pub(super) fn at_present_path(
        &self,
        ctx: &mut Context<'_>,
        caller: &Identified,
        table: &Arc<MountTable>,
    ) -> Result<Decided, Failure> {
        let moved = if self.route.is_engine() {
            present_path(table, &self.call.path)
        } else {
            self.moved_project(ctx)?
        };
        let Some(path) = moved else { return self.allowed_and_recorded(ctx, caller, table) };

        let call = &self.call.at(path);
        let decision = Decision { call, caller: OnceCell::new(), has_passed_gate: Cell::new(false), ..*self };
        let mut decided = decision.allowed_and_recorded(ctx, caller, table);

        // Only members, and callers with a rule for the former path, learn the present one from a denial.
        if let Err(Failure::NotAllowed { operation, path, .. }) = &mut decided
            && caller.identity.acl().find(&self.call.path, *operation).is_none()
            && advice::refused(ctx, &system::actor(caller, table), *operation, path).is_none()
        {
            *path = self.call.path.as_str().into();
        }
        let mut decided = decided?;

        // This check must follow the check of rights, because its refusal names the present path.
        self.check_no_deletion(table)?;

        if let Some(path) = typed_path(table, &call.path) {
            let operation = call.changes().then(|| "update".to_owned());
            add_target(
                &mut decided.plan.reply,
                TargetRead {
                    path,
                    data_path: call.path.clone(),
                    version: None,
                    operation,
                    keys: Default::default(),
                },
            )?;
        }
        Ok(decided)
    }

    /// Refuses a request that would delete secrets through a former path.
    fn check_no_deletion(&self, table: &MountTable) -> Result<(), Error> {
        let Some(place) = Place::find(table, &self.call.path) else { return Ok(()) };
        // Somebody who tidies up the old folder must not delete the new one.
        if self.call.operation == Operation::Delete
            || matches!(place.endpoint, "delete" | "destroy" | "import")
        {
            place.mount.check_not_moved(place.secret)?;
        }
        Ok(())
    }

    /// Returns the present path of a request below `sys/projects/`, if that differs from the path as it was
    /// sent.
    fn moved_project(&self, ctx: &Context<'_>) -> Result<Option<String>, Error> {
        let Some(below) = self.call.path.strip_prefix(PROJECTS) else { return Ok(None) };
        let (name, rest) = below.split_at(below.find('/').unwrap_or(below.len()));
        // The handlers that create and delete a project refuse a former name.
        if self.call.changes() && matches!(rest, "" | "/") {
            return Ok(None);
        }

        let Some(project) = Project::find(ctx, name)?.map(|found| found.value) else { return Ok(None) };
        let mut segments = Vec::from_iter(rest.split('/'));
        if let [_, route, environment, ..] = segments[..]
            && ENVIRONMENT_ROUTES.contains(&route)
            && let Ok(present) = project.environment(environment)
        {
            segments[2] = present.name.as_str();
        }
        let path = [project.path(), segments.join("/")].concat();
        Ok((path != self.call.path).then_some(path))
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
