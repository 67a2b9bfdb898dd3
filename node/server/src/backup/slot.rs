//! Two slots for the records that a backup contains: a restore fills one while the cluster serves from the
//! other. A record's *stored key* is its key in a slot.
//!
//! ```text
//! first   [kind][...]                the key itself
//! second  [kind][0xff: 16 bytes][...]
//! ```
//!
//! A record at [`Kind::RestoreMarker`] says which of them is in use, so a restore takes effect, on every node
//! at the same point of the log, by one write. The rules in `conclave-system` do not know of slots: their keys
//! are translated here when the state is read or written. A transaction requires the marker by which its keys
//! were translated, so that none writes to the slot that is no longer in use.

use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::Bytes;
use conclave_kernel::crypto::{Backup, Kind, after_prefix, plain_key};
use conclave_kernel::scan::right_after;
use conclave_kernel::view::{Cursor, Record, ViewError};
use conclave_kernel::{Error, View};
use conclave_proto::counted::{self, SECOND_SLOT};
use conclave_proto::log::Txn;

use super::contents::part_of;
use super::file;
use super::handover::Handover;

const KIND_BYTES: usize = 1;
/// Offset of the rest of the key in a stored key of the second slot.
const REST_AT: usize = KIND_BYTES + SECOND_SLOT.len();

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Slot {
    #[default]
    First,
    Second,
}

impl Slot {
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }

    /// The slot in use, given the content of the restore marker.
    pub fn in_use(marker: Option<&[u8]>) -> Self {
        if marker.and_then(|content| content.first()) == Some(&SECOND) { Self::Second } else { Self::First }
    }

    /// The key under which this slot stores the record `key`.
    pub fn stored_key(self, key: &[u8]) -> Cow<'_, [u8]> {
        match key.split_first() {
            Some((kind, rest)) if self == Self::Second && has_slots(key) => {
                Cow::Owned([&[*kind], &SECOND_SLOT[..], rest].concat())
            }
            _ => Cow::Borrowed(key),
        }
    }

    /// Returns the exclusive upper bound of the stored keys that this slot's records with `prefix` can have.
    pub fn end_of(self, prefix: &[u8]) -> Option<Vec<u8>> {
        // The first slot's records of a kind end where those of the second slot begin.
        if self == Self::First && prefix.len() == KIND_BYTES && has_slots(prefix) {
            return Some(Self::Second.stored_key(prefix).into_owned());
        }
        after_prefix(&self.stored_key(prefix))
    }

    /// Translates a transaction's keys into the stored keys of this slot.
    #[must_use]
    pub fn place(self, mut txn: Txn) -> Txn {
        if self == Self::Second {
            let translate = |key: &mut Bytes| {
                if has_slots(key) {
                    let stored_key = self.stored_key(key).into_owned();
                    *key = stored_key.into();
                }
            };
            for precondition in &mut txn.preconditions {
                translate(&mut precondition.key);
            }
            for write in &mut txn.writes {
                translate(&mut write.key);
            }
            for limit in &mut txn.limits {
                translate(&mut limit.count_key);
            }
        }
        txn
    }

    /// The inverse of [`Slot::stored_key`]; `None` for a record of the other slot.
    pub fn key_at(self, stored_key: &[u8]) -> Option<Cow<'_, [u8]>> {
        if !has_slots(stored_key) {
            return Some(Cow::Borrowed(stored_key));
        }
        match (self, is_second(stored_key)) {
            (Self::First, false) => Some(Cow::Borrowed(stored_key)),
            (Self::Second, true) => {
                Some(Cow::Owned([&stored_key[..KIND_BYTES], &stored_key[REST_AT..]].concat()))
            }
            _ => None,
        }
    }

    /// Given a stored key of the other slot, returns the next stored key that may belong to this slot, if
    /// any.
    fn skip(self, stored_key: &[u8]) -> Option<Vec<u8>> {
        let kind = &stored_key[..KIND_BYTES];
        match self {
            // The second slot's records sort last within their kind.
            Self::First => after_prefix(kind),
            Self::Second => Some([kind, &SECOND_SLOT[..]].concat()),
        }
    }

    /// Returns the first record of this slot at or after the key `from`. The callback `seek` works on stored
    /// keys.
    pub fn seek<R, E>(
        self,
        from: &[u8],
        mut seek: impl FnMut(&[u8]) -> Result<Option<(Vec<u8>, R)>, E>,
    ) -> Result<Option<(Vec<u8>, R)>, E> {
        let mut from = self.stored_key(from).into_owned();
        while let Some((stored_key, record)) = seek(&from)? {
            if let Some(key) = self.key_at(&stored_key) {
                return Ok(Some((key.into_owned(), record)));
            }
            let Some(next) = self.skip(&stored_key) else { break };
            from = next;
        }
        Ok(None)
    }
}

