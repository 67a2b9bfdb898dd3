//! The types of the records and credentials of the clouds' APIs.

use conclave_access::token::live::ACCESS_KEY_PATH;
use conclave_access::token::{self, credentials};
use conclave_kernel::Operation::Write;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::credential::{Credential, CredentialType, Tracking, Visit};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, Object, ObjectType, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;

use super::access_key::{self, AccessKey};

const SETTINGS_PATH: &str = "sys/config/cloud-apis";

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::AccessKey, "access keys", Class::Credential(None, Merge::Intersection))
        .with_references(key_references),
    RecordType::new(
        Kind::CloudApis,
        "settings of the clouds' APIs",
        Class::Configuration(&SETTINGS, Merge::Backup),
    )
    .with_references(mount_references),
];

const SETTINGS: ObjectType = ObjectType {
    patterns: &[SETTINGS_PATH],
    read: |_, source| {
        let settings: CloudApis = source.parse()?;
        Ok(vec![Object::new("configuration", SETTINGS_PATH.to_owned(), &settings, &settings)])
    },
    put_back: object::put_unchanged,
};

pub const ACCESS_KEY: CredentialType = CredentialType {
    name: "access-key",
    issued_at: &[(Write, ACCESS_KEY_PATH)],
    tracking: Tracking::Stored {
        each: |ctx, _, _, visit| each(ctx, &|_, found| !found.is_revoked, visit),
        find,
        end,
    },
};

pub const STS_SESSION: CredentialType =
    CredentialType { name: "sts-session", issued_at: &[], tracking: Tracking::Dependent };

fn each(
    ctx: &Context<'_>,
    is_meant: &dyn Fn(&AccessKey, &Credential) -> bool,
    visit: Visit<'_>,
) -> Result<(), Error> {
    stored::each(ctx.view, ctx.barrier, Kind::AccessKey, ctx.now_ms, |key: AccessKey| {
        let stored = key.stored_token(ctx)?;
        let description = match &stored {
            Some(token) if key.description.is_empty() => {
                format!("policies {}", token.entry.policies.join(", "))
            }
            _ => key.description.clone(),
        };

        let of_token = match stored {
            Some(token) => credentials::describe(&token.hash, &token.entry, token.expires_at_ms),
            None => Credential { is_revoked: true, ..Credential::default() },
        };
        let found = Credential {
            id: key.id.clone(),
            description,
            maker: key.maker.clone(),
            token_accessor: token::public_id(ctx.view, ctx.barrier, &key.token)?,
            ..of_token
        };
        if is_meant(&key, &found) { visit(found) } else { Ok(()) }
    })
}

fn find(ctx: &Context<'_>, _: &Mount, text: &str, visit: Visit<'_>) -> Result<(), Error> {
    // Keyed hashes are compared, so the time that it takes says nothing about a secret.
    let mac = |text: &str| ctx.barrier.token_mac(text.as_bytes());
    let is_meant = |key: &AccessKey, found: &Credential| {
        key.id.eq_ignore_ascii_case(text)
            || (key.owns_token && found.token_accessor == text)
            || matches!(&key.credential, access_key::Credential::Secret(secret) if mac(secret) == mac(text))
    };
    each(ctx, &is_meant, visit)
}

/// Ends access keys. A key with a token of its own stays in the list, as revoked.
fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, keys: &[Credential]) -> Result<(), Error> {
    for Credential { id, .. } in keys {
        let Some(key) = AccessKey::load(ctx.view, ctx.barrier, id)? else { continue };
        match key.stored_token(ctx)? {
            Some(own) if key.owns_token => txn.append(token::plan_revoke(ctx, &own)?),
            _ => txn.delete(access_key::record_key(ctx.barrier, id)),
        }
    }
    Ok(())
}

fn key_references(
    ctx: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let key: AccessKey = source.parse()?;
    let Some(token) = key.stored_token(ctx)? else { return Ok(Vec::new()) };
    let entity = Some(token.entry.entity_id.clone()).filter(|id| !id.is_empty()).map(Reference::Entity);
    let targets = Reference::policies(&token.entry.policies).into_iter().chain(entity);
    Ok(targets.map(|target| (format!("{ACCESS_KEY_PATH}/{}", key.id), target)).collect())
}

/// Returns the mounts that the settings name, except for default ones. A default mount may well be missing, because
/// its API may not be in use.
fn mount_references(
    _: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let single = |settings: &CloudApis| {
        let logins = [&settings.aws_web_identity_mount, &settings.azure_approle_mount]
            .map(|path| format!("auth/{path}"));
        [settings.aws_mount.clone(), settings.azure_mount.clone()].into_iter().chain(logins)
    };
    let settings: CloudApis = source.parse()?;
    let chosen = single(&settings).zip(single(&CloudApis::default())).filter(|(own, default)| own != default);
    let mounts = chosen.map(|(own, _)| own).chain(settings.aws_regions.into_values());
    Ok(mounts.map(|path| (SETTINGS_PATH.to_owned(), Reference::Mount(path))).collect())
}
