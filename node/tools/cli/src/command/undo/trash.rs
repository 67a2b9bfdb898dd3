//! `conclave trash`: lists, restores and purges disabled mounts, and deleted secrets and objects.

use clap::{Args, Subcommand};
use conclave_api::kv::{
    BatchRequest, FolderRequest, TrashBatch, TrashConfigRequest, TrashEntry, TrashList, TrashRestoreRequest,
    TrashSelection,
};
use conclave_client::{Client, Method, Request};
use conclave_schema::{Encode, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::command::common::change;
use crate::command::common::deletion::{FINAL, period, retention_s};
use crate::command::common::pages::{Pages, cell, counted, table_or, time_cell};
use crate::command::trimmed;
use crate::output::Report;
use crate::question;
use crate::terminal::{Progress, printable};

#[derive(Subcommand)]
pub enum Trash {
    /// List the mounts, secrets, keys and configuration that can be restored
    List {
        /// Only paths that begin with this
        prefix: Option<String>,
    },
    /// Restore an item from the trash, with its versions, or undo the last write in KV version 1
    ///
    /// The trash also has the earlier state of a key that was overwritten or trimmed, and of a connection
    /// whose rotate-root password was replaced. What one request has deleted comes back together, such as all
    /// issuers and keys at pki/root.
    ///
    /// An object comes back only at its own path. If other configuration is there, delete it, and name the
    /// older entry with -id.
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// Restore a mount or secret to this path [default: where it was]
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
        /// Restore although the server refuses that as harmful. Another key at the same path goes to the trash
        #[arg(long)]
        force: bool,
    },
    /// Permanently delete an item from the trash
    Purge {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
    },
    /// Show or set how long the trash keeps what is deleted
    Retention {
        /// Such as 7d; 0 makes deletions final
        duration: Option<String>,
    },
}

#[derive(Args)]
pub struct Selection {
    /// The path as "trash list" shows it
    path: String,
    /// PATH is a folder: all that was deleted at and below it
    #[arg(long, short)]
    recursive: bool,
    /// One of several entries with this path [default: restore the newest, purge all]
    #[arg(long)]
    id: Option<String>,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
}

/// The totals over all batches of a restore or a purge.
#[derive(Default)]
struct Totals {
    mounts: u64,
    secrets: u64,
    /// The paths of policies, roles, keys and the like. `None` if the request was about mounts or secrets.
    objects: Option<Vec<String>>,
    in_use: u64,
    warnings: Vec<String>,
}

pub async fn run(trash: Trash, client: &Client) -> Result<Report, Failure> {
    match trash {
        Trash::List { prefix } => list(prefix, client).await,
        Trash::Restore { selection, to, force } => {
            let body =
                |selection| TrashRestoreRequest { to: to.clone(), force: force.into(), selection }.to_body();
            let totals = selection.send("restore", body, selection.dry_run, client).await?;
            Ok(selection.report(totals, ["restore", "Restored"], to.as_deref()))
        }
        Trash::Purge { selection, yes } => {
            let body = |selection: TrashSelection| selection.to_body();
            if question::would_ask(yes) && !selection.dry_run {
                let found = selection.send("purge", body, true, client).await?.described();
                let path = printable(&selection.path);
                question::double_check(&format!("Purge {found} at {path} from the trash? {FINAL}"), yes)?;
            }
            let totals = selection.send("purge", body, selection.dry_run, client).await?;
            Ok(selection.report(totals, ["purge", "Purged"], None))
        }
        Trash::Retention { duration } => retention(duration, client).await,
    }
}

async fn list(prefix: Option<String>, client: &Client) -> Result<Report, Failure> {
    let fields = FolderRequest { path: prefix }.to_body();
    let found = Pages::ask(client, (Method::Get, "sys/trash"), fields, "entries").await?;
    let trash = TrashList::from_json(&found.data)?;
    let cells = |entry: &TrashEntry| {
        let contents = match (entry.versions, &entry.object) {
            (Some(versions), _) => format!("secret, {}", counted(versions as u64, "version")),
            (None, Some(object)) => {
                let name =
                    object.name.as_ref().map(|name| format!(" {}", printable(name))).unwrap_or_default();
                let state = if object.overwritten { ", overwritten" } else { "" };
                format!("{}{name}{state}", cell(&entry.kind))
            }
            (None, None) => format!("{} {}", cell(&entry.engine), cell(&entry.kind)),
        };
        [
            cell(&entry.path),
            contents,
            time_cell(&entry.deleted_time),
            cell(&entry.deleted_by),
            time_cell(&entry.purge_time),
            cell(&entry.id),
        ]
    };

    let headings = ["Path", "Type", "Deleted", "By", "Kept Until", "ID"];
    let shown = table_or(headings, &trash.entries, cells, "The trash has nothing that you may list");
    let mut report = found.report(shown);
    if trash.retention == 0 {
        report.warn("The trash is off, so deletions are final. To turn it on: conclave trash retention 7d");
    }
    Ok(report)
}

