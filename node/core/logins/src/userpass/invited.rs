//! Users who choose their own password, by an invitation or a reset link.

use conclave_kernel::credential::Maker;
use conclave_kernel::password_hash::StoredHash;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;

pub use super::user::{Revoked, check_length};
use super::user::{User, unusable_hash};
use crate::lockout::failures;
use crate::named;

/// A user who does not exist is created, without policies.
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

/// `totp_fingerprints`: those of the second factors that end with it.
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

pub fn revoked(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Revoked, Error> {
    Ok(named::load::<User>(ctx, mount.uuid(), name)?
        .and_then(|found| found.value.revoked)
        .unwrap_or_default())
}

/// `None`: there is no such user.
pub fn has_password(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<bool>, Error> {
    Ok(named::load::<User>(ctx, mount.uuid(), name)?.map(|found| found.value.hash != unusable_hash()))
}

/// Visits the names of those who have a password now.
pub fn each(
    ctx: &Context<'_>,
    mount: &Mount,
    mut visit: impl FnMut(String) -> Result<(), Error>,
) -> Result<(), Error> {
    named::each(ctx, mount, |name, user: User| {
        if user.is_invited && user.hash != unusable_hash() { visit(name) } else { Ok(()) }
    })
}