/// Whether the record at `key` exists once per slot, so that a restore replaces it. Counts do, because they
/// follow from the counted records.
pub fn has_slots(key: &[u8]) -> bool {
    matches!(part_of(key), Some(Backup::Restored(_) | Backup::Keys)) || counted::is_count(key)
}

/// Returns the key of the record that marks a restore as running, until it ends or is abandoned.
pub fn note_key() -> Vec<u8> {
    [&plain_key(Kind::RestoreMarker)[..], b"note"].concat()
}

/// The key of the record that pauses writes to the slot in use, while a restore merges the last changes
/// before its switch. The record expires, so writes resume if the restoring node dies.
pub const PAUSE_KEY: &[u8] = &[Kind::RestoreMarker as u8, b'p'];

/// Plans a transaction after which `slot` has the `wanted` records and no others, from the key `from` on.
/// `view` must show that slot. Advances `from`, and removes the handled records from `wanted`.
///
/// The transaction ends after `deletes_max` deletions, or after the last wanted record. If `wanted` is empty
/// from the start, it deletes towards the end of the slot.
///
/// Records that the slot already has are not written again, because the slot often holds a similar state.
pub fn overwrite(
    slot: Slot,
    view: &dyn View,
    from: &mut Vec<u8>,
    wanted: &mut VecDeque<file::Record>,
    deletes_max: usize,
) -> Result<Txn, ViewError> {
    let mut txn = Txn::default();
    let mut cursor = view.cursor();
    let mut deletes = 0;
    let deletes_to_end = wanted.is_empty();
    let mut stored = next_in_slots(&mut *cursor, from)?;

    // Walk the stored and the wanted records side by side, in key order.
    while deletes < deletes_max && (deletes_to_end || !wanted.is_empty()) {
        let existing = stored.take_if(|(key, _)| wanted.front().is_none_or(|next| *key <= next.key));
        if let Some((key, _)) = &existing {
            *from = right_after(key);
            stored = next_in_slots(&mut *cursor, from)?;
        }

        match existing {
            Some((key, _)) if wanted.front().is_none_or(|next| key < next.key) => {
                deletes += 1;
                txn.delete(key);
            }
            existing => {
                let Some(next) = wanted.pop_front() else { break };
                if next.key >= *from {
                    *from = right_after(&next.key);
                }
                let is_unchanged = existing.is_some_and(|(_, record)| {
                    record.expires_at_ms == next.expires_at_ms && record.sealed == next.sealed
                });
                if !is_unchanged {
                    txn.put_until(next.key, next.sealed, next.expires_at_ms);
                }
            }
        }
    }

    Ok(slot.place(txn))
}

/// Returns the first record at or after `from` that a restore writes. Skips counts and the kinds that have no
/// slots.
fn next_in_slots(cursor: &mut dyn Cursor, from: &[u8]) -> Result<Option<(Vec<u8>, Record)>, ViewError> {
    let mut found = cursor.seek(from)?;
    while let Some((key, _)) = found.take_if(|(key, _)| !has_slots(key) || counted::is_count(key)) {
        if let Some(next) = after_prefix(&key[..KIND_BYTES]) {
            found = cursor.seek(&next)?;
        }
    }
    Ok(found)
}

pub fn is_second(stored_key: &[u8]) -> bool {
    stored_key.get(KIND_BYTES..).is_some_and(|rest| rest.starts_with(&SECOND_SLOT))
}

