//! Ends nodes at every fail point, in the middle of the operation that passes it, while clients
//! work: by abort, which keeps all writes, and by a power cut, which loses those that were not
//! synced.
//!
//! A point that is passed at boot, at a join or at a restore needs another trigger than one that
//! every write passes: [`Trigger`] lists them, `trigger.rs` performs them. A point counts as hit
//! only if the process ended there by itself, or stood still there and its disk then lost what was
//! not synced. Points are armed while servers run, so that a crash costs one restart.
//!
//! The two ways alternate. Depending on the seed, the file system's journal or some files reach the disk
//! before a power cut. Afterwards the run checks the clients' answers, the data that the nodes serve, and
//! whether their states are equal.

mod epilogue;
mod hits;
mod plan;
mod step;
mod trigger;

use std::path::Path;

use conclave_faults::failpoint::{POINTS, Point, PointRow};

pub use epilogue::play as epilogue;
pub use hits::Hits;
pub use plan::Plan;

use crate::cluster::{Cluster, Way};
use crate::random::Random;

/// The operation that leads to a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trigger {
    /// The clients' own writes.
    Load,
    /// Enough writes for a snapshot and a purge of the log.
    Snapshot,
    /// The node starts again, which takes a checkpoint of its state.
    Restart,
    /// Leadership moves.
    Election,
    /// An isolated leader comes back with entries that no other node has.
    Truncate,
    /// A node was away for so long that it is sent a snapshot.
    Install,
    /// A new node joins.
    Join,
    /// A new node joins, and the leader ends.
    Admit,
    /// The node is removed.
    Fence,
    /// The node leaves.
    Leave,
    /// The node has left, and starts again.
    Forget,
    Rotate,
    /// The node leads, and makes changes in the database.
    Database,
    /// An operator seals the node, and unseals it.
    Seal,
    /// A backup is restored: not while clients work, since it undoes acknowledged writes.
    Restore,
    /// A new cluster is made.
    Init,
    /// A node founds a cluster by itself, and makes the requests of its `initialize` block.
    Found,
    /// A second site is promoted.
    Promotion,
}

impl Trigger {
    /// Returns whether clients must pause for this trigger, because it undoes acknowledged writes.
    fn needs_quiet(self) -> bool {
        matches!(self, Self::Restore | Self::Init | Self::Found)
    }
}

/// Returns whether only a cluster with two sites passes this point. Each such point gets a drill of its own.
pub fn needs_sites(row: &PointRow) -> bool {
    trigger(row.point) == Trigger::Promotion
}

/// Returns the trigger that leads to a point. The match is exhaustive, so that a new point without a trigger
/// does not compile.
fn trigger(point: Point) -> Trigger {
    use Point as P;
    match point {
        P::LogAppend | P::LogAppended | P::LogSync | P::LogSynced => Trigger::Load,
        P::CommittedSave | P::CommittedWritten => Trigger::Load,
        P::ChunkCommit | P::ChunkCommitted | P::ChunkPublished => Trigger::Load,
        P::VoteSave | P::VoteWritten | P::VoteSynced => Trigger::Election,
        P::TruncateBegin | P::TruncateWritten | P::TruncateSynced => Trigger::Truncate,
        P::PurgeBegin | P::PurgeWritten | P::PurgeSynced => Trigger::Snapshot,
        P::Checkpoint | P::Checkpointed => Trigger::Restart,
        P::SnapshotFlush | P::SnapshotFlushed => Trigger::Snapshot,
        P::ManifestWrite | P::ManifestWritten | P::SnapshotRename | P::SnapshotRenamed => Trigger::Install,
        P::FileWritten | P::FileRenamed | P::FileReplaced => Trigger::Install,
        P::IncomingBegin | P::IncomingChunk | P::IncomingChunkWritten => Trigger::Install,
        P::IncomingFileSynced | P::IncomingFinish | P::IncomingFinished => Trigger::Install,
        P::InstallBegin | P::InstallFilled | P::InstallOpened | P::InstallKept => Trigger::Install,
        P::InstallSwitched | P::InstallDone => Trigger::Install,
        P::FormatWrite | P::FormatWritten => Trigger::Join,
        P::IdentityAdopt | P::IdentityKeyWritten | P::IdentityWritten => Trigger::Join,
        P::IdentitySwitched | P::IdentityAdopted | P::IdentityCopied => Trigger::Join,
        P::JoinAsk | P::JoinAnswered | P::JoinAdopted => Trigger::Join,
        P::AdmitCommitted | P::AdmitAdded => Trigger::Admit,
        P::FenceSave | P::DraftWritten | P::FenceSaved => Trigger::Fence,
        P::LeaveMark | P::LeaveMarked | P::IdentityWipe | P::IdentityUnlinked => Trigger::Leave,
        P::EraseBegin | P::EraseHalf | P::LeaveErased => Trigger::Forget,
        P::EpochVoted | P::EpochEntered | P::EpochAppended | P::EpochCommitted | P::EpochDeparted => {
            Trigger::Promotion
        }
        P::RotatePropose | P::RotateCommitted => Trigger::Rotate,
        P::ExternalChange | P::ExternalChanged => Trigger::Database,
        P::SealMark | P::SealMarked | P::UnsealMark | P::UnsealMarked => Trigger::Seal,
        P::RestoreMarked | P::RestoreDeleted | P::RestoreFinish | P::RestoreFinished => Trigger::Restore,
        P::FoundingVoted | P::FoundingAgreed | P::InitializeAnswered | P::InitializeFinish => Trigger::Found,
        P::InitIdentity | P::InitRaft | P::InitMembership | P::InitRecords | P::InitCommitted => {
            Trigger::Init
        }
    }
}

