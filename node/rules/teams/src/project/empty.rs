//! Finds the environments that have services but no secret, as after `kv mv`. Those services fail at their next start.

use std::collections::BTreeMap;

use conclave_access::policy::{Acl, Caller, Right};
use conclave_kernel::finding::Finding;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};
use conclave_kv::Location;
use conclave_kv::references::{self, Rights};

use super::record::Project;

/// Maximum number of environments that the finding names.
const NAMED_MAX: usize = 5;
/// Maximum number of moved secrets that the finding names for each environment.
const MOVED_MAX: usize = 20;

/// Returns `doctor`'s finding about empty environments. Environments of projects that the caller may not read
/// are only counted.
pub fn finding(
    ctx: &Context<'_>,
    acl: &Acl,
    caller: &Caller,
    table: &MountTable,
) -> Result<Option<Finding>, Error> {
    let rights = Rights { caller, table };
    let mut count = 0;
    let mut problems = Vec::new();
    let mut commands = Vec::new();
    Project::each(ctx, |project| {
        // A missing mount is reported as drift.
        if !table.find(&project.mount).is_some_and(Mount::is_versioned) {
            return Ok(());
        }

        for environment in project.environments.iter().map(|one| &one.name) {
            let service = project.services.iter().find(|service| service.environment == *environment);
            let Some(service) = service else { continue };
            let folder = Location::find(table, &format!("{}{}", project.mount, project.folder(environment)))?;
            if folder.has_readable_secrets(ctx)? {
                continue;
            }
            count += 1;
            if problems.len() < NAMED_MAX && acl.could(&Right::new(Operation::Read, project.path())) {
                problems.push(format!("the service {} finds nothing in {}", service.name, folder.shown()));
                commands.extend(commands_to_fill(ctx, &rights, &project, environment, &folder)?);
            }
        }
        Ok(())
    })?;
    if count == 0 {
        return Ok(None);
    }

    problems.insert(0, format!("Environments that have services but no secret: {count}"));
    let remedy = "Bring the secrets back, set new keys, or remove the services. 'conclave trash list' shows removed secrets. \
                  To rename a project, move its secrets back and use 'conclave project rename'";
    Ok(Some(Finding { commands, ..Finding::new("empty-environment", problems.join("; "), remedy) }))
}

/// Returns commands that give an empty environment secrets again: by undeleting them, by moving them back, or
/// else by setting a key.
fn commands_to_fill(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    project: &Project,
    environment: &str,
    folder: &Location<'_>,
) -> Result<Vec<String>, Error> {
    let path = folder.shown();
    if folder.has_secrets(ctx)? {
        return Ok(vec![format!("conclave kv undelete -recursive {}", quoted(&path))]);
    }

    // A secret can have several former paths in the folder. It is moved back to the last of them.
    let mut moved = BTreeMap::new();
    Location::find(rights.table, &project.mount)?.each_former_path(ctx, |present, former| {
        if moved.len() < MOVED_MAX && is_at_or_below(former, &path) {
            moved.insert(present.to_owned(), former.to_owned());
        }
    })?;

    let mut commands = Vec::new();
    for (present, former) in moved {
        if references::is_known(ctx, rights, &present)? {
            commands.push(format!("conclave kv mv {} {}", quoted(&present), quoted(&former)));
        }
    }
    if commands.is_empty() {
        commands.push(format!("conclave set -project={} -env={environment} KEY=VALUE", project.name));
    }
    Ok(commands)
}
