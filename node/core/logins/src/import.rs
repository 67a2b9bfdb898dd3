//! The mounts that routes below `sys/import/` name.

use conclave_access::method;
use conclave_access::token::Method;
use conclave_kernel::{Error, Mount, MountTable};

/// The mount and the name in `auth/MOUNT/FOLDER/NAME`. The name must be in lower case: policies were asked about this spelling.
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
