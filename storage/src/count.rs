//! Updates the counts of records while entries are applied ([`counted`]). A count is a record like
//! any other: it is part of the state hash and of snapshots, and the same on every node.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use conclave_proto::counted;
use conclave_proto::log::Limit;

use crate::keyspace::Keyspace;
use crate::record::EncodedRecord;

/// The counts that one log entry has changed so far. The entry's transactions mostly change the same few
/// counts, so these are collected here and written once.
#[derive(Default)]
pub struct Counts(BTreeMap<Vec<u8>, u64>);

impl Counts {
    /// Updates every count that includes `key`, after the record at `key` was created (`created`) or deleted.
    pub fn update<K: Keyspace>(
        &mut self,
        keyspace: &mut K,
        key: &[u8],
        created: bool,
    ) -> Result<(), K::Error> {
        if !counted::is_counted(key) {
            return Ok(());
        }

        for count_key in counted::counts_of(key) {
            let number = match self.0.entry(count_key) {
                Entry::Occupied(changed) => changed.into_mut(),
                Entry::Vacant(unchanged) => {
                    let number = read_stored(keyspace, unchanged.key())?;
                    unchanged.insert(number)
                }
            };
            *number = if created { number.saturating_add(1) } else { number.saturating_sub(1) };
        }
        Ok(())
    }

    /// Whether the count is below the limit. An expired record counts until it is deleted.
    pub fn holds<K: Keyspace>(&self, keyspace: &mut K, limit: &Limit) -> Result<bool, K::Error> {
        let number = match self.0.get(&limit.count_key[..]) {
            Some(changed) => *changed,
            None => read_stored(keyspace, &limit.count_key)?,
        };
        Ok(number < limit.fewer_than)
    }

    /// Writes the counts that the entry at `index` has changed.
    pub fn write<K: Keyspace>(&mut self, keyspace: &mut K, index: u64) -> Result<(), K::Error> {
        for (key, number) in std::mem::take(&mut self.0) {
            if let Some(before) = keyspace.record(&key)? {
                keyspace.summary().hash.remove(&key, before.as_stored());
            }
            if number == 0 {
                keyspace.delete(key.into());
                continue;
            }

            let record = EncodedRecord::new(index, 0, &number.to_be_bytes());
            keyspace.summary().hash.add(&key, record.as_stored());
            keyspace.put(key.into(), record);
        }
        Ok(())
    }
}

/// Reads the stored value of the count at `key`. A count without a record is 0.
fn read_stored<K: Keyspace>(keyspace: &mut K, key: &[u8]) -> Result<u64, K::Error> {
    Ok(counted::number(keyspace.record(key)?.as_ref().map(EncodedRecord::sealed)))
}
