//! The program's command line.

use std::path::PathBuf;

use conclave_drills::Drill;

use crate::disk::Bug;

#[derive(Debug, clap::Parser)]
#[command(name = "conclave-sim", about = "Simulate clusters, seed by seed")]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run one seed in this process and print its report as JSON. `CONCLAVE_SIM_SEED` must be set
    /// to the same seed.
    One(One),
    /// Run many seeds, each in a process of its own, and summarise the results.
    Many(Many),
}

#[derive(Debug, Clone, clap::Args)]
pub struct Trouble {
    /// Duration of the phase with faults, in simulated milliseconds.
    #[arg(long, default_value_t = 12_000)]
    pub trouble_ms: u64,
    /// A bug to plant in the simulated disk.
    #[arg(long, value_enum)]
    pub bug: Option<Bug>,
    /// Simulate only the first start, in which the nodes form a cluster by themselves.
    #[arg(long)]
    pub only_first_start: bool,
    /// Simulate only lasting faults, during which availability is judged.
    #[arg(long, conflicts_with = "only_first_start")]
    pub only_availability: bool,
    /// Draw no lasting faults. Slow down all disks, and then cut a link of the leader.
    #[arg(long, requires = "only_availability")]
    pub cut_on_slow_disks: bool,
    /// Simulate only the drills of clusters that span sites.
    #[arg(long, conflicts_with_all = ["only_first_start", "only_availability", "bug"])]
    pub only_sites: bool,
    /// Simulate only churn: members, settings and disks change. It has one round for each second of `--trouble-ms`.
    #[arg(long, conflicts_with_all = ["only_first_start", "only_availability", "only_sites", "bug"])]
    pub only_churn: bool,
    /// Run only this drill, such as `promotion`.
    #[arg(long, requires = "only_sites")]
    pub drill: Option<Drill>,
}

#[derive(Debug, clap::Args)]
pub struct One {
    /// The seed; must equal `CONCLAVE_SIM_SEED`.
    pub seed: u64,
    #[command(flatten)]
    pub trouble: Trouble,
    /// Log filter for standard error, such as `info` or `conclave_server=debug`.
    #[arg(long)]
    pub log: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Many {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    pub seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    pub from: u64,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
    #[command(flatten)]
    pub trouble: Trouble,
    /// Stop at the first seed with a violation.
    #[arg(long)]
    pub stop: bool,
    /// Run each seed twice and compare the reports.
    #[arg(long)]
    pub twice: bool,
    /// Write the summary to this file, as JSON.
    #[arg(long)]
    pub out: Option<PathBuf>,
}
