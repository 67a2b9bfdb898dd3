//! Picks the next entries from the index of due work, and skips those that a hold keeps waiting.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_kernel::due::{self, Entry, Item};
use conclave_kernel::hold::Hold;
use conclave_kernel::{Context, Error};
use conclave_runtime::blocking::run_blocking;

use crate::registry::ENGINES;

/// As a rule, no new entry has a due time further in the past than this.
const SETTLED_MS: u64 = 10_000;
/// How often the entries are read from the beginning during a hold, to find the exceptions to that rule.
const RESCAN_MS: u64 = 5 * 60 * 1_000;
/// If more items than this are under way, some wait for a slow system. Their entries are then read again only
/// every `BUSY_RESCAN_MS`.
const BUSY_REREAD_MAX: usize = 256;
const BUSY_RESCAN_MS: u64 = 5_000;

#[derive(Default)]
pub struct DueQueue {
    /// The key up to which a hold keeps all entries waiting. These stay at the head of the index, and would
    /// otherwise be read five times a second.
    held_until: Option<Vec<u8>>,
    /// The revision of the hold that `held_until` refers to, and when the scan last started from the
    /// beginning.
    hold_revision: u64,
    scanned_ms: u64,
    /// Without a hold: the last key that was read, and when reading first reached the end.
    read_until: Option<Vec<u8>>,
    caught_up_ms: Option<u64>,
}

impl DueQueue {
    /// Returns up to `count` due entries, except those of `busy` items. Only an item's first entry is
    /// returned, because several at once would conflict, and each would retry.
    pub fn next(
        &mut self,
        ctx: &Context<'_>,
        busy: &BTreeSet<Item>,
        count: usize,
    ) -> Result<Vec<Entry>, Error> {
        let mut picked = BTreeSet::new();
        let mut pick = |entry: &Entry| !busy.contains(&entry.item) && picked.insert(entry.item.clone());

        let Some(hold) = Hold::load(ctx.view, ctx.barrier)? else {
            let is_busy = busy.len() > BUSY_REREAD_MAX;
            let is_rescan_due = self.caught_up_ms.is_some_and(|at_ms| ctx.now_ms >= at_ms + BUSY_RESCAN_MS);
            if !is_busy || is_rescan_due {
                self.read_until = None;
                self.caught_up_ms = None;
            }

            let mut read = || self.read_on(ctx, count, &mut pick);
            return if is_busy { run_blocking(read) } else { read() };
        };

        if hold.revision != self.hold_revision || ctx.now_ms >= self.scanned_ms + RESCAN_MS {
            *self = Self { hold_revision: hold.revision, scanned_ms: ctx.now_ms, ..Self::default() };
        }

        // `held_until` advances only over an unbroken run of old entries that the hold keeps waiting.
        let after = self.held_until.clone();
        let mut entries = Vec::new();
        let mut all_wait = true;
        let visit = |entry: Entry, waits: bool| {
            all_wait &= waits;
            if all_wait && entry.due_ms + SETTLED_MS < ctx.now_ms {
                self.held_until = Some(entry.key);
            } else if entries.len() == count {
                return ControlFlow::Break(());
            } else if !waits && pick(&entry) {
                entries.push(entry);
            }
            ControlFlow::Continue(())
        };
        run_blocking(|| conclave_system::hold::scan(&hold, ctx, ENGINES, after.as_deref(), visit))?;
        Ok(entries)
    }

    /// Reads on from `read_until`, until `pick` has accepted `count` entries or no more are due.
    fn read_on(
        &mut self,
        ctx: &Context<'_>,
        count: usize,
        mut pick: impl FnMut(&Entry) -> bool,
    ) -> Result<Vec<Entry>, Error> {
        let mut picked = Vec::new();
        while picked.len() < count {
            let read = due::entries(ctx, self.read_until.as_deref(), count - picked.len())?;
            let Some(last) = read.last() else {
                self.caught_up_ms.get_or_insert(ctx.now_ms);
                break;
            };
            self.read_until = Some(last.key.clone());
            picked.extend(read.into_iter().filter(&mut pick));
        }
        Ok(picked)
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::testing::{Fixture, START_MS};
    use conclave_proto::log::Txn;

    use super::*;

    #[test]
    fn an_item_with_several_entries_is_worked_off_one_entry_at_a_time() {
        let (often, once) = (Item::Owner("often".to_owned()), Item::Owner("once".to_owned()));
        let (mut fixture, mut txn) = (Fixture::default(), Txn::default());
        for (ago_ms, item) in [(30, &often), (20, &often), (10, &once)] {
            due::put(&mut fixture.context(), &mut txn, START_MS - ago_ms, item).unwrap();
        }
        fixture.view.apply(&txn).unwrap();
        let mut next = |busy: &[Item]| -> Vec<(u64, Item)> {
            let entries = DueQueue::default().next(&fixture.context(), &busy.iter().cloned().collect(), 10);
            entries.unwrap().into_iter().map(|entry| (START_MS - entry.due_ms, entry.item)).collect()
        };
        assert_eq!(next(&[]), [(30, often.clone()), (10, once.clone())]);
        assert_eq!(next(&[often]), [(10, once)]);
    }
}
