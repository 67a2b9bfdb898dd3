//! Finds the environment of another project that a promoted reference must lead into.

use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::reference_syntax::Reference;

use super::record::{Environment, Project};
use super::unshared::{Home, Readers};

/// Implements [`conclave_kv::proposal::Retarget`] for a promotion between two environments of `project`.
/// Returns the path that the reference must name afterwards, or `None` if its path stays.
pub fn retarget(
    ctx: &Context<'_>,
    table: &MountTable,
    project: &Project,
    environments: [&Environment; 2],
    reference: Reference<'_>,
) -> Result<Option<String>, Error> {
    let [from, to] = environments.map(|one| project.parent(one).unwrap_or(one));
    let Some(Home { project: owner, environment: old }) = Home::find(ctx, table, reference.path)? else {
        return Ok(None);
    };

    // The reference moves only if it led into the counterpart of the promotion's source: an environment of
    // the same name, or one on the side of production that the promotion leaves.
    let is_namesake = old.name == from.name;
    let changes_sides = old.production == from.production && old.production != to.production;
    if !is_namesake && !changes_sides {
        return Ok(None);
    }

    let Some(new) = counterpart(&owner, to).filter(|new| new.name != old.name) else { return Ok(None) };
    let below = &reference.path[owner.mount.len() + owner.folder(&old.name).len()..];
    let path = [&owner.mount, &owner.folder(&new.name), below].concat();

    // If the target environment may read the old path but not the new one, the environments use one value on
    // purpose, and the reference stays. But production never keeps the value of the stage that it is promoted from.
    let readers = Readers::load(ctx, table, project, to)?;
    let is_common =
        readers.may_use(reference.path, reference.field) && !readers.may_use(&path, reference.field);
    let is_promoted_to_production = is_namesake && to.production;
    if is_common && !is_promoted_to_production {
        return Ok(None);
    }
    Ok(Some(path))
}

/// Returns the environment of `owner` that has the same name as `to`. If there is none and `to` is
/// production, returns the owner's production environment, provided that it has only one.
fn counterpart<'p>(owner: &'p Project, to: &Environment) -> Option<&'p Environment> {
    let namesake = owner.environment(&to.name).ok().filter(|one| one.preview.is_none());
    if namesake.is_some() || !to.production {
        return namesake;
    }

    let mut production = owner.environments.iter().filter(|one| one.production);
    match (production.next(), production.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}
