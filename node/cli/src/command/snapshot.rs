//! `conclave operator snapshot`: saves, verifies and restores backups of the whole cluster in one file.
//!
//! The file appears only when it is complete, and only its owner may read it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::backup_now::{self, Backup};
use super::backup_source::BackupFile;
use super::pages::{cell, count, counted};
use super::trimmed;
use crate::local::Local;
use crate::output::{Report, table};
use crate::session::Session;
use crate::terminal::{self, Progress};

const PATH: &str = "sys/storage/raft/snapshot";
const PATH_FORCE: &str = "sys/storage/raft/snapshot-force";
const PATH_PART: &str = "sys/storage/raft/snapshot-part";
const HELD: &str = "\n\n\
    This cluster is held. It serves, but revocations of restored leases, scheduled rotations and scheduled\n\
    backups wait, so that it does no harm to the cluster that made the backup. If that one is gone and this\n\
    one takes its place, run 'conclave operator activate'.\n\n\
    A backup has no audit devices, backup schedules or alert settings, so they did not come back. Set them\n\
    up again, unless the nodes' configuration files have them.";

#[derive(Subcommand)]
pub enum Snapshot {
    /// Write a backup to a file
    Save {
        /// File to write; an existing file is replaced
        file: PathBuf,
    },
    /// Have a schedule make a backup now, and wait until it is verified
    Backup(Backup),
    /// Verify a backup offline, and show what it contains (exit code 1: it is damaged)
    Verify {
        /// A server's configuration, a file or a folder: open the backup with its seals, which also detects tampering
        #[arg(long, value_name = "PATH")]
        config: Option<PathBuf>,
        /// The backup: a file, s3://BUCKET/KEY, or the URL that a schedule's status shows
        file: PathBuf,
    },
    /// Replace all data with a backup, or with --only bring back a part of it
    Restore(Restore),
}

#[derive(Args)]
pub struct Restore {
    /// Also accept a backup of another cluster, whose keys then replace those of this one; this one is then held
    /// until "operator activate"
    #[arg(long)]
    force: bool,
    /// Bring back only this secret, folder or mount, with its versions; nothing is overwritten
    #[arg(long, value_name = "PATH", conflicts_with = "force")]
    only: Option<String>,
    /// Restore the part to this path [default: where it was]
    #[arg(long, value_name = "PATH", requires = "only")]
    to: Option<String>,
    /// Only say what would come back
    #[arg(long, requires = "only")]
    dry_run: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
    /// The backup: a file, s3://BUCKET/KEY, or the URL that a schedule's status shows
    file: PathBuf,
}

pub async fn run(snapshot: Snapshot, session: &Session, local: &Local) -> Result<Report, Failure> {
    match snapshot {
        Snapshot::Save { file } => save(&file, &session.client()?).await,
        Snapshot::Backup(args) => backup_now::run(args, &session.client()?).await,
        Snapshot::Verify { config, file } => {
            let verify = local.require_server()?.backup_verify;
            let file = BackupFile::of(&file).await?;
            let done = tokio::task::spawn_blocking(move || verify(file.path(), config.as_deref())).await;
            let report =
                done.map_err(|error| Failure::local(format!("the verification stopped early: {error}")))?;
            let report = report.map_err(Failure::local)?;
            Ok(Report::new(render(&report), &report))
        }
        Snapshot::Restore(args) => restore(args, &session.client()?).await,
    }
}

/// The contents of a backup as text.
fn render(report: &Value) -> String {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "n/a".to_owned(),
        other => other.to_string(),
    };
    let mut rows = vec![
        ["Made At".to_owned(), text(&report["made_at"])],
        ["Made By Version".to_owned(), text(&report["made_by"])],
        ["Format".to_owned(), text(&report["format"])],
        ["Cluster ID".to_owned(), text(&report["cluster_id"])],
        ["Log Index".to_owned(), text(&report["index"])],
        ["Opened By".to_owned(), opened_by(&report["seal"])],
    ];
    for (name, number) in report["records"].as_object().into_iter().flatten() {
        rows.push([capitalized(name), text(number)]);
    }
    let mut shown = table::columns(["Key", "Value"], &rows);
    if let Some(seal) = report["opened_by"].as_str() {
        return format!(
            "{shown}\nThe backup is complete, the seal {seal} opens it, and it was not modified.\n"
        );
    }
    shown.push_str(match report["restores_anywhere"] == true {
        true => {
            "\nThe backup is complete. It can be restored to its own cluster, and with -force to any other,\n\
             which the backup's keys then unseal. Tampering is detected only by a restore, or with -config,\n\
             because that check requires the keys.\n"
        }
        false => {
            "\nThe backup is complete. It can be restored only to the cluster that created it, because it lacks\n\
             the keyring and the seal, which later versions include. If that cluster still runs, create a new\n\
             backup.\n"
        }
    });
    shown
}

fn opened_by(seal: &Value) -> String {
    let shares = match seal["shares"].as_u64() {
        None | Some(0) => None,
        Some(shares) => {
            let made_at = seal["shares_made_at"].as_str().unwrap_or_default();
            Some(format!("{} of {shares} key shares, made at {made_at}", seal["threshold"]))
        }
    };
    let key = seal["static_key"].as_str().map(|name| format!("the static key {name:?}"));
    let others = seal["seals"].as_array().into_iter().flatten();
    let others = others.filter(|other| key.is_none() || other["name"] != "static").map(|other| {
        let parts =
            ["type", "key_name", "key_version"].map(|field| other[field].as_str().unwrap_or_default());
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        format!("the seal {} ({})", cell(&other["name"]), parts.join(", "))
    });
    let ways: Vec<_> = key.clone().into_iter().chain(others).chain(shares).collect();
    if ways.is_empty() { "the keys of its cluster".to_owned() } else { ways.join(", or ") }
}

