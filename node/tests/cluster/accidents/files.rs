//! Somebody deletes, empties or replaces files of the data directories.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::*;

const DELETE_LOGS: &str = "find . -name '*.log' -delete";
const COMPRESS_LOGS: &str = "find . -name '*.log' -exec gzip {} +";

#[tokio::test]
async fn a_running_node_saves_what_was_deleted_before_it_is_killed() {
    let mut cluster = Cluster::start(1);
    let mut written = Vec::new();
    for accident in [
        DELETE_LOGS,
        COMPRESS_LOGS,
        "find . -name '*.log' -exec truncate -s 0 {} +",
        "for file in log/*.log; do mv $file $file.1; touch $file; done",
        "find . -type f ! -name '*.sst' -exec truncate -s 0 {} +",
        "find . -type f -delete",
        "mkdir ../gone; mv ./* ../gone; rm -rf ../gone",
    ] {
        println!("{accident}");
        written.push(Acknowledged::write(&cluster, &format!("before-{}", written.len())).await);
        // The node looks once a second, and cannot restore a file that it has never seen.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        let logged = cluster.log_of(0).len();
        sh(&cluster.nodes[0].data_dir, accident);
        written.push(Acknowledged::write(&cluster, &format!("after-{}", written.len())).await);
        eventually("the log is saved", async || cluster.log_of(0)[logged..].contains("/log/*.log")).await;
        eventually("the identity is saved", async || {
            fs::metadata(cluster.ca_cert()).is_ok_and(|file| file.len() > 0)
        })
        .await;
        wait_for_reason(&cluster, 0, "data directory were deleted").await;
        // The accident may have fallen into a look.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        cluster.kill(0).await;
        cluster.restart(0);
        unseal(&cluster, 0).await;
        for acknowledged in &written {
            acknowledged.check(&cluster, 0).await;
        }
    }
}

#[tokio::test]
async fn a_running_node_outlasts_an_older_copy_written_over_it_and_reports_emptied_tables() {
    let mut cluster = Cluster::start(1);
    let data_dir = cluster.nodes[0].data_dir.clone();
    sh(&data_dir, "cp -a . ../older");
    // The second time, the copy is of an earlier start.
    for name in ["first", "second"] {
        let before = Acknowledged::write(&cluster, name).await;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        sh(&data_dir, "cp -a ../older/log ../older/state .; gzip -f log/OPTIONS-*[0-9]");
        let after = Acknowledged::write(&cluster, &format!("after-{name}")).await;
        tokio::time::sleep(Duration::from_secs(4)).await;
        cluster.kill(0).await;
        cluster.restart(0);
        unseal(&cluster, 0).await;
        before.check(&cluster, 0).await;
        after.check(&cluster, 0).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    sh(&data_dir, "truncate -s 0 state/*/*.sst");
    // A node that reads one of them first stops instead.
    eventually("it is reported", async || {
        ["emptied or cut short", "truncated block"].iter().any(|words| cluster.log_of(0).contains(words))
    })
    .await;
}

#[tokio::test]
async fn write_ahead_logs_may_be_deleted_at_all_nodes_just_before_and_after_a_stop() {
    let mut cluster = Cluster::start(3);
    let acknowledged = Acknowledged::write(&cluster, "kept").await;
    for node in 0..3 {
        sh(&cluster.nodes[node].data_dir, DELETE_LOGS);
        cluster.stop(node).await;
        sh(&cluster.nodes[node].data_dir, DELETE_LOGS);
    }
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        unseal(&cluster, node).await;
        acknowledged.check(&cluster, node).await;
        assert_eq!(folders_aside(&cluster, node), [""; 0]);
    }
}

#[tokio::test]
async fn crashed_nodes_without_their_write_ahead_logs_wait_until_these_are_back() {
    let mut cluster = Cluster::start(3);
    let acknowledged = Acknowledged::write(&cluster, "kept").await;
    for node in 0..3 {
        cluster.signal(node, rustix::process::Signal::STOP);
    }
    for node in 0..3 {
        cluster.kill(node).await;
        sh(&cluster.nodes[node].data_dir, COMPRESS_LOGS);
        cluster.restart(node);
    }
    for node in 0..3 {
        wait_for_reason(&cluster, node, "it has lost its data").await;
        let doctor = shell(&cluster, node);
        let command = doctor.finding("outage").await["commands"][0].as_str().unwrap().to_owned();
        cluster.stop(node).await;
        let report = doctor.run(&command.replace("DIR", cluster.nodes[node].data_dir.to_str().unwrap()), 2);
        assert!(
            report.contains("lacks acknowledged writes") && report.contains("put the files back"),
            "{report}"
        );
        sh(&cluster.nodes[node].data_dir, "find . -name '*.gz' -exec gunzip {} +");
    }
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        unseal(&cluster, node).await;
        acknowledged.check(&cluster, node).await;
        assert_eq!(folders_aside(&cluster, node), [""; 0]);
    }
}

