//! A project's settings in requests and responses, and which changes only administrators may make.

use std::collections::BTreeSet;

use conclave_api::teams::{EmergencyRule, ProjectRequest, Role};
use conclave_kernel::backend::endpoint;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::{Context, Error, Mount, Operation, PlanOutcome, Query, Request, stored};
use conclave_kv::folder::Folder;
use conclave_proto::environment_name::{FOR_PRODUCTION, FOR_TESTS};
use conclave_schema::Choice as _;
use conclave_schema::list::Keys;
use serde_json::{Map, Value, json};

use super::record::{Environment, Project, Shared, checked_name};
use crate::actor::Actor;
use crate::draft::decode;

/// The author that history and trash show for the removal of a preview.
pub const PREVIEW_REMOVAL: &str = "removal of a preview";
const ENVIRONMENTS_MAX: usize = 16;
pub const ENVIRONMENTS_DEFAULT: [&str; 3] = ["dev", "staging", "prod"];
/// The values of the `emergency` setting, strictest first, each with its `emergency_role` and
/// `has_emergency_reads`.
const EMERGENCY: [(EmergencyRule, (Option<Role>, bool)); 4] = [
    (EmergencyRule::Nobody, (None, false)),
    (EmergencyRule::Maintainers, (Some(Role::Maintainer), false)),
    (EmergencyRule::DevelopersRead, (Some(Role::Maintainer), true)),
    (EmergencyRule::Developers, (Some(Role::Developer), false)),
];

/// Returns a project's settings as the history and the trash show them.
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
        "emergency": emergency_rule(project).map(EmergencyRule::name),
    })
}

pub fn emergency_rule(project: &Project) -> Option<EmergencyRule> {
    emergency_rank(project).map(|rank| EMERGENCY[rank].0)
}

/// Ranks the `emergency` setting. The rank is higher if more members may skip an approval.
pub fn emergency_rank(project: &Project) -> Option<usize> {
    EMERGENCY.iter().position(|(_, who)| *who == (project.emergency_role, project.has_emergency_reads))
}

/// Replaces the list of environments. Previews are kept as they are.
pub fn set_environments(project: &mut Project, names: &[String]) -> Result<(), Error> {
    let wrong_list = || Error::invalid(format!("name 1 to {ENVIRONMENTS_MAX} environments, each once"));
    // The length is checked first, so that a huge list costs no work. The list may also name previews, which do not
    // count towards the limit.
    if names.len() > ENVIRONMENTS_MAX + project.environments.len() {
        return Err(wrong_list());
    }

    let mut all = Vec::new();
    for name in names {
        match project.environment(name) {
            // A preview is ignored here, because a client may send back the whole list that it has read.
            Ok(known) if known.preview.is_some() => {}
            Ok(_) => all.push(lasting_environment(project, name)?.clone()),
            Err(_) => all.push(new_environment(project, name)?),
        }
    }
    if all.is_empty() || all.len() > ENVIRONMENTS_MAX || BTreeSet::from_iter(names).len() < names.len() {
        return Err(wrong_list());
    }

    all.extend(project.environments.drain(..).filter(|one| one.preview.is_some()));
    project.environments = all;
    Ok(())
}

/// Adds an environment at its likely place in the order of promotion, unless it exists.
pub fn add_environment(project: &mut Project, name: &str) -> Result<(), Error> {
    if project.environment(name).is_ok() {
        return lasting_environment(project, name).map(drop);
    }

    let new = new_environment(project, name)?;
    let mut names = Vec::from_iter(project.environments.iter().map(|one| one.name.clone()));
    let first_production = project.environments.iter().position(|one| one.production);
    let index = match first_production {
        Some(index) if !new.production => index,
        _ => names.len(),
    };
    names.insert(index, new.name);
    set_environments(project, &names)
}

/// Builds an environment. It counts as production unless it has a test name.
fn new_environment(project: &Project, name: &str) -> Result<Environment, Error> {
    let production = !is_test_name(checked_name("environment", name)?);
    Ok(Environment { production, ..project.new_environment(name) })
}

