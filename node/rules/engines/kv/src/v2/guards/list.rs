//! The list of a secret's guards in its metadata. Every write of the metadata, by any API, brings the list up to date
//! here, and is refused if it would put a readable value in place of a guarded one.

use conclave_kernel::{Context, Error};
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use prost::Message;
use serde_json::Value as Json;

use crate::guarded_value as record;
use crate::v2::{Meta, Slot};
use crate::wiped::WipedValue;

/// Maximum number of a secret's guards, with those that only older versions have.
const GUARDS_MAX: usize = 256;
/// Number of changes that a guard remembers, for the key's history.
const CHANGES_MAX: usize = 100;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Guard {
    #[prost(string, tag = "1")]
    pub(crate) placeholder: String,
    /// The key's name in the newest version that has the placeholder.
    #[prost(string, tag = "2")]
    pub(crate) key: String,
    /// The newest versions with which a person changed the value or the destination, in ascending order.
    #[prost(uint64, repeated, tag = "3")]
    changed_versions: Vec<u64>,
    /// The versions that have the placeholder, in ascending order.
    #[prost(message, repeated, tag = "4")]
    spans: Vec<Span>,
}

/// Consecutive versions.
#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

impl Guard {
    pub(crate) fn is_in(&self, number: u64) -> bool {
        self.spans.iter().any(|span| (span.first..=span.last).contains(&number))
    }

    /// Whether a person has changed the value or the destination after the version `since`.
    pub(crate) fn has_changed_after(&self, since: u64) -> bool {
        self.changed_versions.last().is_some_and(|number| *number > since)
    }

    /// Notes a new version with these fields, if it has the placeholder under any name.
    fn note_version(&mut self, number: u64, fields: &Json) {
        if fields[&self.key] != self.placeholder {
            let mut all = fields.as_object().into_iter().flatten();
            let Some((key, _)) = all.find(|(_, value)| **value == self.placeholder) else { return };
            self.key.clone_from(key);
        }
        match self.spans.last_mut() {
            Some(span) if span.last + 1 == number => span.last = number,
            _ => self.spans.push(Span { first: number, last: number }),
        }
    }

    /// Forgets the spans that have none of the `stored` versions, which must be in ascending order.
    fn keep_versions(&mut self, stored: &[u64]) {
        self.spans.retain(|span| {
            let next = stored.get(stored.partition_point(|number| *number < span.first));
            next.is_some_and(|number| *number <= span.last)
        });
    }
}

impl Meta {
    /// Whether `value` is the placeholder of a guarded key that a person has changed between two versions. Their fields do
    /// not show that.
    pub(crate) fn is_guard_changed(&self, value: Option<&Json>, one: u64, other: u64) -> bool {
        let is_between = |number: &u64| *number > one.min(other) && *number <= one.max(other);
        let mut guards =
            self.guards.iter().filter(|guard| value.is_some_and(|value| *value == guard.placeholder));
        guards.any(|guard| guard.changed_versions.iter().any(is_between))
    }

    /// Returns the guards whose placeholders are in the version that a read gets.
    pub(crate) fn live_guards(&self, now_ms: u64) -> impl Iterator<Item = &Guard> {
        self.guards
            .iter()
            .filter(move |guard| guard.is_in(self.current()) && self.is_readable(self.current(), now_ms))
    }
}

/// A secret's guards before a write. They are kept apart from the new metadata, so that no writer can lose or forge one.
#[derive(Default)]
pub(crate) struct Guards {
    all: Vec<Guard>,
    /// The names of the guarded keys that readers get.
    live_keys: Vec<String>,
    /// The newest version that `all` knows of.
    newest: u64,
}

impl Guards {
    pub(crate) fn from_meta(meta: &Meta, now_ms: u64) -> Self {
        Self {
            all: meta.guards.clone(),
            live_keys: meta.live_guards(now_ms).map(|guard| guard.key.clone()).collect(),
            newest: meta.current_version,
        }
    }

    /// Notes that the next version gives a key a guarded value, or another destination.
    pub(super) fn note_change(&mut self, key: &str, placeholder: &str) -> Result<(), Error> {
        let changed_version = self.newest + 1;
        if let Some(known) = self.all.iter_mut().find(|guard| guard.placeholder == placeholder) {
            if known.changed_versions.len() == CHANGES_MAX {
                known.changed_versions.remove(0);
            }
            known.changed_versions.push(changed_version);
            return Ok(());
        }

        // A former guard of the same name ends, so that no rollback brings back its hosts.
        for former in self.all.iter_mut().filter(|guard| guard.key == key) {
            former.spans.clear();
        }
        if self.all.iter().filter(|guard| guard.key != key).count() >= GUARDS_MAX {
            return Err(Error::invalid(format!(
                "a secret has at most {GUARDS_MAX} guarded keys in all its versions: choose another with -secret"
            )));
        }
        let (key, placeholder) = (key.to_owned(), placeholder.to_owned());
        self.all.push(Guard { placeholder, key, changed_versions: vec![changed_version], spans: Vec::new() });
        Ok(())
    }

    /// Whether a guard has ended, because the same key gets a new one.
    fn is_superseded(&self, guard: &Guard) -> bool {
        guard.spans.is_empty() && !guard.has_changed_after(self.newest)
    }

    /// Returns the guards that belong into `meta`, and deletes the values that no stored version stands for. `txn` must
    /// have the new versions.
    pub(crate) fn after_write(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        slot: &Slot<'_>,
        meta: &Meta,
    ) -> Result<Vec<Guard>, Error> {
        if self.all.is_empty() {
            return Ok(Vec::new());
        }

        // A replica has only its primary's versions.
        let stored = if meta.primary.is_none() { Vec::from_iter(meta.stored_versions()) } else { Vec::new() };
        let mut guards = Vec::from_iter(self.all.iter().filter(|guard| !self.is_superseded(guard)).cloned());
        for &number in stored.iter().filter(|number| **number > self.newest) {
            let key = slot.version_address(ctx, number).key;
            let written = txn.writes.iter().find(|write| write.key == key);
            let Some(sealed) = written.and_then(|write| write.value.as_deref()) else { continue };
            let fields = WipedValue::parse(&ctx.barrier.open(&key, sealed)?.payload)?;
            self.check_not_replaced(&guards, &fields.0)?;
            for guard in &mut guards {
                guard.note_version(number, &fields.0);
            }
        }

        guards.retain_mut(|guard| {
            guard.keep_versions(&stored);
            !guard.spans.is_empty()
        });
        for Guard { placeholder, .. } in &self.all {
            if guards.iter().all(|kept| kept.placeholder != *placeholder) {
                record::end(ctx, txn, (slot.mount, slot.path), placeholder)?;
            }
        }
        Ok(guards)
    }

    /// Refuses fields in which a guarded key has anything but the placeholder of one of `guards`. Their writer has probably
    /// sent the real value, which all readers would then get.
    fn check_not_replaced(&self, guards: &[Guard], fields: &Json) -> Result<(), Error> {
        let is_replaced = |key: &&String| {
            !fields[*key].is_null() && guards.iter().all(|guard| fields[*key] != guard.placeholder)
        };
        self.live_keys.iter().find(is_replaced).map_or(Ok(()), |key| Err(replacement_refusal(key)))
    }
}

pub(super) fn replacement_refusal(key: &str) -> Error {
    Error::invalid(format!(
        "{} is a guarded key, and this write would replace its placeholder by text that all readers get. To give it a \
         new value, use 'conclave set'. To make it an ordinary key, first remove it with 'conclave unset'",
        key_name::shown(key)
    ))
}
