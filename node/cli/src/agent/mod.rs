//! `conclave agent`: logs in for programs, and gives them their secrets: as files, as environment variables, or on request.
//!
//! ```text
//! login -> access -> sinks
//!            |`----> delivery: secrets (read once, watched) -> templates -> files and their commands, or a process
//!            `-----> proxy: listeners -> cluster, or the answers of before
//! ```
//!
//! Its configuration is that of Vault Agent.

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
mod template;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_client::{Client, Environment};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use self::access::{Access, AgentCache};
use self::config::{Cache, Config, Connection};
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
        ended = work(config, &reports, exits) => ended,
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

async fn work(mut config: Config, reports: &Reports, exits: bool) -> Result<i32, Failure> {
    let environment = Environment::read()?;
    let given = environment.token.clone().filter(|_| config.method.is_none());
    if config.method.is_none() && given.is_none() && config.proxy.listeners.is_empty() {
        return Err(Failure::usage("there is no token: configure auto_auth, or set CONCLAVE_TOKEN"));
    }
    let (access, received) = watch::channel(given.map_or(Access::Pending, Access::Token));
    let client = client(&config.connection, environment)?;
    if let Some((method, ttl)) =
        config.method.as_ref().and_then(|method| Some((method, method.wrap_ttl.as_ref()?)))
    {
        login::deliver_wrapped(&client, method, ttl, &config.sinks).await?;
        return if exits { Ok(0) } else { std::future::pending().await };
    }
    let proxy = std::mem::take(&mut config.proxy);
    let disk = match &proxy.cache {
        Some(Cache { folder: Some(folder), offline_max, .. }) => {
            Some(AgentCache::open(folder, *offline_max)?)
        }
        _ => None,
    };
    let cache = disk.as_ref().zip(config.method.as_ref()).map(|(disk, method)| disk.own(method));
    let lasting = cache.clone().map_or_else(|| client.clone(), |cache| client.with_offline_cache(cache));
    let login = async {
        match &config.method {
            None => std::future::pending().await,
            Some(method) => {
                login::keep_logged_in(client.clone(), method, &config.sinks, &access, cache.as_ref()).await
            }
        }
    };
    let serving = async {
        if proxy.listeners.is_empty() && proxy.aws.is_none() {
            return std::future::pending().await;
        }
        proxy::serve(proxy, disk, cache.clone(), client.clone(), received.clone()).await
    };
    tokio::select! {
        ended = login => ended.map(|()| 0),
        ended = serving => ended.map(|()| 0),
        ended = delivery::deliver(&config, &lasting, received.clone(), reports, exits) => ended,
    }
}

/// A client without a token. The environment comes first, as in Vault Agent.
fn client(connection: &Connection, mut environment: Environment) -> Result<Client, Failure> {
    environment.token = None;
    let mut builder = Client::builder();
    if environment.addresses.is_empty() {
        builder = builder.addresses(&connection.addresses);
    }
    environment.ca_cert = environment.ca_cert.or_else(|| connection.ca_cert.clone());
    environment.ca_path = environment.ca_path.or_else(|| connection.ca_path.clone());
    environment.client_cert = environment.client_cert.or_else(|| connection.client_cert.clone());
    environment.client_key = environment.client_key.or_else(|| connection.client_key.clone());
    environment.server_name = environment.server_name.or_else(|| connection.server_name.clone());
    environment.skip_verify |= connection.skip_verify;
    Ok(builder.environment(environment).build()?)
}
