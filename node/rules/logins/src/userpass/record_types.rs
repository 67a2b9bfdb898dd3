//! The record and credential types of `userpass`. A user's record has settings and a password. The settings have a
//! history, and a restore rolls them back. A password that is known to have been replaced does not come back.

use conclave_access::identity;
use conclave_faults::{Bug, planted};
use conclave_kernel::Operation::Write;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{Credential, CredentialType, Maker, Selection, Tracking, Visit};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack};
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_schema::Encode;

use super::invited;
use super::user::{User, unusable_hash};
use crate::named::{self, Shown};
use crate::objects;

const USERS: &str = "users";

pub const RECORD_TYPES: &[RecordType] =
    &[RecordType::new(Kind::UserpassUser, USERS, Class::Credential(Some(&USER), Merge::With(merge)))
        .with_references(|_, table, source| objects::policies_in(USERS, table, source))];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "password",
    issued_at: &[(Write, "users/{name}"), (Write, "users/{name}/password")],
    // `find` finds nothing: a search by password would cost one hash for each user, and would let callers
    // guess passwords without a lockout.
    tracking: Tracking::Stored { each, find: |_, _, _, _| Ok(()), end },
}];

const USER: ObjectType = ObjectType {
    patterns: &["users/{name}"],
    read: |_, source| {
        // The object has only the user's settings, so that the history keeps no password hashes.
        let mut user: User = source.parse()?;
        user.hash = unusable_hash();
        user.maker = Maker::default();
        user.revoked = None;
        Ok(vec![Object::new("user", format!("{USERS}/{}", source.name()), &user, user.show().to_json())])
    },
    put_back,
};

/// Puts back a user's earlier settings, and keeps the current password. A deleted user comes back without a
/// password.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut user = earlier.parse::<User>()?;
    let mut warnings = Vec::new();
    match earlier.present::<User>(ctx)? {
        Some(present) => {
            user.is_invited |= present.is_invited;
            user.revoked = present.revoked;
            user.hash = present.hash;
            user.maker = present.maker;
            user.created_ms = present.created_ms;
        }
        None => warnings.push(format!(
            "The user has no password: set one at {}{}/password",
            earlier.mount()?.path(),
            earlier.path
        )),
    }
    Ok(PutBack { warnings, ..earlier.put(ctx, &user)? })
}

/// Merges a user's record in a restore, so that a replaced password or a deleted user does not come back.
fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(mut user) = difference.load_restored::<User>(ctx)?.map(|found| found.value) else {
        difference.count(Outcome::Removed, USERS, 1);
        return Ok(());
    };

    match difference.load_present::<User>(ctx)?.map(|found| found.value) {
        // The password is unchanged, so the backup's record is restored as it is.
        Some(present) if present.hash == user.hash || planted::is(Bug::OldPasswordRestored) => {}
        // The backup may be newer than the present state, so the backup's password wins.
        _ if !difference.is_present_newer => difference.count(Outcome::Unverified, "passwords", 1),
        // The same user has another password now: restore the settings, but keep the present password.
        Some(present) if present.created_ms == user.created_ms => {
            user.is_invited |= present.is_invited;
            user.revoked = present.revoked;
            user.hash = present.hash;
            user.maker = present.maker;
            difference.put(ctx, txn, &user)?;
            difference.count(Outcome::StaysEnded, "passwords", 1);
        }
        // The user was deleted, and an earlier restore has removed their namesake.
        Some(_) if difference.is_rolled_back => {
            txn.delete(difference.key.to_vec());
            difference.count(Outcome::StaysEnded, USERS, 1);
        }
        // The user was deleted after the backup. A new user with the same name must not get the old user's
        // policies.
        namesake => {
            if namesake.is_some() {
                let mount = difference.mount.map_or("", Mount::path);
                let path = difference.path(ctx)?;
                let name = path.rsplit('/').next().unwrap_or_default();
                difference.warnings.push(format!(
                    "{mount}{USERS}/{name} was deleted and created again, and stays as it is now"
                ));
            }
            difference.take_present(txn);
            difference.count(Outcome::StaysEnded, USERS, 1);
        }
    }
    Ok(())
}

/// Visits the password of each user who has a usable one.
fn each(ctx: &Context<'_>, mount: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    named::each(ctx, mount, |name, user: User| {
        if user.hash == unusable_hash() {
            return Ok(());
        }
        let entity = identity::entity_by_alias(ctx, mount.accessor(), &name)?;
        visit(Credential {
            id: format!("{}{USERS}/{name}", mount.path()),
            description: format!("user {name}"),
            holder: entity.map(|entity| entity.value.id).unwrap_or_default(),
            maker: user.maker,
            handle: name,
            ..Credential::default()
        })
    })
}

/// Revokes passwords. The users keep their settings, because they may be colleagues who only need a new
/// password.
fn end(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, passwords: &[Credential]) -> Result<(), Error> {
    for password in passwords {
        txn.append(invited::end_password(ctx, mount, &password.handle, &[])?);
    }
    Ok(())
}
