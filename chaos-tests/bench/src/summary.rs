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
    let (cores, connections, turns) =
        (Cores::divide(true)?, arguments.first_connections(), arguments.short_turns());
    let mut runs = Vec::new();
    for run in 1..=RUNS {
        say(format_args!("summary: run {run} of {RUNS}"));
        let [ours, theirs] = Cluster::both_as_deployed(arguments).await?;
        let systems =
            [System::of(&ours, &FIGURES).await?, System::of(&theirs, &FIGURES).await?.always_at_leader()];
        let figures = measure_figures(&systems, &FIGURES, connections, turns, cores).await?;
        let agent =
            Proxies::start(arguments, &ours, &theirs).await?.measure(connections, turns, cores).await?;
        runs.push(Run { figures, agent });
        [ours, theirs].into_iter().for_each(Cluster::stop);
    }
    report.summary(connections, &runs);
    Ok(())
}
