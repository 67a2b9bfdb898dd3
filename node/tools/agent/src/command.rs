//! `conclave agent`: its flags, and its life as a process: log, PID file, service manager and exit code.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_client::Environment;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::Child;
use conclave_toolkit::service_manager::{self, State};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{Config, LogFlags};
use crate::kubernetes::csi::Csi;
use crate::kubernetes::hooks::Hook;
use crate::usage::UsageReports;
use crate::{file, kubernetes, log, shutdown, supervisor, template};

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
    /// Exit once all sinks and templates are written
    #[arg(long)]
    exit_after_auth: bool,
    #[command(flatten)]
    log: LogFlags,
}

#[derive(Subcommand)]
enum Mode {
    /// Sync the cluster's secrets to Kubernetes Secrets
    KubernetesSync(Delivery),
    /// Serve the Secrets Store CSI driver of Kubernetes, which mounts secrets as files
    KubernetesCsi(Csi),
    /// Steps of the hooks of the Helm chart
    #[command(subcommand, hide = true)]
    ChartHook(Hook),
}

/// Runs the agent until a signal stops it or, if it has a child process, until that exits. Without a child process,
/// `exit_after_auth` ends it once all sinks and templates are written. `environment` says how to reach the cluster.
pub async fn run_agent(args: Agent, environment: Environment) -> Result<(), Failure> {
    let hangups =
        signal(SignalKind::hangup()).map_err(|error| Failure::local(format!("cannot start: {error}")))?;
    let work = async {
        match args.mode {
            None => deliver(args.delivery, environment, false).await,
            Some(Mode::KubernetesSync(delivery)) => deliver(delivery, environment, true).await,
            Some(Mode::KubernetesCsi(csi)) => kubernetes::csi::run(csi, environment).await.map(|()| 0),
            Some(Mode::ChartHook(hook)) => kubernetes::hooks::run(hook).await.map(|()| 0),
        }
    };

    let ended = tokio::select! {
        // `work` is polled first, so that readiness is not reported before the configuration is read.
        biased;
        ended = work => ended,
        never = answer_service_manager(hangups) => match never {},
    };

    notify(State::Stopping);
    match ended.inspect_err(|failure| log::write_last(&failure.to_string()))? {
        0 => Ok(()),
        code => std::process::exit(code),
    }
}

/// Reports readiness at the start, and again after each SIGHUP, for which `systemctl reload` waits.
async fn answer_service_manager(mut hangups: Signal) -> Infallible {
    notify(State::Ready);
    while hangups.recv().await.is_some() {
        notify(State::Reloading);
        info!("SIGHUP: the agent keeps running. A changed configuration needs a restart");
        notify(State::Ready);
    }
    std::future::pending().await
}

fn notify(state: State) {
    if let Err(error) = service_manager::notify(state) {
        warn!("The service manager cannot be notified: {error}");
    }
}

/// Reads the configuration and runs the agent with it. Returns an exit code.
async fn deliver(args: Delivery, environment: Environment, is_for_kubernetes: bool) -> Result<i32, Failure> {
    let mut config = Config::read(&args.config, &args.log)?;
    log::open(std::mem::take(&mut config.log));
    for warning in &config.warnings {
        warn!("Warning: {warning}");
    }

    if is_for_kubernetes && config.kubernetes.secrets.is_empty() {
        return Err(Failure::usage("the configuration has no kubernetes_secret"));
    }
    let exits = args.exit_after_auth || config.exit_after_auth;

    // A broken template ends the agent now, and not only after a login.
    let of_files = config.templates.iter().map(|template| &template.content);
    let variables = config.process.iter().flat_map(|process| &process.variables);
    let of_variables = variables.map(|(_, content)| content);
    for content in of_files.chain(of_variables) {
        template::check(content).map_err(|reason| Failure::usage(format!("{}: {reason}", content.name)))?;
    }

    if let Some(path) = &config.pid_file {
        let id = std::process::id().to_string();
        file::replace(path, id.as_bytes(), |_| Ok(()))
            .map_err(|error| Failure::local(format!("cannot write {}: {error}", path.display())))?;
    }
    let pid_file = config.pid_file.clone().filter(|path| !file::is_null(path));

    let reports = UsageReports::default();
    let ending = async {
        shutdown::requested().await;
        // If there is a child, the signal is forwarded to it, and the agent waits to exit with the child's exit code.
        if Child::was_started() {
            std::future::pending::<()>().await;
        }
    };
    let ended = tokio::select! {
        biased;
        () = ending => Ok(0),
        ended = supervisor::run(config, environment, &reports, exits) => ended,
    };

    reports.withdraw().await;
    if let Some(path) = pid_file {
        // An error is ignored, because the file may have been removed already.
        let _gone = std::fs::remove_file(path);
    }
    ended
}
