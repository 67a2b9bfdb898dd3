//! A project's settings as requests and answers have them, and which changes are for administrators alone.

use std::collections::BTreeSet;

use conclave_api::teams::ProjectRequest;
use conclave_kernel::backend::endpoint;
use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::any_below;
use conclave_kernel::{Context, Error, Mount, Operation, PlanOutcome, Query, Request, stored};
use conclave_schema::list::Keys;
use serde_json::{Map, Value, json};

use super::record::{Environment, Project, Role, Shared, checked_name};
use crate::actor::Actor;
use crate::draft::decode;

const ENVIRONMENTS_MAX: usize = 16;
pub const ENVIRONMENTS_DEFAULT: [&str; 3] = ["dev", "staging", "prod"];
/// Words in the names of environments, the first list in the order of promotion.
const FOR_TESTS: [&str; 11] =
    ["local", "dev", "development", "ci", "test", "testing", "qa", "preview", "stg", "stage", "staging"];
const FOR_PRODUCTION: [&str; 4] = ["prod", "production", "prd", "live"];
const EMERGENCY: [(&str, (Option<Role>, bool)); 4] = [
    ("nobody", (None, false)),
    ("maintainers", (Some(Role::Maintainer), false)),
    ("developers-read", (Some(Role::Maintainer), true)),
    ("developers", (Some(Role::Developer), false)),
];

/// As the history and the trash have them.
pub fn show(project: &Project) -> Value {
    let environment = |one: &Environment| {
        let shared = Vec::from_iter(one.shared.iter().map(Shared::shown));
        json!({ "name": one.name, "production": one.production, "shared": shared })
    };
    json!({
        "name": project.name,
        "description": project.description,
        "mount": project.mount,
        "environments": Vec::from_iter(project.environments.iter().map(environment)),
        "emergency": emergency_name(project),
    })
}

pub fn emergency_name(project: &Project) -> Option<&'static str> {
    emergency_rank(project).map(|rank| EMERGENCY[rank].0)
}

/// Higher if more members may skip an approval.
pub fn emergency_rank(project: &Project) -> Option<usize> {
    EMERGENCY.iter().position(|(_, who)| *who == (project.emergency_role, project.has_emergency_reads))
}

/// Sets the environments. One that is new counts as production by its name; if it has secrets already, also in doubt.
pub fn set_environments(
    ctx: &Context<'_>,
    mount: &Mount,
    project: &mut Project,
    names: &[String],
) -> Result<(), Error> {
    if names.is_empty() || names.len() > ENVIRONMENTS_MAX || BTreeSet::from_iter(names).len() < names.len() {
        return Err(Error::invalid(format!("name 1 to {ENVIRONMENTS_MAX} environments, each once")));
    }
    let environment = |name: &String| -> Result<Environment, Error> {
        if let Ok(known) = project.environment(checked_name("environment", name)?) {
            return Ok(known.clone());
        }
        let production = position(&FOR_PRODUCTION, name).is_some()
            || (position(&FOR_TESTS, name).is_none() && is_in_use(ctx, mount, &project.folder(name))?);
        Ok(Environment { name: name.clone(), production, shared: BTreeSet::new() })
    };
    project.environments = names.iter().map(environment).collect::<Result<_, _>>()?;
    Ok(())
}

fn position(words: &[&str], name: &str) -> Option<usize> {
    words.iter().position(|word| name.split(|sign: char| !sign.is_ascii_lowercase()).any(|own| own == *word))
}

/// Sets the other fields that the request has.
pub fn apply(project: &mut Project, request: &ProjectRequest) -> Result<(), Error> {
    if let Some(description) = &request.description {
        project.description.clone_from(description);
    }
    if let Some(names) = request.production.get()? {
        require_environments(project, &names)?;
        project.environments.iter_mut().for_each(|one| one.production = names.contains(&one.name));
    }
    if let Some(who) = &request.emergency {
        let found = EMERGENCY.iter().find(|(name, _)| name.eq_ignore_ascii_case(who));
        (project.emergency_role, project.has_emergency_reads) = found
            .ok_or_else(|| {
                Error::invalid("emergency must be maintainers, developers-read, developers or nobody")
            })?
            .1;
    }
    Ok(())
}

pub fn require_environments(project: &Project, names: &[String]) -> Result<(), Error> {
    names.iter().try_for_each(|name| project.environment(name).map(drop))
}

/// A maintainer may tighten the settings, and add what is empty.
pub fn check_change(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    mount: &Mount,
    before: &Project,
    after: &Project,
) -> Result<(), Error> {
    if emergency_rank(after) > emergency_rank(before) {
        actor.require_administrator("let more members skip approvals")?;
    }
    for one in &before.environments {
        let name = &one.name;
        match after.environment(name) {
            Err(_) => {
                actor.require_administrator(&format!("remove an environment: keep {name} in the list"))?
            }
            Ok(now) if one.production && !now.production => {
                actor.require_administrator(&format!(
                    "open a production environment to all members: keep {name} in the list"
                ))?;
            }
            Ok(_) => {}
        }
    }
    for one in after.environments.iter().filter(|one| before.environment(&one.name).is_err()) {
        if is_in_use(ctx, mount, &after.folder(&one.name))? {
            actor.require_administrator("add an environment whose folder has secrets already")?;
        }
    }
    Ok(())
}

/// Whether there are secrets at or below a path, also in the trash.
pub fn is_in_use(ctx: &Context<'_>, mount: &Mount, folder: &str) -> Result<bool, Error> {
    for kind in [Kind::KvMeta, Kind::KvV1, Kind::TrashedSecret] {
        let prefix = ctx.barrier.key(kind, std::iter::once(mount.uuid()).chain(folder.split('/')));
        if any_below(ctx.view, &prefix)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The folders and secrets right in a project's folder, in the likely order of promotion.
pub fn names_in_folder(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    mount: &Mount,
    folder: &str,
) -> Result<Vec<String>, Error> {
    let path = format!("metadata/{folder}/");
    let query = Query::default();
    let none = Map::new();
    let request = Request::new(Operation::List, &path, &query, &none);
    let data = match endpoint::route(actor.types.engines.of(mount)?.endpoints(), ctx, mount, &request) {
        Ok(PlanOutcome::Ready(plan)) => plan.reply.data,
        Ok(_) | Err(Error::NotFound) => None,
        Err(error) => return Err(error),
    };
    let Some(data) = data else { return Ok(Vec::new()) };
    let listed = serde_json::from_slice(&data).map_err(|_| stored::unknown())?;
    let Keys { keys } = decode(&listed)?;
    let mut names =
        Vec::from_iter(BTreeSet::from_iter(keys.iter().map(|key| key.trim_end_matches('/').to_owned())));
    names.sort_by_key(|name| {
        (position(&FOR_PRODUCTION, name), position(&FOR_TESTS, name).unwrap_or(usize::MAX))
    });
    Ok(names)
}
