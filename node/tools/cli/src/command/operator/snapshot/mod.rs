//! `conclave operator snapshot`: saves, verifies and restores backups of the whole cluster in one file.
//!
//! A saved backup appears under its name only when it is complete, and only the file's owner may read it.

pub mod backup_now;
mod backup_source;
mod part;
mod restore_report;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use conclave_api::cluster::backup::{
    KeptStateDeletion, LocalBackupList, PartRestoreQuery, RestoreDryRunQuery, RestoreOptions, RestoreQuery,
};
use conclave_api::cluster::init::SealStatus;
use conclave_api::cluster::offline::{BackupSeal, BackupSealConfig, VerifiedBackup};
use conclave_api::system::HoldScope;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::Value;

use self::backup_now::Backup;
use self::backup_source::BackupFile;
use crate::command::common::pages::cell;
use crate::command::trimmed;
use crate::local::Local;
use crate::output::{Report, table, value};
use crate::question;
use crate::session::Session;
use crate::terminal::Progress;

const PATH: &str = "sys/storage/raft/snapshot";
const PATH_FORCE: &str = "sys/storage/raft/snapshot-force";
const PATH_DRY_RUN: &str = "sys/storage/raft/snapshot-dry-run";
const PATH_UNDO: &str = "sys/storage/raft/snapshot-undo";
const PATH_LOCAL: &str = "sys/storage/raft/snapshot-local";
const COMPARING: &str = "Comparing with the present state";
const HELD: &str = "\n\n\
    This cluster is held. It serves, but revocations of restored leases, scheduled rotations and scheduled\n\
    backups wait, so that it does no harm to the cluster or site that it comes from. If the original is gone and\n\
    this cluster replaces it, run 'conclave operator activate'.\n\n\
    The nodes record requests and make daily backups by themselves. Other audit devices, backup schedules\n\
    and receivers are not part of a backup: in a new cluster, set them up again.";

#[derive(Subcommand)]
pub enum Snapshot {
    /// Write a backup to a file
    Save {
        /// Save this backup from "snapshot list", instead of the present state
        #[arg(long, value_name = "NAME")]
        from: Option<String>,
        /// File to write; an existing file is replaced
        file: PathBuf,
    },
    /// List the backups that the nodes keep by themselves
    ///
    /// Each node makes one every day, and the nodes make one before every restore and upgrade. "snapshot restore" takes
    /// their names. They are lost with the nodes' disks, so schedule backups to another place too.
    List,
    /// Run a scheduled backup now, and wait until it is verified
    ///
    /// The schedule's interval begins anew.
    Backup(Backup),
    /// Verify a backup offline, and show what it contains (exit code 1: it is damaged)
    #[command(alias = "inspect")]
    Verify {
        /// A server's configuration, a file or a folder: open the backup with its seals, which also detects tampering
        #[arg(long, value_name = "PATH")]
        config: Option<PathBuf>,
        /// The backup: a file, a name from "snapshot list", s3://BUCKET/KEY, or the URL that a schedule's status shows
        ///
        /// A presigned URL works too. The download goes to TMPDIR, with AWS credentials that are found as a node finds
        /// them. For another store, set AWS_ENDPOINT_URL, and if needed AWS_CA_BUNDLE.
        file: PathBuf,
    },
    /// Replace all data with a backup, or with --only bring back a part of it.
    ///
    /// What was revoked, replaced, destroyed or purged since stays so, and newer keys are kept.
    Restore(Restore),
    /// Bring back the state that the last restore replaced
    ///
    /// A second undo undoes the first. The nodes keep the state from before each restore as a backup, for the trash's
    /// retention and at least a week. "snapshot list" shows those of earlier restores.
    Undo(Undo),
}

#[derive(Args)]
pub struct Undo {
    /// Only report what would happen
    #[arg(long)]
    dry_run: bool,
    /// Also bring back what was revoked since the restore, and remove newer keys
    #[arg(long)]
    exact: bool,
    /// Delete the state from before the restore instead, so that the restore cannot be undone
    #[arg(long, conflicts_with_all = ["dry_run", "exact"])]
    drop: bool,
    /// Do not ask for confirmation. A script needs this flag, except with -drop
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args)]
pub struct Restore {
    /// Also accept a backup of another cluster, whose keys then replace this cluster's;
    /// revocations, rotations and backups are then on hold until "operator activate".
    /// Also restore what the server refuses as harmful, such as a backup that lifts a deny
    #[arg(long)]
    force: bool,
    /// Bring back only this secret, folder, mount, policy, role, group, connection, key or issuer
    #[arg(long, value_name = "PATH")]
    only: Option<String>,
    /// Restore the part to this path [default: where it was]
    #[arg(long, value_name = "PATH", requires = "only")]
    to: Option<String>,
    /// Only report what would happen
    #[arg(long)]
    dry_run: bool,
    /// Take the backup as it is: also bring back what was revoked, destroyed or purged since, and remove newer keys
    #[arg(long)]
    exact: bool,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
    /// The backup: a file, a name from "snapshot list", s3://BUCKET/KEY, or the URL that a schedule's status shows
    ///
    /// A presigned URL works too. The download goes to TMPDIR, with AWS credentials that are found as a node finds
    /// them. For another store, set AWS_ENDPOINT_URL, and if needed AWS_CA_BUNDLE.
    file: PathBuf,
}

