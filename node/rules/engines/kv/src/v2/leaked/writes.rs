//! Keeps leaked values out of what requests and rotations write, whichever API they come by.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::crypto::Kind;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::Value as Json;
use zeroize::Zeroizing;

use super::{Holder, Leaks, is_erased};
use crate::guarded_value;
use crate::records::{self, Address};
use crate::v2::value_authors::peek;
use crate::v2::{Author, Meta, Slot, whole};
use crate::whole::WholeSecret;
use crate::wiped::WipedValue;

/// Checks the change of a secret's metadata to `meta`. `txn` must already contain the new versions.
///
/// Refuses a version that becomes current with a leaked value or a marker, unless the version before has that under the same
/// key. Erases leaked values from the versions that are not current afterwards.
pub(crate) fn enforce(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    slot: &Slot<'_>,
    meta: &Meta,
) -> Result<(), Error> {
    let Slot { mount, path, .. } = *slot;
    let leaks = Leaks::at(ctx, mount, path)?;
    if leaks.0.is_empty() {
        return Ok(());
    }

    let before = whole::meta(ctx, mount, path)?;
    let was_read = before.as_ref().and_then(|before| before.readable_version(ctx.now_ms));
    let was_current = before.as_ref().map(Meta::current);
    let is_read = meta.readable_version(ctx.now_ms);
    let mut written = written_versions(ctx, txn, mount, path)?;
    let numbers = BTreeSet::from_iter(written.keys().copied().chain(was_current).chain([meta.current()]));

    for number in numbers {
        let is_written = written.contains_key(&number);
        let is_gone = meta.version(number).is_none_or(|version| version.destroyed);
        if is_gone || (!is_written && is_read == Some(number) && was_read == is_read) {
            continue;
        }
        let mut fields = match written.remove(&number) {
            Some(text) => WipedValue::parse(&text)?,
            None => peek(ctx, mount, path, number)?,
        };

        // An undeletion is not refused, because it is the only way to the version's other keys.
        let is_undeleted = !is_written && was_current == Some(number);
        let earlier = was_read.filter(|_| is_read == Some(number));
        let earlier = earlier.map(|earlier| peek(ctx, mount, path, earlier)).transpose()?;
        let earlier = earlier.as_ref().map_or(&Json::Null, |earlier| &earlier.0);
        if is_read == Some(number) {
            leaks.admit_guarded(ctx, txn, slot, [earlier, &fields.0], is_undeleted)?;
        }
        let erased = if is_read == Some(number) && !is_undeleted {
            let is_rotation = is_written && meta.author(number) == Some(Author::rotation());
            leaks.admit(ctx, path, earlier, &mut fields.0, is_rotation)?
        } else {
            !leaks.erase(ctx, path, &mut fields.0).is_empty()
        };

        if erased {
            let address = slot.version_address(ctx, number);
            txn.writes.retain(|write| write.key != address.key);
            records::put(ctx, txn, &address, &JsonText::of(&fields.0).into_bytes())?;
        }
    }
    Ok(())
}

