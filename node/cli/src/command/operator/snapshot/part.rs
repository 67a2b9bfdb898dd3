//! `conclave operator snapshot restore -only`: brings back one part of a backup.

use conclave_client::Client;
use conclave_toolkit::failure::Failure;

use crate::command::common::pages::{cell, count, counted, items};
use crate::command::undo::trash::other_paths;
use crate::output::Report;
use crate::terminal::Progress;

pub struct Part<'a> {
    pub path: &'a str,
    pub to: Option<&'a str>,
    pub dry_run: bool,
    pub exact: bool,
}

pub async fn restore(args: Part<'_>, file: tokio::fs::File, client: &Client) -> Result<Report, Failure> {
    let query = [
        ("to", args.to),
        ("dry_run", args.dry_run.then_some("true")),
        ("exact", args.exact.then_some("true")),
    ];
    let query = Vec::from_iter(
        query.into_iter().filter_map(|(name, given)| Some((name.to_owned(), given?.to_owned()))),
    );
    let _progress = Progress::start("Reading the backup");
    let answer = client
        .upload_with_query(&format!("sys/storage/raft/snapshot-part/{}", args.path), &query, file)
        .await?;
    let part = answer.data();
    let [secrets, versions, objects] = ["secrets", "versions", "objects"].map(|name| count(&part[name]));
    let contents = format!("{} with {}", counted(secrets, "secret"), counted(versions, "version"));
    let what = match (part["mount"] == true, secrets) {
        (true, 0) => "the mount".to_owned(),
        (true, _) => format!("the mount and its {contents}"),
        (false, 0) => counted(objects, "object"),
        (false, _) => contents,
    };
    let (to, paths) = (cell(&part["to"]), other_paths(items(&part["paths"]), args.path));
    let shown = match args.dry_run {
        _ if secrets + objects == 0 && part["mount"] != true => {
            format!("Nothing to restore: {to} has all of it already\n")
        }
        true => format!("Would restore {what} at: {to}\n{paths}"),
        false => format!("Success! Restored {what} at: {to}\n{paths}"),
    };
    let mut report = Report::new(shown, part);
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}
