//! `conclave dev`: a whole cluster of real servers on this machine, for development, demonstrations
//! and tests.
//!
//! The servers run in no special mode, so an operator could do the same by hand. The command keeps its state in
//! `DIR/cluster.json`, which it writes when the cluster is ready. If that file exists, the cluster is restarted.
//!
//! Before the command signals a process of an earlier run, it checks by the command line that the process is still
//! that node.

mod api;
mod bootstrap;
mod cluster_file;
mod process;
mod restart;
mod summary;
pub mod throwaway;

use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use conclave_toolkit::failure::Failure;
use tokio::signal::unix::{SignalKind, signal};

use crate::output::{Format, Report};
use cluster_file::ClusterFile;
use process::Servers;

const NODES_MAX: u16 = 9;
/// Marks a temporary folder, which is removed with the cluster.
const TEMPORARY_MARK: &str = ".temporary";
/// How often a cluster in the foreground is checked.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct Dev {
    /// Number of nodes to start [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The zone of each node, such as a,a,a,b,b,b. With --stop: stop only the nodes of these zones
    #[arg(long, value_name = "ZONES", value_delimiter = ',')]
    zones: Vec<String>,
    /// Zones whose nodes join as non-voters
    #[arg(long, value_name = "ZONES", value_delimiter = ',', requires = "zones", conflicts_with = "stop")]
    non_voters: Vec<String>,
    /// Directory for the cluster's data; a stopped cluster there is restarted [default: a temporary folder]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// API port of the first node; each further node's is 10 higher, and each node's cluster port is its API
    /// port plus 1; 0: free ports
    #[arg(long, value_name = "PORT", default_value_t = 8200)]
    base_port: u16,
    /// Serve the API over plain HTTP
    #[arg(long)]
    no_tls: bool,
    /// Root token to create [default: a random one]
    #[arg(long, value_name = "TOKEN")]
    root_token: Option<String>,
    /// Number of unseal keys to generate
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    key_shares: u32,
    /// Number of unseal keys that unseal a node
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    key_threshold: u32,
    /// To restart a cluster after a rekey: its new unseal keys, separated by commas. They replace those in cluster.json
    #[arg(long, value_name = "KEYS", value_delimiter = ',', requires = "dir")]
    unseal_keys: Vec<String>,
    /// Run the cluster in the background, and return when it is ready
    #[arg(long)]
    detach: bool,
    /// Print cluster.json instead of a summary
    #[arg(long)]
    json: bool,
    /// Stop the cluster that runs in DIR
    #[arg(long, value_name = "DIR", conflicts_with_all = ["nodes", "dir", "no_tls", "root_token", "detach", "json"])]
    stop: Option<PathBuf>,
}

pub async fn run(dev: Dev, format: Format) -> Result<Report, Failure> {
    if let Some(dir) = &dev.stop {
        return if dev.zones.is_empty() { stop(dir).await } else { stop_zones(dir, &dev.zones).await };
    }

    let folder = Folder::prepare(&dev)?;
    let format = if dev.json { Format::Json } else { format };

    // Listen for signals before any server starts, so that an interrupt leaves no server running.
    let mut interrupt = Interrupt::listen()?;
    let mut servers = Servers::default();
    let mut created = Vec::new();
    let started = tokio::select! {
        started = start(&dev, &folder, &mut servers, &mut created) => started,
        () = interrupt.received() => Err(Failure::local("interrupted: the cluster did not start")),
    };
    let file = match started {
        Ok(file) => file,
        Err(failure) => {
            servers.stop().await;
            folder.discard(&created);
            return Err(failure);
        }
    };

    let report = summary::report(folder.path(), &file, format);
    if dev.detach {
        servers.release();
        return Ok(report);
    }

    // If the reader of a pipe has exited, the cluster still runs on.
    let _ = print(&report.render(Format::Table, None)?);
    eprintln!("The cluster is running. Press Ctrl-C to stop it.");
    supervise(&folder, &mut servers, &mut interrupt).await?;

    servers.stop().await;
    folder.finish().await?;
    Ok(Report::silent())
}

/// Starts a new cluster, or the one in `folder`, and waits until every node serves. `created` collects the
/// folders to delete if the start fails.
async fn start(
    dev: &Dev,
    folder: &Folder,
    servers: &mut Servers,
    created: &mut Vec<PathBuf>,
) -> Result<ClusterFile, Failure> {
    let file = match ClusterFile::load(folder.path())? {
        Some(file) => restart::run(dev, folder.path(), file, servers).await?,
        None => bootstrap::run(dev, folder.path(), servers, created).await?,
    };
    file.save(folder.path())?;
    Ok(file)
}

