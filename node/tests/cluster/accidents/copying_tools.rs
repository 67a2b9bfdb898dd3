//! Data directories are backed up and restored by the tools that people copy files with.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::*;
use crate::suite::Suite;

/// A way to back up the folder `$DATA` into the folder `$TO`, which has the earlier backups, and to restore it into
/// an empty `$DATA`.
struct Tool {
    name: &'static str,
    backup: &'static str,
    restore: &'static str,
}

const TOOLS: [Tool; 8] = [
    Tool { name: "cp-rL", backup: "cp -rL $DATA/. $TO", restore: "cp -rL $TO/. $DATA" },
    Tool { name: "cp-r", backup: "cp -r $DATA/. $TO", restore: "cp -r $TO/. $DATA" },
    Tool { name: "rsync-r", backup: "rsync -rq $DATA/ $TO", restore: "rsync -rq $TO/ $DATA" },
    Tool {
        name: "rsync-without-modes",
        backup: "rsync -rq $DATA/ $TO",
        restore: "rsync -rqp --chmod=D777,F666 $TO/ $DATA",
    },
    Tool { name: "zip", backup: "cd $DATA; zip -rq $TO/a.zip .", restore: "unzip -q $TO/a.zip -d $DATA" },
    Tool {
        name: "zip-without-folders",
        backup: "cd $DATA; zip -rqDy $TO/a.zip .",
        restore: "unzip -q $TO/a.zip -d $DATA",
    },
    Tool { name: "tar", backup: "tar -C $DATA -rf $TO/a.tar .", restore: "tar -C $DATA -xf $TO/a.tar" },
    Tool {
        name: "restic",
        backup: "[ -f $TO/config ] || $RESTIC init; cd $DATA; $RESTIC backup .",
        restore: "$RESTIC restore latest --target $DATA",
    },
];

impl Tool {
    /// Returns a script that runs `line` for the directory of `node`.
    fn script(&self, cluster: &Cluster, node: usize, line: &str) -> String {
        let data = cluster.nodes[node].data_dir.display();
        let to = cluster.dir.path().join(self.name);
        format!(
            "DATA={data}; TO={}; export RESTIC_PASSWORD=test; RESTIC=\"restic -q --no-cache -r $TO\"; \
             mkdir -p $DATA $TO; {line}",
            to.display()
        )
    }

    fn back_up(&self, cluster: &Cluster, node: usize) {
        sh(cluster.dir.path(), &self.script(cluster, node, self.backup));
    }

    fn restore(&self, cluster: &Cluster, node: usize) {
        println!("restoring by {}", self.name);
        fs::remove_dir_all(&cluster.nodes[node].data_dir).unwrap();
        sh(cluster.dir.path(), &self.script(cluster, node, self.restore));
    }
}

/// Gives `tls/` the layout of release 0.5.0: a folder with a name of its own for each key, and three links.
const EARLIER_LAYOUT: &str = "cd tls; name=identity-$(sha256sum <node.pem | cut -c 1-16); mv identity-current $name; \
                              rm $name/whole.json; ln -s $name current; ln -sf current/ca.pem current/node.pem .";

/// Starts the only node, and waits until it has replaced the key `before`. Returns its new key.
async fn start_and_replace_key(cluster: &mut Cluster, before: KeyOrigin) -> KeyOrigin {
    cluster.restart(0);
    unseal(cluster, 0).await;
    let mut key = before;
    eventually("the key is replaced", async || {
        key = pinned_key(cluster, 0, 0).await;
        key.generation > before.generation
    })
    .await;
    key
}

/// Backs up a node with each of its three keys, and restores it by each tool. `before_backup` runs in its directory.
async fn back_up_across_rotations(before_backup: &str) {
    if Suite::Basic.is_skipped() {
        return;
    }
    let mut cluster = settled(Cluster::start(1)).await;
    let data_dir = cluster.nodes[0].data_dir.clone();
    let mut key = pinned_key(&cluster, 0, 0).await;
    let mut written = Vec::new();
    for day in 0..3 {
        if day > 0 {
            // rsync skips a file of the same size that was changed in the second of its last copy.
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            key = start_and_replace_key(&mut cluster, key).await;
        }
        written.push(Acknowledged::write(&cluster, &format!("day-{day}")).await);
        // A kill leaves data in the write-ahead logs.
        if day == 1 {
            cluster.stop(0).await
        } else {
            cluster.kill(0).await
        }
        sh(&data_dir, before_backup);
        TOOLS.iter().for_each(|tool| tool.back_up(&cluster, 0));
    }

    let shell = shell(&cluster, 0);
    let dir = data_dir.display();
    for tool in &TOOLS {
        tool.restore(&cluster, 0);
        shell.run(&format!("conclave server --check --node-name n1 --data-dir {dir}"), 0);
        shell.run(&format!("conclave operator recover -data-dir={dir}"), 0);
        let report = shell.run(&format!("conclave doctor -data-dir={dir} || true"), 0);
        assert!(report.contains("n1") && !report.contains("damaged"), "{report}");

        start_and_replace_key(&mut cluster, key).await;
        for acknowledged in &written {
            acknowledged.check(&cluster, 0).await;
        }
        cluster.stop(0).await;
        sh(
            &data_dir,
            "[ -z \"$(find . -type l)\" ]; [ -z \"$(find tls -perm /077 ! -name '*.pem' ! -name identity.json)\" ]",
        );
        sh(&data_dir, "[ $(find . -name node-key.pem | wc -l) = 1 ]");
    }
}

