//! `conclave debug`: watches a node for a while, and writes an archive with the same layout as `vault debug`.
//!
//! None of the data that the command requests contains a secret, a token or the path of a secret.
//!
//! The log is captured at the level `trace`, and running requests have their route's pattern in place of their path.
//! `vault debug` works too, but lacks the target `cluster`, and ends early when a path is refused.

use std::cell::RefCell;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use conclave_client::{Error, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::join_all;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use super::monitor;
use crate::command::common::one_node::{OneNode, Suggestion};
use crate::output::Report;
use crate::session::Session;

const DURATION_MIN: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct Debug {
    /// How long to watch; Ctrl-C stops early, and keeps the data captured so far
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    duration: Duration,
    /// How often to ask for the state of the node, its host and its cluster
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    interval: Duration,
    /// How often to ask for the metrics
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    metrics_interval: Duration,
    /// Where to write, which must not exist [default: conclave-debug-TIME.tar.gz]
    #[arg(long, value_name = "PATH")]
    output: Option<String>,
    /// With false, write a folder instead of an archive
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    compress: bool,
    /// What to capture; can be repeated [default: all]
    ///
    /// The token needs read on sys/config/state/sanitized, sys/host-info, sys/in-flight-req, sys/metrics,
    /// sys/replication/status and sys/cluster/members, and for the log read and sudo on sys/monitor. The archive's
    /// index.json lists what could not be captured. There are no Go profiles for pprof.
    #[arg(long, value_enum, value_delimiter = ',')]
    target: Vec<Target>,
    /// The format of the log
    #[arg(long, value_name = "FORMAT", default_value = "standard", value_parser = ["standard", "json"])]
    log_format: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Target {
    Config,
    Host,
    Requests,
    Metrics,
    Pprof,
    ReplicationStatus,
    ServerStatus,
    Cluster,
    Log,
}

/// A target, its file of samples, and the API paths that make up one sample, each with its field in the
/// sample. An empty field name stands for the whole sample.
type Samples = (Target, &'static str, &'static [(&'static str, &'static str)]);

const SAMPLES: [Samples; 7] = [
    (Target::Config, "config.json", &[("config", "sys/config/state/sanitized")]),
    (Target::Host, "host_info.json", &[("", "sys/host-info")]),
    (Target::Requests, "requests.json", &[("in_flight_requests", "sys/in-flight-req")]),
    (Target::Metrics, "metrics.json", &[("", "sys/metrics")]),
    (Target::ReplicationStatus, "replication_status.json", &[("", "sys/replication/status")]),
    (Target::ServerStatus, "server_status.json", &[("health", HEALTH), ("seal", "sys/seal-status")]),
    (Target::Cluster, "cluster.json", &[("", "sys/cluster/members")]),
];
const HEALTH: &str = "sys/health";
const LOG_FILE: &str = "conclave.log";

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = conclave_proto::duration::parse(text).ok().filter(|parsed| *parsed >= DURATION_MIN);
    parsed.ok_or_else(|| "it must be a duration of at least a second, such as 30s or 2m".to_owned())
}

pub async fn run(args: Debug, session: &Session, version: &str) -> Result<Report, Failure> {
    let node = OneNode::find(session, None, Suggestion::AtAddress("debug")).await?;
    let client = node.client();
    let began = Timestamp::now();
    let health = client.send(Request::get(HEALTH).any_status()).await?;

    let default = || format!("conclave-debug-{}", began.strftime("%Y-%m-%dT%H-%M-%SZ"));
    let (folder, archive) = places(&args.output.clone().unwrap_or_else(default), args.compress);
    let output = archive.as_ref().unwrap_or(&folder);
    let unwritten = |path: &Path, error| Failure::local(format!("cannot write {}: {error}", path.display()));
    if output.symlink_metadata().is_ok() {
        return Err(Failure::local(format!("{} exists already: choose another --output", output.display())));
    }
    platform::create_private_folder(&folder).map_err(|error| unwritten(&folder, error))?;

    let all = Target::value_variants().iter().copied().filter(|target| *target != Target::Pprof);
    let targets = if args.target.is_empty() { all.collect() } else { args.target.clone() };
    eprintln!("Watching {node} for {} s", args.duration.as_secs());
    let capture = Capture { node: &node, args: &args, folder: &folder, errors: RefCell::default() };
    let files = capture.run(&targets).await.map_err(|error| unwritten(&folder, error))?;
    let errors = capture.errors.take();

    let index = json!({
        "version": 1,
        "timestamp": began.to_string(),
        "vault_address": client.addresses().concat(),
        "client_version": version,
        "server_version": health.body()["version"],
        "duration_seconds": args.duration.as_secs(),
        "interval_seconds": args.interval.as_secs(),
        "metrics_interval_seconds": args.metrics_interval.as_secs(),
        "compress": args.compress,
        "targets": targets,
        "output": { "files": files },
        "errors": errors,
    });
    write(&folder.join("index.json"), &index).map_err(|error| unwritten(&folder, error))?;
    if let Some(archive) = &archive {
        let kept = format!("The files are in {}.", folder.display());
        pack(&folder, archive).map_err(|error| unwritten(archive, error).with_hint(&kept))?;
    }

    let result = if errors.is_empty() { "Success! Bundle" } else { "Incomplete bundle" };
    let written = json!({ "output": output.to_string_lossy(), "files": files, "errors": errors });
    let mut report = Report::new(format!("{result} written to: {}\n", output.display()), &written);
    for error in &errors {
        let text = |name: &str| error[name].as_str().unwrap_or_default();
        report.warn(format!("{}: {}", text("target"), text("error")));
    }
    Ok(report)
}

/// Returns the folder for the files, and the archive that replaces it if `compress` is set.
fn places(output: &str, compress: bool) -> (PathBuf, Option<PathBuf>) {
    let output = output.trim_end_matches('/');
    match output.strip_suffix(".tar.gz").or(output.strip_suffix(".tgz")) {
        _ if !compress => (output.into(), None),
        Some(folder) => (folder.into(), Some(output.into())),
        None => (output.into(), Some(format!("{output}.tar.gz").into())),
    }
}

struct Capture<'a> {
    node: &'a OneNode,
    args: &'a Debug,
    folder: &'a Path,
    /// The errors of the targets that could not be captured, each reason once.
    errors: RefCell<Vec<Value>>,
}

