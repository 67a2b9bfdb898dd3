//! The record of a guarded key's value, and the hour of its last use.

use conclave_api::guarded::Destination;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::{Context, Error, Mount, Stored, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_proto::secret::Secret;
use serde::{Deserialize, Deserializer, Serialize};

use crate::records::TOMBSTONE_MS;
use crate::whole::WholeSecret;

const NAME: &str = "guarded keys";
/// Begins the name under which a node collects the uses of a key, among the reads of secrets.
const USE_PREFIX: &str = "/guarded/";

/// The records exist since storage format 11.
pub(crate) const RECORDS: RecordType =
    RecordType::engine(&["guarded"], NAME, Class::Credential(None, Merge::With(merge)));

/// A guarded key with its value. The type cannot be serialized or printed, so that no response can have it by accident.
#[derive(Deserialize)]
pub struct GuardedValue {
    pub placeholder: String,
    pub destination: Destination,
    #[serde(deserialize_with = "secret_text")]
    pub value: Secret<String>,
    /// When the value was given.
    pub set_ms: u64,
    /// The ID of the entity that gave the value, or an empty text.
    pub set_by_entity: String,
    /// The path below the mount of the only secret through which the key can be used.
    pub(crate) owner: String,
}

/// A [`GuardedValue`] as it is written to its record.
#[derive(Serialize)]
struct Written<'a> {
    placeholder: &'a str,
    destination: &'a Destination,
    value: &'a str,
    set_ms: u64,
    set_by_entity: &'a str,
    owner: &'a str,
}

fn secret_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret<String>, D::Error> {
    String::deserialize(deserializer).map(Secret::new)
}

impl GuardedValue {
    pub(crate) fn set(&mut self, value: &str, now_ms: u64, entity_id: &str) {
        self.value = Secret::new(value.to_owned());
        self.set_ms = now_ms;
        entity_id.clone_into(&mut self.set_by_entity);
    }

    fn written(&self) -> Written<'_> {
        let Self { placeholder, destination, value, set_ms, set_by_entity, owner } = self;
        Written { placeholder, destination, value: value.expose(), set_ms: *set_ms, set_by_entity, owner }
    }
}

pub(crate) fn key(ctx: &Context<'_>, mount: &Mount, placeholder: &str) -> Vec<u8> {
    RECORDS.key(ctx.barrier, mount.uuid(), &[placeholder])
}

pub(crate) fn load(
    ctx: &Context<'_>,
    mount: &Mount,
    placeholder: &str,
) -> Result<Option<Stored<GuardedValue>>, Error> {
    stored::load(ctx.view, ctx.barrier, &key(ctx, mount, placeholder), ctx.now_ms)
}

/// Whether a record's owner is in the trash. Such a record expires together with its owner.
pub(crate) fn is_trashed(record: &Stored<GuardedValue>) -> bool {
    record.expires_at_ms != 0
}

/// Loads a record only if it belongs to the secret at this path. After a restore, other secrets may list it too.
pub(crate) fn load_owned(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &SecretPath),
    placeholder: &str,
) -> Result<Option<Stored<GuardedValue>>, Error> {
    Ok(load(ctx, mount, placeholder)?
        .filter(|found| !is_trashed(found) && found.value.owner == path.as_str()))
}

/// Writes a record in place of any earlier write of it in `txn`. The transaction conflicts if the record has changed.
pub(crate) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    guarded: &GuardedValue,
    expires_at_ms: u64,
) -> Result<(), Error> {
    let key = key(ctx, mount, &guarded.placeholder);
    txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
    txn.writes.retain(|write| write.key != key);
    stored::put(ctx, txn, &key, &guarded.placeholder, &guarded.written(), expires_at_ms)
}

/// Deletes the record of a secret's guard, unless `txn` has given it another owner or put it into the trash.
pub(crate) fn end(
    ctx: &Context<'_>,
    txn: &mut Txn,
    place: (&Mount, &SecretPath),
    placeholder: &str,
) -> Result<(), Error> {
    let key = key(ctx, place.0, placeholder);
    if load_owned(ctx, place, placeholder)?.is_some() && txn.writes.iter().all(|write| write.key != key) {
        txn.delete(key);
    }
    Ok(())
}

/// Lets the values of a secret's guarded keys expire with its entry in the trash.
pub(crate) fn to_trash(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    whole: &WholeSecret,
    purge_ms: u64,
) -> Result<(), Error> {
    let owner = whole.moved_from.as_deref().unwrap_or(path.as_str());
    for placeholder in &whole.placeholders {
        if let Some(found) = load(ctx, mount, placeholder)?
            && !is_trashed(&found)
            && found.value.owner == owner
        {
            put(ctx, txn, mount, &found.value, purge_ms)?;
        }
    }
    Ok(())
}

/// Merges a record during a restore. Nobody has a copy of the value, and the provider may have revoked the backup's. So a
/// key keeps its present value and destination, and a key that has ended stays ended.
fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(Stored { value: mut restored, .. }) = difference.load_restored::<GuardedValue>(ctx)? else {
        return Ok(());
    };
    let present = difference.load_present::<GuardedValue>(ctx)?.map(|found| found.value);

    // At its former path, a secret has other users. They must not get a value that was set after it was moved.
    let merged = match present {
        None if difference.has_ended() => None,
        None => return Ok(()),
        Some(present) if difference.is_present_newer && present.owner == restored.owner => Some(present),
        Some(present) if present.destination.covers(&restored.destination) => return Ok(()),
        Some(present) if restored.destination.covers(&present.destination) => {
            restored.destination = present.destination;
            Some(restored)
        }
        Some(_) => None,
    };
    if let Some(merged) = merged {
        return difference.put(ctx, txn, &merged.written());
    }

    txn.delete(difference.key.to_vec());
    difference.count(Outcome::StaysEnded, NAME, 1);
    let warning = "Guarded keys that have ended or got other hosts since the backup come back without their values. \
                   Set each again with 'conclave set -guard'";
    difference.warnings.push(warning.to_owned());
    Ok(())
}

/// Returns the name under which a node collects the uses of a key.
pub(crate) fn use_name(placeholder: &str) -> String {
    [USE_PREFIX, placeholder].concat()
}

fn last_use_key(ctx: &Context<'_>, mount: &Mount, placeholder: &str) -> Vec<u8> {
    // No secret's path has an empty segment.
    ctx.barrier.key(Kind::KvLastRead, [mount.uuid(), "", "guarded", placeholder])
}

/// Returns the start of the hour in which a key was last used.
pub(crate) fn last_use_ms(ctx: &Context<'_>, mount: &Mount, placeholder: &str) -> Result<Option<u64>, Error> {
    let found = stored::load(ctx.view, ctx.barrier, &last_use_key(ctx, mount, placeholder), ctx.now_ms)?;
    Ok(found.map(|found| found.value))
}

/// Records a use, if `name` is a [`use_name`], and returns whether it is. The note expires, so nothing has to delete it.
pub(crate) fn note_use(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    name: &str,
    hour_ms: u64,
) -> Result<bool, Error> {
    let Some(placeholder) = name.strip_prefix(USE_PREFIX) else { return Ok(false) };
    if last_use_ms(ctx, mount, placeholder)?.is_none_or(|known_ms| known_ms < hour_ms) {
        let key = last_use_key(ctx, mount, placeholder);
        stored::put(ctx, txn, &key, "", &hour_ms, hour_ms + TOMBSTONE_MS)?;
    }
    Ok(true)
}
