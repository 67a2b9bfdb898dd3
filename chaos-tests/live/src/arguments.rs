//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum as _;
use conclave_drills::{Drill, Plan};

use crate::cluster::{Variable, Way};
use crate::crash;
use crate::fault::Kind;
use crate::run::Settings;
use crate::soak;

/// How nodes end at fail points by default.
const WAYS: [Way; 2] = [Way::Abort, Way::PowerCut];
const SECONDS_PER_HOUR: f64 = 3600.0;

#[derive(clap::Parser)]
#[command(
    name = "conclave-chaos",
    about = "Inject faults into real clusters under load, and check what clients saw"
)]
pub struct Arguments {
    /// The server under test.
    #[arg(long, default_value = "target/release/conclave")]
    pub conclave: PathBuf,
    /// Number of nodes in the cluster [default: 3, 5 and 1 in turns].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Seed of the first run; each further run uses the next number.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Total duration of all runs, in seconds.
    #[arg(long, default_value_t = 60, conflicts_with = "hours")]
    seconds: u64,
    /// Total duration of all runs, in hours, such as 0.5.
    #[arg(long, value_parser = hours)]
    hours: Option<Duration>,
    /// Maximum duration of one run, in seconds; each run creates a new cluster.
    #[arg(long, default_value_t = 300)]
    run_seconds: u64,
    /// Number of clients at each node.
    #[arg(long, default_value_t = 3)]
    clients: usize,
    /// Kinds of faults to inject [default: all].
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Kind>,
    /// How often a fault of one node hits all nodes at once, in percent. Never in a soak.
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u64).range(..=100))]
    all_percent: u64,
    /// Maximum time from the end of the faults until all nodes serve, in seconds.
    #[arg(long, default_value_t = 60)]
    heal_seconds: u64,
    /// What `make setup` has installed, such as target/venv: the clusters then make users in a real
    /// PostgreSQL, which is broken, too [default: no database].
    #[arg(long)]
    pub venv: Option<PathBuf>,
    /// Environment variables for the servers: NAME=VALUE, or n2:NAME=VALUE for one node.
    #[arg(long)]
    pub env: Vec<Variable>,
    /// The same, set by a rolling restart once the clients work: for a planted bug with which no cluster can be set up.
    #[arg(long)]
    pub late_env: Vec<Variable>,
    /// Stop after the first run with a violation.
    #[arg(long)]
    pub until_violation: bool,
    /// Crash nodes at these fail points, or at 'all', instead of injecting faults. The server must
    /// have been built with fail points.
    #[arg(long, value_delimiter = ',')]
    pub crash_points: Vec<String>,
    /// How nodes crash at fail points [default: both].
    #[arg(long, value_delimiter = ',')]
    crash_ways: Vec<Way>,
    /// Stop early once nodes have crashed this often at each fail point, in each way.
    #[arg(long)]
    pub crash_hits: Option<u64>,
    /// Make one run for all the time, and fail if memory, disk, open files or latency grow without a cause.
    #[arg(long, requires = "nodes", conflicts_with_all = ["crash_points", "run_seconds"])]
    pub soak: bool,
    /// Make the clients' pauses so many times as long, so that several soaks can share a machine.
    #[arg(long, default_value_t = 1, requires = "soak", value_parser = clap::value_parser!(u32).range(1..=30))]
    slower: u32,
    /// Begin with this earlier server, and upgrade the cluster while clients work.
    #[arg(long, requires = "soak")]
    pub from: Option<PathBuf>,
    /// Run only the drills of clusters that span sites [default: one after each run, unless faults or nodes are given].
    #[arg(long, conflicts_with_all = ["nodes", "faults", "crash_points"])]
    pub only_sites: bool,
    /// Run only this drill, such as `promotion`.
    #[arg(long, requires = "only_sites")]
    drill: Option<Drill>,
    /// Directory for reports, and for all files of a run that failed.
    #[arg(long, default_value = "target/chaos")]
    pub out: PathBuf,
    /// Also keep the histories and the servers' logs of runs without violations.
    #[arg(long)]
    pub keep_history: bool,
}

