//! Applies log entries to the state: a pure function of both (invariant I2).
//!
//! No clock, no randomness, and no IO except the [`Keyspace`]: the entry contains the time, and all replicas
//! that apply the same entries store the same bytes. Permissions and semantics were checked before the entry
//! was proposed; here only revisions are compared.

use bytes::Bytes;
use conclave_faults::{Bug, planted};
use conclave_proto::counted;
use conclave_proto::log::{Precondition, Txn, Write};
use conclave_proto::txn::Outcome;

use crate::change_feed::Position;
use crate::count::Counts;
use crate::faulty;
use crate::keyspace::Keyspace;
use crate::record::EncodedRecord;
use crate::types::{Batch, Response};

/// Maximum number of expired records that one batch deletes, so that no entry takes long to apply. Later
/// batches delete the rest. Readers do not see expired records, even before they are deleted.
pub const EXPIRED_RECORDS_PER_BATCH_MAX: usize = 256;

/// Applies the batch of the log entry at `index`. The index must not be 0: entry 0 is the first membership,
/// and revision 0 means "absent".
///
/// # Errors
/// The key space cannot be read. The caller must then discard the whole batch.
pub fn apply<K: Keyspace>(keyspace: &mut K, index: u64, batch: &Batch) -> Result<Response, K::Error> {
    // The cluster's time never runs backwards, even if a new leader's clock is behind.
    let summary = keyspace.summary();
    summary.time_ms = summary.time_ms.max(batch.time_ms());
    if planted::is(Bug::LocalClockInApply) {
        summary.time_ms = faulty::local_clock_ms();
    }
    if planted::is(Bug::TimeRunsBackwards) {
        summary.time_ms = batch.time_ms();
    }
    let time_ms = summary.time_ms;

    let counts = &mut Counts::default();
    drop_expired(keyspace, counts, time_ms)?;

    let mut outcomes = Vec::with_capacity(batch.txns().len());
    let mut next = Position { index, write: 0 };
    for txn in batch.txns() {
        outcomes.push(apply_txn(keyspace, counts, next, time_ms, txn)?);

        // Writes are numbered through the whole entry, including those of transactions that conflict.
        let writes = u32::try_from(txn.writes.len()).unwrap_or(u32::MAX);
        next.write = next.write.saturating_add(writes);
    }

    counts.write(keyspace, index)?;
    Ok(Response { outcomes, revision: index })
}

/// Deletes the oldest records that have expired at `time_ms`, up to [`EXPIRED_RECORDS_PER_BATCH_MAX`].
fn drop_expired<K: Keyspace>(keyspace: &mut K, counts: &mut Counts, time_ms: u64) -> Result<(), K::Error> {
    for (_, key) in keyspace.due(time_ms, EXPIRED_RECORDS_PER_BATCH_MAX)? {
        if remove(keyspace, key.clone())?.is_some() {
            counts.update(keyspace, &key, false)?;
        }
    }
    Ok(())
}

/// Applies all writes of a transaction if its preconditions and limits hold, and otherwise none. `first` is
/// the position of the transaction's first write.
fn apply_txn<K: Keyspace>(
    keyspace: &mut K,
    counts: &mut Counts,
    first: Position,
    time_ms: u64,
    txn: &Txn,
) -> Result<Outcome, K::Error> {
    for (position, precondition) in txn.preconditions.iter().enumerate() {
        // A precondition on a count must see the changes that this entry has made to it so far.
        if counted::is_count(&precondition.key) {
            counts.write(keyspace, first.index)?;
        }
        if !planted::is(Bug::PreconditionsIgnored) && !precondition_holds(keyspace, time_ms, precondition)? {
            return Ok(Outcome::Conflict { precondition: position });
        }
    }

    // A conflict names the failed check by its position. The positions of the limits follow those of the
    // preconditions.
    for (position, limit) in txn.limits.iter().enumerate() {
        if !counts.holds(keyspace, limit)? {
            return Ok(Outcome::Conflict { precondition: txn.preconditions.len() + position });
        }
    }

    for (write, number) in txn.writes.iter().zip(first.write..) {
        apply_write(keyspace, counts, Position { write: number, ..first }, write)?;
    }
    Ok(Outcome::Applied { revision: first.index })
}

/// Whether the record has the revision that the precondition requires. An absent or expired record has
/// revision 0.
fn precondition_holds<K: Keyspace>(
    keyspace: &mut K,
    time_ms: u64,
    precondition: &Precondition,
) -> Result<bool, K::Error> {
    let record = keyspace.record(&precondition.key)?.filter(|record| record.is_live_at(time_ms));
    Ok(record.map_or(0, |record| record.revision()) == precondition.revision)
}

