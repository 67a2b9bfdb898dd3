//! Faults that are done to a running cluster, one file a kind.
//!
//! A fault reports whether it happened as meant. One that did not (the node to be paused did not
//! lead, not one packet met the cut) is made and healed like any other, but not counted.
//!
//! Faults that destroy a node's only copy of a write (`damage`, `rollback`, `wipe`) hit only a minority. For
//! all nodes there is `restore-elsewhere`, and a table test harms each file of a single node. Clocks that are
//! all wrong by less than three days are believed, so the smaller clock faults hit one node.

mod agent;
mod churn;
mod clock;
mod clock_leap;
mod copy;
mod damage;
mod database;
mod deletion;
mod exhaustion;
mod flood;
mod frozen_disk;
mod full_disk;
mod io_error;
mod kill;
mod latency;
mod loss;
mod operator;
mod partition;
mod pause;
mod power;
mod quorum;
mod relocate;
mod restore;
mod slow;
mod slow_disk;
mod snapshot;
mod suspend;
mod takeover;
mod throttle;

use std::sync::Arc;

use conclave_oracle::availability::Effect;
use conclave_stress::flood::Load;
use futures::future::BoxFuture;
use serde::Serialize;

use crate::client::Shared;
use crate::cluster::{Cluster, ROTATE_ROOT};
use crate::random::Random;

/// All kinds, as they stand in schedules and reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Kill,
    /// SIGKILL for all nodes at once.
    KillAll,
    Pause,
    /// The machine that all nodes run on is suspended.
    Suspend,
    /// A node apart from all others.
    Isolate,
    /// A node hears, and is not heard.
    Mute,
    /// A node is heard, and does not hear.
    Deafen,
    /// Two halves, and one node that sees both.
    Bridge,
    /// Each node sees two neighbours only.
    Ring,
    Loss,
    /// A node's link is slow.
    Slow,
    /// Packets of a node, or of all, are late by different times, overtake each other, and some come twice.
    Latency,
    Seal,
    Rotate,
    /// The root key is replaced.
    RotateRoot,
    StepDown,
    SnapshotSave,
    /// A snapshot is restored, which undoes later changes, but for withdrawals and keys.
    Restore,
    /// The same, and one node or all are killed during the first try.
    RestoreKill,
    /// All nodes and their data are lost, and a snapshot is restored in a new cluster.
    RestoreElsewhere,
    /// All nodes have new addresses.
    Relocate,
    /// A node is removed and joins again.
    Churn,
    /// A node leaves by itself and joins again.
    Leave,
    /// A node's wall clock is wrong.
    ClockOff,
    /// A node's wall clock runs too fast or too slow.
    ClockDrift,
    /// A node's wall clock is set again and again.
    ClockJump,
    /// A node is killed and starts again with a wrong wall clock.
    ClockBoot,
    /// There is no majority for a while.
    NoQuorum,
    /// Writes that were not synced are lost, on one node.
    PowerCut,
    PowerCutMinority,
    /// On all nodes within the same moment.
    PowerCutAll,
    FullDisk,
    /// A disk fails below a running server.
    IoError,
    /// A file of the log, the state or a snapshot is changed, cut off, old or gone.
    Damage,
    /// A whole data directory is replaced by an older copy.
    Rollback,
    /// A whole data directory is gone.
    Wipe,
    /// A kill while a snapshot is sent.
    KillSnapshot,
    /// A kill of the leader, and of its successor.
    KillTakeover,
    /// The database in which the cluster makes users ends.
    DatabaseDown,
    /// It does not answer.
    DatabaseHangs,
    /// Its disk is full.
    DatabaseFull,
    /// The agents' tokens are revoked.
    AgentToken,
    /// The leases of their database users are revoked.
    AgentLease,
    /// They are killed, lose the files that they have written, and start again.
    AgentRestart,
    /// The same while a majority of the nodes is dead, hangs or is cut off.
    AgentOutage,
    /// Two nodes do not reach each other, but all others.
    CutLink,
    /// The same in one direction.
    OneWayLink,
    /// Round trips between all nodes take up to 400 ms, with jitter.
    LongLinks,
    /// A node's syncs take up to 2 s.
    SlowDisk,
    SlowDiskFollowers,
    SlowDiskAll,
    /// Only those of the audit log: at one node, the followers, or all.
    SlowAudit,
    /// A node's syncs hang.
    HungDisk,
    /// Those of the followers, or of all.
    HungDiskMajority,
    /// Only those of a node's audit log.
    HungAudit,
    /// All writes to a node's disk hang.
    FrozenDisk,
    /// A node runs for a half to a tenth of the time.
    Throttle,
    /// One user logs in on 400 connections.
    LoginFlood,
    /// One user writes values of 400 kB on 400 connections.
    WriteFlood,
    /// A node's write-ahead logs are deleted.
    DeleteLogs,
    /// All nodes stop, and lose Raft's whole log.
    DeleteLogFolders,
    /// A copy of a node runs beside it.
    BootCopy,
    /// All clocks are months to years ahead.
    ClockLeap,
    /// A client opens as many connections as the node may have files.
    LeakConnections,
    /// One writer fills all disks.
    FillDisks,
}