/// Which slot is in use, and whether the cluster can serve from it.
#[derive(Default)]
pub struct RestoreMarker {
    pub slot: Slot,
    /// The revision of the marker's record; 0 if nothing was ever restored.
    pub revision: u64,
    pub state: State,
}

#[derive(Default)]
pub enum State {
    /// The slot in use holds a complete state, which the cluster's keys open.
    #[default]
    Whole,
    /// Like `Whole`, after an earlier release has restored the backup of another cluster that has the same
    /// keys.
    Foreign,
    /// An earlier release is restoring in place, or was interrupted while it did. Nothing may be read.
    Torn,
    /// Restored from another cluster, whose keys are not in use yet.
    HandedOver(Box<Handover>),
}

const FIRST: u8 = b'1';
const SECOND: u8 = b'2';
const FOREIGN: &[u8] = b"foreign";

impl RestoreMarker {
    /// Loads the marker. Its key is the same in both slots, so `view` may show either.
    pub fn load(view: &dyn View) -> Result<Self, Error> {
        let Some(record) = view.get(&plain_key(Kind::RestoreMarker))? else { return Ok(Self::default()) };
        let revision = record.revision;
        let (slot, state) = match record.sealed.split_first() {
            None => (Slot::First, State::Torn),
            Some((&FIRST, rest)) => (Slot::First, State::parse(rest)?),
            Some((&SECOND, rest)) => (Slot::Second, State::parse(rest)?),
            Some(_) => return Err(Error::Corrupt("the restore marker has an unknown version".to_owned())),
        };
        Ok(Self { slot, revision, state })
    }

    /// Encodes a marker.
    pub fn content(slot: Slot, handover: Option<&Handover>) -> Vec<u8> {
        let mut content = vec![if slot == Slot::First { FIRST } else { SECOND }];
        content.extend(handover.map(Handover::to_bytes).unwrap_or_default());
        content
    }

    pub fn is_whole(&self) -> bool {
        matches!(self.state, State::Whole | State::Foreign)
    }

    pub fn is_foreign(&self) -> bool {
        matches!(self.state, State::Foreign)
    }

    pub fn is_handed_over(&self) -> bool {
        matches!(self.state, State::HandedOver(_))
    }

    /// Translates a transaction's keys into stored keys, and makes it conflict if the marker has changed or writes are paused.
    #[must_use]
    pub fn map_txn(&self, mut txn: Txn) -> Txn {
        if !txn.is_empty() {
            let marker = plain_key(Kind::RestoreMarker);
            let is_guarded = txn.preconditions.iter().any(|known| known.key == marker);
            if !is_guarded {
                txn.require(marker, self.revision);
            }
            txn.require(PAUSE_KEY, 0);
        }
        self.slot.place(txn)
    }
}