#[tokio::test]
async fn each_tool_restores_a_node_whose_key_goes_on_rotating() {
    back_up_across_rotations("[ -z \"$(find . -type l)\" ]").await;
}

#[tokio::test]
async fn each_tool_restores_a_node_of_an_earlier_release() {
    back_up_across_rotations(EARLIER_LAYOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_node_that_takes_writes_has_all_earlier_ones_or_is_refused_until_it_is_recovered() {
    if Suite::Basic.is_skipped() {
        return;
    }
    let mut cluster = settled(Cluster::start(1)).await;
    let (written, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let write = async {
        while !is_done.load(Ordering::Relaxed) {
            let number = written.load(Ordering::Relaxed) + 1;
            cluster.put(0, "counter", &number.to_string()).await.expect(200);
            written.store(number, Ordering::Relaxed);
        }
    };
    let copy = async {
        eventually("a first write", async || written.load(Ordering::Relaxed) > 0).await;
        let mut written_before = Vec::new();
        for tool in &TOOLS {
            written_before.push(written.load(Ordering::Relaxed));
            // Tools report that files have changed or vanished meanwhile, and go on.
            let script = format!("({}) || true", tool.script(&cluster, 0, tool.backup));
            tokio::task::spawn_blocking(move || sh(Path::new("/"), &script)).await.unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
        written_before
    };
    let ((), written_before) = tokio::join!(write, copy);
    cluster.kill(0).await;

    for (tool, written_before) in TOOLS.iter().zip(written_before) {
        tool.restore(&cluster, 0);
        fs::write(&cluster.nodes[0].log, "").unwrap();
        cluster.restart(0);
        eventually("the node starts or refuses", async || {
            cluster.has_ended(0) || cluster.health(0).await.is_some()
        })
        .await;
        if cluster.has_ended(0) {
            let log = cluster.log_of(0);
            println!("{log}");
            assert!(log.contains("the stored data is damaged") && log.contains("conclave doctor -data-dir"));
            recover_as_advised(&cluster, &[0]);
            cluster.restart(0);
        }

        // Each write makes one version, so a write that is lost or applied twice would show.
        unseal(&cluster, 0).await;
        let read = cluster.call(0, "GET", "secret/data/counter", Value::Null).await.expect(200).json();
        let version = read["data"]["metadata"]["version"].as_u64().unwrap();
        assert_eq!(read["data"]["data"]["value"], version.to_string());
        assert!(version >= written_before as u64, "{version} of {written_before}");
        cluster.kill(0).await;
    }
}

#[tokio::test]
async fn markers_of_older_copies_neither_erase_nor_seal_a_member() {
    let mut cluster = settled(Cluster::start(3)).await;
    let acknowledged = Acknowledged::write(&cluster, "kept").await;
    let tool = &TOOLS[1];
    let back_up_stopped = async |cluster: &mut Cluster| {
        cluster.stop(2).await;
        tool.back_up(cluster, 2);
    };

    // The first backup has the marker of a node that has left.
    cluster.call(2, "POST", "sys/cluster/leave", Value::Null).await.expect(204);
    back_up_stopped(&mut cluster).await;
    let token = cluster.call(0, "POST", "sys/cluster/join-token", Value::Null).await.expect(200).json();
    let member = cluster.nodes[0].api_addr.clone();
    cluster
        .restart_with(2, &["--join-addr", &member, "--join-token", token["data"]["token"].as_str().unwrap()]);
    cluster.wait_for_voters(0, 3).await;
    cluster.wait_for_health(2, SERVING).await;

    // The second has the marker of an operator's seal, and the third has none.
    cluster.call(2, "PUT", "sys/seal", Value::Null).await.expect(204);
    back_up_stopped(&mut cluster).await;
    cluster.restart(2);
    unseal(&cluster, 2).await;
    back_up_stopped(&mut cluster).await;

    tool.restore(&cluster, 2);
    sh(&cluster.nodes[2].data_dir, "ls left-cluster sealed-by-operator");
    cluster.restart(2);
    cluster.wait_for_health(2, SERVING).await;
    acknowledged.check(&cluster, 2).await;
    assert_eq!(folders_aside(&cluster, 2), [""; 0]);
}

#[tokio::test]
async fn a_marker_whose_removal_was_never_noted_does_not_erase_the_data_in_use() {
    let mut cluster = settled(Cluster::start(1)).await;
    let node_id = crate::damage::raft_id(&cluster, 0, "n1").await.unwrap();
    cluster.stop(0).await;
    let data_dir = cluster.nodes[0].data_dir.clone();
    sh(&data_dir, "mkdir ../older; cp -r EPOCH FORMAT log state ../older");

    cluster.restart(0);
    unseal(&cluster, 0).await;
    let acknowledged = Acknowledged::write(&cluster, "kept").await;
    cluster.stop(0).await;

    let marker = serde_json::json!({
        "attempt_id": "0".repeat(32), "node_id": node_id, "aside": "withdrawn-20260101T000000Z", "reason": "old",
    });
    sh(&data_dir, "mv ../older withdrawn-20260101T000000Z");
    fs::write(data_dir.join("rejoin.json"), marker.to_string()).unwrap();
    cluster.restart(0);
    unseal(&cluster, 0).await;
    acknowledged.check(&cluster, 0).await;
}
