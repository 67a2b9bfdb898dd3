//! Whether the cluster has room for more data. All disks fill together, so writes must be refused before the nodes stop.
//!
//! Each node reports its *headroom*: its free space, less what storage may need temporarily. The majority
//! with the most headroom decides, so that one small disk stops no client. A writer can fill a disk between
//! two reports, so each report is turned into a limit on the bytes that may be appended to the log from then
//! on.
//!
//! The headroom leaves out 48 MiB, unflushed writes, and room for compactions, which is the size of the data up to 1
//! GiB. The reserves are smaller on a disk below 256 MiB. The *margin* is a sixteenth of the disk, from 32 to 256 MiB.
//!
//! - With less headroom than the margin, writes above 64 KiB are refused. So are all new data and logins of a client
//!   that has recently written over 1/32 of the margin to that mount.
//! - Without headroom, all new data in secrets engines is refused too, except credentials that they issue.
//!
//! If only a minority is full, those nodes report `disk_full`, and exit when a write fails.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use conclave_proto::peer::DiskSpace;
use parking_lot::Mutex;

use super::Cluster;
use crate::disk::{Shortage, Unit};

/// The headroom that a node reports if it has free bytes, but too few inodes.
pub const NO_INODES: i64 = i64::MIN;

/// Returns how many bytes audit files and backups may still take on a member's data disk. Clients' writes are
/// first refused when one margin is left. This leaves one and a half margins, so that audit files give way
/// before that.
pub fn spare_bytes(disk: &DiskSpace) -> Option<i64> {
    if disk.headroom_bytes == NO_INODES {
        return None;
    }
    Some(disk.headroom_bytes.saturating_sub(disk.margin_bytes / 2 * 3))
}

/// How many bytes of headroom one written byte may take: in the log, in the state, and in the compaction of
/// each.
const AMPLIFICATION: i64 = 4;
/// For how many past measurements the log's position is kept. A member's report is a few measurements old when it is used.
const POSITIONS_MAX: usize = 8;
/// How many measurements in a row must find this node's disk full before the node concludes that only its own
/// disk is full. By then, the others' reports have arrived.
const FULL_ROUNDS: u64 = 4;

pub struct SpaceLimits {
    own: Mutex<Option<DiskSpace>>,
    /// The applied index and the log's appended bytes at each measurement, the newest first.
    positions: Mutex<VecDeque<(u64, u64)>>,
    /// The totals of bytes appended to the log at which space counts as low (`low_at`) and as full (`full_at`).
    low_at: AtomicU64,
    full_at: AtomicU64,
    /// Whether `full_at` is reached for lack of inodes.
    lacks_inodes: AtomicBool,
    /// What this node's disk has run out of, and how many measurements in a row have found it full.
    exhausted: Mutex<Option<(Unit, u64)>>,
    majority_has_room: AtomicBool,
}

impl Default for SpaceLimits {
    fn default() -> Self {
        Self {
            own: Mutex::default(),
            positions: Mutex::default(),
            low_at: u64::MAX.into(),
            full_at: u64::MAX.into(),
            lacks_inodes: AtomicBool::default(),
            exhausted: Mutex::default(),
            majority_has_room: AtomicBool::default(),
        }
    }
}

impl SpaceLimits {
    pub fn own(&self) -> Option<DiskSpace> {
        *self.own.lock()
    }

    /// Returns what this node's disk has run out of, if a majority still has room. The others then go on
    /// writing, so this node will stop. Returns `None` if all disks are full, because all nodes then go on
    /// serving.
    pub fn exhausted_alone(&self) -> Option<Unit> {
        let (unit, rounds) = (*self.exhausted.lock())?;
        (rounds >= FULL_ROUNDS && self.majority_has_room.load(Ordering::Relaxed)).then_some(unit)
    }
}

impl Cluster {
    /// Returns how short of space the cluster is, or `None` if there is room for all writes.
    pub fn shortage(&self) -> Option<Shortage> {
        let appended = self.reader.log_size().appended_bytes();
        if appended >= self.space.full_at.load(Ordering::Relaxed) {
            let unit =
                if self.space.lacks_inodes.load(Ordering::Relaxed) { Unit::Inodes } else { Unit::Bytes };
            return Some(Shortage::Full(unit));
        }
        (appended >= self.space.low_at.load(Ordering::Relaxed)).then_some(Shortage::Low)
    }

    /// Recomputes the limits from this node's measurement and the last reports of the other voters.
    pub fn note_space(&self, own: DiskSpace, exhausted: Option<Unit>) {
        let limits = &self.space;
        *limits.own.lock() = Some(own);

        let mut positions = limits.positions.lock();
        positions.push_front((own.applied_index, self.reader.log_size().appended_bytes()));
        positions.truncate(POSITIONS_MAX);

        // The highest limit that a majority can meet counts. If less than a majority has reported, the lowest
        // limit counts.
        let voters = self.membership.voters();
        let reports = self.space_reports(&voters, own);
        let majority_limit = |bytes_left: fn(&DiskSpace) -> i64| {
            let limit = |report: &Option<DiskSpace>| match report {
                Some(disk) => append_limit(&positions, disk.applied_index, bytes_left(disk)),
                None => u64::MAX,
            };
            let mut highest_first: Vec<u64> = reports.iter().map(limit).collect();
            highest_first.sort_unstable_by(|one, other| other.cmp(one));
            highest_first.get(voters.len() / 2).or(highest_first.last()).copied().unwrap_or(u64::MAX)
        };

        // Find out whether the majority lacks inodes: a disk without inodes gets the limit 0, and any other
        // disk gets practically no limit.
        let by_inodes =
            majority_limit(|disk| if disk.headroom_bytes == NO_INODES { NO_INODES } else { i64::MAX });
        let low_at = majority_limit(|disk| disk.headroom_bytes.saturating_sub(disk.margin_bytes));
        let full_at = majority_limit(|disk| disk.headroom_bytes);
        limits.lacks_inodes.store(by_inodes == 0, Ordering::Relaxed);
        limits.low_at.store(low_at, Ordering::Relaxed);
        limits.full_at.store(full_at, Ordering::Relaxed);

        limits.majority_has_room.store(self.shortage().is_none(), Ordering::Relaxed);
        let mut known = limits.exhausted.lock();
        let rounds = known.map_or(0, |(_, rounds)| rounds);
        *known = exhausted.map(|unit| (unit, rounds + 1));
    }

    /// Returns the last report of each voter that this node reaches, and `own` if this node is a voter. A
    /// report is `None` if the voter has not measured its space yet.
    fn space_reports<'v>(
        &self,
        voters: impl IntoIterator<Item = &'v u64>,
        own: DiskSpace,
    ) -> Vec<Option<DiskSpace>> {
        let mut reports = Vec::new();
        for &voter in voters {
            if voter == self.node_id {
                reports.push(Some(own));
            } else if let Some(contact) = self.contacts.get(voter)
                && contact.is_reached()
            {
                reports.push(contact.disk_space);
            }
        }
        reports
    }
}

/// Turns a report of `bytes_left` at `applied_index` into a limit on the log's appended bytes: the bytes that
/// had been appended when the report was made, plus what fits into the space that was left.
fn append_limit(positions: &VecDeque<(u64, u64)>, applied_index: u64, bytes_left: i64) -> u64 {
    let position = positions.iter().find(|(index, _)| *index <= applied_index).or(positions.back());
    let appended = position.map_or(0, |(_, appended)| *appended);
    appended.saturating_add_signed(bytes_left / AMPLIFICATION)
}
