//! Helpers for the record types of all login methods: their objects, their references to policies, and their
//! merges in a restore.

use conclave_access::params::TokenParams;
use conclave_kernel::object::{Object, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_schema::Encode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::named::Shown;

pub const ROLE_PATTERNS: &[&str] = &["role/{name}"];
/// The name that all methods give the record type of their roles.
pub const ROLES: &str = "login roles";
/// The name that all methods give the record type of their settings.
pub const SETTINGS: &str = "settings of login methods";

/// Returns the object for a role's record.
pub fn role<T: Shown>(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let role: T = source.parse()?;
    Ok(vec![Object::new("role", format!("role/{}", source.name()), &role, role.show().to_json())])
}

/// Returns the object for a mount's settings. `whole` is the stored form, and `shown` is the form that a read
/// returns.
pub fn settings(path: &str, whole: &impl Serialize, shown: impl Encode) -> Object {
    Object::new("configuration", path.to_owned(), whole, shown.to_json())
}

/// Returns the policies that a role's record refers to, each with the role's path.
pub fn role_references(
    _: &Context<'_>,
    table: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    policies_in("role", table, source)
}

/// Returns the policies that the record of a user or role in `folder` refers to, each with the path of that
/// user or role.
pub fn policies_in(
    folder: &str,
    table: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    #[derive(Deserialize)]
    struct Subject {
        params: TokenParams,
    }

    let path = format!("{}{folder}/{}", mount_path(table, source), source.name());
    let policies = Reference::policies(&source.parse::<Subject>()?.params.policies);
    Ok(policies.into_iter().map(|policy| (path.clone(), policy)).collect())
}

/// Returns the path of the mount that a record belongs to, or an empty string if the table has no such mount.
pub fn mount_path<'t>(table: &'t MountTable, source: &Source<'_>) -> &'t str {
    table.iter().find(|mount| mount.uuid() == source.mount_uuid).map_or("", Mount::path)
}

/// Merges a mount's settings in a restore. The backup's settings win, but a secret or a trusted key that was
/// replaced since then must not come back. `keep` copies such values from the present settings into the
/// restored ones, and returns whether they differed.
pub fn merge_settings<T: Serialize + DeserializeOwned>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
    keep: fn(&mut T, T) -> bool,
) -> Result<(), Error> {
    let restored = difference.load_restored::<T>(ctx)?;
    let present = difference.load_present::<T>(ctx)?;
    if let Some(mut restored) = restored
        && let Some(present) = present
        && difference.is_present_newer
        && keep(&mut restored.value, present.value)
    {
        difference.put(ctx, txn, &restored.value)?;
        difference.count(Outcome::StaysEnded, "secrets and keys of login methods", 1);
    }
    Ok(())
}

/// Replaces the restored value with the present one, unless the present one is unset. Returns whether that
/// changed the restored value.
pub fn keep<T: PartialEq + Default>(restored: &mut T, present: T) -> bool {
    let differs = present != T::default() && present != *restored;
    if differs {
        *restored = present;
    }
    differs
}
