//! `make model`: runs the server's state machine of consensus in every order of events, within bounds.
//!
//! The events are messages, losses, timeouts, restarts with other settings, and operators' requests. Any time
//! may pass between a decision and its action. `make test` runs the small bounds. One test puts in each
//! design mistake of `proto/faults/src/bugs.rs`, and expects it to break its invariant.
//!
//! The model has no snapshots, joint configurations, joining nodes, failing disks or earlier releases. It
//! does not check the driver, the measurements, or which callers are admitted. Its surveys take no time, its
//! founders' clocks agree, its nodes stand without waiting for a turn, and nothing commits during a handover.
//! The simulation and other tests cover these.

mod bounds;
mod cluster;
mod explore;
mod invariants;
mod node;
mod past;
mod raft;
mod recovery;

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser as _;
use stateright::{Checker as _, Expectation, HasDiscoveries, Model as _};

use crate::bounds::Bounds;

#[derive(clap::Parser)]
#[command(about = "Check elections, leases, handovers and promotions exhaustively, within bounds")]
struct Arguments {
    /// Check the large bounds too.
    #[arg(long)]
    large: bool,
    /// Check only the bounds of this name.
    #[arg(long)]
    only: Option<String>,
    #[arg(long, default_value_t = 1)]
    threads: usize,
}

fn main() -> ExitCode {
    let Arguments { large, only, threads } = Arguments::parse();
    let mut all = bounds::small();
    if large || only.is_some() {
        all.extend(bounds::large());
    }

    let names = all.iter().map(|bounds| bounds.name).collect::<Vec<_>>().join(", ");
    all.retain(|bounds| only.as_ref().is_none_or(|name| name == bounds.name));
    if all.is_empty() {
        eprintln!("model: --only takes one of {names}");
        return ExitCode::FAILURE;
    }

    if all.into_iter().all(|bounds| holds(bounds, threads)) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Explores all states within the bounds and prints the result. Returns whether every property holds.
fn holds(bounds: Bounds, threads: usize) -> bool {
    let began = Instant::now();
    // Search breadth first, so that the trace of a violation is short.
    let checker =
        bounds.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let Bounds { name, zones, budget, .. } = checker.model();

    for property in checker.model().properties() {
        match (property.expectation, checker.discovery(property.name)) {
            (Expectation::Always, Some(trace)) => {
                println!("{name}: VIOLATED: {}", property.name);
                for step in trace.into_actions() {
                    println!("  {step:?}");
                }
                return false;
            }
            (Expectation::Sometimes, None) => {
                println!("{name}: NEVER REACHED: {}", property.name);
                return false;
            }
            _ => {}
        }
    }

    let states = checker.unique_state_count();
    println!("{name}: holds in {states} states ({:.0?}): {} nodes, {budget:?}", began.elapsed(), zones.len());
    true
}