/// The node that a fault is aimed at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aim {
    Leader,
    Follower,
    /// Each node has the same fault, with consecutive ids.
    All,
}

/// A fault of the schedule: everything about it comes from the seed.
#[derive(Debug, Clone, Serialize)]
pub struct Planned {
    /// Unique within the run.
    pub id: u64,
    pub kind: Kind,
    pub aim: Aim,
    /// From the beginning of its episode.
    pub after_ms: u64,
    pub lasts_ms: u64,
    /// The seed of all other choices, such as which follower is hit, or how many packets are lost.
    pub seed: u64,
}

/// The values that a fault needs when it begins.
pub struct Scene<'a> {
    pub cluster: &'a Cluster,
    pub shared: &'a Arc<Shared>,
    pub planned: &'a Planned,
    /// The node that the fault is aimed at, chosen just before.
    pub node: usize,
}

impl Scene<'_> {
    pub fn random(&self) -> Random {
        Random::new(self.planned.seed)
    }

    fn all(&self) -> std::ops::Range<usize> {
        0..self.cluster.nodes()
    }

    /// Returns false if the fault was meant for the leader, and its node no longer leads.
    async fn meets_its_aim(&self) -> bool {
        match self.planned.aim {
            Aim::Leader => self.cluster.leader().await == Some(self.node),
            Aim::Follower | Aim::All => true,
        }
    }
}

/// A fault's own observations.
#[derive(Debug, Default)]
pub struct Observations {
    /// The violations that the fault has found itself.
    pub violations: Vec<String>,
    /// Notable events, in a few words that are counted.
    pub met: Vec<String>,
    /// Response times of the fault's own requests.
    pub waits_ms: Vec<u64>,
}

/// One fault, from its start to its end.
pub trait Fault: Send {
    fn begin<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>>;

    fn end<'a>(&'a mut self, scene: &'a Scene<'a>) -> BoxFuture<'a, anyhow::Result<()>>;

    /// Returns what the fault did to nodes and links. This is called after its end. Apart from the declared
    /// effects, the cluster must serve as usual.
    fn effects(&self, scene: &Scene<'_>) -> Vec<Effect>;

    /// Returns `Ok` if the fault happened as meant, or else the reason why it does not count. This is called
    /// after its end.
    fn exercised(&self) -> Result<(), String>;

    /// Returns the fault's own observations. This is called once, after its end.
    fn noted(&mut self) -> Observations {
        Observations::default()
    }
}

fn down(nodes: impl IntoIterator<Item = usize>) -> Vec<Effect> {
    nodes.into_iter().map(Effect::Down).collect()
}

/// Returns `Ok` if a fault has met its aim and had an effect. `otherwise` is the reason if it had no effect.
fn exercised_if(met: bool, had_effect: bool, otherwise: &str) -> Result<(), String> {
    match (met, had_effect) {
        (false, _) => Err("the node did not lead any more".to_owned()),
        (_, false) => Err(otherwise.to_owned()),
        _ => Ok(()),
    }
}

