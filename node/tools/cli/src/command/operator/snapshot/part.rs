//! `conclave operator snapshot restore -only`: brings back one part of a backup.

use conclave_api::cluster::backup::{PartRestoreQuery, RestoredPart};
use conclave_client::Client;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use super::query_pairs;
use crate::command::common::pages::{cell, counted};
use crate::command::undo::trash::other_paths;
use crate::output::Report;
use crate::terminal::Progress;

pub async fn restore(
    path: &str,
    options: PartRestoreQuery,
    file: tokio::fs::File,
    client: &Client,
) -> Result<Report, Failure> {
    let query = query_pairs(&options.to_body());
    let _progress = Progress::start("Reading the backup");
    let answer =
        client.upload_with_query(&format!("sys/storage/raft/snapshot-part/{path}"), &query, file).await?;
    let RestoredPart { to, paths, secrets, versions, objects, is_mount, .. } =
        RestoredPart::from_json(answer.data())?;

    let contents = format!("{} with {}", counted(secrets, "secret"), counted(versions, "version"));
    let what = match (is_mount, secrets) {
        (true, 0) => "the mount".to_owned(),
        (true, _) => format!("the mount and its {contents}"),
        (false, 0) => counted(objects as u64, "object"),
        (false, _) => contents,
    };
    let to = cell(&to);
    let paths = other_paths(&paths, path);
    let shown = match options.dry_run {
        _ if secrets == 0 && objects == 0 && !is_mount => {
            format!("Nothing to restore: {to} has all of it already\n")
        }
        true => format!("Would restore {what} at: {to}\n{paths}"),
        false => format!("Success! Restored {what} at: {to}\n{paths}"),
    };

    let mut report = Report::new(shown, answer.data());
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    Ok(report)
}
