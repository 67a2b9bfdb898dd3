//! The record and credential types of `approle`. A role's settings have a history and are rolled back by a
//! restore. A merge with a newer present state brings back no replaced role ID and no revoked secret ID.

use std::ops::ControlFlow;

use conclave_kernel::Operation::Write;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::{Credential, CredentialType, Selection, Tracking, Visit};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack};
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::log::Txn;
use conclave_schema::Encode;

use super::role::{self, Role, RoleIdMapping};
use super::secret_id::{self, SecretId};
use crate::named::{self, Shown};
use crate::objects;

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::AppRole, objects::ROLES, Class::Configuration(&ROLE, Merge::With(merge)))
        .with_references(objects::role_references),
    RecordType::new(Kind::AppRoleId, "role IDs", Class::Derived(Merge::Backup)),
    RecordType::new(Kind::SecretId, "secret IDs", Class::Credential(None, Merge::Intersection)),
    RecordType::new(Kind::SecretIdAccessor, "accessors of secret IDs", Class::Derived(Merge::Intersection)),
    RecordType::new(Kind::SecretIdLogin, "last logins of secret IDs", Class::Derived(Merge::Intersection)),
    RecordType::new(Kind::AppRoleClearing, "jobs to delete secret IDs", Class::Derived(Merge::Union)),
];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "secret-id",
    issued_at: &[(Write, "role/{name}/secret-id"), (Write, "role/{name}/custom-secret-id")],
    tracking: Tracking::Stored { each, find, end },
}];

const ROLE: ObjectType = ObjectType {
    patterns: objects::ROLE_PATTERNS,
    read: |_, source| {
        // The HMAC key is left out because it is not a setting: it belongs to the imported secret IDs, and is
        // deleted with them.
        let mut role: Role = source.parse()?;
        role.imported_key = None;
        Ok(vec![Object::new("role", format!("role/{}", source.name()), &role, role.show().to_json())])
    },
    put_back,
};

/// Puts back a role's earlier settings. An existing role keeps its role ID and its secret IDs.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut role: Role = earlier.parse()?;
    if let Some(present) = earlier.present::<Role>(ctx)? {
        role.uid = present.uid;
        role.role_id = present.role_id;
        role.imported_key = present.imported_key;
        return earlier.put(ctx, &role);
    }

    // The role was deleted. With a new UID, its old secret IDs stay invalid even if they are still stored.
    role.uid = new_uuid(ctx);
    let txn = role::put(ctx, earlier.mount()?, earlier.name(), 0, None, &role)?;

    let mut warnings = Vec::new();
    if role.bind_secret_id {
        warnings.push("The role's secret IDs were revoked with it: create new ones".to_owned());
    }
    Ok(PutBack { warnings, ..txn.into() })
}

/// Merges a role's record in a restore, so that neither a replaced role ID nor the secret IDs of a deleted
/// role come back.
fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(mut role) = difference.load_restored::<Role>(ctx)?.map(|found| found.value) else {
        return Ok(());
    };

    // If the backup may be newer than the present state, the backup's role ID wins.
    if !difference.is_present_newer {
        if difference.load_present::<Role>(ctx)?.is_none_or(|present| present.value.role_id != role.role_id) {
            difference.count(Outcome::Unverified, "role IDs", 1);
        }
        return Ok(());
    }

    let path = difference.path(ctx)?;
    let (uuid, name) = path.split_once('/').ok_or_else(stored::unknown)?;
    let present = difference.load_present::<Role>(ctx)?.map(|found| found.value);

    // The secret IDs of a deleted role stay in the present state until the leader has deleted them. A new UID
    // keeps them from becoming valid again.
    let job = ctx.barrier.key(Kind::AppRoleClearing, [uuid, role.uid.as_str()]);
    let is_clearing = difference.present_view.stamp(&job)?.is_some();
    if is_clearing {
        role.uid = new_uuid(ctx);
    }

    if present.is_none() && !role.bind_secret_id {
        let mount = difference.mount.map_or("", Mount::path);
        difference
            .warnings
            .push(format!("{mount}role/{name} comes back, and its role ID is enough to log in"));
    }

    // If the role ID was replaced after the backup, keep the present ID, and make it lead to the role.
    match present.filter(|present| present.role_id != role.role_id) {
        Some(present) => {
            // Another role may have the backup's role ID by now, and must keep it.
            let old_key = role::id_key(ctx.barrier, uuid, &role.role_id);
            let old_mapping = stored::load::<RoleIdMapping>(ctx.view, ctx.barrier, &old_key, 0)?;
            if old_mapping.is_some_and(|found| found.value.name == name) {
                txn.delete(old_key);
            }

            let new_key = role::id_key(ctx.barrier, uuid, &present.role_id);
            stored::put(ctx, txn, &new_key, &path, &RoleIdMapping { name: name.to_owned() }, 0)?;
            role.role_id = present.role_id;
            difference.count(Outcome::StaysEnded, "role IDs", 1);
        }
        // The role must be written because it has a new UID.
        None if is_clearing => {}
        None => return Ok(()),
    }
    difference.put(ctx, txn, &role)
}

/// Describes a secret ID as a credential. It has no holder, because secret IDs are made for services.
fn describe(role: &str, secret_id: SecretId) -> Credential {
    Credential {
        description: format!("role {role}"),
        issued_ms: secret_id.created_ms,
        expires_ms: secret_id.expires_ms(),
        id: secret_id.accessor,
        maker: secret_id.maker,
        handle: role.to_owned(),
        ..Credential::default()
    }
}

/// Visits the secret IDs of all roles of the mount, except the expired ones.
fn each(ctx: &Context<'_>, mount: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    named::each(ctx, mount, |name, role: Role| {
        scan(ctx.view, &ctx.barrier.key(Kind::SecretId, [mount.uuid(), &role.uid]), None, |key, record| {
            if !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
                let payload = ctx.barrier.open(key, &record.sealed)?.payload;
                let secret_id = serde_json::from_slice(&payload).map_err(|_| stored::unknown())?;
                visit(describe(&name, secret_id))?;
            }
            Ok(ControlFlow::Continue(()))
        })
        .map(drop)
    })
}

/// Visits the secret IDs, in all roles of the mount, whose value or accessor is `text`.
fn find(ctx: &Context<'_>, mount: &Mount, text: &str, visit: Visit<'_>) -> Result<(), Error> {
    named::each(ctx, mount, |name, role: Role| {
        for hash in secret_id::hashes(ctx.barrier, &role, text)? {
            if let Some(found) = secret_id::load(ctx, mount, &role, &hash)? {
                visit(describe(&name, found.stored.value))?;
            }
        }

        if let Some(found) = secret_id::by_accessor(ctx, mount, &role, text)? {
            visit(describe(&name, found.stored.value))?;
        }
        Ok(())
    })
}

/// Revokes secret IDs that [`describe`] has described: `handle` is the name of the role, and `id` the accessor.
fn end(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, secret_ids: &[Credential]) -> Result<(), Error> {
    for credential in secret_ids {
        let role = role::load_existing(ctx, mount, &credential.handle)?.value;
        match secret_id::by_accessor(ctx, mount, &role, &credential.id)? {
            Some(found) => secret_id::revoke(ctx, txn, mount, &role, &found),
            None => return Err(Error::Corrupt("the accessor of a secret ID points to no record".to_owned())),
        }
    }
    Ok(())
}
