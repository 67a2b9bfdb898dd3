//! `sys/protected`: protects mounts, folders and secrets from deletion.

use conclave_access::policy::Acl;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply};
use conclave_proto::path::SecretPath;
use serde_json::json;

/// Protected paths of one mount at most: they are in the mount table.
const PATHS_MAX: usize = 256;

/// The protected paths that `may_name` accepts; it gets a mount and the path below it.
pub fn list(acl: &Acl, table: &MountTable, may_name: impl Fn(&Mount, &str) -> bool) -> Reply {
    let mut paths = Vec::new();
    for mount in table.iter().filter(|mount| super::trash::may_see(acl, mount)) {
        let shown = mount.record.protected.iter().filter(|below| below.is_empty() || may_name(mount, below));
        paths.extend(shown.map(|below| format!("{}{below}", mount.path())));
    }
    Reply::json(&json!({ "paths": paths }))
}

/// `exists` says whether a mount has a secret at or below a path: a mistyped one would protect nothing.
pub fn plan_set(
    ctx: &mut Context<'_>,
    table: &MountTable,
    path: &str,
    is_protected: bool,
    exists: impl Fn(&Context<'_>) -> Result<bool, Error>,
) -> Result<Plan, Error> {
    let found =
        table.resolve(path).ok_or_else(|| Error::invalid(format!("nothing is mounted at {path:?}")))?;
    let (mount, below) = found;
    SecretPath::parse_prefix(below).map_err(|error| Error::invalid(error.to_string()))?;
    let mut protected = mount.record.protected.clone();
    match (protected.binary_search_by(|known| known.as_str().cmp(below)), is_protected) {
        (Ok(_), true) | (Err(_), false) => return Ok(Reply::no_content().into()),
        (Ok(at), false) => drop(protected.remove(at)),
        (Err(_), true) if !below.is_empty() && !mount.is_kv() => {
            return Err(Error::invalid(format!("{} can be protected only as a whole", mount.path())));
        }
        (Err(_), true) if !below.is_empty() && !exists(ctx)? => {
            return Err(Error::invalid(format!("there is no secret at or below {path}")));
        }
        (Err(_), true) if protected.len() >= PATHS_MAX => {
            return Err(Error::invalid(format!(
                "a mount has at most {PATHS_MAX} protected paths: protect folders"
            )));
        }
        (Err(at), true) => protected.insert(at, below.to_owned()),
    }
    let mut changed = table.clone();
    changed.change(mount.uuid(), |mount| mount.record.protected = protected)?;
    Ok(Plan { txn: changed.into_txn(ctx)?, reply: Reply::no_content() })
}