pub async fn run(snapshot: Snapshot, session: &Session, local: &Local) -> Result<Report, Failure> {
    match snapshot {
        Snapshot::Save { from: None, file } => download(PATH, &file, &session.client()?).await,
        Snapshot::Save { from: Some(name), file } => {
            download(&format!("{PATH_LOCAL}/{name}"), &file, &session.client()?).await
        }
        Snapshot::List => list(&session.client()?).await,
        Snapshot::Backup(args) => backup_now::run(args, &session.client()?).await,
        Snapshot::Verify { config, file } => {
            let verify = local.require_server()?.backup_verify;
            let file = BackupFile::find(&file, || session.client()).await?;
            let done = tokio::task::spawn_blocking(move || verify(file.path(), config.as_deref())).await;
            let report =
                done.map_err(|error| Failure::local(format!("the verification stopped early: {error}")))?;
            let report = report.map_err(Failure::local)?;
            Ok(Report::new(render(VerifiedBackup::from_json(&report)?), &report))
        }
        Snapshot::Restore(args) => restore(args, &session.client()?).await,
        Snapshot::Undo(args) => undo(args, &session.client()?).await,
    }
}

async fn list(client: &Client) -> Result<Report, Failure> {
    let answer = client.send(Request::get(PATH_LOCAL)).await?;
    let LocalBackupList { backups, unanswered } = LocalBackupList::from_json(answer.data())?;
    let rows: Vec<_> = backups
        .into_iter()
        .map(|row| [row.name, row.time, row.size.to_string(), row.nodes.join(", ")])
        .collect();
    let mut shown = table::columns(["Name", "Made At", "Bytes", "Nodes"], &rows);
    shown.extend(unanswered.iter().map(|why| format!("\n{why}\n")));
    Ok(Report::new(shown, answer.data()))
}

