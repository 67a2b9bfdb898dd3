//! `conclave trash`: lists, restores and purges disabled mounts and deleted secrets.

use clap::{Args, Subcommand};
use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use super::deletion::{FINAL, period, retention_s};
use super::pages::{Pages, cell, count, counted, time_cell};
use super::{change, trimmed};
use crate::output::Report;
use crate::terminal::{self, Progress, printable};

#[derive(Subcommand)]
pub enum Trash {
    /// List the disabled mounts and deleted secrets that can be restored
    List {
        /// Only paths that begin with this
        prefix: Option<String>,
    },
    /// Bring a mount or secret back, with its versions; nothing is overwritten
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// Restore it to this path [default: where it was]
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
    },
    /// Remove a mount or secret from the trash, for good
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
    /// PATH is a folder: all deleted secrets at and below it
    #[arg(long, short)]
    recursive: bool,
    /// One of several entries with this path [default: restore the newest, purge all]
    #[arg(long)]
    id: Option<String>,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
}

/// What the batches of a request have done.
#[derive(Default)]
struct Totals {
    mounts: u64,
    secrets: u64,
    in_use: u64,
    warnings: Vec<String>,
}

pub async fn run(trash: Trash, client: &Client) -> Result<Report, Failure> {
    match trash {
        Trash::List { prefix } => list(prefix, client).await,
        Trash::Restore { selection, to } => {
            let totals = selection.send("restore", to.as_deref(), selection.dry_run, client).await?;
            Ok(selection.report(totals, ["restore", "Restored"], to.as_deref()))
        }
        Trash::Purge { selection, yes } => {
            if terminal::asks(yes) && !selection.dry_run {
                let found = selection.send("purge", None, true, client).await?.described();
                let path = printable(&selection.path);
                terminal::confirm(&format!("Purge {found} at {path} from the trash? {FINAL}"), yes)?;
            }
            let totals = selection.send("purge", None, selection.dry_run, client).await?;
            Ok(selection.report(totals, ["purge", "Purged"], None))
        }
        Trash::Retention { duration } => retention(duration, client).await,
    }
}

async fn list(prefix: Option<String>, client: &Client) -> Result<Report, Failure> {
    let fields = json!({ "path": prefix });
    let found = Pages::ask(client, (Method::Get, "sys/trash"), fields, "entries").await?;
    let cells = |entry: &Value| {
        let contents = match entry["versions"].as_u64() {
            Some(versions) => format!("secret, {}", counted(versions, "version")),
            None => format!("{} {}", cell(&entry["engine"]), cell(&entry["type"])),
        };
        let [deleted, until] = ["deleted_time", "purge_time"].map(|name| time_cell(&entry[name]));
        [cell(&entry["path"]), contents, deleted, cell(&entry["deleted_by"]), until, cell(&entry["id"])]
    };
    let headings = ["Path", "Type", "Deleted", "By", "Kept Until", "ID"];
    let shown = found.table(headings, cells, "The trash has nothing that you may list");
    let is_off = found.data["retention"] == 0;
    let mut report = found.report(shown);
    if is_off {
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
            let seconds = conclave_proto::duration::parse_s(&duration).ok().filter(|_| !duration.is_empty());
            let seconds = seconds.ok_or_else(|| Failure::usage("give a duration, such as 7d, 12h or 0"))?;
            let request = Request::post("sys/trash/config", json!({ "retention": seconds }));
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
    /// Sends requests until the last batch is done.
    async fn send(
        &self,
        verb: &str,
        to: Option<&str>,
        dry_run: bool,
        client: &Client,
    ) -> Result<Totals, Failure> {
        if trimmed(&self.path).is_empty() {
            return Err(Failure::usage("the path is empty: 'conclave trash list' shows the paths"));
        }
        let mut body = json!({ "recursive": self.recursive, "dry_run": dry_run });
        for (name, given) in [("id", self.id.as_deref()), ("to", to)] {
            if let Some(given) = given {
                body[name] = given.into();
            }
        }
        let (progress, mut totals) = (Progress::start("Working"), Totals::default());
        loop {
            let request = Request::post(format!("sys/trash/{verb}/{}", trimmed(&self.path)), body.clone());
            let answer = client.send(request.long_running()).await.map_err(|error| match totals.secrets {
                1.. if !dry_run => Failure::from(error).with_hint(&format!(
                    "Stopped after {}. The same command does the rest",
                    totals.described()
                )),
                _ => error.into(),
            })?;
            let batch = answer.data();
            totals.mounts += batch["mounts"].as_u64().unwrap_or(u64::from(batch["mount"] == true));
            totals.secrets += count(&batch["secrets"]);
            totals.in_use += count(&batch["in_use"]);
            totals.warnings.extend(change::warnings(&answer).map(str::to_owned));
            if batch["next"].is_null() {
                return Ok(totals);
            }
            body["after"] = batch["next"].clone();
            progress.set(format!("{} so far", totals.described()));
        }
    }

    fn report(&self, totals: Totals, [verb, done]: [&str; 2], to: Option<&str>) -> Report {
        let Totals { mounts, secrets, in_use, .. } = totals;
        let (what, path) = (totals.described(), printable(to.unwrap_or(&self.path)));
        let shown = match (self.dry_run, mounts + secrets) {
            (true, _) => format!("Would {verb} {what} at: {path}\n"),
            (false, 0) => format!("Nothing was {} at: {path}\n", done.to_lowercase()),
            (false, _) => format!("Success! {done} {what} at: {path}\n"),
        };
        let data = json!({ "mounts": mounts, "secrets": secrets, "in_use": in_use, "dry_run": self.dry_run });
        let mut report = Report::new(shown, &data);
        totals.warnings.into_iter().for_each(|warning| report.warn(warning));
        if in_use > 0 {
            let left = counted(in_use, "secret");
            report.warn(format!(
                "Left in the trash, because the path is in use: {left}. -to names another folder"
            ));
        }
        report
    }
}

impl Totals {
    fn described(&self) -> String {
        if self.mounts > 0 { counted(self.mounts, "mount") } else { counted(self.secrets, "secret") }
    }
}
