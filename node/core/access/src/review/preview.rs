//! The state as it would be after some writes, for a search that can be ended, and repeated on a few records alone.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use conclave_kernel::View;
use conclave_kernel::scan::right_after;
use conclave_kernel::view::{Cursor, Record, ViewError};
use conclave_proto::log::{Txn, Write};

pub type Keys = BTreeSet<Vec<u8>>;
type Found = Option<(Vec<u8>, Record)>;

/// It uses none of the view's caches: what is written here has no revision yet.
pub struct Preview<'a> {
    view: &'a dyn View,
    writes: BTreeMap<&'a [u8], &'a Write>,
    /// Scans find only these records. All can still be read by their keys.
    only: Option<&'a Keys>,
    position: RefCell<Vec<u8>>,
    has_ended: Cell<bool>,
}

impl<'a> Preview<'a> {
    pub fn new(view: &'a dyn View, writes: &'a [Write], only: Option<&'a Keys>) -> Self {
        let writes = writes.iter().map(|write| (&write.key[..], write)).collect();
        Self { view, writes, only, position: RefCell::default(), has_ended: Cell::new(false) }
    }

    /// The key of the record that a scan has found last.
    pub(super) fn position(&self) -> Vec<u8> {
        self.position.borrow().clone()
    }

    /// From now on scans find nothing.
    pub(super) fn end_scans(&self) {
        self.has_ended.set(true);
    }
}

/// Adds a step that was planned on a preview of the writes of `txn`.
pub fn append_step(txn: &mut Txn, mut step: Txn) {
    // The revisions of these records are not known yet, and their first writer has required the stored ones.
    let written = BTreeSet::from_iter(txn.writes.iter().map(|write| &write.key));
    step.preconditions.retain(|required| !written.contains(&required.key));
    let rewritten = BTreeSet::from_iter(step.writes.iter().map(|write| &write.key));
    txn.writes.retain(|write| !rewritten.contains(&write.key));
    txn.append(step);
}

fn record_of(write: &Write) -> Option<Record> {
    Some(Record { revision: u64::MAX, expires_at_ms: write.expires_at_ms, sealed: write.value.clone()? })
}

impl View for Preview<'_> {
    fn format(&self) -> u32 {
        self.view.format()
    }

    fn spend(&self, steps: usize) -> Result<(), ViewError> {
        self.view.spend(steps)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        self.writes.get(key).map_or_else(|| self.view.get(key), |write| Ok(record_of(write)))
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(PreviewCursor { preview: self, stored: None })
    }

    fn cursor_below(&self, prefix: &[u8]) -> Box<dyn Cursor + '_> {
        let stored = self.only.is_none().then(|| self.view.cursor_below(prefix));
        Box::new(PreviewCursor { preview: self, stored })
    }
}

struct PreviewCursor<'a> {
    preview: &'a Preview<'a>,
    stored: Option<Box<dyn Cursor + 'a>>,
}

impl PreviewCursor<'_> {
    fn first_of(&self, keys: &Keys, from: &[u8]) -> Result<Found, ViewError> {
        for key in keys.range::<[u8], _>((Included(from), Unbounded)) {
            if let Some(record) = self.preview.get(key)? {
                return Ok(Some((key.clone(), record)));
            }
        }
        Ok(None)
    }

    fn first(&mut self, from: &[u8]) -> Result<Found, ViewError> {
        let preview = self.preview;
        let cursor = self.stored.get_or_insert_with(|| preview.view.cursor());
        let mut stored = cursor.seek(from)?;
        while let Some((key, _)) = stored.take_if(|(key, _)| preview.writes.contains_key(key.as_slice())) {
            stored = cursor.seek(&right_after(&key))?;
        }
        let mut later = preview.writes.range::<[u8], _>((Included(from), Unbounded));
        let written = later.find_map(|(key, write)| Some((key.to_vec(), record_of(write)?)));
        Ok(stored.into_iter().chain(written).min_by(|one, other| one.0.cmp(&other.0)))
    }
}

impl Cursor for PreviewCursor<'_> {
    fn seek(&mut self, from: &[u8]) -> Result<Found, ViewError> {
        let found = match self.preview.only {
            _ if self.preview.has_ended.get() => None,
            Some(keys) => self.first_of(keys, from)?,
            None => self.first(from)?,
        };
        if let Some((key, _)) = &found {
            self.preview.position.borrow_mut().clone_from(key);
        }
        Ok(found)
    }
}
