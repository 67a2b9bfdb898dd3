//! `conclave operator snapshot backup`: triggers a schedule's backup now, and waits until the backup is verified.

use std::time::Duration;

use clap::Args;
use conclave_api::cluster::backup::BackupScheduleStatus;
use conclave_client::{Answer, Client, ErrorKind, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::json;
use tokio::time::Instant;

use crate::output::Report;

const API: &str = "sys/storage/raft/snapshot-auto";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for some node to begin the backup. A node that has stopped keeps its claim for a minute.
const START_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Args)]
pub struct Backup {
    /// The schedule [default: the only one]
    schedule: Option<String>,
}

pub async fn run(args: Backup, client: &Client) -> Result<Report, Failure> {
    let name = match args.schedule {
        Some(name) => name,
        None => only_schedule(client).await?,
    };
    make(&name, client).await
}

/// Has the schedule `name` make a backup now, and waits until that is verified.
pub async fn make(name: &str, client: &Client) -> Result<Report, Failure> {
    let before = loop {
        let asked = client.send(Request::post(format!("{API}/start/{name}"), json!({}))).await;
        let before = asked.map_err(|error| Failure::at(&format!("{API}/config/{name}"), error))?;
        let before = BackupScheduleStatus::from_json(before.data())?;
        if !is_running(&before) {
            break before;
        }
        // The running backup may lack the newest writes, so wait until it ends and ask for another one.
        wait(name, client, |status| !is_running(status)).await?;
    };

    // The new backup has ended once the schedule records a newer backup, or another error.
    let is_made = |status: &BackupScheduleStatus| status.last_snapshot_start != before.last_snapshot_start;
    let after = wait(name, client, |status| {
        is_made(status) || status.consecutive_errors != before.consecutive_errors
    })
    .await?;
    let status = BackupScheduleStatus::from_json(after.data())?;
    if !is_made(&status) {
        let node = status.last_snapshot_error_node;
        let error = status.last_snapshot_error;
        return Err(Failure::refused(format!("Error: the backup failed at the node {node}: {error}")));
    }

    let bytes = status.last_snapshot_size;
    let node = status.last_snapshot_node;
    let url = status.last_snapshot_url;
    let mut report =
        Report::answer(&after, format!("Success! The node {node} wrote and verified {bytes} bytes: {url}\n"));
    if !status.last_rotation_error.is_empty() {
        report.warn(format!("older backups were not deleted: {}", status.last_rotation_error));
    }
    Ok(report)
}

fn is_running(status: &BackupScheduleStatus) -> bool {
    !status.snapshot_start.is_empty()
}

/// Returns the name of the cluster's only backup schedule. Fails if there are none, or several.
async fn only_schedule(client: &Client) -> Result<String, Failure> {
    let listed = client.send(Request::list(format!("{API}/config"))).await;
    let listed = listed.map_err(|error| match error.kind() {
        Some(ErrorKind::Missing) => Failure::refused(
            "There is no backup schedule. To back up to a file: conclave operator snapshot save FILE",
        ),
        _ => error.into(),
    })?;
    match listed.keys()[..] {
        [only] => Ok(only.to_owned()),
        ref several => Err(Failure::usage(format!("name one of the schedules: {}", several.join(", ")))),
    }
}

/// Polls the schedule's status until `is_awaited` accepts it, however long a backup takes. Fails if no backup
/// runs for `START_TIMEOUT`.
async fn wait(
    name: &str,
    client: &Client,
    is_awaited: impl Fn(&BackupScheduleStatus) -> bool,
) -> Result<Answer, Failure> {
    let path = format!("{API}/status/{name}");
    let mut idle_since = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let answer = client.send(Request::get(&path)).await.map_err(|error| Failure::at(&path, error))?;
        let status = BackupScheduleStatus::from_json(answer.data())?;
        if is_awaited(&status) {
            return Ok(answer);
        }

        if is_running(&status) {
            idle_since = Instant::now();
        } else if idle_since.elapsed() > START_TIMEOUT {
            return Err(Failure::refused(format!(
                "Error: no node has begun the backup, which is still pending. See `conclave status` and `conclave read {path}`"
            )));
        }
    }
}
