//! `make chaos-mutants`: a server with one planted bug at a time, and whether the tests and chaos notice.
//!
//! A harness that misses a known bug would miss unknown ones too.
//!
//! `ways.rs` lists the checks of each bug, and each must pass without it. A test catches the bug if it then
//! fails. Chaos, a drill or the simulation catches it only if one of the bug's own checkers reports a
//! violation. Another checker's violation, an undecided case and a run that breaks off do not count.

mod check;
mod process;
mod programs;
mod report;
mod verdict;
mod ways;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use clap::Parser as _;
use conclave_faults::BUGS;

use crate::check::Harness;
use crate::report::Report;
use crate::ways::Way;

#[derive(clap::Parser)]
#[command(
    name = "conclave-mutants",
    about = "Plant one bug after another, and check that tests, chaos and simulation catch it"
)]
struct Arguments {
    /// The server, built with the feature planted-bugs.
    #[arg(long)]
    conclave: PathBuf,
    /// File with the output of `cargo test --no-run --message-format=json`, with that feature.
    #[arg(long)]
    tests: PathBuf,
    #[arg(long)]
    chaos: PathBuf,
    /// The simulation, also built with that feature.
    #[arg(long)]
    sim: PathBuf,
    /// Directory for the tables and for the output of each check.
    #[arg(long, default_value = "target/mutants")]
    out: PathBuf,
    /// Bugs to plant [default: all].
    #[arg(long, value_delimiter = ',')]
    bugs: Vec<String>,
    /// Check only by tests, only by chaos, or only by simulation [default: all].
    #[arg(long)]
    only: Option<Only>,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Only {
    Tests,
    Chaos,
    Sim,
}

fn main() -> ExitCode {
    match mutants(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("mutants: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn mutants(arguments: &Arguments) -> anyhow::Result<bool> {
    for name in &arguments.bugs {
        conclave_faults::planted::find(name)?;
    }

    std::fs::create_dir_all(&arguments.out)?;
    let version = version(arguments)?;
    let mut harness = Harness {
        programs: programs::read(&arguments.tests)?,
        conclave: arguments
            .conclave
            .canonicalize()
            .context("there is no server at the path given by --conclave")?,
        chaos: arguments.chaos.clone(),
        sim: arguments.sim.clone(),
        out: arguments.out.canonicalize()?,
        seed: arguments.seed,
        controls: BTreeMap::new(),
    };

    let (mut findings, mut broken) = (Vec::new(), Vec::new());
    for row in BUGS {
        if !arguments.bugs.is_empty() && !arguments.bugs.iter().any(|name| name == row.name) {
            continue;
        }
        for way in ways::ways(row.bug) {
            let kind = match way {
                Way::Test { .. } => Only::Tests,
                Way::Chaos { .. } | Way::Soak => Only::Chaos,
                Way::Sim | Way::SimOnly(_) | Way::Drill(_) => Only::Sim,
            };
            if arguments.only.is_some_and(|only| only != kind) {
                continue;
            }
            match harness.try_way(row, way) {
                Ok(finding) => {
                    let verdict = if finding.caught { "caught" } else { "MISSED" };
                    eprintln!(
                        "mutants: {}: {verdict} after {:.1} s by {}: {}",
                        row.name, finding.seconds, finding.way, finding.said
                    );
                    findings.push(finding);
                }
                Err(error) => {
                    eprintln!("mutants: {}: {error:#}", row.name);
                    broken.push(format!("{}: {error:#}", row.name));
                }
            }

            Report { version: version.clone(), findings: &findings, broken: &broken }
                .write(&arguments.out)?;
        }
    }

    let report = Report { version, findings: &findings, broken: &broken };
    println!("{}", report.markdown());
    Ok(report.is_good())
}

/// Returns the version that the server prints. Fails unless the version says that the server has planted
/// bugs.
fn version(arguments: &Arguments) -> anyhow::Result<String> {
    let output = Command::new(&arguments.conclave).arg("--version").output();
    let output = output.with_context(|| format!("there is no server at {}", arguments.conclave.display()))?;
    let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    anyhow::ensure!(
        version.contains("planted-bugs"),
        "{} has no planted bugs: it needs the feature planted-bugs",
        arguments.conclave.display()
    );
    Ok(version)
}
