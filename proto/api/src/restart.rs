//! The turns in which the replicas of a service restart with new values.

use std::time::Duration;

use conclave_schema::{Choice, OneOf, Request, Response};

pub const RESTARTS_PATH: &str = "sys/restarts";
/// How often a replica repeats its report while it has the turn.
pub const TURN_INTERVAL: Duration = Duration::from_secs(2);
/// How often a replica repeats its report while a change is halted. No replica that waits pauses for longer.
pub const HALTED_INTERVAL: Duration = Duration::from_secs(15);
const NAME_BYTES_MAX: usize = 64;

#[derive(Request)]
#[api(client)]
pub struct RestartReport {
    /// A random name that the replica has given itself.
    #[api(required, bytes_max = NAME_BYTES_MAX)]
    pub replica: String,
    /// Counts the replica's reports. A report with a lower number than the last one is ignored.
    pub number: u64,
    /// Only the replicas of the same service and group wait for each other.
    #[api(bytes_max = NAME_BYTES_MAX)]
    pub group: String,
    /// A digest of the change, which is the same at all replicas.
    #[api(required, bytes_max = NAME_BYTES_MAX)]
    pub change: String,
    /// What the replica does about the change.
    #[api(required)]
    pub step: OneOf<RestartStep>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum RestartStep {
    /// The replica asks for a turn for the first time.
    Changed,
    /// The replica asks again.
    Waiting,
    /// The replica has the turn.
    Restarting,
    /// The replica has stayed up with the change.
    Running,
    /// The replica has failed with the change, and keeps the turn until it is up without it.
    Recovering,
    /// The replica has failed with the change.
    Failed,
    /// The change was undone, or the replica stops.
    Withdrawn,
}

#[derive(Response)]
pub struct RestartTurn {
    /// `restart`, `wait`, or `halted` if a replica has failed with the change.
    pub verdict: OneOf<RestartVerdict>,
    /// How long to pause before asking again, in milliseconds.
    pub pause_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum RestartVerdict {
    Restart,
    Wait,
    Halted,
}

#[derive(Request)]
#[api(client)]
pub struct HaltedRestartsQuery {
    /// The project's name.
    #[api(required)]
    pub project: String,
}

/// The services of a project whose replicas have stopped restarting, because one did not stay up with new values.
#[derive(Response)]
pub struct HaltedRestarts {
    pub halted: Vec<HaltedRestart>,
}

#[derive(Response)]
pub struct HaltedRestart {
    pub service: String,
    pub environment: String,
    /// The number of replicas that lack the new values.
    pub replicas: usize,
}
