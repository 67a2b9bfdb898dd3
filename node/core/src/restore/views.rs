//! The views of a merge. None uses a cache of decoded records: what is not committed has no revision.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use conclave_kernel::View;
use conclave_kernel::crypto::{Backup, Kind};
use conclave_kernel::restore::rolled_back_key;
use conclave_kernel::scan::right_after;
use conclave_kernel::view::{Cursor, Record, ViewError};
use conclave_proto::log::Txn;

type Entry = (Vec<u8>, Record);

/// Stands for the content of a rolled-back record that must not linger: a secret or a key.
pub const WITHHELD: &[u8] = &[0];
/// The memory of a write beside its key and value, about.
const WRITE_BYTES: usize = 64;

/// Writes to the restored state that are not committed yet.
#[derive(Default)]
pub struct Pending {
    writes: BTreeMap<Vec<u8>, Option<Record>>,
    pub bytes: usize,
}

impl Pending {
    /// `None`: it was not written.
    pub fn get(&self, key: &[u8]) -> Option<Option<&Record>> {
        self.writes.get(key).map(Option::as_ref)
    }

    pub fn set(&mut self, key: &[u8], record: Option<Record>) {
        self.bytes += WRITE_BYTES + key.len() + record.as_ref().map_or(0, |record| record.sealed.len());
        self.writes.insert(key.to_vec(), record);
    }

    /// Leaves out the kinds that both states share, such as events: they would take effect before the switch.
    pub fn add(&mut self, txn: Txn) {
        let is_restored = |key: &[u8]| {
            let kind = Kind::ALL.iter().find(|kind| key.first() == Some(&kind.byte()));
            kind.is_some_and(|kind| matches!(kind.lifecycle().backup, Backup::Restored(_)))
        };
        for write in txn.writes.into_iter().filter(|write| is_restored(&write.key)) {
            let expires_at_ms = write.expires_at_ms;
            self.set(&write.key, write.value.map(|sealed| Record { revision: 1, expires_at_ms, sealed }));
        }
    }

    pub fn into_txn(self) -> Txn {
        let mut txn = Txn::default();
        for (key, record) in self.writes {
            match record {
                Some(record) => txn.put_until(key, record.sealed, record.expires_at_ms),
                None => txn.delete(key),
            }
        }
        txn
    }

    pub fn over<'a>(&'a self, base: &'a dyn View) -> Overlay<'a> {
        Overlay { base, pending: self }
    }
}

pub struct Overlay<'a> {
    base: &'a dyn View,
    pending: &'a Pending,
}

impl View for Overlay<'_> {
    fn format(&self) -> u32 {
        self.base.format()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        self.pending.get(key).map_or_else(|| self.base.get(key), |record| Ok(record.cloned()))
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(OverlayCursor(self.pending, Lookahead::new(self.base)))
    }

    fn cursor_below(&self, prefix: &[u8]) -> Box<dyn Cursor + '_> {
        let cursor = self.base.cursor_below(prefix);
        Box::new(OverlayCursor(self.pending, Lookahead { cursor, from: None, found: None }))
    }
}

struct OverlayCursor<'a>(&'a Pending, Lookahead<'a>);

impl Cursor for OverlayCursor<'_> {
    fn seek(&mut self, from: &[u8]) -> Result<Option<Entry>, ViewError> {
        let mut from = from.to_vec();
        loop {
            let stored = self.1.peek(&from)?;
            let written = self.0.writes.range::<[u8], _>((Included(from.as_slice()), Unbounded)).next();
            match written.filter(|(key, _)| stored.is_none_or(|(at, _)| *key <= at)) {
                None => return Ok(stored.cloned()),
                Some((key, Some(record))) => return Ok(Some((key.clone(), record.clone()))),
                Some((key, None)) => from = right_after(key),
            }
        }
    }
}

/// A cursor that does not seek again for a record that it has found already.
pub struct Lookahead<'a> {
    cursor: Box<dyn Cursor + 'a>,
    from: Option<Vec<u8>>,
    found: Option<Entry>,
}

impl<'a> Lookahead<'a> {
    pub fn new(view: &'a dyn View) -> Self {
        Self { cursor: view.cursor(), from: None, found: None }
    }

    pub fn peek(&mut self, from: &[u8]) -> Result<Option<&Entry>, ViewError> {
        let is_found = self.from.as_deref().is_some_and(|last| last <= from)
            && self.found.as_ref().is_none_or(|(key, _)| from <= key.as_slice());
        if !is_found {
            self.found = self.cursor.seek(from)?;
            from.clone_into(self.from.get_or_insert_default());
        }
        Ok(self.found.as_ref())
    }
}

/// The present state, with the records that earlier restores have rolled back.
pub struct WithRolledBack<'a>(pub &'a dyn View);

impl View for WithRolledBack<'_> {
    fn format(&self) -> u32 {
        self.0.format()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        match self.0.get(key)? {
            None => Ok(self.0.get(&rolled_back_key(key))?.filter(|record| record.sealed != WITHHELD)),
            found => Ok(found),
        }
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        self.0.cursor()
    }

    fn cursor_below(&self, prefix: &[u8]) -> Box<dyn Cursor + '_> {
        self.0.cursor_below(prefix)
    }
}

/// Notes which records are asked for by their keys.
pub struct Recording<'a> {
    pub view: &'a dyn View,
    pub keys: RefCell<BTreeSet<Vec<u8>>>,
}

impl View for Recording<'_> {
    fn format(&self) -> u32 {
        self.view.format()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError> {
        self.keys.borrow_mut().insert(key.to_vec());
        self.view.get(key)
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        self.view.cursor()
    }

    fn cursor_below(&self, prefix: &[u8]) -> Box<dyn Cursor + '_> {
        self.view.cursor_below(prefix)
    }
}
