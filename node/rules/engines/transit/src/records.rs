//! Describes the engine's objects and credentials, and how its keys are put back from history or trash and
//! merged in a restore.

use conclave_faults::{Bug, planted};
use conclave_kernel::Operation::Read;
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::object::{self, Earlier, Object, ObjectType, PutBack, Source, fingerprint};
use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::log::Txn;
use serde_json::json;

use crate::config::Config;
use crate::key::{self, Key};

const VERSIONS: &str = "transit key versions";

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "exported-transit-key",
    issued_at: &[
        (Read, "export/encryption-key/{name}"),
        (Read, "export/encryption-key/{name}/{version}"),
        (Read, "export/signing-key/{name}"),
        (Read, "export/signing-key/{name}/{version}"),
        (Read, "export/hmac-key/{name}"),
        (Read, "export/hmac-key/{name}/{version}"),
        (Read, "byok-export/{destination}/{name}"),
        (Read, "byok-export/{destination}/{name}/{version}"),
        (Read, "backup/{name}"),
    ],
    tracking: Tracking::Shared {
        paths: export_paths,
        advice: "rotate the key, rewrap its ciphertexts, and raise its min_decryption_version",
    },
}];

pub const KEY: ObjectType = ObjectType { patterns: &["keys/{name}"], read, put_back };
pub const CONFIG: ObjectType = ObjectType {
    patterns: &["config/keys"],
    read: |_, source| {
        let config: Config = source.parse()?;
        Ok(vec![Object::new("configuration", "config/keys".to_owned(), &config, &config)])
    },
    put_back: object::put_unchanged,
};

/// Describes a stored key as an object, with a fingerprint for each piece of key material that it holds.
fn read(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let key: Key = source.parse()?;
    let mut keys = Vec::new();
    for (number, version) in &key.versions {
        keys.push(fingerprint(&(number, version.identity())));
        // The private key has its own fingerprint, because it is also lost if only its public key replaces
        // it.
        if key.key_type.is_asymmetric() && version.material.has_secret() {
            keys.push(fingerprint(&(number, version.identity(), "private")));
        }
    }

    let mut shown = json!({
        "type": key.key_type.name(),
        "latest_version": key.latest_version,
        "min_available_version": key.min_available_version,
    });
    if let Some(number) = key.skipped_until {
        shown["skipped_until"] = number.into();
    }
    Ok(vec![Object::new("key", format!("keys/{}", key.name), &key, shown).with_keys(keys)])
}

/// Puts an earlier state of a key back. If the present key is a state of the same key, it keeps its settings
/// and versions, and only regains the versions that it lacks.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mount = earlier.mount()?;
    let mut key = earlier.parse::<Key>()?;
    let mut warnings = Vec::new();
    let present = key::load(ctx, mount, &key.name)?;
    if let Some(present) = present.as_ref().filter(|present| present.key.agrees_with(&key)) {
        let former = std::mem::replace(&mut key, present.key.clone());
        key.min_available_version = key.min_available_version.min(former.min_available_version);
        key.add_versions(&former);
        if key.min_available_version < present.key.min_available_version {
            warnings.push(format!(
                "versions below {} decrypt again once you lower min_decryption_version at {}{}/config",
                key.min_decryption_version,
                mount.path(),
                earlier.path
            ));
        }
    }

    let txn = key::put(ctx, mount, present.map_or(0, |present| present.revision), &key)?;
    Ok(PutBack { warnings, ..txn.into() })
}