fn capitalized(name: &str) -> String {
    let mut letters = name.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

async fn save(path: &Path, client: &Client) -> Result<Report, Failure> {
    let fault = |doing: &str, error: std::io::Error| {
        Failure::local(format!("cannot {doing} {}: {error}", path.display()))
    };
    let folder = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    // Created with mode 0600, and removed if anything fails before the end.
    let partial = tempfile::Builder::new()
        .prefix(".snapshot-")
        .tempfile_in(folder)
        .map_err(|error| fault("write", error))?;
    let copy = partial.as_file().try_clone().map_err(|error| fault("write", error))?;
    let mut sink = tokio::fs::File::from_std(copy);
    let length_bytes = client.download(PATH, &mut sink).await?;
    if length_bytes == 0 {
        return Err(Failure::refused("the server sent an empty backup: no file was written"));
    }
    sink.sync_all().await.map_err(|error| fault("write", error))?;
    partial.persist(path).map_err(|error| fault("write", error.error))?;
    Ok(Report::done(format!("Success! Saved a snapshot of {length_bytes} bytes to {}", path.display())))
}

async fn restore(args: Restore, client: &Client) -> Result<Report, Failure> {
    if args.only.iter().chain(&args.to).any(|path| trimmed(path).is_empty()) {
        return Err(Failure::usage("the path is empty: give a secret, a folder or a mount"));
    }
    let progress = Progress::start("Fetching the backup");
    let backup = BackupFile::of(&args.file).await?;
    drop(progress);
    let file = tokio::fs::File::open(backup.path()).await.map_err(|error| {
        let hint = if error.kind() == ErrorKind::NotFound { " (is the path right?)" } else { "" };
        Failure::usage(format!("cannot read {}: {error}{hint}", args.file.display()))
    })?;
    if let Some(only) = &args.only {
        return restore_part(&args, trimmed(only), file, client).await;
    }
    let question = "Replace all secrets, policies and tokens of the cluster with the backup? Whatever was written \
        since is lost; -only=PATH restores a part instead.";
    terminal::confirm(question, args.yes)?;
    let progress = Progress::start("Restoring the backup");
    client.upload(if args.force { PATH_FORCE } else { PATH }, file).await?;
    drop(progress);
    let mut done = format!("Success! Restored the snapshot {}", args.file.display());
    let status = client.first_node().send(Request::get("sys/seal-status")).await;
    let status = status.map(conclave_client::Answer::into_body).unwrap_or_default();
    if status["sealed"] == true {
        done.push_str(
            "\n\nThe backup is from another cluster, whose keys unseal this one from now on. Nodes with a copy\n\
             of its key file or of one of its seal blocks unseal automatically.",
        );
    }
    if status["sealed"] == true && status["n"] != 0 {
        done.push_str(&format!(
            "\nOtherwise unseal one node with {} of the {} key shares that were valid when the backup was\n\
             created, and the others follow.",
            status["t"], status["n"]
        ));
    }
    if status["sealed"] == true || status["hold"]["scope"] == "cluster" {
        done.push_str(HELD);
    }
    Ok(Report::done(done))
}

async fn restore_part(
    args: &Restore,
    only: &str,
    file: tokio::fs::File,
    client: &Client,
) -> Result<Report, Failure> {
    let mut query = Vec::from_iter(args.to.clone().map(|to| ("to".to_owned(), to)));
    query.extend(args.dry_run.then(|| ("dry_run".to_owned(), "true".to_owned())));
    let _progress = Progress::start("Reading the backup");
    let answer = client.upload_with_query(&format!("{PATH_PART}/{only}"), &query, file).await?;
    let part = answer.data();
    let (secrets, versions) = (count(&part["secrets"]), count(&part["versions"]));
    let contents = format!("{} with {}", counted(secrets, "secret"), counted(versions, "version"));
    let what = match (part["mount"] == true, secrets) {
        (true, 0) => "the mount".to_owned(),
        (true, _) => format!("the mount and its {contents}"),
        (false, _) => contents,
    };
    let to = cell(&part["to"]);
    let shown = match args.dry_run {
        _ if secrets == 0 && part["mount"] != true => {
            format!("Nothing to restore: {to} has all of it already\n")
        }
        true => format!("Would restore {what} at: {to}\n"),
        false => format!("Success! Restored {what} at: {to}\n"),
    };
    let mut report = Report::new(shown, part);
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_is_shown_with_what_opens_it_and_where_it_restores() {
        let shares = json!({"shares": 5, "threshold": 3, "shares_made_at": "2026-01-02T00:00:00Z"});
        assert_eq!(opened_by(&shares), "3 of 5 key shares, made at 2026-01-02T00:00:00Z");
        assert_eq!(opened_by(&json!({"shares": 0, "static_key": "static"})), "the static key \"static\"");
        let mut report =
            json!({"format": 3, "records": {"secrets": 7}, "seal": shares, "restores_anywhere": true});
        let whole = render(&report);
        assert!(whole.contains("Secrets") && whole.contains("to any other"), "{whole}");
        report["restores_anywhere"] = false.into();
        report["seal"] = Value::Null;
        let older = render(&report);
        assert!(
            older.contains("the keys of its cluster") && older.contains("only to the cluster"),
            "{older}"
        );
    }
}