/// Waits until the cluster is interrupted, or stopped by `--stop`. A node that exits is reported and not
/// restarted: users stop nodes on purpose, to test what a cluster survives.
async fn supervise(folder: &Folder, servers: &mut Servers, interrupt: &mut Interrupt) -> Result<(), Failure> {
    loop {
        tokio::select! {
            () = interrupt.received() => return Ok(()),
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
        for (name, status) in servers.take_exited() {
            eprintln!("{name} exited ({status})");
        }

        // `--stop` clears the process IDs in the file, or removes the temporary folder.
        let stopped = servers.is_empty()
            && ClusterFile::load(folder.path())?
                .is_none_or(|file| file.nodes.iter().all(|node| node.pid.is_none()));
        if stopped {
            return Ok(());
        }
    }
}

fn print(text: &str) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

async fn stop(dir: &Path) -> Result<Report, Failure> {
    let folder = Folder::existing(dir)?;
    match folder.finish().await? {
        Some((stopped, all)) => Ok(Report::done(format!("Stopped {stopped} of {all} nodes"))),
        None => Err(Failure::usage(format!("there is no cluster in {}", dir.display()))),
    }
}

/// Stops the nodes of these zones. The folder stays, so that `--dir` can start the nodes again.
async fn stop_zones(dir: &Path, zones: &[String]) -> Result<Report, Failure> {
    let mut part = ClusterFile::load(dir)?.unwrap_or_default();
    let all = part.nodes.len();
    if let Some(unknown) =
        zones.iter().find(|zone| part.nodes.iter().all(|node| node.zone.as_ref() != Some(*zone)))
    {
        return Err(Failure::usage(format!("no node in {} has the zone '{unknown}'", dir.display())));
    }

    part.nodes.retain(|node| node.zone.as_ref().is_some_and(|zone| zones.contains(zone)));
    let stopped = process::stop_all(&mut part).await;
    Ok(Report::done(format!("Stopped {stopped} of {all} nodes")))
}

/// The folder of a cluster.
struct Folder {
    path: PathBuf,
    /// Whether this run has created the folder, in the system's temporary folder.
    is_new: bool,
}

impl Folder {
    /// Creates the folder that `--dir` names if it is missing, or a temporary folder without that flag.
    fn prepare(dev: &Dev) -> Result<Self, Failure> {
        let Some(dir) = &dev.dir else {
            let created = tempfile::Builder::new()
                .prefix("conclave-dev-")
                .tempdir()
                .map_err(|error| Failure::local(format!("cannot create a temporary folder: {error}")))?;
            // Keep the folder, because the cluster may outlive this process. The mark tells the command that stops the
            // cluster to remove the folder.
            let path = created.keep();
            std::fs::write(path.join(TEMPORARY_MARK), "")
                .map_err(|error| Failure::local(format!("cannot write to {}: {error}", path.display())))?;
            return Ok(Self { path, is_new: true });
        };

        cluster_file::make_private_folder(dir)?;
        Self::existing(dir)
    }

    fn existing(dir: &Path) -> Result<Self, Failure> {
        let path = std::fs::canonicalize(dir)
            .map_err(|error| Failure::usage(format!("cannot use the folder {}: {error}", dir.display())))?;
        Ok(Self { path, is_new: false })
    }

    fn path(&self) -> &Path {
        &self.path
    }

    /// Cleans up after a failed start. The new nodes' data is deleted, because nobody has its keys. The logs
    /// stay, unless the folder is temporary.
    fn discard(self, created: &[PathBuf]) {
        let temporary = self.is_new.then_some(&self.path);
        for path in created.iter().chain(temporary) {
            // The user needs to see the failure of the start, not one of the cleanup.
            let _ = std::fs::remove_dir_all(path);
        }
    }

    /// Stops the processes of the folder's cluster, and removes a temporary folder. Returns how
    /// many nodes ran, and how many there are; `None` if there is no cluster.
    async fn finish(self) -> Result<Option<(usize, usize)>, Failure> {
        let Some(mut file) = ClusterFile::load(&self.path)? else { return Ok(None) };
        let stopped = process::stop_all(&mut file).await;

        // The folder may be gone by now, because `--stop` and the program in the foreground may both be stopping the cluster.
        if self.path.join(TEMPORARY_MARK).exists() {
            match std::fs::remove_dir_all(&self.path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(Failure::local(format!("cannot remove {}: {error}", self.path.display())));
                }
                _ => {}
            }
        } else {
            file.save(&self.path)?;
        }
        Ok(Some((stopped, file.nodes.len())))
    }
}

/// Listens for SIGINT and SIGTERM.
struct Interrupt {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Interrupt {
    fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::local(format!("cannot listen for signals: {error}")))
        };
        Ok(Self { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
