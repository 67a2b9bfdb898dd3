//! `sys/storage/raft/snapshot-files`: the backup files that exist.
//!
//! The folders and buckets are read, because a schedule's status does not know of a file that somebody has deleted.
//! Each member reads the folders, which may be its own. Only this node reads the buckets.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use conclave_api::cluster::backup::{BackupFile, BackupFiles};
use conclave_api::review::PagePosition;
use conclave_kernel::sorted_page::{Rows, SortedPage, newest_first};
use conclave_kernel::time::time_text;
use conclave_kernel::word_search::WordSearch;
use conclave_system::backup_schedule::{Destination, Schedule};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::local::{READ_TIMEOUT, Survey};
use crate::backup::local::LocalBackup;
use crate::backup::store::{self, Folder, on_own_thread};
use crate::cluster::Cluster;
use crate::cluster::backups::schedules;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::Question;
use crate::pipeline::{Answer, Call, Service};
use crate::routes::questions::ask_members;

/// A backup file, as one node sees it.
#[derive(Serialize, Deserialize)]
struct File {
    name: String,
    at_ms: u64,
    bytes: Option<u64>,
    schedule: Option<String>,
    url: Option<String>,
}

/// The files of one schedule, or the reason why they could not be listed.
type Listing = Result<Vec<File>, String>;

pub async fn list(
    service: &Arc<Service>,
    cluster: &Cluster,
    call: &Call,
) -> Result<Answer<BackupFiles>, Failure> {
    let query = call.query.fields();
    let search = WordSearch::parse(&query)?;
    let mut page = SortedPage::parse(&query)?;

    let buckets = schedules(cluster)?.into_iter().filter(|(_, schedule)| !is_in_folder(schedule));
    let (Survey { found: local, mut unanswered }, in_folders, in_buckets) = tokio::join!(
        Survey::take(service, cluster),
        ask_members(service, cluster, &Question::ScheduledBackups, 2 * READ_TIMEOUT),
        list_all(cluster, buckets.collect()),
    );

    // Bring the three sources into one form: a listing, with the node that has made it.
    let mut listings = Vec::from_iter(in_buckets.into_iter().map(|listing| (None, listing)));
    for (node, LocalBackup { name, at_ms, bytes, .. }) in local {
        listings.push((
            Some(node),
            Ok(vec![File { name, at_ms, bytes: Some(bytes), schedule: None, url: None }]),
        ));
    }
    for (node, answer) in in_folders {
        let parse = |json| serde_json::from_value::<Vec<Listing>>(json).map_err(|error| error.to_string());
        let own =
            answer.and_then(parse).unwrap_or_else(|why| vec![Err(format!("the schedules' folders: {why}"))]);
        listings.extend(own.into_iter().map(|listing| (Some(node.clone()), listing)));
    }

    // A file that several nodes have gets one row.
    let mut rows = BTreeMap::new();
    for (node, listing) in listings {
        let files = listing.unwrap_or_else(|why| {
            unanswered.push(node.as_ref().map_or_else(|| why.clone(), |node| format!("{node}: {why}")));
            Vec::new()
        });
        for File { name, at_ms, bytes, schedule, url } in files {
            let row = rows.entry(newest_first(at_ms, url.as_ref().unwrap_or(&name)));
            let new =
                BackupFile { name, time: time_text(at_ms), size: bytes, schedule, url, nodes: Vec::new() };
            row.or_insert(new).nodes.extend(node.clone());
        }
    }

    for (key, row) in rows {
        if search.matches([&row.name, &row.time].into_iter().chain(&row.url).chain(&row.nodes)) {
            page.add(key, || row);
        }
    }
    let Rows { rows: backups, total, next } = page.into_rows();
    Ok(Answer::data(
        &BackupFiles { backups, page: PagePosition { total, next }, unanswered },
        Shape::Envelope,
    ))
}

/// Answers [`Question::ScheduledBackups`].
pub async fn answer(cluster: Arc<Cluster>) -> Result<Value, String> {
    let mut all = schedules(&cluster).map_err(|error| error.to_string())?;
    all.retain(|(_, schedule)| is_in_folder(schedule));
    Ok(json!(list_all(&cluster, all).await))
}

fn is_in_folder(schedule: &Schedule) -> bool {
    matches!(schedule.place, Destination::Local { .. })
}

async fn list_all(cluster: &Cluster, schedules: Vec<(String, Schedule)>) -> Vec<Listing> {
    let listings = schedules.into_iter().map(|(name, schedule)| async move {
        let listed = timeout(READ_TIMEOUT, list_one(cluster, name.clone(), schedule)).await;
        let listed = listed.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        listed.map_err(|error| format!("the schedule {name}: {error}"))
    });
    futures::future::join_all(listings).await
}

async fn list_one(cluster: &Cluster, schedule_name: String, schedule: Schedule) -> io::Result<Vec<File>> {
    let series = store::series(&cluster.cluster_id, &schedule_name, &schedule);
    let runtime = Handle::current();
    on_own_thread(move || {
        let names: Vec<(String, Option<u64>)> = if is_in_folder(&schedule) {
            match Folder::new(schedule.path_prefix.as_str().into(), series.clone(), 0).files() {
                // A node creates the folder with its first backup.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                files => files?.into_iter().map(|(name, bytes)| (name, Some(bytes))).collect(),
            }
        } else {
            store::open(&schedule, series.clone(), runtime)?
                .names()?
                .into_iter()
                .map(|name| (name, None))
                .collect()
        };

        let describe = |(name, bytes): (String, Option<u64>)| {
            let at_ms = series.time_of(&name)?;
            let url = Some(store::url(&schedule, &name));
            Some(File { name, at_ms, bytes, schedule: Some(schedule_name.clone()), url })
        };
        Ok(names.into_iter().filter_map(describe).collect())
    })
    .await
}