/// Merges a key of a backup with the present key of that name during a restore, so that versions that were
/// added since the backup are not lost.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let mount = difference.mount.ok_or_else(stored::unknown)?;
    let restored = difference.load_restored::<Key>(ctx)?.map(|found| found.value);

    if let Some(key) = restored.as_ref().filter(|_| difference.has_ended()) {
        let lost = match difference.trashed {
            Some(_) => "",
            None => {
                ". If it had newer versions, restore a later backup before you rotate it: else their numbers are used again"
            }
        };
        difference.warnings.push(format!(
            "{}keys/{} was deleted after the backup, and comes back{lost}",
            mount.path(),
            key.name
        ));
    }

    let present =
        difference.load_last_known::<Key>(ctx)?.filter(|_| !planted::is(Bug::KeyVersionsRolledBack));
    let Some(present) = present else { return Ok(()) };

    let (merged, kept) = match restored {
        None => (present.clone(), present.versions.len()),
        Some(restored) if restored.agrees_with(&present) => {
            let merged = unite(&restored, &present, difference.is_present_newer);
            let switches = [
                ("soft-deleted", merged.soft_deleted && !restored.soft_deleted),
                ("exportable", merged.exportable && !restored.exportable),
            ];
            for (state, _) in switches.into_iter().filter(|(_, is_new)| *is_new) {
                difference.warnings.push(format!("{}keys/{} stays {state}", mount.path(), merged.name));
            }

            let usable = restored.versions.range(restored.min_decryption_version..);
            let ended = usable.filter(|(number, _)| **number < merged.min_decryption_version).count();
            difference.count(Outcome::StaysEnded, VERSIONS, ended as u64);
            let kept =
                merged.versions.keys().filter(|number| !restored.versions.contains_key(number)).count();
            (merged, kept)
        }
        // Two different keys have had this name. The newer one keeps the name, and the older one is stored
        // under another name.
        Some(restored) => {
            let kept = present.versions.len();
            let (newer, mut older) =
                if difference.is_present_newer { (present, restored) } else { (restored, present) };
            older.name = difference.name_aside(
                ctx,
                "keys",
                &older.name,
                &older.version(older.latest_version)?.identity(),
            );
            older.auto_rotate_period_s = 0;
            if key::load(ctx, mount, &older.name)?.is_none() {
                txn.append(key::put(ctx, mount, 0, &older)?);
            }
            (newer, kept)
        }
    };

    difference.count(Outcome::Kept, VERSIONS, kept as u64);
    txn.append(key::put(ctx, mount, 0, &merged)?);
    Ok(())
}

/// Merges two states of one key. Versions that either state added are kept, and so are the settings that take
/// versions out of use.
fn unite(restored: &Key, present: &Key, is_present_newer: bool) -> Key {
    let (mut key, older) =
        if is_present_newer { (present.clone(), restored) } else { (restored.clone(), present) };
    if !is_present_newer {
        // It may be unknown which state is newer, so the stricter limits apply.
        key.min_available_version = key.min_available_version.max(older.min_available_version);
        key.min_decryption_version = key.min_decryption_version.max(older.min_decryption_version);
        key.min_encryption_version = match key.min_encryption_version.max(older.min_encryption_version) {
            0 => 0,
            version => version.max(key.min_decryption_version),
        };
        key.versions = key.versions.split_off(&key.min_available_version);
    }

    key.add_versions(older);
    (key.deletion_allowed, key.auto_rotate_period_s) =
        (restored.deletion_allowed, restored.auto_rotate_period_s);
    key
}

/// Lists the paths below the mount at which secret keys can be exported or backed up in clear.
fn export_paths(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Error> {
    let mut paths = Vec::new();
    for name in stored::names_below(ctx.view, ctx.barrier, &key::prefix(ctx.barrier, mount), 0)? {
        let found =
            stored::load::<Key>(ctx.view, ctx.barrier, &key::record_key(ctx.barrier, mount, &name), 0)?;
        let Some(key) = found.map(|found| found.value).filter(|key| key.exportable) else { continue };
        let ways = [
            ("export/encryption-key", key.key_type.encrypts()),
            ("export/signing-key", key.key_type.signs()),
            ("export/hmac-key", true),
            ("backup", key.allow_plaintext_backup),
        ];
        paths
            .extend(ways.into_iter().filter(|(_, is_open)| *is_open).map(|(way, _)| format!("{way}/{name}")));
    }
    Ok(paths)
}
