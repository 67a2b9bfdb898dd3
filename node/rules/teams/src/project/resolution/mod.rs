//! Resolves an environment: all its secrets, with inherited keys and expanded references, on one view of the state.
//!
//! An environment is the secret at its own path and every secret below that. A request can name fewer. The caller
//! needs the rights that a read of each secret would need, and gets all the values that they asked for or none.

mod contents;
mod delivery;
mod digest;
mod keys;
mod overrides;
mod selection;
mod values;

use conclave_api::teams::{EnvironmentQuery, ResolvedPart};
use conclave_kernel::{Context, Error, View};
use conclave_kv::references::Rights;
use conclave_system::undo::on_view;

pub use self::contents::{Summary, summary};
pub(crate) use self::contents::{duplicates, has_further_secrets, secret_paths, whole_read_mark};
pub(crate) use self::delivery::{Values, dependent_keys, name_in_folder, service_values};
use self::selection::Selection;
pub use self::selection::{Denial, Resolution};
use super::{Project, Service};

/// Answers a request that resolves an environment. `service` is the caller, if they are a service of a project.
///
/// `unrecorded` is the state of `ctx` without the view that records the reads of temporary access. Names are looked up
/// there, because a name is no read of a value.
pub fn resolve(
    ctx: &mut Context<'_>,
    unrecorded: &dyn View,
    &Rights { caller, table }: &Rights<'_>,
    service: Option<&(Project, Service)>,
    query: &EnvironmentQuery,
) -> Result<Resolution, Error> {
    let part = query.resolve.known().ok_or_else(|| Error::invalid("resolve must be values or keys"))?;
    let selection = Selection::find(ctx, Rights { caller, table }, service, query)?;
    let mut members = selection.members(ctx)?;
    let head = selection.head(ctx, &members)?;
    if part == ResolvedPart::Keys {
        return keys::resolve(&on_view(ctx, unrecorded), &selection, &members, head);
    }

    if let Some(key) = &query.key {
        members = keys::possible_holders(&on_view(ctx, unrecorded), &selection, members, key)?;
    }
    let mut resolution = values::resolve(ctx, &selection, &members, query, head)?;

    let Some((project, environment)) = &selection.home else { return Ok(resolution) };
    let is_own =
        service.is_some_and(|(own, service)| own.id == project.id && service.environment == environment.name);
    let is_whole = selection.is_whole() && query.key.is_none();
    if let Resolution::Resolved { mark, .. } = &mut resolution
        && is_own
        && is_whole
        && !contents::is_read_whole(ctx, table, project, environment)?
    {
        let mount_uuid = selection.folder.mount.uuid().to_owned();
        *mark = Some((mount_uuid, whole_read_mark(project, environment)));
    }
    Ok(resolution)
}