pub fn make(kind: Kind) -> Box<dyn Fault> {
    match kind {
        Kind::Kill => Box::new(kill::Kill::one()),
        Kind::KillAll => Box::new(kill::Kill::all()),
        Kind::Pause => Box::new(pause::Pause::default()),
        Kind::Suspend => Box::new(suspend::Suspend::default()),
        Kind::Isolate | Kind::Mute | Kind::Deafen | Kind::Bridge | Kind::Ring => {
            Box::new(partition::Partition::new(kind))
        }
        Kind::CutLink | Kind::OneWayLink => Box::new(partition::Partition::new(kind)),
        Kind::Loss => Box::new(loss::Loss::default()),
        Kind::Slow => Box::new(slow::Slow::default()),
        Kind::Latency | Kind::LongLinks => Box::new(latency::Latency::default()),
        Kind::Relocate => Box::new(relocate::Relocate::default()),
        Kind::Churn => Box::new(churn::Churn::removed()),
        Kind::Leave => Box::new(churn::Churn::leaving()),
        Kind::Restore => Box::new(restore::Restore::default()),
        Kind::RestoreKill => Box::new(restore::Restore::interrupted()),
        Kind::RestoreElsewhere => Box::new(restore::Restore::elsewhere()),
        Kind::ClockOff | Kind::ClockDrift | Kind::ClockJump | Kind::ClockBoot => {
            Box::new(clock::Clock::new(kind))
        }
        Kind::NoQuorum => Box::new(quorum::NoQuorum::default()),
        Kind::Seal => Box::new(operator::Seal::default()),
        Kind::Rotate => Box::new(operator::Command::new("sys/rotate/keyring")),
        Kind::RotateRoot => Box::new(operator::Command::new(ROTATE_ROOT)),
        Kind::StepDown => Box::new(operator::StepDown::default()),
        Kind::SnapshotSave => Box::new(operator::SnapshotSave::default()),
        Kind::PowerCut | Kind::PowerCutMinority | Kind::PowerCutAll => Box::new(power::PowerCut::new(kind)),
        Kind::FullDisk => Box::new(full_disk::FullDisk::default()),
        Kind::SlowDisk
        | Kind::SlowDiskFollowers
        | Kind::SlowDiskAll
        | Kind::SlowAudit
        | Kind::HungDisk
        | Kind::HungDiskMajority
        | Kind::HungAudit => Box::new(slow_disk::SlowDisk::default()),
        Kind::FrozenDisk => Box::new(frozen_disk::FrozenDisk::default()),
        Kind::Throttle => Box::new(throttle::Throttle::default()),
        Kind::LoginFlood => Box::new(flood::Flooding::new(Load::Logins)),
        Kind::WriteFlood => Box::new(flood::Flooding::new(Load::LargeWrites)),
        Kind::DeleteLogs => Box::new(deletion::DeleteLogs::default()),
        Kind::DeleteLogFolders => Box::new(deletion::DeleteLogFolders::default()),
        Kind::BootCopy => Box::new(copy::BootCopy::default()),
        Kind::ClockLeap => Box::new(clock_leap::ClockLeap::default()),
        Kind::LeakConnections => Box::new(exhaustion::LeakConnections::default()),
        Kind::FillDisks => Box::new(exhaustion::FillDisks::default()),
        Kind::IoError => Box::new(io_error::IoError::default()),
        Kind::Damage | Kind::Rollback | Kind::Wipe => Box::new(damage::Damage::new(kind)),
        Kind::KillSnapshot => Box::new(snapshot::KillSnapshot::default()),
        Kind::KillTakeover => Box::new(takeover::KillTakeover::default()),
        Kind::DatabaseDown | Kind::DatabaseHangs | Kind::DatabaseFull => {
            Box::new(database::DatabaseFault::new(kind))
        }
        Kind::AgentToken | Kind::AgentLease | Kind::AgentRestart | Kind::AgentOutage => {
            Box::new(agent::AgentFault::new(kind))
        }
    }
}

impl Kind {
    /// Returns the kind's name as the reports spell it.
    pub fn name(self) -> String {
        match serde_json::to_value(self) {
            Ok(serde_json::Value::String(name)) => name,
            _ => unreachable!("a kind without fields is a text"),
        }
    }

