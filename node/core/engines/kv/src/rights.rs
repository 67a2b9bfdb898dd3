//! The rights that routes across mounts need at each secret: those of the single requests that would do the same.

use conclave_access::policy::{Acl, Right};
use conclave_kernel::{Error, Mount, Operation};
use conclave_proto::path::SecretPath;

use crate::store::Secret;
use crate::v2::Meta;

/// `folder` is one of KV v2, such as `data`. KV v1 has one path for everything.
fn api_path(mount: &Mount, folder: &str, path: &str) -> String {
    if mount.is_versioned() {
        format!("{}{folder}/{path}", mount.path())
    } else {
        format!("{}{path}", mount.path())
    }
}

fn right(operation: Operation, mount: &Mount, folder: &str, path: &SecretPath) -> Right {
    Right::new(operation, api_path(mount, folder, path.as_str()))
}

/// Whether an answer may name the secret.
pub(crate) fn may_name(acl: &Acl, mount: &Mount, path: &SecretPath) -> bool {
    if acl.is_root() {
        return true;
    }
    let folder = &path.as_str()[..path.as_str().rfind('/').map_or(0, |slash| slash + 1)];
    acl.may_browse(&api_path(mount, "metadata", ""), &api_path(mount, "metadata", folder))
}

pub(crate) fn may_read(acl: &Acl, mount: &Mount, folder: &str, path: &SecretPath) -> bool {
    acl.is_root() || acl.holds(&right(Operation::Read, mount, folder, path))
}

/// Whether some request reads the data, also if it has to meet conditions.
pub(crate) fn could_read(acl: &Acl, mount: &Mount, path: &SecretPath) -> bool {
    acl.judge(&right(Operation::Read, mount, "data", path)).0
}

pub(crate) fn require_read(acl: &Acl, mount: &Mount, path: &SecretPath) -> Result<(), Error> {
    acl.require(&right(Operation::Read, mount, "data", path))
}

pub(crate) fn require_delete(acl: &Acl, mount: &Mount, path: &SecretPath) -> Result<(), Error> {
    acl.require(&right(Operation::Delete, mount, "metadata", path))
}

pub(crate) fn require_copy(
    acl: &Acl,
    source: &Secret<'_>,
    (mount, path): (&Mount, &SecretPath),
    now_ms: u64,
) -> Result<(), Error> {
    require_read(acl, source.mount, &source.path)?;
    acl.require(&Right::create(api_path(mount, "data", path.as_str())))?;
    let is_in_place = source.mount.uuid() == mount.uuid() && source.path == *path;
    // What comes back to its own path is as hidden as it was.
    if !mount.is_versioned() || is_in_place {
        return Ok(());
    }
    if source.meta.as_ref().is_some_and(Meta::has_settings) {
        acl.require(&right(Operation::Read, source.mount, "metadata", &source.path))?;
        acl.require(&Right::create(api_path(mount, "metadata", path.as_str())))?;
    }
    // Else the caller could undelete the copy, and read what they may not read at the source.
    if source.stored_versions().iter().any(|number| !source.is_readable(*number, now_ms)) {
        acl.require(&right(Operation::Write, source.mount, "undelete", &source.path))?;
    }
    Ok(())
}