/// Replaces or deletes one record, and keeps the hash, the counts and the expiry index in step with it.
fn apply_write<K: Keyspace>(
    keyspace: &mut K,
    counts: &mut Counts,
    at: Position,
    write: &Write,
) -> Result<(), K::Error> {
    let index = at.index;
    let Write { key, value, expires_at_ms } = write;
    if counted::is_count(key) {
        // Counts are maintained by `Counts` and cannot be written.
        return Ok(());
    }

    let before = remove(keyspace, key.clone())?;
    let is_created_or_deleted = before.is_some() != value.is_some();
    if is_created_or_deleted {
        counts.update(keyspace, key, value.is_some())?;
    }
    keyspace.note_change(at, key, before, value.as_deref());

    let Some(sealed) = value else { return Ok(()) };
    let revision = if planted::is(Bug::RevisionsRounded) { faulty::round_index(index) } else { index };
    let record = EncodedRecord::new(revision, *expires_at_ms, sealed);
    keyspace.summary().hash.add(key, record.as_stored());
    if *expires_at_ms != 0 {
        keyspace.index_expiry(*expires_at_ms, key);
    }
    keyspace.put(key.clone(), record);
    Ok(())
}

/// Deletes a record, and returns it, expired or not.
fn remove<K: Keyspace>(keyspace: &mut K, key: Bytes) -> Result<Option<EncodedRecord>, K::Error> {
    let Some(record) = keyspace.record(&key)? else { return Ok(None) };
    keyspace.summary().hash.remove(&key, record.as_stored());
    if record.expires_at_ms() != 0 {
        keyspace.unindex_expiry(record.expires_at_ms(), &key);
    }
    keyspace.delete(key);
    Ok(Some(record))
}

#[cfg(test)]
mod tests {
    use conclave_proto::log;

    use super::*;
    use crate::model::MapKeyspace;

    fn put(key: &'static str, expires_at_ms: u64) -> Txn {
        let mut txn = Txn::default();
        txn.put_until(key, key, expires_at_ms);
        txn
    }

    fn requiring(key: &'static str, revision: u64, mut txn: Txn) -> Txn {
        txn.require(key, revision);
        txn
    }

    fn run(state: &mut MapKeyspace, index: u64, time_ms: u64, txns: Vec<Txn>) -> Vec<Outcome> {
        let response = apply(state, index, &log::Batch { time_ms, txns }.into()).expect("maps can be read");
        assert_eq!(response.revision, index);
        response.outcomes
    }

    #[test]
    fn a_precondition_names_the_index_that_last_wrote_the_key() {
        let mut state = MapKeyspace::default();
        assert_eq!(run(&mut state, 1, 0, vec![put("a", 0)]), [Outcome::Applied { revision: 1 }]);
        let update = |revision| requiring("a", revision, put("a", 0));
        assert_eq!(run(&mut state, 2, 0, vec![update(0)]), [Outcome::Conflict { precondition: 0 }]);
        assert_eq!(run(&mut state, 3, 0, vec![update(1)]), [Outcome::Applied { revision: 3 }]);
        assert_eq!(run(&mut state, 4, 0, vec![update(1)]), [Outcome::Conflict { precondition: 0 }]);
    }

    #[test]
    fn a_conflict_names_the_first_precondition_that_failed_and_writes_nothing() {
        let mut state = MapKeyspace::default();
        run(&mut state, 1, 0, vec![put("a", 0)]);
        let before = state.clone();
        let txn = requiring("c", 5, requiring("b", 9, requiring("a", 1, put("d", 0))));
        assert_eq!(run(&mut state, 2, 0, vec![txn]), [Outcome::Conflict { precondition: 1 }]);
        assert!(state == before);
    }

    #[test]
    fn later_transactions_of_a_batch_see_earlier_ones() {
        let mut state = MapKeyspace::default();
        let create = || requiring("a", 0, put("a", 0));
        assert_eq!(
            run(&mut state, 1, 0, vec![create(), create()]),
            [Outcome::Applied { revision: 1 }, Outcome::Conflict { precondition: 0 }]
        );
    }

    #[test]
    fn an_expired_record_counts_as_absent_even_before_it_is_dropped() {
        let mut state = MapKeyspace::default();
        // One more than a batch deletes, so that the last one is still stored when it is read.
        let mut fill = Txn::default();
        for number in 0..=EXPIRED_RECORDS_PER_BATCH_MAX {
            fill.put_until(format!("k{number:04}"), "x", 10);
        }
        run(&mut state, 1, 0, vec![fill]);
        let last = "k0256";
        assert_eq!(
            run(&mut state, 2, 10, vec![requiring(last, 1, Txn::default())]),
            [Outcome::Conflict { precondition: 0 }]
        );
        assert_eq!(state.records().count(), 1);
        assert_eq!(
            run(&mut state, 3, 10, vec![requiring(last, 0, put(last, 0))]),
            [Outcome::Applied { revision: 3 }]
        );
    }

