//! What the record types of these engines have in common.

use conclave_kernel::crypto::Kind;
use conclave_kernel::hold::Hold;
use conclave_kernel::object::{self, Object, ObjectType, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Difference;
use conclave_kernel::{Context, Error, Mount, MountTable};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::connection;

pub type References = Result<Vec<(String, Reference)>, Error>;

/// A role that is stored with the fields of the API, and has no secret.
pub const PLAIN_ROLE: ObjectType = ObjectType {
    patterns: &["roles/{name}"],
    read: |_, source| {
        let role: Value = source.parse()?;
        Ok(vec![Object::new("role", format!("roles/{}", source.name()), &role, &role)])
    },
    put_back: object::put_unchanged,
};

/// The whole API path of `path` in the record's mount.
pub fn api_path(mounts: &MountTable, source: &Source<'_>, path: &str) -> String {
    let mount = mounts.iter().find(|mount| mount.uuid() == source.mount_uuid);
    format!("{}{path}", mount.map_or("", Mount::path))
}

/// A role needs its mount's one connection, which is configured at `path`.
pub fn needs_connection(ctx: &Context<'_>, mounts: &MountTable, role: &Source<'_>, path: &str) -> References {
    let exists = ctx.view.stamp(&connection::key(ctx.barrier, role.mount_uuid))?.is_some();
    let needed = Reference::object("connection", api_path(mounts, role, path), exists);
    Ok(vec![(api_path(mounts, role, &format!("roles/{}", role.name())), needed)])
}

/// The object at the API path `from` needs a password policy, unless `name` is empty.
pub fn needs_password_policy(ctx: &Context<'_>, from: String, name: &str) -> References {
    if name.is_empty() {
        return Ok(Vec::new());
    }
    let exists = ctx.view.stamp(&ctx.barrier.key(Kind::PasswordPolicy, [name]))?.is_some();
    Ok(vec![(from, Reference::object("password policy", format!("sys/policies/password/{name}"), exists))])
}

/// The backup's form of a record, and a newer one; `None`: there are not both.
pub fn restored_and_newer<T: DeserializeOwned>(
    ctx: &Context<'_>,
    difference: &Difference<'_>,
) -> Result<Option<(T, T)>, Error> {
    let restored = difference.load_restored(ctx)?.filter(|_| difference.is_present_newer);
    Ok(restored.map(|found| found.value).zip(difference.load_last_known(ctx)?))
}

/// Whether the present password is the newer one, by when each was set (0: unknown). It may have come from an older backup.
pub fn is_newer(difference: &Difference<'_>, present_ms: u64, restored_ms: u64) -> bool {
    difference.is_present_newer && !(1..restored_ms).contains(&present_ms)
}

/// Reports that the object at `path` does not go back to the backup.
pub fn warn_kept(difference: &mut Difference<'_>, path: &str) {
    let mount = difference.mount.map_or("", Mount::path);
    difference.warnings.push(format!(
        "{mount}{path} is kept as it is: it has a password or key that the backup lacks, and that may be known only here"
    ));
}

/// For the answer to a request that has rotated a password in another system.
pub fn hold_warnings(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Error> {
    let hold = Hold::load(ctx.view, ctx.barrier)?.filter(|hold| hold.covers(mount.uuid()));
    let warning = "This mount is on hold, but the credential was replaced in the real system. If the original \
                   cluster still runs, the one that it has no longer works: rotate or configure it there again.";
    Ok(hold.map(|_| warning.to_owned()).into_iter().collect())
}
