//! `conclave agent`: logs in for programs, and gives them their secrets: as files, as environment variables, or on request.
//!
//! ```text
//! login -> access -> sinks
//!            |`----> delivery: secrets (read once, watched) -> templates -> files and their commands, or a process
//!            `-----> proxy: listeners -> cluster, or the answers of before
//! ```
//!
//! Its configuration is that of Vault Agent.

#[macro_use]
mod log;

mod access;
pub mod cache;
mod certificate;
mod config;
mod delivery;
mod fetch;
mod file;
mod kubernetes;
mod lifetime;
mod login;
mod proxy;
mod reports;
mod retries;
mod secrets;
mod sink;
mod source;
mod template;
mod undelivered;
mod work;

use std::convert::Infallible;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::config::{Config, LogFlags};
use self::kubernetes::csi::Csi;
use self::reports::Reports;
use crate::command::run::child;
use crate::failure::Failure;
use crate::output::Report;
use crate::service_manager::{self, State};
use crate::session::Session;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Agent {
    #[command(flatten)]
    delivery: Delivery,
    #[command(subcommand)]
    mode: Option<Mode>,
}

#[derive(Args)]
struct Delivery {
    /// Configuration file, or a folder of them; can be repeated
    #[arg(long, required = true, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// End once everything was written
    #[arg(long)]
    exit_after_auth: bool,
    #[command(flatten)]
    log: LogFlags,
}

#[derive(Subcommand)]
enum Mode {
    /// Keep Secrets of Kubernetes equal to secrets of the cluster
    KubernetesSync(Delivery),
    /// Serve the Secrets Store CSI driver of Kubernetes, which mounts secrets as files
    KubernetesCsi(Csi),
}

pub async fn run(args: Agent, session: &Session) -> Result<Report, Failure> {
    let hangups =
        signal(SignalKind::hangup()).map_err(|error| Failure::local(format!("cannot start: {error}")))?;
    let work = async {
        match args.mode {
            None => deliver(args.delivery, session, false).await,
            Some(Mode::KubernetesSync(delivery)) => deliver(delivery, session, true).await,
            Some(Mode::KubernetesCsi(csi)) => kubernetes::csi::run(csi, session).await.map(|()| 0),
        }
    };
    let ended = tokio::select! {
        // Not ready before the configuration is read and the listeners are open.
        biased;
        ended = work => ended,
        never = answer_service_manager(hangups) => match never {},
    };
    notify(State::Stopping);
    match ended.inspect_err(|failure| log::write_last(&failure.to_string()))? {
        0 => Ok(Report::text(String::new())),
        code => std::process::exit(code),
    }
}

/// Says that the agent is ready: at first, and after each SIGHUP, which is how `systemctl reload` asks.
async fn answer_service_manager(mut hangups: Signal) -> Infallible {
    notify(State::Ready);
    while hangups.recv().await.is_some() {
        notify(State::Reloading);
        info!("SIGHUP: the agent goes on. A changed configuration needs a restart");
        notify(State::Ready);
    }
    std::future::pending().await
}

fn notify(state: State) {
    if let Err(error) = service_manager::notify(state) {
        warn!("The service manager cannot be notified: {error}");
    }
}

/// Returns an exit code.
async fn deliver(args: Delivery, session: &Session, is_for_kubernetes: bool) -> Result<i32, Failure> {
    let mut config = Config::read(&args.config, &args.log)?;
    log::open(std::mem::take(&mut config.log));
    for warning in &config.warnings {
        warn!("Warning: {warning}");
    }
    let environment = session.environment()?;
    if is_for_kubernetes && config.kubernetes.secrets.is_empty() {
        return Err(Failure::usage("the configuration has no kubernetes_secret"));
    }
    let exits = args.exit_after_auth || config.exit_after_auth;
    let contents = config.templates.iter().map(|template| &template.content);
    for content in
        contents.chain(config.process.iter().flat_map(|process| process.variables.iter().map(|(_, one)| one)))
    {
        template::check(content).map_err(|why| Failure::usage(format!("{}: {why}", content.name)))?;
    }
    if let Some(path) = &config.pid_file {
        let id = std::process::id().to_string();
        file::replace(path, id.as_bytes(), |_| Ok(()))
            .map_err(|error| Failure::local(format!("cannot write {}: {error}", path.display())))?;
    }
    let pid_file = config.pid_file.clone().filter(|path| !file::is_null(path));
    let reports = Reports::default();
    let ending = async {
        told_to_end().await;
        if child::was_started() {
            std::future::pending::<()>().await;
        }
    };
    let ended = tokio::select! {
        biased;
        () = ending => Ok(0),
        ended = work::work(config, environment, &reports, exits) => ended,
    };
    reports.withdraw().await;
    // It may have gone.
    let _gone = pid_file.map(std::fs::remove_file);
    ended
}

async fn told_to_end() {
    let (Ok(mut term), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = interrupt.recv() => {}
    }
}