/// Files and links, relative to `root`.
fn files_below(root: &Path, folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(folder)).unwrap().map(Result::unwrap) {
        let path = folder.join(entry.file_name());
        found.extend(if entry.file_type().unwrap().is_dir() { files_below(root, &path) } else { vec![path] });
    }
    found.sort();
    found
}

/// The contents to try in place of `file`: none, an empty one, and that of its counterpart in each older copy.
fn replacements(file: &Path, present: &Path, older: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    let kind = |path: &Path| path.to_str().unwrap().replace(|sign: char| sign.is_ascii_digit(), "");
    let mut contents = vec![None, Some(Vec::new())];
    for copy in older {
        let of_kind = files_below(copy, Path::new("")).into_iter().filter(|other| kind(other) == kind(file));
        let counterpart = of_kind.max_by_key(|other| other == file);
        contents.extend(counterpart.and_then(|other| fs::read(copy.join(other)).ok()).map(Some));
    }
    let unchanged = fs::read(present.join(file)).ok();
    contents.retain(|content| content.is_none() || *content != unchanged);
    contents.dedup();
    contents
}

/// The only node has all that it acknowledged, at once or after the recovery that it names; or it refuses, and names the file.
async fn harm_each_file(crashes: bool) {
    let mut cluster = Cluster::start(1);
    let data_dir = cluster.nodes[0].data_dir.clone();
    let [last_run, this_run, whole] =
        ["last-run", "this-run", "whole"].map(|name| cluster.dir.path().join(name));
    let first = Acknowledged::write(&cluster, "first").await;
    cluster.stop(0).await;
    copy(&data_dir, &last_run);
    cluster.restart(0);
    unseal(&cluster, 0).await;
    cluster.signal(0, rustix::process::Signal::STOP);
    copy(&data_dir, &this_run);
    cluster.signal(0, rustix::process::Signal::CONT);
    let last = Acknowledged::write(&cluster, "last").await;
    if crashes {
        cluster.kill(0).await
    } else {
        cluster.stop(0).await
    }
    copy(&data_dir, &whole);
    let older = [last_run, this_run];
    for file in files_below(&whole, Path::new("")) {
        for content in replacements(&file, &whole, &older) {
            println!("{} gets {:?} bytes", file.display(), content.as_ref().map(Vec::len));
            copy(&whole, &data_dir);
            fs::remove_file(data_dir.join(&file)).unwrap();
            content.iter().for_each(|content| fs::write(data_dir.join(&file), content).unwrap());
            fs::write(&cluster.nodes[0].log, "").unwrap();
            cluster.restart(0);
            eventually("the node starts or refuses", async || {
                cluster.has_ended(0) || cluster.health(0).await.is_some()
            })
            .await;
            if cluster.has_ended(0) {
                let log = cluster.log_of(0);
                assert!(crashes || file.extension().is_none_or(|extension| extension != "log"), "{log}");
                if !log.contains("conclave doctor -data-dir") {
                    let top = file.iter().next().unwrap().to_str().unwrap();
                    assert!(["tls", "FORMAT", "fence.json"].contains(&top) && log.contains(top), "{log}");
                    continue;
                }
                recover_as_advised(&cluster, &[0]);
                cluster.restart(0);
            }
            unseal(&cluster, 0).await;
            first.check(&cluster, 0).await;
            last.check(&cluster, 0).await;
            cluster.kill(0).await;
        }
    }
}

#[tokio::test]
async fn no_single_file_loses_a_write_in_silence_after_a_stop() {
    harm_each_file(false).await;
}

#[tokio::test]
async fn no_single_file_loses_a_write_in_silence_after_a_crash() {
    harm_each_file(true).await;
}
