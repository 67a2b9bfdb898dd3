//! The credential types that the engine hands out, and the object type and references of its roles.

use conclave_credentials::records::{References, api_path, needs_password_policy};
use conclave_kernel::Operation::Read;
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_schema::Encode;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::credential::Credential;
use crate::role::{self, Role};
use crate::{STATIC_ROLE_RECORDS, connection};

pub const CREDENTIAL_TYPES: &[CredentialType] = &[
    CredentialType {
        name: "database-user",
        issued_at: &[(Read, "creds/{name}")],
        tracking: Tracking::Leased,
    },
    CredentialType {
        name: "static-database-password",
        issued_at: &[(Read, "static-creds/{name}")],
        tracking: Tracking::Shared {
            paths: static_paths,
            advice: "write to the mount's rotate-role/NAME; if the role has two users, then to confirm-rotation/NAME",
        },
    },
];

pub const ROLE: ObjectType =
    ObjectType { patterns: &["roles/{name}"], read: read_role, put_back: put_back_role };

fn read_role(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let mut role: Role = source.parse()?;
    let object =
        Object::new("role", format!("roles/{}", source.name()), &role, role::to_response(&role).to_json());
    let Credential::ClientCertificate(issuer) = &mut role.credential else { return Ok(vec![object]) };

    // The history stores the role without the CA's private key.
    issuer.ca_private_key = Zeroizing::default();
    Ok(vec![object.with_password(&role)])
}

/// Puts back an earlier version of a role. The role's present CA is kept, because the history does not store
/// `ca_private_key`.
fn put_back_role(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut role: Role = earlier.parse()?;
    match (&mut role.credential, earlier.present::<Role>(ctx)?.map(|present| present.credential)) {
        (Credential::ClientCertificate(issuer), Some(Credential::ClientCertificate(present))) => {
            issuer.ca_cert = present.ca_cert;
            issuer.ca_private_key = present.ca_private_key;
        }
        (Credential::ClientCertificate(issuer), _) if issuer.ca_private_key.is_empty() => {
            return Err(Error::invalid(
                "the history does not keep ca_private_key: write the role again, with that key",
            ));
        }
        (_, Some(Credential::ClientCertificate(_))) => {
            return Err(Error::invalid(
                "that version has no ca_private_key, and the role's would be lost: delete the role first",
            ));
        }
        _ => {}
    }

    let mut txn = role::require_free(ctx, earlier.mount()?, &STATIC_ROLE_RECORDS, earlier.name())?;
    txn.append(earlier.put(ctx, &role)?.txn);
    Ok(txn.into())
}

/// Returns the references of a role or static role: its connection, and its password policy if it has one.
pub fn references(ctx: &Context<'_>, mounts: &MountTable, source: &Source<'_>, area: &str) -> References {
    #[derive(Deserialize)]
    struct Dependencies {
        db_name: String,
        #[serde(default)]
        credential: Credential,
    }

    let Dependencies { db_name, credential } = source.parse()?;
    let from = api_path(mounts, source, &format!("{area}/{}", source.name()));
    let exists = connection::load(ctx, source.mount_uuid, &db_name)?.is_some();
    let path = api_path(mounts, source, &format!("{}/{db_name}", connection::AREA));

    let mut references = vec![(from.clone(), Reference::object("connection", path, exists))];
    if let Credential::Password { policy } = credential {
        references.extend(needs_password_policy(ctx, from, &policy)?);
    }
    Ok(references)
}

/// Lists the paths below the mount at which the passwords of static roles are read.
fn static_paths(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Error> {
    let prefix = STATIC_ROLE_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let names = stored::names_below(ctx.view, ctx.barrier, &prefix, 0)?;
    Ok(names.iter().map(|name| format!("static-creds/{name}")).collect())
}
