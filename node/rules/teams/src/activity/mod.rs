//! Who has changed what in a project. No log stores this activity. It is read from the versions of the project's
//! secrets, from the histories of its record and its groups, from its services, and from the records
//! of leavers and leaks.
//!
//! The work has two steps. The first finds *events*, which have only a time and an ID, in the lists of
//! versions. The second opens the versions of those events that are shown, and makes entries of them.

pub(crate) mod author;
pub mod comparison;
mod event;
pub mod hooks;
mod incidents;
mod members;
mod notice;
mod progress;
mod secrets;
mod services;
mod settings;
mod shares;
mod sources;

use conclave_access::policy::{Caller, Right};
use conclave_api::teams::{ActivityQuery, ProjectActivity};
use conclave_kernel::time::parse_time;
use conclave_kernel::{Context, Error, Operation, Reply};
use serde_json::{Map, Value};

use self::event::{Events, Position, Reader};
use crate::actor::Actor;
use crate::project::Project;

const LIMIT_DEFAULT: u64 = 50;
const LIMIT_MAX: u64 = 500;

/// Responds with one page of a project's activity.
///
/// The route needs no policy rule of its own, so the policies of existing projects stay as they are. Access
/// depends on the right to read the project.
pub fn read(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    caller: &Caller,
    name: &str,
    query: &Map<String, Value>,
) -> Result<Reply<ProjectActivity>, Error> {
    let project = find_readable(ctx, actor, name)?;

    let query = ActivityQuery::parse(query)?;
    let only = query.environment.as_deref().map(|name| project.environment(name)).transpose()?;
    let limit = match query.limit.unwrap_or(LIMIT_DEFAULT) {
        limit @ 1..=LIMIT_MAX => limit as usize,
        _ => return Err(Error::invalid(format!("limit must be between 1 and {LIMIT_MAX}"))),
    };
    let since_ms = match &query.since {
        Some(text) => parse_time(text)
            .ok_or_else(|| Error::invalid("since must be a time such as 2026-12-24T08:00:00Z"))?,
        None => 0,
    };
    let after = query.after.as_deref().map(Position::parse).transpose()?;

    // Each event of a secret makes exactly one entry, so keeping one event more than the limit shows whether
    // another page follows.
    let reader = Reader { project: &project, mounts: actor.mounts, types: actor.types, caller };
    let mut events = Events::new(since_ms, after);
    for environment in project.environments.iter().filter(|one| only.is_none_or(|only| only == *one)) {
        reader.each_secret(ctx, environment, |history| {
            events.add_secret(ctx, environment, history, limit + 1);
        })?;
    }
    reader.add_other_events(ctx, &mut events)?;
    reader.add_share_events(ctx, &mut events)?;

    // A page ends between two events, so it can have a few more entries than the limit.
    let mut page = ProjectActivity { entries: Vec::new(), next: None };
    let mut last = None;
    for (position, event) in events.newest_first() {
        if page.entries.len() >= limit {
            page.next = last.map(Position::to_string);
            break;
        }
        let mut entries = reader.entries(ctx, position.at_ms, event)?;
        if let Some(only) = only {
            entries.retain(|entry| entry.environment.as_ref() == Some(&only.name));
        }
        page.entries.append(&mut entries);
        last = Some(position);
    }
    Ok(Reply::of(&page))
}

/// Finds a project by its present or a former name. The refusal does not reveal whether the project exists.
fn find_readable(ctx: &Context<'_>, actor: &Actor<'_>, name: &str) -> Result<Project, Error> {
    let project = Project::find(ctx, name)?.map(|found| found.value);
    let path = project.as_ref().map_or_else(|| format!("sys/projects/{name}"), Project::path);
    let is_denied = actor.acl().denies(&format!("{path}/activity"), Operation::Read);
    if is_denied || !actor.acl().holds(&Right::new(Operation::Read, path)) {
        return Err(Error::refused("permission denied"));
    }
    project.ok_or_else(|| {
        Error::unknown_item(format!("there is no project {name}: 'conclave project list' shows yours"))
    })
}
