//! Automatic backups: one node makes each, whichever node leads, and their status survives the loss
//! of any node.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::harness::{Cluster, eventually};
use super::snapshot::run;

const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/often";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status/often";

async fn status(cluster: &Cluster, node: usize, path: &str) -> Value {
    let answer = cluster.try_call(node, "GET", path, Value::Null, &[]).await;
    answer
        .ok()
        .filter(|answer| answer.status == 200)
        .map_or(Value::Null, |answer| answer.json()["data"].clone())
}

fn names(folder: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

async fn age(cluster: &Cluster, node: usize) -> f64 {
    let metrics =
        cluster.call(node, "GET", "sys/metrics?format=prometheus", Value::Null).await.expect(200).text;
    let line =
        metrics.lines().find(|line| line.starts_with("conclave_backup_age_seconds{schedule=\"often\"}"));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok())
        .unwrap_or_else(|| panic!("no age in {metrics}"))
}

#[tokio::test]
async fn backups_go_on_while_nodes_come_and_go_and_their_age_outlasts_them_all() {
    let mut cluster = Cluster::start(3);
    cluster.put(0, "kept", "1").await.expect(200);
    let folder = cluster.dir.path().join("backups");
    let schedule = json!({ "interval": "2s", "retain": 3, "storage_type": "local", "path_prefix": folder });
    cluster.call(1, "POST", CONFIG, schedule).await.expect(204);
    let made = |count: usize| {
        let folder = folder.clone();
        async move || names(&folder).iter().filter(|name| !name.starts_with('.')).count() >= count
    };
    eventually("three backups", made(3)).await;
    // A file appears before its backup has ended, and the claim of a node that dies then lasts for a minute.
    let mut told = Value::Null;
    eventually("no backup is being made", async || {
        told = status(&cluster, 2, STATUS).await;
        told["snapshot_node"] == ""
    })
    .await;
    // One backup each: if two nodes made the same one, the second would find its name taken.
    assert_eq!(
        (&told["consecutive_errors"], &told["last_snapshot_error"]),
        (&json!(0), &json!("")),
        "{told}"
    );

    let maker = told["last_snapshot_node"].as_str().unwrap().to_owned();
    let gone = cluster.nodes.iter().position(|node| node.id == maker).unwrap();
    let other = (gone + 1) % 3;
    cluster.kill(gone).await;
    eventually("another node makes them", async || {
        let told = status(&cluster, other, STATUS).await;
        told["last_snapshot_node"].as_str().is_some_and(|node| node != maker)
    })
    .await;
    assert!(names(&folder).len() <= 4, "three are kept, and one is being made: {:?}", names(&folder));

    // No backups are made for a while: first the whole cluster is down, then the folder for them is gone.
    cluster.restart(gone);
    cluster.wait_for_health(gone, &[200, 429]).await;
    // The newest backup, which is not deleted meanwhile.
    let backup = folder.join(names(&folder).into_iter().rfind(|name| !name.starts_with('.')).unwrap());
    let kept = cluster.dir.path().join("kept.snap");
    std::fs::copy(backup, &kept).unwrap();
    for node in 0..3 {
        cluster.stop(node).await;
    }
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::write(&folder, "in the way").unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    for node in 0..3 {
        cluster.restart(node);
    }
    cluster.wait_for_health(0, &[503]).await;
    for key in &cluster.unseal_keys.clone() {
        cluster.call(0, "POST", "sys/unseal", json!({ "key": key })).await;
    }
    for node in 0..3 {
        cluster.wait_for_health(node, &[200, 429]).await;
        assert!(age(&cluster, node).await >= 3.0, "the age survives, and grows");
    }
    eventually("the failure is reported", async || {
        let told = status(&cluster, 0, STATUS).await;
        told["last_snapshot_error"].as_str().is_some_and(|error| error.contains("backups"))
            && told["failing_since"] != ""
    })
    .await;
    std::fs::remove_file(&folder).unwrap();
    eventually("they go on by themselves", made(1)).await;
    cluster.put(0, "kept", "2").await.expect(200);
    run(&cluster, 1, &["operator", "snapshot", "restore", kept.to_str().unwrap()], 0);
    assert_eq!(cluster.get(2, "kept").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn a_schedule_can_stand_in_the_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(
        1,
        &[
            ("CONCLAVE_BACKUP_INTERVAL", "1h"),
            ("CONCLAVE_BACKUP_STORAGE_TYPE", "local"),
            ("CONCLAVE_BACKUP_PATH_PREFIX", folder.path().to_str().unwrap()),
            ("CONCLAVE_BACKUP_FILE_PREFIX", "mine"),
        ],
    );
    let path = "sys/storage/raft/snapshot-auto";
    eventually("a backup", async || {
        let told = status(&cluster, 0, &format!("{path}/status/config-file")).await;
        told["last_snapshot_size"].as_u64().is_some_and(|bytes| bytes > 0)
    })
    .await;
    let names = names(folder.path());
    assert!(names.len() == 1 && names.iter().all(|name| name.starts_with("mine-")), "{names:?}");
    let shown =
        cluster.call(0, "GET", &format!("{path}/config/config-file"), Value::Null).await.expect(200).json();
    assert_eq!(shown["data"]["interval"], 3_600);
    let refusal =
        cluster.call(0, "DELETE", &format!("{path}/config/config-file"), Value::Null).await.expect(400);
    assert!(refusal.errors().contains("[backup]"), "{}", refusal.text);
}
