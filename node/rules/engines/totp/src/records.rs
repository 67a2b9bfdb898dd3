//! The engine's object and credential types, and how a restore merges its keys.

use conclave_kernel::Operation::Write;
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use conclave_schema::Encode;

use crate::key::{self, Key};

pub const NAME: &str = "TOTP keys";

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "totp-seed",
    issued_at: &[(Write, "keys/{name}")],
    tracking: Tracking::Untracked { advice: "its creator may have kept the seed: enrol a new one" },
}];

pub const KEY: ObjectType = ObjectType {
    patterns: &["keys/{name}"],
    read: |_, source| {
        let key: Key = source.parse()?;
        let object = Object::new("key", format!("keys/{}", source.name()), &key, key.to_response().to_json());
        Ok(vec![object.with_keys(vec![key.fingerprint()])])
    },
    put_back: object::put_unchanged,
};

/// Merges a key in a restore without losing a secret. If the two states have different secrets under one
/// name, the newer secret keeps the name, and the older one is stored under another.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let mount = difference.mount.ok_or_else(stored::unknown)?;
    let path = difference.path(ctx)?;
    let name = path.rsplit('/').next().unwrap_or_default();
    if difference.has_ended() {
        difference
            .warnings
            .push(format!("{}keys/{name} was deleted after the backup, and comes back", mount.path()));
    }

    let Some(present) = difference.load_last_known::<Key>(ctx)? else { return Ok(()) };
    let newer = match difference.load_restored::<Key>(ctx)?.map(|found| found.value) {
        None => present,
        Some(restored) if restored.fingerprint() == present.fingerprint() => return Ok(()),
        Some(restored) => {
            let (newer, older) =
                if difference.is_present_newer { (present, restored) } else { (restored, present) };
            let other_name = difference.name_aside(ctx, "keys", name, &older.fingerprint());
            key::put(ctx, txn, mount, &other_name, &older)?;
            newer
        }
    };
    difference.count(Outcome::Kept, NAME, 1);
    key::put(ctx, txn, mount, name, &newer)
}
