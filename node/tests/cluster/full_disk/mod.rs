//! A node on a full disk logs the cause and ends, and nothing else fails: the cluster goes on, and
//! so does the node once there is space (I12). When all disks fill, the cluster refuses growth, and serves all else.
//! A disk is also full if it has no inodes.

mod allowances;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::accidents::unseal;
use super::doctor::Shell;
use super::harness::{Cluster, eventually};
use super::zones::assert_refused;

/// Room for a node that has just joined, with the space that RocksDB takes ahead.
const DISK_MIB: u32 = 160;
/// Bytes of one value: a few dozen fill what was taken ahead.
const VALUE_BYTES: usize = 512 * 1024;
const VALUES_MAX: usize = 400;
const DISK_INODES: u32 = 4_000;

/// A file system of its own, in memory; it goes with this.
struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    /// `None` where mounting is not permitted.
    fn mount() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let size = format!("size={DISK_MIB}m,nr_inodes={DISK_INODES}");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder.path()).output();
        match mounted {
            Ok(output) if output.status.success() => Some(Self { folder }),
            _ => {
                println!("SKIPPED: mounting a small disk is not permitted here");
                None
            }
        }
    }

    fn filler(&self) -> PathBuf {
        self.folder.path().join("filler")
    }

    /// Leaves no byte free.
    fn fill(&self) {
        let mut file = File::options().create(true).append(true).open(self.filler()).unwrap();
        for bytes in [1 << 20, 1 << 12, 1] {
            while file.write_all(&vec![0; bytes]).is_ok() {}
        }
    }

    /// Leaves no inode free.
    fn take_inodes(&self) {
        let folder = self.folder.path().join("many");
        let _no_inode_left = std::fs::create_dir(&folder);
        while File::create(folder.join(rand::random::<u64>().to_string())).is_ok() {}
    }

    fn free_inodes(&self) {
        std::fs::remove_dir_all(self.folder.path().join("many")).unwrap();
    }

    fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(self.folder.path()).unwrap();
        disk.f_bavail * disk.f_frsize
    }

    fn empty(&self) {
        std::fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.folder.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()), "the small disk stays mounted");
    }
}

/// Three voters, of which the last has its data at `data_dir`.
async fn cluster_with(data_dir: &Path) -> Cluster {
    let mut cluster = Cluster::start(2);
    let answer = cluster.call(0, "POST", "sys/cluster/join-token", Value::Null).await.expect(200);
    let token = answer.json()["data"]["token"].as_str().unwrap().to_owned();
    let small = cluster.add_node("n3");
    data_dir.clone_into(&mut cluster.nodes[small].data_dir);
    let member = cluster.nodes[0].api_addr.clone();
    cluster.restart_with(small, &["--join-addr", &member, "--join-token", &token]);
    cluster.wait_for_voters(0, 3).await;
    cluster.wait_for_health(small, &[200, 429]).await;
    cluster
}

fn value(write: usize) -> String {
    format!("{write}-").repeat(VALUE_BYTES / 4)
}