    /// Smallest cluster in which the fault has an effect.
    pub fn nodes_min(self) -> usize {
        match self {
            Self::Ring => 4,
            // With fewer nodes, a minority is a single node.
            Self::PowerCutMinority => 5,
            Self::Isolate
            | Self::Mute
            | Self::Deafen
            | Self::Bridge
            | Self::CutLink
            | Self::OneWayLink
            | Self::Loss => 3,
            Self::StepDown
            | Self::KillTakeover
            | Self::NoQuorum
            | Self::SlowDiskFollowers
            | Self::HungDiskMajority => 3,
            // Nothing can tell a single node that it has started with a clock that is wrong by hours.
            Self::ClockBoot => 3,
            _ if self.spoils_node() => 3,
            _ => 1,
        }
    }

    /// Whether the fault can be applied to all nodes at once: it hits one node, and no other kind does the
    /// same to all.
    pub fn can_hit_all(self) -> bool {
        let of_links = matches!(self, Self::Isolate | Self::Mute | Self::Deafen | Self::Slow);
        let of_disks = matches!(
            self,
            Self::FullDisk | Self::IoError | Self::FrozenDisk | Self::HungAudit | Self::DeleteLogs
        );
        let of_load = matches!(self, Self::Throttle | Self::LoginFlood | Self::LeakConnections);
        of_links || of_disks || of_load || matches!(self, Self::Seal | Self::BootCopy | Self::SnapshotSave)
    }

    /// Whether the fault is pointless at a node that does not lead.
    pub fn is_for_leaders(self) -> bool {
        self == Self::KillTakeover
    }

    /// Whether the fault needs a disk of its own for each node.
    pub fn needs_disks(self) -> bool {
        matches!(
            self,
            Self::PowerCut
                | Self::PowerCutMinority
                | Self::PowerCutAll
                | Self::FullDisk
                | Self::IoError
                | Self::FrozenDisk
                | Self::FillDisks
        )
    }

    /// Whether the fault changes what a node's process does, so that two such faults on one node would undo
    /// each other.
    pub fn holds_process(self) -> bool {
        match self {
            Self::Kill | Self::KillAll | Self::Pause | Self::Suspend | Self::Relocate => true,
            Self::Seal | Self::Churn | Self::Leave | Self::RestoreKill | Self::RestoreElsewhere => true,
            Self::PowerCut | Self::PowerCutMinority | Self::PowerCutAll | Self::FullDisk | Self::IoError => {
                true
            }
            Self::Damage | Self::Rollback | Self::Wipe | Self::KillSnapshot | Self::KillTakeover => true,
            Self::ClockBoot | Self::Throttle => true,
            Self::DeleteLogs | Self::DeleteLogFolders | Self::BootCopy | Self::ClockLeap => true,
            Self::LeakConnections | Self::FillDisks => false,
            Self::SlowDisk | Self::SlowDiskFollowers | Self::SlowDiskAll | Self::SlowAudit => false,
            Self::HungDisk | Self::HungDiskMajority | Self::HungAudit | Self::FrozenDisk => false,
            Self::CutLink | Self::OneWayLink | Self::LongLinks | Self::LoginFlood | Self::WriteFlood => false,
            Self::Isolate | Self::Mute | Self::Deafen | Self::Bridge | Self::Ring => false,
            Self::Loss | Self::Slow | Self::Latency => false,
            Self::Rotate | Self::RotateRoot | Self::StepDown | Self::SnapshotSave => false,
            Self::ClockOff | Self::ClockDrift | Self::ClockJump | Self::NoQuorum | Self::Restore => false,
            Self::DatabaseDown | Self::DatabaseHangs | Self::DatabaseFull => false,
            Self::AgentToken | Self::AgentLease | Self::AgentRestart | Self::AgentOutage => false,
        }
    }

    /// Whether the fault ends a node's process in the middle of any operation.
    pub fn ends_process(self) -> bool {
        let killed = matches!(self, Self::Kill | Self::KillAll | Self::KillSnapshot | Self::KillTakeover);
        let cut = matches!(self, Self::PowerCut | Self::PowerCutMinority | Self::PowerCutAll);
        killed || cut || matches!(self, Self::ClockBoot | Self::Relocate | Self::RestoreKill)
    }

    /// Whether the fault hits the database in which the cluster makes users, and no node.
    pub fn breaks_database(self) -> bool {
        matches!(self, Self::DatabaseDown | Self::DatabaseHangs | Self::DatabaseFull)
    }

