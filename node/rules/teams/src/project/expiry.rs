//! Decides whether an expired preview is removed, or kept because services still need its secrets. Reports the
//! previews that are kept.

use conclave_access::policy::{Acl, Right};
use conclave_kernel::finding::Finding;
use conclave_kernel::{Context, Error, MountTable, Operation};

use super::record::{Environment, Project};
use super::{index, startup};

fn has_expired(ctx: &Context<'_>, project: &Project, environment: &Environment) -> bool {
    project.expiry_ms(environment).is_some_and(|at_ms| at_ms <= ctx.now_ms)
}

/// Whether an environment is a preview that has expired, and whose removal need not wait for any service.
pub(crate) fn is_due(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    one: &Environment,
) -> Result<bool, Error> {
    Ok(has_expired(ctx, project, one) && waits_for(ctx, table, project, one)?.is_empty())
}

/// Returns the environments whose services hold up the removal of an expired preview. A preview that has lost its
/// parent never waits, because the parent may have become production, whose values the preview would expose.
fn waits_for(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    preview: &Environment,
) -> Result<Vec<(Project, Environment)>, Error> {
    if project.parent(preview).is_none() {
        return Ok(Vec::new());
    }
    startup::dependents(ctx, table, project, preview)
}

/// Lists the environments that depend on a preview of `project`. Other projects are not named, because the
/// caller may have no right to know them.
pub(crate) fn list_dependents(project: &Project, dependents: &[(Project, Environment)]) -> String {
    let own = dependents.iter().filter(|(other, _)| other.id == project.id);
    let mut names = Vec::from_iter(own.map(|(_, environment)| project.folder(&environment.name)));
    if names.len() < dependents.len() {
        names.push("another project".to_owned());
    }
    names.join(", ")
}

/// Returns a finding for each expired preview of a project whose removal waits for services.
pub(super) fn waiting(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for preview in project.environments.iter().filter(|one| has_expired(ctx, project, one)) {
        let dependents = waits_for(ctx, table, project, preview)?;
        if dependents.is_empty() {
            continue;
        }

        let folder = project.folder(&preview.name);
        let problem = format!(
            "The preview {folder} has expired, and is kept because the services of {} need its secrets",
            list_dependents(project, &dependents)
        );
        let finding = Finding::new(
            "preview-in-use",
            problem,
            "Change the references to the preview's secrets. The preview is then removed",
        );
        findings.push(
            finding.with_command(format!("conclave kv references -recursive {}{folder}", project.mount)),
        );
    }
    Ok(findings)
}

/// Returns `doctor`'s findings about waiting previews, in the projects that the caller may read.
pub fn findings(ctx: &Context<'_>, acl: &Acl, table: &MountTable) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for fixed_name in index::with_expired_previews(ctx)? {
        let Some(project) = Project::find_fixed(ctx, &fixed_name)?.map(|found| found.value) else { continue };
        if acl.could(&Right::new(Operation::Read, project.path())) {
            findings.extend(waiting(ctx, table, &project)?);
        }
    }
    Ok(findings)
}
