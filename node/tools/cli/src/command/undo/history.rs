//! `conclave history`: lists, compares and rolls back the versions of policies, roles, groups and other configuration.

use clap::{Args, Subcommand};
use conclave_api::kv::{
    FieldChange, HistoryDiff, HistoryDiffRequest, HistoryPurge, HistoryRequest, HistoryRollback,
    HistoryRollbackRequest, ObjectAuthorship, ObjectHistory, ObjectVersion,
};
use conclave_client::{Answer, Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::Value;

use crate::command::common::change;
use crate::command::common::deletion::FINAL;
use crate::command::common::lock_out::Guard;
use crate::command::common::pages::{cell, counted, time_cell, with_query};
use crate::command::trimmed;
use crate::output::{Report, line_diff, table};
use crate::question;
use crate::terminal::{printable, quoted};

#[derive(Subcommand)]
pub enum History {
    /// List the versions, with their authors; for a secret, see "kv metadata get"
    List(Target),
    /// Show one version; passwords are never kept
    Read {
        #[command(flatten)]
        target: Target,
        /// The version to show
        #[arg(long, value_name = "N")]
        version: u64,
    },
    /// Show what changed between two versions
    Diff {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        versions: Diff,
    },
    /// Write an earlier version again; passwords and secret IDs stay as they are now
    ///
    /// A connection keeps its present username, and is not tested. A role keeps its role ID, and a group
    /// leaves out members who were deleted or offboarded. Version 0 of the policy default is its built-in
    /// text.
    Rollback {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        rollback: Rollback,
    },
    /// Permanently delete all versions but the newest
    Purge {
        #[command(flatten)]
        target: Target,
        /// Do not ask for confirmation at a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Args)]
pub struct Target {
    /// A path of the API, such as auth/approle/role/shop or identity/group/name/devs
    path: String,
}

#[derive(Args)]
#[group(skip)]
pub struct Diff {
    /// The first version [default: the one before the second]
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// The second version [default: the newest]
    #[arg(long, value_name = "N")]
    to: Option<u64>,
}

#[derive(Args)]
#[group(skip)]
pub struct Rollback {
    /// The version to write again
    #[arg(long, value_name = "N")]
    version: u64,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    guard: Guard,
}

pub async fn run(history: History, client: &Client) -> Result<Report, Failure> {
    match history {
        History::List(Target { path }) => list(&path, client).await,
        History::Diff { target, versions } => versions.run(&target.path, client).await,
        History::Rollback { target, rollback } => rollback.run(&target.path, client).await,
        History::Read { target: Target { path }, version } => {
            let query = HistoryRequest { version: Some(version) };
            let request = with_query(Request::get(route("versions", &path)?), &query.to_body());
            let answer = send(request, &path, client).await?;
            let data = ObjectVersion::from_json(answer.data())?.data.unwrap_or_default();
            let fields = object(&data).iter();
            let rows = Vec::from_iter(fields.map(|(name, field)| [printable(name), cell(field)]));
            Ok(report(&answer, table::columns(["Key", "Value"], &rows)))
        }
        History::Purge { target: Target { path }, yes } => {
            let request = Request::delete(route("versions", &path)?);
            let shown = printable(&path);
            question::double_check(&format!("Delete the earlier versions of {shown}? {FINAL}"), yes)?;
            let answer = send(request, &path, client).await?;
            let shown = match HistoryPurge::from_json(answer.data())?.purged {
                0 => format!("Nothing was purged: {shown} has no earlier versions\n"),
                purged => format!("Success! Purged {} of: {shown}\n", counted(purged, "version")),
            };
            Ok(report(&answer, shown))
        }
    }
}

pub async fn list(path: &str, client: &Client) -> Result<Report, Failure> {
    let answer = send(Request::get(route("versions", path)?), path, client).await?;
    let ObjectHistory { versions, deleted, .. } = ObjectHistory::from_json(answer.data())?;
    let cells = |number: String, authorship: &ObjectAuthorship, changed: String| {
        let by = authorship.by.as_ref().map_or_else(|| "unknown".to_owned(), cell);
        [number, time_cell(&authorship.time), by, cell(&authorship.operation), changed]
    };

    let mut rows = Vec::new();
    for row in &versions {
        let number = match row.version == row.last_version {
            true => row.version.to_string(),
            false => format!("{}-{}", row.version, row.last_version),
        };
        rows.push(cells(number, &row.authorship, cell(&row.changed)));
    }
    rows.extend(deleted.iter().map(|deletion| cells("n/a".to_owned(), deletion, "n/a".to_owned())));

    let mut report = report(&answer, table::columns(["Version", "Written", "By", "How", "Changed"], &rows));
    if deleted.is_some() {
        report.warn(format!("It is in the trash: conclave trash restore {}", quoted(trimmed(path))));
    }
    Ok(report)
}

impl Diff {
    pub async fn run(self, path: &str, client: &Client) -> Result<Report, Failure> {
        let query = HistoryDiffRequest { from: self.from, to: self.to };
        let request = with_query(Request::get(route("diff", path)?), &query.to_body());
        let answer = send(request, path, client).await?;
        let HistoryDiff { path, from, to, changes } = HistoryDiff::from_json(answer.data())?;
        let path = cell(&path);
        let shown = match &changes[..] {
            [] => "No differences\n".to_owned(),
            changes => format!("--- {path} (version {from})\n+++ {path} (version {to})\n{}", render(changes)),
        };
        Ok(report(&answer, shown))
    }
}

impl Rollback {
    pub async fn run(self, path: &str, client: &Client) -> Result<Report, Failure> {
        let route = route("rollback", path)?;
        let version = self.version;

        // The dry run gives the current version for check-and-set, which a policy with `cas_required` demands.
        let trial = HistoryRollbackRequest { version: Some(version), cas: None, dry_run: true };
        let mut answer = send(Request::post(&route, trial.to_body()), path, client).await?;
        if !self.dry_run {
            let cas = Some(HistoryRollback::from_json(answer.data())?.replaces);
            let body = HistoryRollbackRequest { cas, dry_run: false, ..trial }.to_body();
            answer = self.guard.send(client, Request::post(&route, body).long_running()).await?;
        }

        let HistoryRollback { path, version: newest, changes, .. } =
            HistoryRollback::from_json(answer.data())?;
        let path = cell(&path);
        let shown = match &changes[..] {
            [] => format!("Nothing to change: {path} has all that version {version} can bring back\n"),
            changes if self.dry_run => {
                format!("{}Would roll back {path} to version {version}\n", render(changes))
            }
            changes => format!(
                "{}Success! Rolled back {path} to version {version}, as version {newest}\n",
                render(changes)
            ),
        };
        Ok(report(&answer, shown))
    }
}

fn route(verb: &str, path: &str) -> Result<String, Failure> {
    match trimmed(path) {
        "" => Err(Failure::usage("the path is empty: give one such as auth/approle/role/NAME")),
        path => Ok(format!("sys/history/{verb}/{path}")),
    }
}

async fn send(request: Request, path: &str, client: &Client) -> Result<Answer, Failure> {
    client.send(request.long_running()).await.map_err(|error| Failure::at(path, error))
}

fn report(answer: &Answer, shown: String) -> Report {
    let mut report = Report::new(shown, answer.data());
    change::warnings(answer).for_each(|warning| report.warn(warning));
    report
}

fn render(changes: &[FieldChange]) -> String {
    let mut text = String::new();
    for change in changes {
        let mut sides = [&change.from, &change.to].map(lines);
        // If both sides have the same lines, they differ in their type or their line endings, so show them as JSON.
        if sides[0] == sides[1] {
            sides = [&change.from, &change.to].map(|side| vec![side.to_string()]);
        }
        let [old, new] = sides.each_ref().map(|side| Vec::from_iter(side.iter().map(String::as_str)));
        text.push_str(&format!("{}:\n", cell(&change.field)));
        text.extend(
            line_diff::render(&old, &new).iter().map(|line| printable(&line.replace('\t', "    ")) + "\n"),
        );
    }
    text
}

/// Splits a field's value into lines. Each item of a list has lines of its own.
fn lines(field: &Value) -> Vec<String> {
    match field {
        Value::Null => Vec::new(),
        Value::String(text) => text.lines().map(str::to_owned).collect(),
        Value::Array(list) => list.iter().flat_map(lines).collect(),
        other => vec![other.to_string()],
    }
}
