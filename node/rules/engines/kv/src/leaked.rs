//! Searches whole folders for leaked values: for a declaration, and when a mount comes back. `v2/leaked/` has the rules.

use std::ops::ControlFlow::Continue;

use conclave_access::policy::Caller;
use conclave_access::review::preview::{Preview, append_step};
use conclave_api::guarded::is_placeholder;
use conclave_api::kv::{ValueMatch, ValueState};
use conclave_kernel::backend::{Class, Kept, RecordType, Replay};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::{key_name, variable};
use serde_json::Value as Json;

use crate::reference_syntax::{self, Piece};
use crate::references::{self, Rights};
use crate::store::{Location, Secret};
use crate::v2::guards;
pub use crate::v2::leaked::{Leak, Origin, Reach, SecretParts, declare, each, follow_rename};
use crate::v2::leaked::{Leaks, clean, has_any, put_versions};
use crate::v2::value_authors::peek;
use crate::wiped::WipedValue;
use crate::{envelope, rights, trashed};

/// The records exist since storage format 11.
pub const RECORD_TYPES: &[RecordType] =
    &[RecordType::new(Kind::Leak, "leaked values", Class::Revocation(Merge::Union))
        .with_gate_rule(gate_rule)];

/// A transaction erases no further secret once it has this many bytes.
const STEP_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of copies that are listed.
const COPIES_MAX: usize = 10_000;

/// Returns the value of the key `origin.key` in one version of a secret, by default the current one, and that version's number.
/// If the value was erased there, returns the leak that has erased it.
pub fn find_value(
    ctx: &Context<'_>,
    &Rights { caller, table }: &Rights<'_>,
    location: &Location<'_>,
    (origin, version): (Origin, Option<u64>),
    parts: SecretParts,
) -> Result<(Leak, u64), Error> {
    let path = location.shown();
    let secret = references::find(ctx, table, &path)?
        .ok_or_else(|| Error::unknown_item(format!("there is no secret {path}")))?;
    rights::require_read(caller, (&secret).into())?;
    let holder = secret.holder().ok_or(Error::NotFound)?;
    let meta = holder.meta;
    let number = version.unwrap_or(meta.current());

    let key = key_name::shown(&origin.key);
    let fields = peek(ctx, secret.mount, &secret.path, number)?;
    let has_references = meta.has_references(number);
    let value = &fields.0[origin.key.as_str()];
    if value.is_null() || variable::is_blank(value) || envelope::has_marks(&fields.0) {
        let parent = reference_syntax::parent(&fields.0).filter(|_| has_references);
        let advice = match parent {
            Some(parent) => {
                format!("If it inherits the key, declare the leak where that is stored, in {parent}")
            }
            None => "'conclave key history' shows the versions that have one".to_owned(),
        };
        return Err(Error::invalid(format!("version {number} of {path} has no value for {key}. {advice}")));
    }
    if let Some(leak) = Leaks::of(ctx, holder)?.0.into_iter().find(|leak| leak.is_marked_in(value)) {
        return Ok((leak, number));
    }

    if value.as_str().is_some_and(is_placeholder) {
        let found = guards::find(ctx, secret.mount, &secret.path, &origin.key)?;
        let found = found.filter(|_| number == meta.current()).ok_or_else(|| {
            Error::invalid(format!("{key} is guarded, and only the present value of a guarded key is kept"))
        })?;
        let mut leak = Leak::new(ctx, origin, &WipedValue(found.value.expose().as_str().into()).0, parts)?;
        leak.is_guarded = true;
        return Ok((leak, number));
    }

    let mut plain = WipedValue(value.clone());
    if has_references {
        if let Some(reference) = reference_syntax::references(value).first() {
            return Err(Error::invalid(format!(
                "{key} is made from {}: declare the key leaked that has the value itself",
                reference.shown()
            )));
        }
        if let Some(text) = value.as_str() {
            let pieces = reference_syntax::pieces(text);
            let texts =
                pieces.filter_map(|piece| if let Piece::Text(text) = piece { Some(text) } else { None });
            plain = WipedValue(String::from_iter(texts).into());
        }
    }
    Ok((Leak::new(ctx, origin, &plain.0, parts)?, number))
}

/// Searches folders for one leaked value, and erases it from all versions but the current ones.
pub struct Sweep<'a> {
    caller: &'a Caller,
    table: &'a MountTable,
    leak: &'a Leak,
    /// The versions that have or had the value, in the secrets that the caller may read.
    pub copies: Vec<ValueMatch>,
    /// Whether `copies` has no room for more.
    pub is_truncated: bool,
    /// Whether another transaction has to erase the rest.
    pub has_more: bool,
}

impl<'a> Sweep<'a> {
    pub fn new(caller: &'a Caller, table: &'a MountTable, leak: &'a Leak) -> Self {
        Self { caller, table, leak, copies: Vec::new(), is_truncated: false, has_more: false }
    }

