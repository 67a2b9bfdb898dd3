//! What a receiver has been told about a project: a position in time, and a digest for each environment. The
//! record does not grow with the project's secrets.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use conclave_system::alert::outbox::{Queue, Subscription};
use serde::{Deserialize, Serialize};

use super::event::Position;
use crate::project::Project;

/// How far each comparison looks back before the previous comparison. An event carries the time at which it was
/// planned, so it can be committed after a comparison that has a later time.
const OVERLAP_MS: u64 = 60_000;
/// Maximum size of the positions that are remembered.
const RECENT_BYTES_MAX: usize = 32 * 1024;

/// The digests of environments' values, by the environments' fixed names.
pub(super) type Digests = BTreeMap<String, String>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// When the subscription began or the project was created, whichever is later. Earlier events are not sent.
    start_ms: u64,
    /// The time of the comparison that produced this record.
    pub compared_ms: u64,
    /// The positions of the events within [`OVERLAP_MS`] before `compared_ms`, so that they are not sent again.
    recent: BTreeSet<String>,
    /// Events before this time count as sent, because `recent` had no room for them. If one of them is committed
    /// late, it has no entry, but its environment's digest still reveals the change.
    #[serde(default)]
    floor_ms: u64,
    /// An environment has no digest until it is first compared, and after a leader of release 0.6.0 has written the
    /// record.
    #[serde(default)]
    pub digests: Digests,
    /// Always empty. During an upgrade, a leader of release 0.6.0 would refuse a record without this field.
    #[serde(skip_deserializing)]
    versions: BTreeMap<String, u64>,
}

impl Progress {
    pub fn new(subscription: &Subscription, project: &Project) -> Self {
        Self { start_ms: subscription.since_ms.max(project.created_ms), ..Self::default() }
    }

    /// Loads a receiver's progress, and makes `txn` require that it stays unchanged. Progress from an earlier
    /// subscription, or for an earlier project of this name, does not count.
    pub fn require(
        ctx: &Context<'_>,
        txn: &mut Txn,
        (receiver, subscription): (&str, &Subscription),
        project: &Project,
    ) -> Result<Option<Self>, Error> {
        let key = Queue(receiver).progress_key(ctx, project.fixed_name());
        let found = stored::load::<Self>(ctx.view, ctx.barrier, &key, 0)?;
        txn.require(key, found.as_ref().map_or(0, |found| found.revision));
        let start_ms = Self::new(subscription, project).start_ms;
        Ok(found.map(|found| found.value).filter(|progress| progress.start_ms == start_ms))
    }

    pub fn put(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        receiver: &str,
        project: &Project,
    ) -> Result<(), Error> {
        let key = Queue(receiver).progress_key(ctx, project.fixed_name());
        stored::put(ctx, txn, &key, "changes", self, 0)
    }

    /// Returns the time of the earliest event that may be new to the receiver.
    pub fn since_ms(&self) -> u64 {
        self.compared_ms.saturating_sub(OVERLAP_MS).max(self.start_ms).max(self.floor_ms)
    }

    pub fn has_told(&self, position: &Position) -> bool {
        self.recent.contains(&position.to_string())
    }

    /// Moves the position to `now_ms`, past the events `told`.
    pub fn advance(&mut self, now_ms: u64, told: impl Iterator<Item = Position>) {
        // An event that a restore has undone stays among the recent ones, because another restore can bring it back.
        let earlier = std::mem::take(&mut self.recent).into_iter().flat_map(|text| Position::parse(&text));
        let positions = BTreeSet::from_iter(earlier.chain(told));
        self.compared_ms = now_ms;

        let mut bytes = 0;
        for position in positions.iter().rev() {
            if position.at_ms < self.since_ms() {
                break;
            }
            let text = position.to_string();
            bytes += text.len();
            if bytes > RECENT_BYTES_MAX {
                self.floor_ms = position.at_ms + 1;
                break;
            }
            self.recent.insert(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_stays_small_and_forgets_no_event() {
        let position =
            |number: u64| Position { at_ms: 1_000 + number / 7, id: format!("secret:{number:0200}") };
        let mut progress = Progress::default();
        for first in [0, 5_000] {
            progress.advance(3_000, (first..first + 5_000).map(position));
            assert!(serde_json::to_vec(&progress).unwrap().len() < 2 * RECENT_BYTES_MAX);
            let is_known = |told: Position| told.at_ms < progress.since_ms() || progress.has_told(&told);
            assert!((0..first + 5_000).map(position).all(is_known));
            assert!(!is_known(position(first + 5_000)));
        }
    }
}
