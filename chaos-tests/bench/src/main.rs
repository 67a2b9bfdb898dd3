//! `make bench`: Conclave beside OpenBao and beside this machine's ceilings, in one run, as one
//! Markdown table.
//!
//! Both clusters are three real processes on loopback, without TLS and without audit where a figure
//! does not name them; the load is `wrk`, the same for both, on cores of its own (`cores.rs` says
//! why) where a figure does not say that they are shared. The ratio is the figure: the absolute
//! numbers are this machine's. A measurement that had a
//! failed request says so in its cell; nothing is averaged away.

mod agent;
mod arguments;
mod availability;
mod aws;
mod bare_crypto;
mod bearer_reads;
mod ceiling;
mod certificates;
mod cloud_reads;
mod cluster;
mod company;
mod cores;
mod cost;
mod database;
mod database_leases;
mod dev_mode;
mod failover;
mod far_node;
mod growth;
mod http;
mod keys;
mod leases;
mod load;
mod logins;
mod measured;
mod million;
mod process;
mod questions;
mod relay;
mod report;
mod returning_agents;
mod static_roles;
mod steal;
mod summary;
mod throughput;
mod tls;
mod watchers;

use std::process::ExitCode;

use clap::Parser;

use crate::arguments::{Arguments, Part};
use crate::cluster::{Audit, Cluster};
use crate::cores::Cores;
use crate::report::Report;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` on a runtime of its own, until it is done or somebody stops the run.
fn unless_stopped(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        tokio::select! {
            outcome = work => outcome,
            // A signal must make this function return, because dropping the clusters ends their processes.
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
            () = terminated() => Err(anyhow::anyhow!("terminated")),
        }
    })
}

async fn terminated() {
    match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
        Ok(mut signal) => drop(signal.recv().await),
        Err(_) => std::future::pending().await,
    }
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let cores = Cores::divide(arguments.share_cores)?;
    let mut report = Report::new(arguments, cores)?;
    let outcome = run_parts(arguments, cores, &mut report);
    // A late failure must not cost the figures before it.
    println!("\n{report}");
    outcome
}

fn run_parts(arguments: &Arguments, cores: Cores, report: &mut Report) -> anyhow::Result<()> {
    if arguments.measures(Part::Summary) {
        unless_stopped(summary::measure(arguments, report))?;
    }
    if arguments.only.contains(&Part::Mixed) {
        unless_stopped(summary::measure_mixed(arguments, report))?;
    }
    if arguments.measures(Part::Cost) {
        unless_stopped(cost::measure(arguments, report))?;
    }
    if arguments.measures(Part::Keys) {
        unless_stopped(keys::measure(arguments, report))?;
    }
    if arguments.measures(Part::Clouds) {
        unless_stopped(cloud_reads::measure(arguments, report))?;
    }
    if arguments.measures(Part::Certificates) {
        unless_stopped(certificates::measure(arguments, report))?;
    }
    if arguments.measures(Part::Throughput) {
        cores.as_server(|| unless_stopped(throughput::measure(arguments, cores, report)))?;
    }
    if arguments.measures(Part::Audited) {
        cores.as_server(|| unless_stopped(throughput::measure_audited(arguments, cores, report)))?;
    }
    if arguments.measures(Part::Transit) {
        cores.as_server(|| unless_stopped(throughput::measure_transit(arguments, cores, report)))?;
    }
    if arguments.measures(Part::Database) {
        cores.as_server(|| unless_stopped(throughput::measure_database(arguments, cores, report)))?;
    }
    if arguments.measures(Part::Agent) {
        cores.as_server(|| unless_stopped(agent::measure(arguments, cores, report)))?;
    }
    unless_stopped(run_on_all_cores(arguments, report))
}

/// Runs the measurements that are not rates. The load decides how long they take, but not their result.
async fn run_on_all_cores(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    if arguments.measures(Part::Dev) {
        dev_mode::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Logins) {
        logins::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Failover) {
        let conclave = Cluster::conclave(&arguments.conclave, Audit::Off).await?;
        let ours = failover::measure(conclave, arguments.kills).await?;
        let openbao = Cluster::openbao(&arguments.bao(), Audit::Off).await?;
        let theirs = failover::measure(openbao, arguments.peer_kills).await?;
        report.failover(&ours, &theirs);
    }
    if arguments.measures(Part::Availability) {
        availability::measure(arguments, report).await?;
    }
    if arguments.measures(Part::FarNode) {
        far_node::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Million) {
        million::measure(arguments, report).await?;
    }
    if arguments.measures(Part::ManyCertificates) {
        certificates::measure_many(arguments, report).await?;
    }
    if arguments.measures(Part::Growth) {
        growth::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Questions) {
        questions::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Company) {
        company::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Leases) {
        leases::measure(arguments, report).await?;
    }
    if arguments.measures(Part::DatabaseLeases) {
        database_leases::measure(arguments, report).await?;
    }
    if arguments.measures(Part::StaticRoles) {
        static_roles::measure(arguments, report).await?;
    }
    if arguments.measures(Part::Watchers) {
        watchers::measure(arguments, report).await?;
    }
    if arguments.measures(Part::ReturningAgents) {
        returning_agents::measure(arguments, report).await?;
    }
    Ok(())
}

/// Prints progress to standard error, because standard output is the table.
fn say(line: impl std::fmt::Display) {
    eprintln!("bench: {line}");
}