impl State {
    fn parse(bytes: &[u8]) -> Result<Self, Error> {
        Ok(match bytes {
            [] => Self::Whole,
            FOREIGN => Self::Foreign,
            handover => Self::HandedOver(Box::new(Handover::from_bytes(handover)?)),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::backup::Excerpt;

    const BOTH: [Slot; 2] = [Slot::First, Slot::Second];

    fn key(kind: Kind, segment: u8) -> Vec<u8> {
        [&[kind.byte()], &[segment; 16][..]].concat()
    }

    /// Records of both slots, and one that has none, as they lie in the state.
    fn places() -> BTreeSet<Vec<u8>> {
        let mut places: BTreeSet<Vec<u8>> = [plain_key(Kind::NodeRegistry)].into();
        for slot in BOTH {
            for key in
                [plain_key(Kind::Mounts), key(Kind::KvV1, 1), key(Kind::KvV1, 0xfe), key(Kind::Lease, 3)]
            {
                places.insert(slot.stored_key(&key).into_owned());
            }
        }
        places
    }

    #[test]
    fn each_slot_shows_its_own_records_and_those_that_have_none() {
        let places = places();
        assert_eq!(places.len(), 9);
        for slot in BOTH {
            let (mut from, mut found) = (Vec::new(), Vec::new());
            let seek =
                |from: &[u8]| Ok::<_, ()>(places.range(from.to_vec()..).next().map(|key| (key.clone(), ())));
            while let Some((key, ())) = slot.seek(&from, seek).unwrap() {
                from = [&key[..], &[0]].concat();
                found.push(key);
            }
            let expected = [
                plain_key(Kind::NodeRegistry),
                plain_key(Kind::Mounts),
                key(Kind::KvV1, 1),
                key(Kind::KvV1, 0xfe),
                key(Kind::Lease, 3),
            ];
            assert_eq!(found, expected, "{slot:?}");
        }
    }

    #[test]
    fn the_range_of_a_prefix_has_the_records_of_one_slot() {
        for slot in BOTH {
            for (prefix, count) in [
                (vec![Kind::KvV1.byte()], 2),
                (key(Kind::KvV1, 0xfe), 1),
                (plain_key(Kind::Mounts), 1),
                (plain_key(Kind::NodeRegistry), 1),
            ] {
                let range = slot.stored_key(&prefix).into_owned()..slot.end_of(&prefix).unwrap();
                assert_eq!(places().range(range).count(), count, "{slot:?} {prefix:?}");
            }
        }
    }

    #[test]
    fn a_slot_is_overwritten_by_writing_only_what_differs() {
        let record = |&(segment, value): &(u8, &str)| file::Record {
            key: key(Kind::KvV1, segment),
            expires_at_ms: 0,
            sealed: value.into(),
        };
        let stored = [(1, "gone"), (2, "same"), (4, "old"), (5, "gone"), (7, "gone")];
        let view = Excerpt::collect(tempfile::tempfile().unwrap(), |keep| {
            Ok(stored.iter().map(record).try_for_each(keep)?)
        })
        .unwrap();
        let (mut from, mut wanted) =
            (Vec::new(), [(2, "same"), (3, "new"), (4, "new"), (6, "new")].iter().map(record).collect());
        let mut next = || {
            let txn = overwrite(Slot::First, &view, &mut from, &mut wanted, 2).unwrap();
            txn.writes.iter().map(|write| (write.key[1], write.value.is_some())).collect::<Vec<_>>()
        };
        assert_eq!(next(), [(1, false), (3, true), (4, true), (5, false)]);
        assert_eq!([next(), next(), next()], [vec![(6, true)], vec![(7, false)], vec![]]);
    }

    #[test]
    fn a_key_comes_back_from_its_place_and_from_no_other_slot() {
        for slot in BOTH {
            for key in [plain_key(Kind::Keyring), key(Kind::Token, 7), vec![0x7e], vec![]] {
                let stored_key = slot.stored_key(&key).into_owned();
                assert_eq!(slot.key_at(&stored_key).as_deref(), Some(&key[..]));
                assert_eq!(slot.other().key_at(&stored_key).is_none(), has_slots(&key));
            }
            assert_eq!(*slot.stored_key(&key(Kind::Cubbyhole, 7)), key(Kind::Cubbyhole, 7));
        }
    }

    #[test]
    fn a_transaction_goes_to_the_slot_in_use_and_fails_once_it_is_not() {
        let mut txn = Txn::default();
        txn.require(key(Kind::Token, 1), 5);
        txn.put(key(Kind::KvV1, 1), "x");
        txn.limit(vec![0x7e], 9);
        let marker = RestoreMarker { slot: Slot::Second, revision: 7, state: State::Whole };
        let placed = marker.map_txn(txn.clone());
        assert_eq!(placed.preconditions[0].key, Slot::Second.stored_key(&key(Kind::Token, 1)).into_owned());
        assert_eq!(placed.preconditions[1].key, plain_key(Kind::RestoreMarker));
        assert_eq!(placed.preconditions[1].revision, 7);
        assert_eq!(placed.writes[0].key, Slot::Second.stored_key(&key(Kind::KvV1, 1)).into_owned());
        assert_eq!(placed.limits[0].count_key, Slot::Second.stored_key(&[0x7e]).into_owned());
        // A transaction that was planned by an older mark keeps it.
        txn.require(plain_key(Kind::RestoreMarker), 3);
        assert_eq!(marker.map_txn(txn).preconditions.len(), 3);
    }
}