/// The values that every crash needs.
struct Stage<'a> {
    cluster: &'a Cluster,
    point: Point,
    name: &'static str,
    way: Way,
    node: usize,
    /// The ID of the network cut that this crash makes, if it needs one.
    cut: u64,
    /// How often the node passes the point before it crashes there.
    passes: u64,
    /// Chooses the state in which a power cut leaves the disk.
    random: Random,
}

impl Stage<'_> {
    fn setting(&self) -> String {
        setting(self.name, self.way, self.passes)
    }

    /// Describes this crash, as the context of an error.
    fn after(&self) -> String {
        format!("after {} at {} of {}", self.way.name(), self.name, crate::node::name(self.node))
    }
}

/// Returns the configuration of a fail point that ends the node after `passes` harmless passes.
pub fn setting(point: &str, way: Way, passes: u64) -> String {
    match passes {
        0 => format!("{point}=return({})", way.action()),
        passes => format!("{point}={passes}*off->1*return({})", way.action()),
    }
}

/// Returns the named points that a run is to hit. Without a database, its points cannot be reached and are
/// left out.
pub fn points(names: &[String], has_database: bool) -> anyhow::Result<Vec<&'static PointRow>> {
    let all = names.iter().any(|name| name == "all");
    let known = |name: &String| name == "all" || POINTS.iter().any(|row| row.name == name);
    let unknown = names.iter().find(|name| !known(name));
    anyhow::ensure!(unknown.is_none(), "there is no fail point {}", unknown.map_or("", String::as_str));

    let is_reached = |row: &&PointRow| has_database || trigger(row.point) != Trigger::Database;
    let is_named = |row: &&PointRow| all || names.iter().any(|name| name == row.name);
    Ok(POINTS.iter().filter(is_reached).filter(is_named).collect())
}

/// Fails unless the server was built with fail points.
pub fn requirements(program: &Path) -> anyhow::Result<()> {
    let version = crate::cluster::version(program);
    anyhow::ensure!(
        version.contains("fail-points"),
        "{} has no fail points: it needs the feature fail-points",
        program.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_named_or_all_and_unknown_ones_are_refused() {
        let points = |names: &[&str], has_database| {
            points(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), has_database)
        };
        assert_eq!(points(&["all"], true).unwrap().len(), POINTS.len());
        assert_eq!(points(&["all"], false).unwrap().len(), POINTS.len() - 2);
        assert_eq!(points(&["purge"], false).unwrap()[0].point, Point::PurgeBegin);
        assert!(points(&["purge", "x"], true).is_err());
    }

    #[test]
    fn every_setting_is_one_that_the_server_takes() {
        for row in POINTS {
            for way in [Way::Abort, Way::PowerCut] {
                assert_eq!(conclave_faults::failpoint::check(&setting(row.name, way, 0)), Ok(()));
            }
        }
        assert_eq!(setting("purge", Way::Abort, 0), "purge=return(abort)");
        assert_eq!(setting("purge", Way::PowerCut, 7), "purge=7*off->1*return(stop)");
    }
}
