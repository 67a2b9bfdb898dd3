//! What the record types of all login methods share.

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
/// The names of rows.
pub const ROLES: &str = "login roles";
pub const SETTINGS: &str = "settings of login methods";

/// The object in the record of a role.
pub fn role<T: Shown>(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let role: T = source.parse()?;
    Ok(vec![Object::new("role", format!("role/{}", source.name()), &role, role.show().to_json())])
}

pub fn settings(path: &str, whole: &impl Serialize, shown: impl Encode) -> Object {
    Object::new("configuration", path.to_owned(), whole, shown.to_json())
}

pub fn role_references(
    _: &Context<'_>,
    table: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    policies_in("role", table, source)
}

/// The policies that the record of a user or role in `folder` names.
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

pub fn mount_path<'t>(table: &'t MountTable, source: &Source<'_>) -> &'t str {
    table.iter().find(|mount| mount.uuid() == source.mount_uuid).map_or("", Mount::path)
}

/// Settings go back with a restore, but a secret or a trusted key that was replaced stays so. `keep` copies these from the present
/// settings, and returns whether they differed.
pub fn merge_settings<T: Serialize + DeserializeOwned>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
    keep: fn(&mut T, T) -> bool,
) -> Result<(), Error> {
    if let (Some(mut restored), Some(present)) =
        (difference.load_restored::<T>(ctx)?, difference.load_present::<T>(ctx)?)
        && difference.is_present_newer
        && keep(&mut restored.value, present.value)
    {
        difference.put(ctx, txn, &restored.value)?;
        difference.count(Outcome::StaysEnded, "secrets and keys of login methods", 1);
    }
    Ok(())
}

/// Takes the present value, unless that is unset. Returns whether it differed.
pub fn keep<T: PartialEq + Default>(restored: &mut T, present: T) -> bool {
    let differs = present != T::default() && present != *restored;
    if differs {
        *restored = present;
    }
    differs
}