    #[test]
    fn expired_records_go_oldest_first_and_boundedly() {
        let mut state = MapKeyspace::default();
        let mut fill = Txn::default();
        for number in 0..EXPIRED_RECORDS_PER_BATCH_MAX as u64 + 44 {
            // Keys ascend while times descend, so that key order and time order differ.
            fill.put_until(format!("k{number:04}"), "x", 1_000 - number);
        }
        run(&mut state, 1, 0, vec![fill]);
        run(&mut state, 2, 2_000, Vec::new());
        let left: Vec<u64> = state.records().map(|(_, record)| record.expires_at_ms).collect();
        assert_eq!(left.len(), 44);
        assert!(left.iter().all(|time| *time > 1_000 - 44), "the youngest stay: {left:?}");
        run(&mut state, 3, 2_000, Vec::new());
        assert_eq!(state.records().count(), 0);
        assert_eq!(state.hash(), crate::hash::StateHash::default());
    }

    #[test]
    fn a_rewritten_record_expires_at_its_new_time() {
        let mut state = MapKeyspace::default();
        run(&mut state, 1, 0, vec![put("a", 10)]);
        run(&mut state, 2, 5, vec![put("a", 20)]);
        run(&mut state, 3, 15, Vec::new());
        assert_eq!(state.records().count(), 1);
        run(&mut state, 4, 16, vec![put("a", 0)]);
        run(&mut state, 5, u64::MAX, Vec::new());
        assert_eq!(state.records().count(), 1);
    }

    const COUNTED: &str = "|aaaaaaaaaaaaaaaabbbbbbbbbbbbbbbb";
    const COUNT: &str = "~aaaaaaaaaaaaaaaa";

    fn counted(state: &MapKeyspace, key: &str) -> u64 {
        counted::number(state.live(key.as_bytes()).as_ref().map(|record| &record.sealed[..]))
    }

    #[test]
    fn a_count_follows_what_is_written_deleted_and_expires() {
        let mut state = MapKeyspace::default();
        let other = "|aaaaaaaaaaaaaaaacccccccccccccccc";
        run(&mut state, 1, 0, vec![put(COUNTED, 10), put(other, 0)]);
        assert_eq!((counted(&state, COUNT), counted(&state, "~")), (2, 2));
        run(&mut state, 2, 0, vec![put(COUNTED, 20)]);
        assert_eq!(counted(&state, COUNT), 2, "it was written anew");
        run(&mut state, 3, 20, Vec::new());
        assert_eq!(counted(&state, COUNT), 1);
        let mut delete = Txn::default();
        delete.delete(other);
        delete.delete(COUNTED);
        run(&mut state, 4, 20, vec![delete]);
        assert_eq!(state.records().count(), 0, "a count of nothing is not kept");
        assert_eq!(state.hash(), crate::hash::StateHash::default());
    }

    #[test]
    fn a_limit_lets_in_as_many_as_it_says_and_no_transaction_in_part() {
        let mut state = MapKeyspace::default();
        let limited = |key: &'static str| {
            let mut txn = requiring("a", 0, put(key, 10));
            txn.limit(COUNT, 1);
            txn
        };
        let second = "|aaaaaaaaaaaaaaaacccccccccccccccc";
        assert_eq!(
            run(&mut state, 1, 0, vec![limited(COUNTED), limited(second)]),
            [Outcome::Applied { revision: 1 }, Outcome::Conflict { precondition: 1 }]
        );
        assert_eq!(counted(&state, COUNT), 1);
        assert_eq!(
            run(&mut state, 2, 10, vec![limited(second)]),
            [Outcome::Applied { revision: 2 }],
            "the first has expired"
        );
    }

    #[test]
    fn a_precondition_sees_a_count_that_its_own_entry_has_changed() {
        let txns = vec![put(COUNTED, 0), requiring(COUNT, 0, put("a", 0))];
        assert_eq!(run(&mut MapKeyspace::default(), 1, 0, txns)[1], Outcome::Conflict { precondition: 0 });
    }

    #[test]
    fn nobody_writes_a_count() {
        let mut state = MapKeyspace::default();
        run(&mut state, 1, 0, vec![put(COUNTED, 0)]);
        let before = state.clone();
        let mut delete = Txn::default();
        delete.delete(COUNT);
        run(&mut state, 2, 0, vec![put(COUNT, 0), delete]);
        assert!(state == before);
    }

    #[test]
    fn time_never_runs_backwards() {
        let mut state = MapKeyspace::default();
        run(&mut state, 1, 100, vec![put("a", 50)]);
        assert_eq!(state.summary().time_ms, 100);
        run(&mut state, 2, 10, Vec::new());
        assert_eq!(state.summary().time_ms, 100, "a slow clock is ignored");
        assert_eq!(state.records().count(), 0, "and what had expired stays expired");
    }
}