impl Capture<'_> {
    /// Captures `targets`, and returns the names of the files that were written. A target that fails does not
    /// stop the others.
    async fn run(&self, targets: &[Target]) -> io::Result<Vec<&'static str>> {
        if targets.contains(&Target::Pprof) {
            self.failed(Target::Pprof, "Conclave is not written in Go, and has no pprof profiles");
        }

        let wanted = SAMPLES.iter().filter(|(target, ..)| targets.contains(target));
        let mut taken: Vec<_> = wanted.map(|samples| (samples, Vec::new())).collect();
        let mut log = if targets.contains(&Target::Log) {
            let file = platform::create_private_file(&self.folder.join(LOG_FILE))?;
            Some(tokio::fs::File::from_std(file))
        } else {
            None
        };

        let polls = join_all(taken.iter_mut().map(|(samples, taken)| self.poll(samples, taken)));
        let follow = async {
            if let Some(log) = &mut log {
                let error = monitor::follow(self.node, "trace", &self.args.log_format, log).await;
                self.failed(Target::Log, error);
            }
        };
        tokio::select! {
            _ = async { tokio::join!(polls, follow) } => {}
            () = tokio::time::sleep(self.args.duration) => {}
            Ok(()) = tokio::signal::ctrl_c() => {}
        }

        let mut files = Vec::new();
        if let Some(log) = log {
            // The conversion waits until the last write to the file has finished.
            log.into_std().await;
            files.push(LOG_FILE);
        }
        for ((target, file, _), taken) in taken {
            if !taken.is_empty() {
                write(&self.folder.join(file), &taken.into())?;
                files.push(*file);
            } else if !self.errors.borrow().iter().any(|error| error["target"] == json!(target)) {
                self.failed(*target, "the node did not answer in time");
            }
        }
        Ok(files)
    }

    /// Adds a sample to `taken` at each interval, until the capture ends.
    async fn poll(&self, (target, _, paths): &Samples, taken: &mut Vec<Value>) {
        let interval =
            if *target == Target::Metrics { self.args.metrics_interval } else { self.args.interval };
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // The configuration does not change, so one sample of it is enough.
        while *target != Target::Config || taken.is_empty() {
            ticks.tick().await;
            match self.sample(paths).await {
                Ok(sample) => taken.push(sample),
                Err(error) => self.failed(*target, error),
            }
        }
    }

    async fn sample(&self, paths: &[(&str, &str)]) -> Result<Value, Error> {
        let mut sample =
            serde_json::Map::from_iter([("timestamp".into(), Timestamp::now().to_string().into())]);
        for (field, path) in paths {
            let request =
                if *path == HEALTH { Request::get(*path).any_status() } else { Request::get(*path) };
            let answer = self.node.client().send(request).await?;
            if field.is_empty() {
                sample.extend(crate::command::kv::object(answer.data()).clone());
            } else {
                sample.insert((*field).to_owned(), answer.data().clone());
            }
        }
        Ok(sample.into())
    }

    /// Records that `target` has failed, unless the same error is recorded already.
    fn failed(&self, target: Target, error: impl ToString) {
        let target = json!(target);
        let error = error.to_string();
        let mut errors = self.errors.borrow_mut();
        if !errors.iter().any(|known| known["target"] == target && known["error"] == error) {
            errors
                .push(json!({ "target": target, "error": error, "timestamp": Timestamp::now().to_string() }));
        }
    }
}

fn write(path: &Path, content: &Value) -> io::Result<()> {
    platform::create_private_file(path)?.write_all(format!("{content:#}\n").as_bytes())
}

/// Replaces the folder by an archive of it.
fn pack(folder: &Path, archive: &Path) -> io::Result<()> {
    let mut tar =
        tar::Builder::new(GzEncoder::new(platform::create_private_file(archive)?, Compression::default()));
    tar.append_dir_all(folder.file_name().unwrap_or_default(), folder)?;
    tar.into_inner()?.finish()?.sync_all()?;
    fs::remove_dir_all(folder)
}
