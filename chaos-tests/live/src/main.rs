//! `make chaos`: real servers, each in a network and on a disk of its own, broken by a seeded
//! schedule while clients work, and judged by what the clients saw.
//!
//! It shares no code with the server: all its knowledge comes from outside.

mod agents;
mod arguments;
mod availability;
mod calm;
mod client;
mod clocks;
mod cluster;
mod coverage;
mod crash;
mod database;
mod disk;
mod episode;
mod failover;
mod fault;
mod invariant;
mod judge;
mod leaks;
mod logs;
mod machine;
mod net;
mod node;
mod percentiles;
mod pressure;
mod random;
mod recorder;
mod report;
mod run;
mod schedule;
mod sites;
mod soak;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use clap::Parser as _;
use conclave_drills::{Drill, Plan};
use conclave_stress::syncs::Syncs;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::agents::Agents;
use crate::arguments::Arguments;
use crate::cluster::{Cluster, ClusterOptions};
use crate::database::Database;
use crate::disk::Disks;
use crate::fault::Kind;
use crate::invariant::audit_logs;
use crate::net::Net;
use crate::report::Report;
use crate::run::Settings;

const NO_FAKETIME: &str = "libfaketime is missing, so no clock is bent: apt-get install libfaketime";

fn main() -> ExitCode {
    // The HTTP client needs a TLS provider even for plain HTTP. Installing fails only if there is one
    // already.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    match chaos(&Arguments::parse()) {
        Ok(report) => {
            println!("\n{}", report.markdown());
            if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Performs runs one after another until the time is over, and returns the sum of their reports.
fn chaos(arguments: &Arguments) -> anyhow::Result<Report> {
    net::probe::requirements().context("cannot run here")?;
    anyhow::ensure!(
        arguments.conclave.is_file(),
        "there is no server at {}: 'make build' makes it, --conclave names another",
        arguments.conclave.display()
    );
    if !arguments.crash_points.is_empty() {
        crash::requirements(&arguments.conclave)?;
    }

    for run in net::remove_leftovers()? {
        say(format_args!("removed what run {run} had left"));
    }
    for run in disk::remove_leftovers()? {
        say(format_args!("unmounted what run {run} had left"));
    }

    let diskless =
        if arguments.soak { None } else { tokio::runtime::Runtime::new()?.block_on(disk::limit()) };
    let began = Instant::now();
    let mut sum = Report::default();
    for (number, nodes) in (0..).zip(arguments.sizes().into_iter().cycle()) {
        let left = arguments.lasts().saturating_sub(began.elapsed());
        if number > 0 && left.is_zero() {
            break;
        }

        let mut settings = arguments.settings(number, left, diskless.clone())?;
        settings.earlier = sum.crashes.clone();
        let unbent = settings.bends_clocks() && clocks::library().is_none();
        if unbent {
            settings.kinds.retain(|kind| !kind.bends_clock());
            anyhow::ensure!(!settings.kinds.is_empty(), NO_FAKETIME);
        }
        let limits = unbent.then(|| NO_FAKETIME.to_owned()).into_iter().collect();

        // Points that only a cluster with two sites passes get a drill each, in the first run only.
        let at_sites: Vec<_> = settings.points.extract_if(.., |row| crash::needs_sites(row)).collect();
        for point in at_sites.iter().filter(|_| number == 0) {
            let plan = Plan::draw(settings.seed, Some(Drill::CrashedPromotion));
            sum.add(drill(arguments, &Settings { points: vec![*point], ..settings.clone() }, plan)?);
            sum.write(&arguments.out)?;
        }
        if settings.points.is_empty() && !at_sites.is_empty() {
            break;
        }

        if !arguments.only_sites {
            sum.add(one(arguments, &settings, nodes, limits)?);
            sum.write(&arguments.out)?;
        }
        if let Some(plan) = arguments.drill(settings.seed) {
            sum.add(drill(arguments, &settings, plan)?);
            sum.write(&arguments.out)?;
        }

        let has_enough = arguments.crash_hits.is_some_and(|wanted| sum.crashes.fewest() >= wanted);
        if has_enough || settings.is_soak || (arguments.until_violation && !sum.violations.is_empty()) {
            break;
        }
    }
    Ok(sum)
}

fn drill(arguments: &Arguments, settings: &Settings, plan: Plan) -> anyhow::Result<Report> {
    say(format_args!("drill {plan}"));
    let nodes = plan.nodes.len();
    one(arguments, &Settings { drill: Some(plan), kinds: Vec::new(), ..settings.clone() }, nodes, Vec::new())
}

/// Performs one run in a new network and folder, and writes its report.
fn one(
    arguments: &Arguments,
    settings: &Settings,
    nodes: usize,
    mut limits: Vec<String>,
) -> anyhow::Result<Report> {
    let folder = folder(arguments, settings.seed, nodes)?;
    say(format_args!("seed {}, {nodes} nodes, in {}", settings.seed, folder.display()));
    let net = Arc::new(Net::new(nodes)?);
    limits.extend(settings.diskless.clone());
    for limit in &limits {
        say(limit);
    }

    // A thread inherits the network namespace of the thread that starts it, so this comes before the runtime.
    net.enter()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut report = runtime.block_on(async {
        tokio::select! {
            report = broken(arguments, settings, net.clone(), &folder) => report,
            // A signal must make this function return, because dropping ends the servers and removes the
            // network.
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
            () = terminated() => Err(anyhow::anyhow!("terminated")),
        }
    })?;

    report.setting.limits = limits;
    report.setting.version = cluster::version(&arguments.conclave);
    report.setting.machine = machine::describe();
    report.setting.command = std::env::args().collect::<Vec<_>>().join(" ");
    report.write(&folder)?;

    if report.violations.is_empty() {
        // A long outage is a defect, and so may be a needless election: the files that explain it are kept.
        let is_suspect = !report.failover.long.is_empty() || report.calm.elections > 0;
        tidy(&folder, nodes, arguments.keep_history || is_suspect)?;
        say(format_args!("seed {}: good, {} operations", settings.seed, report.operations.all));
    } else {
        say(format_args!(
            "seed {}: {} VIOLATIONS, kept in {}",
            settings.seed,
            report.violations.len(),
            folder.display()
        ));
    }
    Ok(report)
}

/// Sets up the database, the disks and the cluster, and then runs the faults or the drill.
async fn broken(
    arguments: &Arguments,
    settings: &Settings,
    net: Arc<Net>,
    folder: &Path,
) -> anyhow::Result<Report> {
    // The database starts before the disks exist, or it would see them mounted for as long as it lives.
    let database = match arguments.venv.as_ref().filter(|_| settings.drill.is_none()) {
        Some(venv) => Some(Arc::new(Database::start(venv, &net.clients_address().to_string()).await?)),
        None => None,
    };

    let disks = match settings.diskless {
        Some(_) => Disks::plain(net.nodes(), folder)?,
        // An image would keep the paths of deleted audit logs.
        None if settings.is_soak => Disks::plain(net.nodes(), folder)?,
        None if settings.drill.is_some() && settings.points.is_empty() => Disks::plain(net.nodes(), folder)?,
        None if settings.kinds.contains(&Kind::WriteFlood) => {
            Disks::of_size(net.run(), net.nodes(), folder, disk::LARGE_IMAGE_BYTES).await?
        }
        None => Disks::new(net.run(), net.nodes(), folder).await?,
    };

    let delays_syncs = settings.points.is_empty() && settings.kinds.iter().any(|kind| kind.delays_syncs());
    let mut environment = arguments.env.clone();
    if settings.is_soak {
        environment.extend(soak::small_caches(net.nodes()));
    }
    if let Some(plan) = &settings.drill {
        environment.extend(sites::lay_out(plan, &net).await?);
    }

    // The fault that leaks connections needs many open files in the harness.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;

    let options = ClusterOptions {
        disks,
        syncs: delays_syncs.then(|| Syncs::new(folder)).transpose()?,
        environment,
        bends_clocks: settings.bends_clocks(),
        heal_max: settings.heal_max,
        limits_files: settings.kinds.contains(&Kind::LeakConnections),
        has_points: !settings.points.is_empty(),
    };

    if settings.is_soak {
        soak::rotate_audit_logs(folder, settings.lasts)?;
    }
    let program = match &arguments.from {
        Some(earlier) => soak::upgrade::install(earlier, folder)?,
        None => arguments.conclave.clone(),
    };

    let cluster = Cluster::bootstrap(net, &program, folder, options).await?;
    client::create_mounts(&cluster.api(0)).await?;
    say("the cluster serves");
    match &settings.drill {
        Some(plan) => sites::run(Arc::new(cluster), plan, settings, folder).await,
        None => run::run(&cluster, settings, folder, database, &arguments.late_env).await,
    }
}

fn folder(arguments: &Arguments, seed: u64, nodes: usize) -> anyhow::Result<PathBuf> {
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S");
    let folder = arguments.out.join(format!("{time}-seed{seed}-nodes{nodes}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
    Ok(folder.canonicalize()?)
}

/// Keeps the report and the schedule of a good run, and, if `keep_history` is set, the history and
/// the servers' logs.
fn tidy(folder: &Path, nodes: usize, keep_history: bool) -> anyhow::Result<()> {
    for node in 0..nodes {
        disk::remove(folder, node)?;
        if !keep_history {
            std::fs::remove_file(folder.join(format!("{}.log", node::name(node))))?;
            audit_logs::remove(folder, node);
        }
        drop(std::fs::remove_file(folder.join(format!("{}.points", node::name(node)))));
    }
    if !keep_history {
        std::fs::remove_file(folder.join("history.jsonl"))?;
        Agents::remove(folder)?;
    }
    Ok(())
}

async fn terminated() {
    match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
        Ok(mut signal) => drop(signal.recv().await),
        Err(_) => std::future::pending().await,
    }
}

/// Prints progress to standard error, because standard output is the report.
fn say(line: impl std::fmt::Display) {
    eprintln!("chaos: {line}");
}
