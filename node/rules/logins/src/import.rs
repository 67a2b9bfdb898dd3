//! Finds the auth mounts that requests below `sys/import/` refer to.

use conclave_access::method;
use conclave_access::token::Method;
use conclave_kernel::{Error, Mount, MountTable};

/// Returns the mount and the name in the path `auth/MOUNT/FOLDER/NAME`. The name must already be in lower
/// case, because the caller's policies were checked against this spelling.
pub fn resolve<'t>(
    table: &'t MountTable,
    path: &str,
    kind: Method,
    folder: &str,
) -> Result<(&'t Mount, String), Error> {
    let invalid_path = || {
        Error::invalid(format!(
            "the path must be {folder}NAME, in lower case, below a mount of this login method"
        ))
    };

    let (mount, below) = table.resolve(path).ok_or_else(invalid_path)?;
    if Method::of(mount) != Some(kind) {
        return Err(invalid_path());
    }

    let given = below.strip_prefix(folder).ok_or_else(invalid_path)?;
    match method::subject(given) {
        Ok(name) if name == given => Ok((mount, name)),
        _ => Err(invalid_path()),
    }
}
