//! `conclave kv references`, and the helpers with which other commands preserve references.

use clap::Args;
use conclave_api::kv::{SecretReferences, SecretVersion, VersionedSecret};
use conclave_client::{Answer, Client, Error, ErrorCode, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use serde_json::{Map, Value};

use super::SecretPath;
use crate::command::common::pages::{cell, counted};
use crate::command::common::referrers;
use crate::output::Report;
use crate::terminal::printable;

/// The server's largest page.
const ROWS_MAX: &str = "50000";

#[derive(Args)]
pub struct References {
    #[command(flatten)]
    target: SecretPath,
    /// KEY is a folder or a mount: list the references to every secret in it
    #[arg(long, short)]
    recursive: bool,
}

pub async fn run(args: References, client: &Client) -> Result<Report, Failure> {
    let path = args.target.full()?;
    let request = referrers::request(&path, args.recursive || args.target.names_a_folder());
    let answer = client.send(request.query("limit", ROWS_MAX).long_running()).await?;
    let SecretReferences { refers_to: targets, referrers, hidden, total, .. } =
        SecretReferences::from_json(answer.data())?;

    let path = printable(&path);
    let mut lines: Vec<_> =
        targets.iter().map(|target| format!("{path} refers to {}\n", cell(target))).collect();
    lines
        .extend(referrers.iter().map(|row| format!("{} refers to {}\n", cell(&row.path), cell(&row.target))));
    let more = total.saturating_sub(referrers.len() as u64);
    lines.extend((more > 0).then(|| format!("and {more} more\n")));
    lines.extend(
        (hidden > 0)
            .then(|| format!("{} from secrets that you may not list\n", counted(hidden, "reference"))),
    );
    lines.extend((referrers.is_empty() && hidden == 0).then(|| format!("No secret refers to {path}\n")));
    Ok(Report::new(lines.concat(), answer.data()))
}

/// Reads a version as it was written, with its references unexpanded. `raw` is requested only if the version
/// has references, because a policy may not allow that parameter.
pub async fn read_raw(client: &Client, request: Request) -> Result<Answer, Error> {
    match client.send(request.clone()).await {
        Ok(answer) if !has_references(answer.data()) => Ok(answer),
        Err(error) if !is_about_references(&error) => Err(error),
        _ => client.send(request.query("raw", "true")).await,
    }
}

fn is_about_references(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::BrokenReference | ErrorCode::ReferenceDenied | ErrorCode::ReferenceLimit)
    )
}

/// Whether a version has references. `data` is the data of a read from a versioned mount.
pub fn has_references(data: &Value) -> bool {
    lenient::<VersionedSecret>(data).metadata.state.references
}

/// Sets the option `references` in the body of a write, if `has_references`.
pub fn marked(mut body: Value, has_references: bool) -> Value {
    if has_references {
        body["options"]["references"] = true.into();
    }
    body
}

/// Whether any value contains `${`, and so could be a reference.
pub fn may_have(fields: &Map<String, Value>) -> bool {
    fields.values().any(|value| value.to_string().contains("${"))
}

/// Fails unless a value may have a reference. This catches a reference outside single quotes, which a shell
/// replaces by nothing.
pub fn require_some(fields: &Map<String, Value>) -> Result<(), Failure> {
    if may_have(fields) {
        return Ok(());
    }
    Err(Failure::usage(
        "-references is given, and no value has one. In a shell, use single quotes: key='${secret/a#field}'",
    ))
}

/// Adds a warning to `report` if references were asked for and the new version has none. Vault and earlier
/// releases ignore the option.
pub fn check_taken(answer: &Answer, is_asked: bool, mut report: Report) -> Report {
    if is_asked && !SecretVersion::from_json(answer.data()).is_ok_and(|version| version.state.references) {
        report.warn("All values were stored as text: none has the form ${MOUNT/PATH#FIELD}, or the server knows no references");
    }
    report
}