/// Fills the small disk by writing through the other nodes until the node on it has ended. Returns
/// what was acknowledged.
async fn write_until_it_ends(cluster: &mut Cluster, small: usize) -> Vec<usize> {
    let mut acknowledged = Vec::new();
    for write in 0..VALUES_MAX {
        let body = json!({ "data": { "value": value(write) } });
        let path = format!("secret/data/full/{write}");
        for attempt in 0.. {
            let node = (write + attempt) % 2;
            let answer = cluster.try_call(node, "POST", &path, body.clone(), &[]).await;
            if answer.is_ok_and(|answer| answer.status == 200) {
                acknowledged.push(write);
                break;
            }
            assert!(attempt < 20, "the others do not go on");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        if cluster.has_ended(small) {
            return acknowledged;
        }
    }
    panic!("the node with the full disk still runs after {VALUES_MAX} values");
}

/// While the third node is away, there is nobody else to hand leadership to.
async fn make_leader(cluster: &mut Cluster, small: usize) {
    let leader = cluster.leader().await;
    if leader == small {
        return;
    }
    let third = 1 - leader;
    cluster.stop(third).await;
    eventually("the node leads", async || {
        if cluster.leader().await == leader {
            cluster.call(leader, "POST", "sys/step-down", Value::Null).await;
        }
        cluster.leader().await == small
    })
    .await;
    cluster.restart(third);
    cluster.wait_for_health(third, &[200, 429]).await;
}

async fn recovers(leads: bool) {
    let Some(disk) = SmallDisk::mount() else { return };
    let mut cluster = cluster_with(&disk.folder.path().join("data")).await;
    let small = 2;
    if leads {
        make_leader(&mut cluster, small).await;
    }
    disk.fill();
    let acknowledged = write_until_it_ends(&mut cluster, small).await;
    let log = cluster.log_of(small);
    assert!(log.contains("this node cannot continue") && log.contains("No space left"), "{log}");
    // The others have a leader among them and take writes.
    eventually("a write without the node", async || {
        let body = json!({ "data": { "value": "1" } });
        let answer = cluster.try_call(0, "POST", "secret/data/after", body, &[]).await;
        answer.is_ok_and(|answer| answer.status == 200)
    })
    .await;
    // A full disk does not count as damage.
    disk.empty();
    cluster.restart(small);
    cluster.wait_for_health(small, &[200, 429]).await;
    cluster.wait_for_voters(0, 3).await;
    for write in acknowledged {
        assert!(
            cluster.get(small, &format!("full/{write}")).await == Some(value(write)),
            "value {write} is lost"
        );
    }
    assert_eq!(cluster.get(small, "after").await.as_deref(), Some("1"));
    assert!(!cluster.log_of(small).contains("set aside"), "a full disk was taken for damage");
}

#[tokio::test]
async fn a_node_without_space_reports_it_before_it_ends_and_no_other_does() {
    let Some(disk) = SmallDisk::mount() else { return };
    let cluster = cluster_with(&disk.folder.path().join("data")).await;
    let health =
        async |node| cluster.try_call(node, "GET", "sys/health?standbyok=true", Value::Null, &[]).await;
    disk.fill();
    let mut told = Value::Null;
    eventually("it says that its disk is full", async || {
        let Ok(answer) = health(2).await else { return false };
        told = answer.json();
        answer.status == 474
    })
    .await;
    assert_eq!(told["reasons"], json!([{ "code": "disk_full", "message": told["reasons"][0]["message"] }]));
    for node in [0, 1] {
        assert_eq!(health(node).await.unwrap().status, 200);
    }
    let doctor = cluster.call(0, "GET", "sys/doctor", Value::Null).await.expect(200).json();
    for code in ["disk", "not-serving"] {
        let is_found =
            |found: &Value| found["code"] == code && found["nodes"] == json!([cluster.nodes[2].id]);
        assert!(doctor["data"]["findings"].as_array().unwrap().iter().any(is_found), "{code}: {doctor}");
    }
    disk.empty();
    cluster.wait_for_health(2, &[200, 429]).await;
}

#[tokio::test]
async fn a_node_without_space_gets_no_vote() {
    let Some(disk) = SmallDisk::mount() else { return };
    let cluster = cluster_with(&disk.folder.path().join("data")).await;
    let n3 = json!({ "server_id": "n3" });
    cluster.call(0, "POST", "sys/storage/raft/demote", n3.clone()).await.expect(204);
    disk.fill();
    eventually("autopilot finds it unhealthy", async || {
        let state = cluster.call(0, "GET", "sys/storage/raft/autopilot/state", Value::Null).await.json();
        state["data"]["servers"]["n3"]["healthy"] == false
    })
    .await;
    assert_refused(cluster.call(0, "POST", "sys/storage/raft/promote", n3).await, 503, "n3 has a full disk");
}

#[tokio::test]
async fn a_follower_whose_disk_is_full_ends_and_comes_back_when_there_is_space() {
    recovers(false).await;
}

#[tokio::test]
async fn a_leader_whose_disk_is_full_ends_and_another_one_takes_over() {
    recovers(true).await;
}

/// How many files the whole ballast of inodes has.
const INODES_HELD: usize = 384;

fn inodes_held(disk: &SmallDisk) -> usize {
    std::fs::read_dir(disk.folder.path().join("data/ballast-inodes")).map_or(0, Iterator::count)
}

/// A cluster whose nodes each have a small disk.
async fn on_small_disks(nodes: usize) -> Option<(Cluster, Vec<SmallDisk>)> {
    let disks: Vec<_> = (0..nodes).map(|_| SmallDisk::mount()).collect::<Option<_>>()?;
    let mut cluster = Cluster::start(nodes);
    for (node, disk) in disks.iter().enumerate() {
        cluster.stop(node).await;
        let data_dir = disk.folder.path().join("data");
        assert!(
            Command::new("mv").arg(&cluster.nodes[node].data_dir).arg(&data_dir).status().unwrap().success()
        );
        // It may have one for the disk that it was made on.
        let _absent = std::fs::remove_file(data_dir.join("ballast"));
        cluster.nodes[node].data_dir.clone_from(&data_dir);
        cluster.restart(node);
        unseal(&cluster, node).await;
        eventually("the node has its ballast", async || {
            data_dir.join("ballast").exists() && inodes_held(disk) == INODES_HELD
        })
        .await;
    }
    cluster.call(0, "POST", "sys/auth/approle", json!({ "type": "approle" })).await.expect(204);
    let role = json!({ "role_id": "app", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.0/8" });
    assert!(cluster.call(0, "POST", "auth/approle/role/app", role).await.status < 300);
    cluster.put(0, "kept", "kept").await.expect(200);
    Some((cluster, disks))
}

/// Reads, logs in, renews and revokes at each node.
async fn assert_essentials_work(cluster: &Cluster) {
    for node in 0..cluster.nodes.len() {
        assert!(matches!(cluster.health(node).await, Some(200 | 429)));
        assert_eq!(cluster.get(node, "kept").await.as_deref(), Some("kept"));
        let login = cluster
            .call_as(node, "", "POST", "auth/approle/login", json!({ "role_id": "app" }))
            .await
            .expect(200)
            .json();
        let token = login["auth"]["client_token"].as_str().unwrap();
        cluster.call_as(node, token, "POST", "auth/token/renew-self", json!({})).await.expect(200);
        cluster.call_as(node, token, "POST", "auth/token/revoke-self", json!({})).await.expect(204);
    }
}

async fn one_writer_is_refused_in_time(nodes: usize) {
    let Some((cluster, disks)) = on_small_disks(nodes).await else { return };
    let created =
        cluster.call(0, "POST", "auth/token/create", json!({ "display_name": "pipeline" })).await.json();
    let writer = created["auth"]["client_token"].as_str().unwrap();
    let write = async |number: usize| {
        let body = json!({ "data": { "value": value(number) } });
        cluster.call_as(number % nodes, writer, "POST", &format!("secret/data/ci/{number}"), body).await
    };
    let mut written = 0;
    let doctor = Shell::at(&cluster, 0, &cluster.root_token);
    let mut rounds = 0;
    // A flush or a compaction can free space at any moment, which ends the finding. The writer then fills that too.
    let finding = loop {
        let mut refusals = 0;
        while refusals < 20 {
            let answer = write(written).await;
            if answer.status == 200 {
                written += 1;
                refusals = 0;
                continue;
            }
            assert!(answer.expect(507).errors().contains("the cluster's disks are"));
            refusals += 1;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        assert_essentials_work(&cluster).await;
        cluster.put(0, "small", "of another writer").await.expect(200);
        if let Some(finding) = doctor.try_findings().and_then(|mut findings| findings.remove("no-space")) {
            break finding.to_string();
        }
        rounds += 1;
        assert!(rounds < 4, "doctor does not report the full disks");
    };
    assert!(finding.contains("to secret/ by token-pipeline"), "{finding}");
    let before = disks[0].free_bytes();
    for number in 0..written {
        assert!(
            cluster.get(0, &format!("ci/{number}")).await == Some(value(number)),
            "value {number} is lost"
        );
        cluster
            .call_as(0, writer, "DELETE", &format!("secret/metadata/ci/{number}"), Value::Null)
            .await
            .expect(204);
        doctor.run(&format!("conclave trash purge -yes secret/ci/{number}"), 0);
    }
    let purged: usize = (0..written).map(|number| value(number).len()).sum();
    eventually("the space is back", async || disks[0].free_bytes() >= before + purged as u64 * 3 / 4).await;
    eventually("the writer is served", async || write(0).await.status == 200).await;
}

#[tokio::test]
async fn a_writer_that_would_fill_all_disks_is_refused_until_space_is_purged() {
    one_writer_is_refused_in_time(3).await;
}

#[tokio::test]
async fn a_writer_that_would_fill_the_only_disk_is_refused_until_space_is_purged() {
    one_writer_is_refused_in_time(1).await;
}

#[tokio::test]
async fn nodes_serve_and_start_when_something_else_has_filled_all_their_disks() {
    for nodes in [1, 3] {
        let Some((mut cluster, disks)) = on_small_disks(nodes).await else { return };
        disks.iter().for_each(SmallDisk::fill);
        eventually("new data is refused", async || {
            cluster.put(0, &format!("new/{}", rand::random::<u32>()), "1").await.status == 507
        })
        .await;
        assert_essentials_work(&cluster).await;
        for (node, disk) in disks.iter().enumerate() {
            cluster.kill(node).await;
            disk.fill();
        }
        (0..nodes).for_each(|node| cluster.restart(node));
        for node in 0..nodes {
            unseal(&cluster, node).await;
        }
        assert_essentials_work(&cluster).await;
        disks.iter().for_each(SmallDisk::empty);
        eventually("writes resume", async || cluster.put(0, "after", "1").await.status == 200).await;
    }
}

/// Takes every inode, also those that the nodes release, until the nodes release no more.
async fn take_all_inodes(disks: &[SmallDisk]) {
    eventually("only the reserve for a start is left", async || {
        let is_released = disks.iter().all(|disk| inodes_held(disk) == INODES_HELD / 3);
        disks.iter().for_each(SmallDisk::take_inodes);
        is_released
    })
    .await;
}

async fn nodes_outlast_a_lack_of_inodes(nodes: usize) {
    let Some((mut cluster, disks)) = on_small_disks(nodes).await else { return };
    take_all_inodes(&disks).await;
    eventually("new data is refused", async || {
        let answer = cluster.put(0, &format!("new/{}", rand::random::<u32>()), "1").await;
        answer.status == 507 && answer.errors().contains("out of inodes") && answer.errors().contains("df -i")
    })
    .await;
    assert_essentials_work(&cluster).await;

    // The log is flushed when it has been idle for ten seconds.
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_essentials_work(&cluster).await;
    let doctor = cluster.call(0, "GET", "sys/doctor", Value::Null).await.expect(200).json();
    let findings = doctor["data"]["findings"].as_array().unwrap();
    for code in ["disk", "no-space"] {
        let names_inodes = |found: &Value| found["code"] == code && found.to_string().contains("inodes");
        assert!(findings.iter().any(names_inodes), "{code}: {doctor}");
    }
    assert!(findings.iter().all(|found| found["code"] != "files-deleted"), "{doctor}");
    let metrics = cluster.call(0, "GET", "sys/metrics?format=prometheus", Value::Null).await.text;
    assert!(metrics.contains(&format!("conclave_disk_size_inodes {DISK_INODES}")), "{metrics}");

    // The offline doctor leaves the released inodes to the start.
    for (node, disk) in disks.iter().enumerate() {
        cluster.kill(node).await;
        disk.take_inodes();
    }
    let examine = format!("conclave doctor -data-dir={}", cluster.nodes[0].data_dir.display());
    let report = Shell::at(&cluster, 0, "").run(&format!("{examine} || true"), 0);
    assert!(report.contains("Start all nodes") && !report.contains("No space"), "{report}");
    (0..nodes).for_each(|node| cluster.restart(node));
    for node in 0..nodes {
        unseal(&cluster, node).await;
    }
    assert_essentials_work(&cluster).await;

    disks.iter().for_each(SmallDisk::free_inodes);
    eventually("writes resume", async || cluster.put(0, "after", "1").await.status == 200).await;
    eventually("the reserve is back", async || disks.iter().all(|disk| inodes_held(disk) == INODES_HELD))
        .await;
}

#[tokio::test]
async fn the_only_node_serves_and_starts_without_inodes() {
    nodes_outlast_a_lack_of_inodes(1).await;
}

#[tokio::test]
async fn three_nodes_serve_and_start_without_inodes() {
    nodes_outlast_a_lack_of_inodes(3).await;
}

#[tokio::test]
async fn a_node_that_alone_has_no_inodes_names_them_while_the_others_write() {
    let Some(disk) = SmallDisk::mount() else { return };
    let mut cluster = cluster_with(&disk.folder.path().join("data")).await;
    eventually("it says that it has no inodes", async || {
        disk.take_inodes();
        let answer = cluster.try_call(2, "GET", "sys/health?standbyok=true", Value::Null, &[]).await;
        answer.is_ok_and(|answer| answer.status == 474 && answer.json().to_string().contains("no inodes"))
    })
    .await;
    cluster.put(0, "meanwhile", "1").await.expect(200);

    // Without a reserve it cannot start, and says why.
    cluster.kill(2).await;
    let _absent = std::fs::remove_dir_all(cluster.nodes[2].data_dir.join("ballast-inodes"));
    disk.take_inodes();
    cluster.restart(2);
    cluster.wait_for_end(2).await;
    assert!(cluster.log_of(2).contains("has run out of inodes, and the node's reserve is used up"));

    disk.free_inodes();
    cluster.restart(2);
    cluster.wait_for_health(2, &[200, 429]).await;
    assert_eq!(cluster.get(2, "meanwhile").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn nodes_without_inodes_postpone_their_snapshots_and_make_them_later() {
    const SHORT_LOG: &[(&str, &str)] =
        &[("CONCLAVE_SNAPSHOT_AFTER_ENTRIES", "20"), ("CONCLAVE_ENTRIES_KEPT", "5")];
    let Some((mut cluster, disks)) = on_small_disks(3).await else { return };
    for node in 0..3 {
        cluster.stop(node).await;
        cluster.restart_in(node, SHORT_LOG);
        unseal(&cluster, node).await;
    }
    let create_tokens = async |cluster: &Cluster| {
        for _ in 0..50 {
            cluster.call(0, "POST", "auth/token/create", json!({})).await.expect(200);
        }
    };

    // The nodes would purge their logs several times.
    take_all_inodes(&disks).await;
    create_tokens(&cluster).await;
    assert_essentials_work(&cluster).await;
    disks.iter().for_each(SmallDisk::free_inodes);
    eventually("writes resume", async || cluster.put(0, "after", "1").await.status == 200).await;

    // A new node needs a snapshot, which the leader cannot make.
    eventually("the reserve is back", async || disks.iter().all(|disk| inodes_held(disk) == INODES_HELD))
        .await;
    create_tokens(&cluster).await;
    let leader = cluster.leader().await;
    eventually("the leader has no checkpoint", async || {
        std::fs::read_dir(cluster.nodes[leader].data_dir.join("snapshots")).unwrap().count() == 0
    })
    .await;
    take_all_inodes(&disks).await;
    let answer = cluster.call(0, "POST", "sys/cluster/join-token", Value::Null).await.expect(200).json();
    let new = cluster.add_node("n4");
    let member = cluster.nodes[0].api_addr.clone();
    cluster.restart_with(
        new,
        &["--join-addr", &member, "--join-token", answer["data"]["token"].as_str().unwrap()],
    );
    eventually("the snapshot is postponed", async || {
        disks.iter().for_each(SmallDisk::take_inodes);
        cluster.log_of(leader).contains("a snapshot is postponed")
    })
    .await;
    create_tokens(&cluster).await;

    disks.iter().for_each(SmallDisk::free_inodes);
    unseal(&cluster, new).await;
    assert_eq!(cluster.get(new, "after").await.as_deref(), Some("1"));
    assert_essentials_work(&cluster).await;
}
