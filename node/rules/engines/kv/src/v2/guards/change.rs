//! A new value or destination for a guarded key, as a proposal keeps it until it is written.

use std::ops::RangeInclusive;

use conclave_api::guarded::{Destination, is_placeholder, new_placeholder};
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_proto::secret::Secret;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::guarded_value::{self as record, GuardedValue};
use crate::v2::Slot;

/// The length of a value, in bytes. A shorter one would also be masked where a response has it by chance.
const VALUE_BYTES: RangeInclusive<usize> = 8..=4_096;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GuardChange {
    pub(crate) placeholder: String,
    pub(crate) destination: Destination,
    /// `None` if the key keeps its value, or once the proposal is decided.
    pub(crate) value: Option<Zeroizing<String>>,
    /// Whether `destination` is only what the key had when the change was drafted.
    pub(crate) keeps_destination: bool,
}

/// Refuses a value that cannot be sent in a header, or masked in a response.
pub(crate) fn check_value(key: &str, value: &str) -> Result<(), Error> {
    let key = key_name::shown(key);
    if is_placeholder(value) {
        return Err(Error::invalid(format!(
            "the new value of {key} is the placeholder of another guarded key: give the value from the provider"
        )));
    }
    let is_printable = value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if !is_printable || value.trim() != value || !VALUE_BYTES.contains(&value.len()) {
        return Err(Error::invalid(format!(
            "the guarded key {key} is sent in a header, so its value must have {} to {} printable ASCII characters, \
             without spaces around them. For an ordinary key of that name, first remove it with 'conclave unset'",
            VALUE_BYTES.start(),
            VALUE_BYTES.end()
        )));
    }
    Ok(())
}

impl GuardChange {
    /// Makes the placeholder for a new guarded key of the secret whose newest version is `newest`. The ID is a keyed hash,
    /// because a draft has no source of randomness.
    pub(crate) fn new_placeholder(
        ctx: &Context<'_>,
        (mount, path): (&Mount, &SecretPath),
        (key, newest): (&str, u64),
        destination: &Destination,
    ) -> String {
        let seed =
            format!("guarded key\0{}\0{}\0{key}\0{newest}\0{}", mount.uuid(), path.as_str(), ctx.now_ms);
        new_placeholder(destination, &ctx.barrier.token_hash(seed.as_bytes()))
    }

    /// Refuses to widen the destination without the value. Otherwise any writer could send the key to a server of their own.
    pub(crate) fn check_against(&self, key: &str, present: Option<&GuardedValue>) -> Result<(), Error> {
        let key = key_name::shown(key);
        match present {
            Some(present) if self.value.is_none() && !present.destination.covers(&self.destination) => {
                Err(Error::invalid(format!(
                    "this would let {key} be sent to more hosts, headers or paths than before, which needs its value: \
                     give the value again"
                )))
            }
            None if self.value.is_none() || self.keeps_destination => Err(Error::invalid(format!(
                "this secret has no guarded value of {key}: give the value, and say with -guard where it may be sent"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the transaction that writes the record. The next version of `slot` must have the placeholder.
    pub(crate) fn plan(
        &self,
        ctx: &mut Context<'_>,
        slot: &mut Slot<'_>,
        key: &str,
        entity_id: &str,
    ) -> Result<Txn, Error> {
        let present = record::load_owned(ctx, (slot.mount, slot.path), &self.placeholder)?;
        if present.is_none() && record::load(ctx, slot.mount, &self.placeholder)?.is_some() {
            return Err(Error::invalid(
                "the guarded key belongs to another secret by now: make the change again",
            ));
        }
        let present = present.map(|found| found.value);
        self.check_against(key, present.as_ref())?;

        let mut guarded = present.unwrap_or_else(|| GuardedValue {
            placeholder: self.placeholder.clone(),
            destination: Destination::default(),
            value: Secret::new(String::new()),
            set_ms: 0,
            set_by_entity: String::new(),
            owner: slot.path.as_str().to_owned(),
        });
        if !self.keeps_destination {
            guarded.destination.clone_from(&self.destination);
        }
        if let Some(value) = &self.value {
            crate::v2::leaked::refuse_value(ctx, slot.mount, slot.path, key, value)?;
            guarded.set(value, ctx.now_ms, entity_id);
        }

        slot.guards.note_change(key, &self.placeholder)?;
        let mut txn = Txn::default();
        record::put(ctx, &mut txn, slot.mount, &guarded, 0)?;
        Ok(txn)
    }
}