/// Formats what a verified backup contains, and where it can be restored.
fn render(report: VerifiedBackup) -> String {
    let mut rows = vec![
        ["Made At".to_owned(), report.made_at],
        ["Made By Version".to_owned(), report.made_by.unwrap_or_else(|| "n/a".to_owned())],
        ["Format".to_owned(), report.format.to_string()],
        ["Cluster ID".to_owned(), report.cluster_id],
        ["Log Index".to_owned(), report.index.to_string()],
        ["Opened By".to_owned(), opened_by(&report.seal.unwrap_or_default())],
    ];
    for (name, number) in &report.records {
        rows.push([capitalized(name), number.to_string()]);
    }

    let mut shown = table::columns(["Key", "Value"], &rows);
    if let Some(seal) = report.opened_by {
        return format!(
            "{shown}\nThe backup is complete, the seal {seal} opens it, and it was not modified.\n"
        );
    }
    shown.push_str(match report.restores_anywhere {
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

/// Lists the keys that can open a backup: the static key, the other seals and the key shares.
fn opened_by(config: &BackupSealConfig) -> String {
    let mut ways = Vec::new();
    if let Some(name) = &config.static_key {
        ways.push(format!("the static key {name:?}"));
    }

    for BackupSeal { seal, key_name } in &config.seals {
        let is_listed = config.static_key.is_some() && seal.name == "static";
        if is_listed {
            continue;
        }
        let parts = [seal.kind.as_str(), key_name, &seal.key_version];
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        ways.push(format!("the seal {} ({})", cell(&seal.name), parts.join(", ")));
    }

    if config.shares > 0 {
        let made_at = config.shares_made_at.as_deref().unwrap_or_default();
        ways.push(format!("{} of {} key shares, made at {made_at}", config.threshold, config.shares));
    }

    if ways.is_empty() { "the keys of its cluster".to_owned() } else { ways.join(", or ") }
}

fn capitalized(name: &str) -> String {
    let mut letters = name.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Downloads a backup from the API path `from` to the file `path`.
pub async fn download(from: &str, path: &Path, client: &Client) -> Result<Report, Failure> {
    let fault = |doing: &str, error: std::io::Error| {
        Failure::local(format!("cannot {doing} {}: {error}", path.display()))
    };
    let folder = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };

    // The temporary file is created with mode 0600, and is removed if anything fails before the end.
    let partial = tempfile::Builder::new()
        .prefix(".snapshot-")
        .tempfile_in(folder)
        .map_err(|error| fault("write", error))?;
    let copy = partial.as_file().try_clone().map_err(|error| fault("write", error))?;
    let mut sink = tokio::fs::File::from_std(copy);

    let length_bytes = client.download(from, &mut sink).await?;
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
    let backup = BackupFile::find(&args.file, || Ok(client.clone())).await?;
    drop(progress);
    let open = async || {
        tokio::fs::File::open(backup.path()).await.map_err(|error| {
            let hint = if error.kind() == ErrorKind::NotFound { " (is the path right?)" } else { "" };
            Failure::usage(format!("cannot read {}: {error}{hint}", args.file.display()))
        })
    };
    let file = open().await?;

    if let Some(only) = &args.only {
        let options =
            PartRestoreQuery { to: args.to.unwrap_or_default(), dry_run: args.dry_run, exact: args.exact };
        return part::restore(trimmed(only), options, file, client).await;
    }

    // The dry run has an API path of its own, because Vault would ignore a `dry_run`
    // parameter and perform the restore.
    let predict = async |file: tokio::fs::File| {
        let _progress = Progress::start(COMPARING);
        let query = RestoreDryRunQuery { exact: args.exact, force: args.force };
        client.upload_with_query(PATH_DRY_RUN, &query_pairs(&query.to_body()), file).await
    };
    let name = args.file.display();
    if args.dry_run {
        return restore_report::report(
            &format!("Would restore the snapshot {name}"),
            predict(file).await?.data(),
            "",
        );
    }

    if question::would_ask(args.yes) {
        // The preview is optional, because the caller may lack the permission for a dry run, and because a
        // backup from a pipe can be read only once.
        let predicted = if backup.path().is_file() { predict(open().await?).await.ok() } else { None };
        let preview =
            predicted.map(|answer| restore_report::preview(answer.data())).transpose()?.unwrap_or_default();
        let question = "Replace all secrets, policies and tokens of the cluster with the backup? -only=PATH restores a part instead.";
        question::double_check(&format!("{preview}{question}"), args.yes)?;
    }

    let progress = Progress::start("Restoring the backup");
    let options = RestoreOptions { exact: args.exact, dry_run: false };
    let query = query_pairs(&RestoreQuery { options, report: true }.to_body());
    let answer = client.upload_with_query(if args.force { PATH_FORCE } else { PATH }, &query, file).await?;
    drop(progress);
    restore_report::report(
        &format!("Success! Restored the snapshot {name}"),
        answer.data(),
        &next_steps(client).await,
    )
}

/// Returns instructions for the operator if the restore has left the cluster sealed or held, or else an empty text.
async fn next_steps(client: &Client) -> String {
    let mut done = String::new();
    let status = client.send(Request::get("sys/seal-status")).await;
    let Some(status) = status.ok().and_then(|answer| SealStatus::from_json(answer.body()).ok()) else {
        return done;
    };

    if status.sealed {
        done.push_str(
            "\n\nThe backup is from another cluster, whose keys unseal this one from now on. Nodes with a copy\n\
             of its key file or of one of its seal blocks unseal automatically.",
        );
    }
    if status.sealed && status.shares != 0 {
        done.push_str(&format!(
            "\nOtherwise unseal one node with {} of the {} key shares that were valid when the backup was\n\
             created, and the others follow.",
            status.threshold, status.shares
        ));
    }
    if status.sealed || status.hold.is_some_and(|hold| hold.scope == HoldScope::Cluster) {
        done.push_str(HELD);
    }
    done
}

async fn undo(args: Undo, client: &Client) -> Result<Report, Failure> {
    if args.drop {
        question::double_check("Delete the state from before the last restore for good?", args.yes)?;
        let answer = client.send(Request::delete(PATH_UNDO)).await?;
        let shown = match KeptStateDeletion::from_json(answer.data())?.dropped {
            true => "Success! The state from before the last restore is being deleted\n",
            false => "Nothing to drop: no state from before a restore is kept\n",
        };
        return Ok(Report::new(shown.to_owned(), answer.data()));
    }

    let send = async |dry_run: bool| {
        let _progress = Progress::start(if dry_run { COMPARING } else { "Undoing the restore" });
        // The request is sent as an empty upload, which has no time limit and is never sent twice: a second
        // undo would undo the first.
        let empty =
            tempfile::tempfile().map_err(|error| Failure::local(format!("cannot create a file: {error}")))?;
        let query = query_pairs(&RestoreOptions { exact: args.exact, dry_run }.to_body());
        Ok::<_, Failure>(client.upload_with_query(PATH_UNDO, &query, empty.into()).await?)
    };
    if args.dry_run {
        return restore_report::report("Would undo the last restore", send(true).await?.data(), "");
    }

    if !args.yes {
        let preview = restore_report::preview(send(true).await?.data())?;
        let effects = format!("{preview}This replaces all data with the state from before the last restore.");
        question::require_consent(&effects, "Undo the restore?", false)?;
    }

    let answer = send(false).await?;
    restore_report::report("Success! Undid the last restore", answer.data(), &next_steps(client).await)
}

/// Converts a request's fields to the query parameters that an upload takes.
fn query_pairs(fields: &Value) -> Vec<(String, String)> {
    object(fields).iter().map(|(name, field)| (name.clone(), value::plain(field))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_is_shown_with_what_opens_it_and_where_it_restores() {
        let opened_by = |json: &Value| opened_by(&BackupSealConfig::from_json(json).unwrap());
        let render = |json: &Value| render(VerifiedBackup::from_json(json).unwrap());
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