async fn retention(duration: Option<String>, client: &Client) -> Result<Report, Failure> {
    let mut lead = "";
    let seconds = match duration {
        None => retention_s(client).await?,
        Some(duration) => {
            // An empty text would count as 0, and an unset variable must not turn the trash off.
            let seconds = match conclave_proto::duration::parse_s(&duration) {
                Ok(seconds) if !duration.is_empty() => seconds,
                _ => return Err(Failure::usage("give a duration, such as 7d, 12h or 0")),
            };

            let request =
                Request::post("sys/trash/config", TrashConfigRequest { retention: Some(seconds) }.to_body());
            let is_same = change::changed_nothing(&change::send(client, request).await?);
            lead = if is_same { "Nothing changed. " } else { "Success! " };
            seconds
        }
    };

    let state = match seconds {
        0 => "The trash is off: deletions are final".to_owned(),
        _ => format!("The trash keeps what is deleted for {}", period(seconds)),
    };
    Ok(Report::new(format!("{lead}{state}\n"), &json!({ "retention": seconds })))
}

impl Selection {
    /// Restores or purges the selection, as `verb` says, with one request for each batch.
    async fn send(
        &self,
        verb: &str,
        body: impl Fn(TrashSelection) -> Value,
        dry_run: bool,
        client: &Client,
    ) -> Result<Totals, Failure> {
        if trimmed(&self.path).is_empty() {
            return Err(Failure::usage("the path is empty: 'conclave trash list' shows the paths"));
        }

        let progress = Progress::start("Working");
        let mut totals = Totals::default();
        let mut after = None;
        loop {
            let batch =
                BatchRequest { recursive: self.recursive, dry_run: dry_run.into(), after: after.into() };
            let body = body(TrashSelection { id: self.id.clone(), batch });
            let request = Request::post(format!("sys/trash/{verb}/{}", trimmed(&self.path)), body);
            let answer = client.send(request.long_running()).await.map_err(|error| {
                match totals.secrets + totals.objects() {
                    1.. if !dry_run => Failure::from(error).with_hint(&format!(
                        "Stopped after {}. The same command does the rest",
                        totals.described()
                    )),
                    _ => error.into(),
                }
            })?;

            let batch = TrashBatch::from_json(answer.data())?;
            totals.mounts += batch.mounts.unwrap_or(u64::from(batch.mount));
            totals.secrets += batch.secrets;
            if let Some(paths) = batch.paths {
                totals.objects.get_or_insert_default().extend(paths);
            }
            totals.in_use += batch.in_use.unwrap_or(0);
            totals.warnings.extend(change::warnings(&answer).map(str::to_owned));
            totals.warnings.dedup();

            if batch.next.is_none() {
                return Ok(totals);
            }
            after = batch.next;
            progress.set(format!("{} so far", totals.described()));
        }
    }

    fn report(&self, totals: Totals, [verb, done]: [&str; 2], to: Option<&str>) -> Report {
        let Totals { mounts, secrets, in_use, .. } = totals;
        let what = totals.described();
        let path = printable(to.unwrap_or(&self.path));
        let mut shown = match (self.dry_run, mounts + secrets + totals.objects()) {
            (true, _) => format!("Would {verb} {what} at: {path}\n"),
            (false, 0) => format!("Nothing was {} at: {path}\n", done.to_lowercase()),
            (false, _) => format!("Success! {done} {what} at: {path}\n"),
        };

        let mut data =
            json!({ "mounts": mounts, "secrets": secrets, "in_use": in_use, "dry_run": self.dry_run });
        if let Some(paths) = &totals.objects {
            data["objects"] = paths.len().into();
            data["paths"] = json!(paths);
            shown.push_str(&other_paths(paths, &self.path));
        }

        let mut report = Report::new(shown, &data);
        totals.warnings.into_iter().for_each(|warning| report.warn(warning));
        if in_use > 0 && totals.objects.is_some() {
            report.warn(format!(
                "Left in the trash, because the path is in use: {}",
                counted(in_use, "object")
            ));
        } else if in_use > 0 {
            let left = counted(in_use, "secret");
            report.warn(format!(
                "Left in the trash, because the path is in use: {left}. To restore to another folder, add -to"
            ));
        }
        report
    }
}

impl Totals {
    fn described(&self) -> String {
        match self.objects {
            Some(_) => counted(self.objects(), "object"),
            None if self.mounts > 0 => counted(self.mounts, "mount"),
            None => counted(self.secrets, "secret"),
        }
    }

    fn objects(&self) -> u64 {
        self.objects.as_ref().map_or(0, |paths| paths.len() as u64)
    }
}

/// Returns a line for each of `paths`, except the path that was typed.
pub fn other_paths(paths: &[impl Encode + PartialEq<str>], typed: &str) -> String {
    paths.iter().filter(|path| *path != trimmed(typed)).map(|path| format!("  {}\n", cell(path))).collect()
}
