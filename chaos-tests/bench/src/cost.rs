//! Processor time that all three nodes spend on one request, with TLS and each system's default audit log.
//!
//! The user and system time of a turn of four seconds is divided by its requests, and the median of three
//! turns is shown. The kernel's own threads, such as the file system's journal, are not counted.
//!
//! A write costs about as much as four reads, since all three nodes apply it on the same cores, and a
//! follower's read may have to wait for it.
//!
//! No single function dominates the profile: without the audit log, none has more than 6 % of a read or 9 %
//! of a write, and the kernel has 40 % of either. Most of a read is spent in the API's threads, and about
//! half of a write in Raft's. Larger thread caches in jemalloc gain nothing. Huge pages gain little and cost
//! more memory, so they are off.

use std::time::Duration;

use crate::arguments::Arguments;
use crate::cluster::Cluster;
use crate::cores::Cores;
use crate::load::{Load, Work};
use crate::report::{AS_DEPLOYED, NONE, Report, thousands, times};
use crate::say;
use crate::throughput::{Figure, System, Target, against, figure};

const FIGURES: [Figure; 4] = [
    figure(Work::Read, Target::Leader),
    figure(Work::Read, Target::Follower(0)),
    figure(Work::Write, Target::Leader),
    figure(Work::Write, Target::Follower(0)),
];
/// The length of a turn, long enough for the handshakes at its start to count for little.
const TURN_SECONDS: u64 = 4;
/// The wait after a turn, in which followers still apply, and the requests that wrk has left still run.
const SETTLING: Duration = Duration::from_millis(300);

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let cores = Cores::divide(true)?;
    let connections = arguments.first_connections();
    let clusters = Cluster::both_as_deployed(arguments).await?;
    let [ours, theirs] = &clusters;
    let systems = [System::of(ours, &FIGURES).await?, System::of(theirs, &FIGURES).await?.always_at_leader()];
    ours.sync_audit_log().await?;

    for figure in &FIGURES {
        let title = format!("{} {}{}", figure.work, figure.at, against(figure.at));
        say(format_args!("processor time: {title}"));
        let mut turns = [Vec::new(), Vec::new()];
        for _ in 0..arguments.short_turns() {
            for (number, system) in systems.iter().enumerate() {
                let load = Load { seconds: TURN_SECONDS, ..system.load(figure, connections, cores)? };
                turns[number].push(microseconds_per_request(&clusters[number], load).await?);
            }
        }

        let [ours, theirs] = turns.map(median);
        let title = format!(
            "{connections} connections, {AS_DEPLOYED}: processor time of a {title}, audit synced, µs"
        );
        report.row([&title, &thousands(ours), &thousands(theirs), &times(theirs / ours), NONE]);
    }
    clusters.into_iter().for_each(Cluster::stop);
    Ok(())
}

async fn microseconds_per_request(cluster: &Cluster, load: Load) -> anyhow::Result<f64> {
    let used = || {
        cluster.nodes.iter().map(|node| node.process.total_processor_time()).sum::<anyhow::Result<Duration>>()
    };
    let before = used()?;
    let rate = load.run().await?;
    anyhow::ensure!(rate.failed == 0, "{}: {} requests failed", cluster.name, rate.failed);
    tokio::time::sleep(SETTLING).await;
    Ok((used()? - before).as_secs_f64() * 1e6 / (rate.per_second * TURN_SECONDS as f64))
}

fn median(mut turns: Vec<f64>) -> f64 {
    turns.sort_by(f64::total_cmp);
    turns[turns.len() / 2]
}
