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
    let mut fingerprints = Vec::new();
    for (number, version) in &key.versions {
        fingerprints.push(fingerprint(&(number, version.identity())));
        // The private key has a fingerprint of its own. So replacing the version by one with only the public key counts
        // as a loss of key material.
        if key.key_type.is_asymmetric() && version.material.has_secret() {
            fingerprints.push(fingerprint(&(number, version.identity(), "private")));
        }
    }

    let mut summary = json!({
        "type": key.key_type.name(),
        "latest_version": key.latest_version,
        "min_available_version": key.min_available_version,
    });
    if let Some(number) = key.skipped_until {
        summary["skipped_until"] = number.into();
    }
    Ok(vec![Object::new("key", format!("keys/{}", key.name), &key, summary).with_keys(fingerprints)])
}

/// Puts an earlier state of a key back. If the present key is a state of the same key, it keeps its settings
/// and versions, and only regains the versions that it lacks.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mount = earlier.mount()?;
    let mut key = earlier.parse::<Key>()?;
    let present = key::load(ctx, mount, &key.name)?;

    let mut warnings = Vec::new();
    if let Some(present) = &present
        && present.key.agrees_with(&key)
    {
        let earlier_key = std::mem::replace(&mut key, present.key.clone());
        key.min_available_version = key.min_available_version.min(earlier_key.min_available_version);
        key.add_versions(&earlier_key);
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

    if let Some(key) = &restored
        && difference.has_ended()
    {
        let advice = match difference.trashed {
            Some(_) => "",
            None => {
                ". If it had newer versions, restore a later backup before you rotate it: otherwise their \
                 version numbers are used again"
            }
        };
        difference.warnings.push(format!(
            "{}keys/{} was deleted after the backup, and comes back{advice}",
            mount.path(),
            key.name
        ));
    }

    let Some(present) = difference.load_last_known::<Key>(ctx)? else { return Ok(()) };
    if planted::is(Bug::KeyVersionsRolledBack) {
        return Ok(());
    }

    let (merged, kept_versions) = match restored {
        None => (present.clone(), present.versions.len()),
        Some(restored) if restored.agrees_with(&present) => {
            let merged = merge_states(&restored, &present, difference.is_present_newer);
            report_kept_settings(difference, mount, &restored, &merged);
            let kept_versions =
                merged.versions.keys().filter(|number| !restored.versions.contains_key(number)).count();
            (merged, kept_versions)
        }
        // Two different keys have had this name. The newer one keeps the name, and the older one is stored
        // under another name.
        Some(restored) => {
            let kept_versions = present.versions.len();
            let (newer, mut older) =
                if difference.is_present_newer { (present, restored) } else { (restored, present) };
            let identity = older.version(older.latest_version)?.identity();
            older.name = difference.name_aside(ctx, "keys", &older.name, &identity);
            older.auto_rotate_period_s = 0;
            if key::load(ctx, mount, &older.name)?.is_none() {
                txn.append(key::put(ctx, mount, 0, &older)?);
            }
            (newer, kept_versions)
        }
    };

    difference.count(Outcome::Kept, VERSIONS, kept_versions as u64);
    txn.append(key::put(ctx, mount, 0, &merged)?);
    Ok(())
}

/// Reports the settings of `merged` that the backup's key did not have, and that the restore does not undo.
fn report_kept_settings(difference: &mut Difference<'_>, mount: &Mount, restored: &Key, merged: &Key) {
    let mut warn = |state: &str| {
        difference.warnings.push(format!("{}keys/{} stays {state}", mount.path(), merged.name));
    };
    if merged.soft_deleted && !restored.soft_deleted {
        warn("soft-deleted");
    }
    if merged.exportable && !restored.exportable {
        warn("exportable");
    }

    let usable_in_backup = restored.versions.range(restored.min_decryption_version..);
    let disabled = usable_in_backup.filter(|(number, _)| **number < merged.min_decryption_version).count();
    difference.count(Outcome::StaysEnded, VERSIONS, disabled as u64);
}

/// Merges two states of one key. Versions that either state added are kept, and so are the settings that take
/// versions out of use.
fn merge_states(restored: &Key, present: &Key, is_present_newer: bool) -> Key {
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
    key.deletion_allowed = restored.deletion_allowed;
    key.auto_rotate_period_s = restored.auto_rotate_period_s;
    key
}

/// Lists the paths below the mount at which secret keys can be exported or backed up in clear.
fn export_paths(ctx: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Error> {
    let mut paths = Vec::new();
    for name in stored::names_below(ctx.view, ctx.barrier, &key::prefix(ctx.barrier, mount), 0)? {
        let found =
            stored::load::<Key>(ctx.view, ctx.barrier, &key::record_key(ctx.barrier, mount, &name), 0)?;
        let Some(key) = found.map(|found| found.value).filter(|key| key.exportable) else { continue };

        if key.key_type.encrypts() {
            paths.push(format!("export/encryption-key/{name}"));
        }
        if key.key_type.signs() {
            paths.push(format!("export/signing-key/{name}"));
        }
        paths.push(format!("export/hmac-key/{name}"));
        if key.allow_plaintext_backup {
            paths.push(format!("backup/{name}"));
        }
    }
    Ok(paths)
}