/// Returns the environment with exactly this name. Refuses a preview, and also a former name, because a list
/// of settings could mean a new environment by that name.
pub fn lasting_environment<'p>(project: &'p Project, name: &str) -> Result<&'p Environment, Error> {
    let found = project.environment(name)?;
    let folder = project.folder(name);
    if found.preview.is_some() {
        return Err(Error::invalid(format!(
            "{folder} is a preview. Name another environment, or remove the preview: conclave project preview remove {folder}"
        )));
    }
    if found.name != name {
        return Err(Error::invalid(format!(
            "{folder} was renamed to {0}. Use {0}, or free the name: conclave project release-name {folder}",
            found.name
        )));
    }
    Ok(found)
}

pub fn is_production_name(name: &str) -> bool {
    position(&FOR_PRODUCTION, name).is_some()
}

/// Whether a name says that its environment is for tests, as `qa` and `staging-eu` do, but `prod-test` does not.
pub fn is_test_name(name: &str) -> bool {
    position(&FOR_TESTS, name).is_some() && !is_production_name(name)
}

/// Returns the index of the first of `words` that occurs as a whole word in `name`.
fn position(words: &[&str], name: &str) -> Option<usize> {
    words.iter().position(|word| name.split(|sign: char| !sign.is_ascii_lowercase()).any(|own| own == *word))
}

/// Applies the request's `description`, `production` and `emergency` fields.
pub fn apply(project: &mut Project, request: &ProjectRequest) -> Result<(), Error> {
    if let Some(description) = &request.description {
        project.description.clone_from(description);
    }
    if let Some(names) = request.production.get()? {
        require_environments(project, &names)?;
        set_production(project, &names);
    }
    if let Some(who) = &request.emergency {
        let found = EMERGENCY.iter().find(|(rule, _)| who.known_ignoring_case() == Some(*rule));
        let Some(&(_, (role, has_reads))) = found else {
            return Err(Error::invalid(
                "emergency must be maintainers, developers-read, developers or nobody",
            ));
        };
        project.emergency_role = role;
        project.has_emergency_reads = has_reads;
    }
    Ok(())
}

/// Makes exactly the named environments production.
///
/// An environment that loses the setting is open on purpose. A list that changes nothing confirms all that it leaves
/// out. Any other list confirms nothing, because a person who marks one environment may not have looked at the others.
fn set_production(project: &mut Project, names: &[String]) {
    let is_unchanged = project.environments.iter().all(|one| one.production == names.contains(&one.name));
    for one in project.environments.iter_mut().filter(|one| one.preview.is_none()) {
        let was_production = std::mem::replace(&mut one.production, names.contains(&one.name));
        if one.production || is_test_name(&one.name) {
            one.is_open_on_purpose = false;
        } else if was_production || is_unchanged {
            one.is_open_on_purpose = true;
        }
    }
}

pub fn require_environments(project: &Project, names: &[String]) -> Result<(), Error> {
    names.iter().try_for_each(|name| lasting_environment(project, name).map(drop))
}

/// Checks that the caller may change the settings from `before` to `after`. A maintainer may only tighten
/// them, and add environments whose folders are empty.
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

/// Whether there are secrets at or below a path, including those in the trash. Secrets that a removed preview
/// has left in the trash do not count.
pub fn is_in_use(ctx: &Context<'_>, mount: &Mount, folder: &str) -> Result<bool, Error> {
    Folder::new(mount, folder)?.is_in_use(ctx, PREVIEW_REMOVAL)
}

/// Refuses a new folder that already has secrets, or that already has readers through an earlier share.
pub fn check_unclaimed(ctx: &Context<'_>, mount: &Mount, folder: &str) -> Result<(), Error> {
    let path = [mount.path(), folder].concat();
    if is_in_use(ctx, mount, folder)? {
        return Err(Error::invalid(format!(
            "{path} has secrets already, perhaps in the trash: choose another name"
        )));
    }

    Project::each(ctx, |project| {
        let is_inside =
            |shared: &Shared| is_at_or_below(shared.shown().split('#').next().unwrap_or_default(), &path);
        let Some(reader) = project.environments.iter().find(|one| one.shared.iter().any(is_inside)) else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "{path} is still shared with {}: remove that share, or choose another name",
            project.folder(&reader.name)
        )))
    })
}

/// Returns the names of the folders and secrets directly in a project's folder, in the likely order of
/// promotion.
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
