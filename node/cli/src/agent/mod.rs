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
mod secrets;
mod sink;
mod source;
mod template;
mod undelivered;
mod work;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_client::Environment;
use tokio::signal::unix::{SignalKind, signal};

use self::config::Config;
use self::kubernetes::csi::Csi;
use self::reports::Reports;
use crate::failure::Failure;
use crate::output::Report;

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
    /// Accepted as by Vault Agent; the log is the same at every level
    #[arg(long = "log-level", value_name = "LEVEL")]
    _log_level: Option<String>,
}

#[derive(Subcommand)]
enum Mode {
    /// Keep Secrets of Kubernetes equal to secrets of the cluster
    KubernetesSync(Delivery),
    /// Serve the Secrets Store CSI driver of Kubernetes, which mounts secrets as files
    KubernetesCsi(Csi),
}

pub async fn run(args: Agent) -> Result<Report, Failure> {
    match args.mode {
        None => deliver(args.delivery, false).await,
        Some(Mode::KubernetesSync(delivery)) => deliver(delivery, true).await,
        Some(Mode::KubernetesCsi(csi)) => kubernetes::csi::run(csi).await,
    }
}

async fn deliver(args: Delivery, is_for_kubernetes: bool) -> Result<Report, Failure> {
    let config = Config::read(&args.config)?;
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
    let (pid_file, has_process) = (config.pid_file.clone(), config.process.is_some());
    let reports = Reports::default();
    let ended = tokio::select! {
        ended = work::work(config, Environment::read()?, &reports, exits) => ended,
        () = told_to_end(), if !has_process => Ok(0),
    };
    reports.withdraw().await;
    // It may have gone.
    let _gone = pid_file.map(std::fs::remove_file);
    match ended? {
        0 => Ok(Report::text(String::new())),
        code => std::process::exit(code),
    }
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