    /// Whether the fault needs a run with a database.
    pub fn needs_database(self) -> bool {
        self.breaks_database() || self == Self::AgentLease
    }

    /// Whether the fault costs a node its data, or its place in the cluster. Only a minority may lose these
    /// at a time.
    pub fn spoils_node(self) -> bool {
        matches!(
            self,
            Self::Churn | Self::Leave | Self::Damage | Self::Rollback | Self::Wipe | Self::KillSnapshot
        )
    }

    /// Whether the servers must start through the wrapper that delays syncs.
    pub fn delays_syncs(self) -> bool {
        matches!(
            self,
            Self::SlowDisk
                | Self::SlowDiskFollowers
                | Self::SlowDiskAll
                | Self::SlowAudit
                | Self::HungDisk
                | Self::HungDiskMajority
                | Self::HungAudit
        )
    }

    /// Whether the fault must last longer than a request may wait. Otherwise a cluster could pass by waiting
    /// for its end.
    pub fn is_lasting(self) -> bool {
        let links = matches!(self, Self::CutLink | Self::OneWayLink | Self::LongLinks);
        let load = matches!(self, Self::Throttle | Self::LoginFlood | Self::WriteFlood);
        links
            || load
            || self.delays_syncs()
            || matches!(self, Self::FrozenDisk | Self::ClockLeap | Self::LeakConnections)
    }

    /// Whether the fault bends a node's wall clock.
    pub fn bends_clock(self) -> bool {
        matches!(
            self,
            Self::ClockOff | Self::ClockDrift | Self::ClockJump | Self::ClockBoot | Self::ClockLeap
        )
    }

    /// Whether the fault must not overlap any other, because it holds many nodes, or all clients.
    pub fn is_alone(self) -> bool {
        matches!(
            self,
            Self::NoQuorum
                | Self::Restore
                | Self::RestoreKill
                | Self::RestoreElsewhere
                | Self::Suspend
                | Self::Relocate
                | Self::AgentOutage
                | Self::DeleteLogs
                | Self::DeleteLogFolders
                | Self::BootCopy
                | Self::ClockLeap
                | Self::FillDisks
                | Self::LeakConnections
        )
    }

    /// Whether the fault stops all nodes at once.
    fn stops_all(self) -> bool {
        matches!(self, Self::KillAll | Self::PowerCutAll)
    }

    /// Whether the two may go on at the same time.
    ///
    /// After all nodes have stopped, nothing but the wall clock of the next leader tells how long
    /// that was: if it is wrong, so is the cluster's time.
    pub fn goes_with(self, other: Self) -> bool {
        let clocks = self.bends_clock() && (other.bends_clock() || other.stops_all());
        let clocks = clocks || (other.bends_clock() && self.stops_all());
        let databases = self.breaks_database() && other.breaks_database();
        let hindered = self.hinders(other) || other.hinders(self);
        // The same kind twice at a time tells little more than once.
        self != other && !clocks && !databases && !hindered && !self.is_alone() && !other.is_alone()
    }

    /// Whether the harness cannot make `other` meanwhile.
    fn hinders(self, other: Self) -> bool {
        match self {
            // Both faults need the node's one wire.
            Self::LongLinks => other == Self::Latency,
            // A process that waits for a frozen disk can be neither stopped nor killed.
            Self::FrozenDisk => other.holds_process(),
            // Throttling would wake a node that must stand still while its disk goes away.
            Self::Throttle => matches!(other, Self::PowerCutMinority | Self::PowerCutAll),
            _ => false,
        }
    }

    /// Whether the fault sometimes lasts much longer than other faults.
    pub fn lasts_long(self) -> bool {
        self == Self::Pause
    }

    /// Whether a leader that this fault hits is lost to its cluster, so that the time without writes is a
    /// failover.
    pub fn takes_leader(self) -> bool {
        let by_itself = matches!(self, Self::Kill | Self::Pause | Self::Isolate | Self::Mute | Self::Deafen);
        let by_its_disk =
            matches!(self, Self::PowerCut | Self::FullDisk | Self::IoError | Self::Damage | Self::Wipe);
        by_itself || by_its_disk
    }
}