impl Arguments {
    /// Returns the cluster sizes that the runs use in turn.
    pub fn sizes(&self) -> Vec<usize> {
        let suits_one = self.crash_points.is_empty()
            && (self.faults.is_empty() || self.faults.iter().any(|kind| kind.nodes_min() == 1));
        match self.nodes {
            Some(nodes) => vec![usize::from(nodes)],
            None if suits_one => vec![3, 5, 1],
            None => vec![3, 5],
        }
    }

    /// The drill that follows the run with this seed.
    pub fn drill(&self, seed: u64) -> Option<Plan> {
        (self.nodes.is_none() && self.faults.is_empty() && self.crash_points.is_empty())
            .then(|| Plan::draw(seed, self.drill))
    }

    /// Returns the total duration of all runs.
    pub fn lasts(&self) -> Duration {
        self.hours.unwrap_or(Duration::from_secs(self.seconds))
    }

    /// Returns the settings of run number `run`. If the nodes cannot have disks of their own, `diskless` says
    /// why.
    pub fn settings(&self, run: u64, left: Duration, diskless: Option<String>) -> anyhow::Result<Settings> {
        let possible = if self.soak { soak::KINDS } else { Kind::value_variants() };
        if let Some(kind) = self.faults.iter().find(|kind| !possible.contains(kind)) {
            anyhow::bail!("{} is no fault for a soak: leave it out of --faults", kind.name());
        }

        let mut kinds = if self.faults.is_empty() { possible.to_vec() } else { self.faults.clone() };
        kinds.retain(|kind| self.venv.is_some() || !kind.needs_database());
        let mut ways = if self.crash_ways.is_empty() { WAYS.to_vec() } else { self.crash_ways.clone() };
        if let Some(limit) = &diskless {
            kinds.retain(|kind| !kind.needs_disks());
            anyhow::ensure!(!kinds.is_empty(), "none of these faults can be injected here: {limit}");
            ways.retain(|way| *way != Way::PowerCut);
            anyhow::ensure!(!ways.is_empty(), "power cuts are not possible here: {limit}");
        }
        anyhow::ensure!(
            self.sizes().iter().all(|nodes| kinds.iter().any(|kind| kind.nodes_min() <= *nodes)),
            "none of these faults can be injected into a cluster of this size: use more --nodes"
        );

        Ok(Settings {
            seed: self.seed.wrapping_add(run),
            lasts: if self.soak { left } else { left.min(Duration::from_secs(self.run_seconds)) },
            drill: None,
            is_soak: self.soak,
            slower: self.slower,
            upgrade_to: self.from.is_some().then(|| self.conclave.clone()),
            clients_per_node: self.clients,
            kinds,
            all_percent: if self.soak { 0 } else { self.all_percent },
            heal_max: Duration::from_secs(self.heal_seconds),
            diskless,
            points: crash::points(&self.crash_points, self.venv.is_some())?,
            ways,
            earlier: crash::Hits::default(),
            hits_wanted: self.crash_hits,
        })
    }
}

fn hours(text: &str) -> Result<Duration, String> {
    let hours: f64 = text.parse().map_err(|error| format!("{error}"))?;
    Duration::try_from_secs_f64(hours * SECONDS_PER_HOUR).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn hours_may_be_fractions_but_not_negative() {
        assert_eq!(hours("0.5"), Ok(Duration::from_secs(1800)));
        assert!(hours("-1").is_err() && hours("nan").is_err() && hours("x").is_err());
    }

    #[test]
    fn a_fault_that_needs_more_nodes_cannot_be_all_there_is() {
        let settings = |nodes: &str| {
            let line = ["chaos", "--nodes", nodes, "--faults", "ring"];
            Arguments::parse_from(line).settings(0, Duration::ZERO, None)
        };
        assert!(settings("3").is_err());
        assert!(settings("5").is_ok());
    }

    #[test]
    fn without_disks_only_faults_that_need_none_are_made() {
        let settings = |faults: &str| {
            let line = ["chaos", "--nodes", "3", "--faults", faults];
            Arguments::parse_from(line).settings(0, Duration::ZERO, Some("no loop devices".to_owned()))
        };
        assert_eq!(settings("power-cut,kill").unwrap().kinds, [Kind::Kill]);
        assert_eq!(settings("kill").unwrap().ways, [Way::Abort], "at fail points no power is cut either");
        assert!(settings("power-cut").is_err_and(|error| error.to_string().contains("no loop devices")));
    }
}
