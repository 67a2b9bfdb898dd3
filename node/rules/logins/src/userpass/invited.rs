//! Users who choose their own password, by an invitation or a reset link.

use conclave_kernel::credential::Maker;
use conclave_kernel::password_hash::StoredHash;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;

pub use super::user::{Revoked, check_length};
use super::user::{User, unusable_hash};
use crate::lockout::failures;
use crate::named;

/// Sets the password that an invited user has chosen, and resets the count of wrong passwords. A user who
/// does not exist yet is created without policies.
pub fn set_password(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    hash: StoredHash,
    maker: Maker,
) -> Result<Txn, Error> {
    let found = named::load::<User>(ctx, mount.uuid(), name)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut user = found.map_or_else(|| User::new(unusable_hash(), ctx.now_ms), |found| found.value);

    user.hash = hash;
    user.maker = maker;
    user.is_invited = true;
    user.revoked = None;

    let mut txn = named::put(ctx, mount, name, revision, &user)?;
    txn.delete(failures::key(ctx.barrier, mount.uuid(), name));
    Ok(txn)
}

/// Revokes a user's password, and remembers its hash so that a reset link cannot set it again.
/// `totp_fingerprints` identifies the second factors that are revoked with it.
pub fn end_password(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    totp_fingerprints: &[String],
) -> Result<Txn, Error> {
    let mut found = named::load::<User>(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;

    let hash = std::mem::replace(&mut found.value.hash, unusable_hash());
    let revoked = found.value.revoked.get_or_insert_default();
    if hash != unusable_hash() {
        revoked.password = Some(hash);
    }
    revoked.totp_fingerprints.extend(totp_fingerprints.iter().cloned());

    named::put(ctx, mount, name, found.revision, &found.value)
}

/// Returns the revoked password and second factors of a user. The result is empty for an unknown user.
pub fn revoked(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Revoked, Error> {
    Ok(named::load::<User>(ctx, mount.uuid(), name)?
        .and_then(|found| found.value.revoked)
        .unwrap_or_default())
}

/// Returns whether a user has a usable password, or `None` if there is no such user.
pub fn has_password(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<bool>, Error> {
    Ok(named::load::<User>(ctx, mount.uuid(), name)?.map(|found| found.value.hash != unusable_hash()))
}

/// Visits the name of each invited user who currently has a password.
pub fn each(
    ctx: &Context<'_>,
    mount: &Mount,
    mut visit: impl FnMut(String) -> Result<(), Error>,
) -> Result<(), Error> {
    named::each(ctx, mount, |name, user: User| {
        if user.is_invited && user.hash != unusable_hash() { visit(name) } else { Ok(()) }
    })
}
