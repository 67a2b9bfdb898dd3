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
    let unknown = || {
        Error::invalid(format!(
            "the path must be {folder}NAME, in lower case, below a mount of this login method"
        ))
    };

    let (mount, below) =
        table.resolve(path).filter(|(mount, _)| Method::of(mount) == Some(kind)).ok_or_else(unknown)?;
    let name =
        below.strip_prefix(folder).and_then(|given| method::subject(given).ok().filter(|name| name == given));
    Ok((mount, name.ok_or_else(unknown)?))
}