/// Returns the text of each version of one secret that `txn` writes.
fn written_versions(
    ctx: &Context<'_>,
    txn: &Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<BTreeMap<u64, Zeroizing<Vec<u8>>>, Error> {
    let secret = Address::new(ctx.barrier, Kind::KvData, mount.uuid(), path);
    let mut versions = BTreeMap::new();
    for write in txn.writes.iter().filter(|write| write.key.starts_with(&secret.key)) {
        let Some(sealed) = &write.value else { continue };
        let opened = ctx.barrier.open(&write.key, sealed)?;
        let (owner, number) = opened.path.rsplit_once('/').ok_or_else(stored::unknown)?;
        if owner == secret.path {
            versions.insert(number.parse().map_err(|_| stored::unknown())?, opened.payload);
        }
    }
    Ok(versions)
}

impl Leaks {
    /// Checks the fields of a version that replaces one with the fields `earlier`. Returns whether it has changed them.
    ///
    /// A rotation may copy the old value to a second key. Refusing that would stop the rotation that ends the leak, so the
    /// copy is erased.
    fn admit(
        &self,
        ctx: &Context<'_>,
        path: &SecretPath,
        earlier: &Json,
        fields: &mut Json,
        is_rotation: bool,
    ) -> Result<bool, Error> {
        let mut is_changed = false;
        for (key, value) in fields.as_object_mut().into_iter().flatten() {
            let old = &earlier[key.as_str()];
            if is_erased(value) && !is_erased(old) && !is_rotation {
                return Err(Error::invalid(format!(
                    "the value of {} has leaked and was erased, so nothing is written. Give that key a new value. To roll \
                     back other keys, use 'conclave key rollback'",
                    key_name::shown(key)
                )));
            }

            for leak in self.0.iter().filter(|leak| !leak.is_in(key, old)) {
                if is_rotation {
                    is_changed |= leak.erase(ctx, path, key, value);
                } else if leak.is_in(key, value) {
                    return Err(refusal(key, &leak.id));
                }
            }
        }
        Ok(is_changed)
    }

    /// Refuses a placeholder that returns to the current version while it stands for a leaked value. An undeletion ends that
    /// value instead.
    fn admit_guarded(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        slot: &Slot<'_>,
        [earlier, fields]: [&Json; 2],
        is_undeleted: bool,
    ) -> Result<(), Error> {
        let place = (slot.mount, slot.path);
        for (key, value) in fields.as_object().into_iter().flatten() {
            let Some((leak, placeholder)) = self.behind(ctx, slot.mount, key, value)?.zip(value.as_str())
            else {
                continue;
            };
            let was_current =
                earlier.as_object().is_some_and(|earlier| earlier.values().any(|old| old == value));
            let record = guarded_value::key(ctx, slot.mount, placeholder);
            let gets_new_value = txn.writes.iter().any(|write| write.key == record);
            if was_current || gets_new_value || guarded_value::load_owned(ctx, place, placeholder)?.is_none()
            {
                continue;
            }
            if !is_undeleted {
                return Err(refusal(key, &leak.id));
            }
            guarded_value::end(ctx, txn, place, placeholder)?;
        }
        Ok(())
    }

    /// Returns the keys of a secret's current version that `is_meant` accepts.
    fn current_keys(
        &self,
        ctx: &Context<'_>,
        secret: Holder<'_>,
        is_meant: impl Fn(&str, &Json) -> bool,
    ) -> Result<Vec<String>, Error> {
        let number = secret.meta.readable_version(ctx.now_ms).filter(|_| !self.0.is_empty());
        let Some(number) = number else { return Ok(Vec::new()) };
        let fields = peek(ctx, secret.mount, secret.path, number)?;
        let meant = fields.0.as_object().into_iter().flatten().filter(|(key, value)| is_meant(key, value));
        Ok(meant.map(|(key, _)| key.clone()).collect())
    }

    fn refuse_copy(&self, ctx: &Context<'_>, source: Holder<'_>) -> Result<(), Error> {
        let keys = self.current_keys(ctx, source, |key, value| self.are_in(key, value))?;
        let Some(key) = keys.first() else { return Ok(()) };
        Err(Error::invalid(format!(
            "{} of {}{} still has a value that was declared leaked: replace it first",
            key_name::shown(key),
            source.mount.path(),
            source.path.as_str()
        )))
    }

    fn are_in(&self, key: &str, value: &Json) -> bool {
        self.0.iter().any(|leak| leak.is_in(key, value))
    }
}

fn refusal(key: &str, id: &str) -> Error {
    Error::invalid(format!(
        "{} would get a value that was declared leaked (ID {id}), so nothing is written. Give that key a new value, or \
         leave it out",
        key_name::shown(key)
    ))
}

/// Refuses a leaked value for a guarded key, whose value is in no version.
pub(crate) fn refuse_value(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    key: &str,
    value: &str,
) -> Result<(), Error> {
    let value = WipedValue(value.into());
    match Leaks::at(ctx, mount, path)?.0.iter().find(|leak| leak.is_in(key, &value.0)) {
        Some(leak) => Err(refusal(key, &leak.id)),
        None => Ok(()),
    }
}

/// Whether a guarded key's value has leaked, for the secret at `path`.
pub(crate) fn has_guarded_leak(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &SecretPath),
    key: &str,
    placeholder: &str,
) -> Result<bool, Error> {
    Ok(Leaks::at(ctx, mount, path)?.behind(ctx, mount, key, &placeholder.into())?.is_some())
}

/// Refuses to copy a secret whose current version still has a leaked value. The target may be beyond the leak's reach.
pub(crate) fn refuse_copy(ctx: &Context<'_>, source: Holder<'_>) -> Result<(), Error> {
    Leaks::of(ctx, source)?.refuse_copy(ctx, source)
}

/// Returns the keys of a secret's current version that need a new value, because they have a leaked one or a marker.
pub(crate) fn held_keys(ctx: &Context<'_>, secret: Holder<'_>) -> Result<Vec<String>, Error> {
    let leaks = Leaks::of(ctx, secret)?;
    leaks.current_keys(ctx, secret, |key, value| is_erased(value) || leaks.are_in(key, value))
}

/// Returns the secret `whole` as it may arrive at `target`, or `None` if no leak applies. `source` is where it is, or where it
/// was before it went into the trash or a backup, if it has versions. The leaks of both places count.
///
/// Only a move keeps a leaked value in the current version. A restore erases it, because a refusal would lose the other keys.
pub(crate) fn for_arrival(
    ctx: &Context<'_>,
    source: Option<Holder<'_>>,
    (mount, path): (&Mount, &SecretPath),
    whole: &WholeSecret,
) -> Result<Option<WholeSecret>, Error> {
    let mut leaks = Leaks::at(ctx, mount, path)?;
    if let Some(source) = source {
        leaks.0.append(&mut Leaks::of(ctx, source)?.0);
    }
    if leaks.0.is_empty() {
        return Ok(None);
    }

    let mut kept = None;
    if let Some(source) = source
        && whole::meta(ctx, source.mount, source.path)?.as_ref() == Some(source.meta)
    {
        if whole.moved_from.is_some() {
            kept = source.meta.readable_version(ctx.now_ms);
        } else {
            leaks.refuse_copy(ctx, source)?;
        }
    }

    let mut cleaned = WholeSecret {
        metadata: whole.metadata.clone(),
        rotation: whole.rotation.clone(),
        moved_from: whole.moved_from.clone(),
        ..WholeSecret::default()
    };
    for (&number, text) in &whole.versions {
        let mut fields = WipedValue::parse(text)?;
        let is_erased = kept != Some(number) && !leaks.erase(ctx, path, &mut fields.0).is_empty();
        cleaned.add(
            ctx,
            number,
            if is_erased { JsonText::of(&fields.0).into_bytes() } else { text.clone() },
        )?;
    }
    Ok(Some(cleaned))
}