    /// Searches folders that do not overlap, with their trash and their replicas.
    pub fn run(
        &mut self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        folders: &[Location<'_>],
    ) -> Result<(), Error> {
        for folder in folders {
            let mut holders = Vec::new();
            folder.each(ctx, None, |secret| {
                let is_replica = secret.meta.as_ref().is_some_and(|meta| meta.primary.is_some());
                if !is_replica && self.examine(ctx, &secret)? {
                    holders.push(secret);
                }
                Ok(Continue(()))
            })?;

            for secret in holders {
                self.has_more |= txn.size_bytes() >= STEP_BYTES;
                self.erase(ctx, txn, &secret)?;
                for mount in secret.other_regions(ctx, self.table)? {
                    let Some(replica) = Secret::find(ctx, &mount, secret.path.clone())? else { continue };
                    self.examine(ctx, &replica)?;
                    self.erase(ctx, txn, &replica)?;
                }
            }
            self.examine_trash(ctx, folder)?;
        }
        self.copies.sort_by(|one, other| (&one.path, other.version).cmp(&(&other.path, one.version)));
        Ok(())
    }

    /// Lists the copies in one secret. Returns whether any of its versions still has the value.
    fn examine(&mut self, ctx: &Context<'_>, secret: &Secret<'_>) -> Result<bool, Error> {
        if !self.leak.applies_to(secret.mount, &secret.path) {
            return Ok(false);
        }

        let mut has_value = false;
        for number in secret.stored_versions() {
            let fields = peek(ctx, secret.mount, &secret.path, number)?;
            let state = if secret.readable_version(ctx.now_ms) == Some(number) {
                ValueState::Current
            } else if secret.is_readable(number, ctx.now_ms) {
                ValueState::Older
            } else {
                ValueState::Deleted
            };
            has_value |= self.note(secret, number, &fields.0, state);
        }
        Ok(has_value)
    }

    /// Lists the copies in the trash. Nobody can read them there, and a restore erases them.
    fn examine_trash(&mut self, ctx: &Context<'_>, folder: &Location<'_>) -> Result<(), Error> {
        trashed::each(ctx, (folder.mount, folder.path.as_ref()), None, |path, entries| {
            if !self.leak.applies_to(folder.mount, &path) {
                return Ok(Continue(()));
            }
            for entry in entries {
                let whole = entry.value.load(ctx, folder.mount)?;
                let secret = Secret::from_whole(folder.mount, path.clone(), &whole)?;
                for (number, text) in &whole.versions {
                    self.note(&secret, *number, &WipedValue::parse(text)?.0, ValueState::InTrash);
                }
            }
            Ok(Continue(()))
        })?;
        Ok(())
    }

    /// Lists a version if it has the value, or had it and is not current. Returns whether it still has the value.
    fn note(&mut self, secret: &Secret<'_>, number: u64, fields: &Json, state: ValueState) -> bool {
        let mut has_value = false;
        let mut keys = Vec::new();
        for (key, value) in fields.as_object().into_iter().flatten() {
            let is_in = self.leak.is_in(key, value);
            has_value |= is_in;
            if is_in || (state != ValueState::Current && self.leak.is_marked_in(value)) {
                keys.push(key.clone());
            }
        }

        // A match confirms a guess, so only a reader of the secret learns of it.
        if !keys.is_empty() && rights::may_read(self.caller, secret, "data") {
            self.is_truncated |= self.copies.len() >= COPIES_MAX;
            if !self.is_truncated {
                self.copies.push(ValueMatch {
                    path: secret.shown(),
                    version: Some(number),
                    fields: keys,
                    state: state.into(),
                    ..ValueMatch::default()
                });
            }
        }
        has_value
    }

    fn erase(&self, ctx: &mut Context<'_>, txn: &mut Txn, secret: &Secret<'_>) -> Result<(), Error> {
        if self.has_more {
            return Ok(());
        }

        let current = secret.readable_version(ctx.now_ms);
        let mut changed = Vec::new();
        for number in secret.stored_versions().into_iter().filter(|number| Some(*number) != current) {
            let mut fields = peek(ctx, secret.mount, &secret.path, number)?;
            let mut is_changed = false;
            for (key, value) in fields.0.as_object_mut().into_iter().flatten() {
                is_changed |= self.leak.erase(ctx, &secret.path, key, value);
            }
            if is_changed {
                changed.push((number, fields));
            }
        }

        // If the current version is replaced meanwhile, it has to be erased too.
        secret.require(ctx, txn)?;
        secret.holder().map_or(Ok(()), |holder| put_versions(ctx, txn, holder, &changed))
    }
}

/// Erases leaked values from the mounts that `txn` brings back from the trash or from a backup.
fn gate_rule(ctx: &mut Context<'_>, txn: &mut Txn, _: &Replay<'_>) -> Result<Vec<Kept>, Error> {
    let mut kept = Vec::new();
    if !txn.writes.iter().any(|write| Kind::Mounts.matches(&write.key)) || !has_any(ctx)? {
        return Ok(kept);
    }

    let before = MountTable::load(ctx.view, ctx.barrier)?;
    let preview = Preview::new(ctx.view, &txn.writes, None);
    let after = &mut Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
    let table = MountTable::load(after.view, after.barrier)?;

    let mut step = Txn::default();
    for mount in table.iter().filter(|mount| mount.is_versioned()) {
        if before.iter().any(|known| known.uuid() == mount.uuid()) {
            continue;
        }
        let mut paths = Vec::new();
        Location { mount, path: None }.each(after, None, |secret| {
            paths.push(secret.path);
            Ok(Continue(()))
        })?;

        for path in paths {
            let secret = Secret::find(after, mount, path)?;
            let Some(holder) = secret.as_ref().and_then(Secret::holder) else { continue };
            let leaks = Leaks::of(after, holder)?;
            if !leaks.0.is_empty() {
                let messages = clean(after, &mut step, holder, &leaks, &Json::Null)?;
                kept.extend(messages.into_iter().map(|message| Kept { message, withheld: None }));
            }
        }
    }
    append_step(txn, step);
    Ok(kept)
}
