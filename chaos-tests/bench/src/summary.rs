//! The README's table, as a user gets it: with TLS and an audit log, the load on the servers' cores, and the range of three runs.

use crate::agent::Proxies;
use crate::arguments::Arguments;
use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::load::Work;
use crate::report::Report;
use crate::say;
use crate::throughput::{At, Figure, Measured, System, figure, measure_figures};

/// Each with new clusters.
const RUNS: usize = 3;

pub const FIGURES: [Figure; 9] = [
    figure(Work::Read, At::Leader),
    figure(Work::Read, At::Follower(0)),
    figure(Work::Mixed, At::Leader),
    figure(Work::Mixed, At::Follower(0)),
    figure(Work::Write, At::Leader),
    figure(Work::Login, At::Leader),
    figure(Work::Encrypt, At::Leader),
    figure(Work::Sign("ecdsa-p256"), At::Leader),
    figure(Work::Sign("rsa-2048"), At::Leader),
];

pub struct Run {
    /// In the order of [`FIGURES`].
    pub figures: Vec<Measured>,
    pub agent: Measured,
}

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let mut runs = Vec::new();
    for number in 1..=RUNS {
        say(format_args!("summary: run {number} of {RUNS}"));
        let mut outcome = run(arguments).await;
        // One election must not cost the other runs.
        if let Err(error) = &outcome {
            say(format_args!("{error:#}; once more"));
            outcome = run(arguments).await;
        }
        runs.push(outcome?);
    }
    report.summary(arguments.first_connections(), &runs);
    Ok(())
}

async fn run(arguments: &Arguments) -> anyhow::Result<Run> {
    let (cores, connections, turns) =
        (Cores::divide(true)?, arguments.first_connections(), arguments.short_turns());
    let [ours, theirs] = Cluster::both_as_deployed(arguments).await?;
    let systems =
        [System::of(&ours, &FIGURES).await?, System::of(&theirs, &FIGURES).await?.always_at_leader()];
    let figures = measure_figures(&systems, &FIGURES, connections, turns, cores).await?;
    let agent = Proxies::start(arguments, &ours, &theirs).await?.measure(connections, turns, cores).await?;
    [ours, theirs].into_iter().for_each(Cluster::stop);
    Ok(Run { figures, agent })
}
