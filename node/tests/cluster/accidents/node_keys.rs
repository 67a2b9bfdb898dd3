//! What a copy of a data directory is worth at the cluster port: by default, in strict mode, and after the CA was replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_server::certificates::{IdentityStore, LiveTls};
use conclave_server::raft::roster::progress::LocalProgress;
use conclave_server::raft::transport::dial::Dialer;
use conclave_server::raft::{Fence, PeerBook, Peers, Roster};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::*;
use crate::harness::{LONG_TIMEOUTS, free_port};
use crate::load::{check_all_there, write_until};

/// Asks node 0 for the root key, with nothing but the files in a copy.
struct CopiedNode(Peers);

impl CopiedNode {
    fn of(data_dir: &Path) -> Self {
        let tls = LiveTls::new(IdentityStore::peek(data_dir).unwrap().unwrap()).unwrap();
        let roster = Roster::new();
        roster.incarnations.begin(LocalProgress::default());
        roster.hint(1, &PeerBook::members_at(data_dir).unwrap()[&1]);
        let fence = Fence::open(data_dir, tls.peer().unwrap().node_id).unwrap();
        let dialer = Dialer::new(tls, Default::default(), roster, Handle::current(), Handle::current());
        Self(Peers::new(dialer, Arc::new(fence)))
    }

    async fn ask(&self) -> Result<(), String> {
        self.0
            .unseal(1, Default::default(), Instant::now() + Duration::from_secs(5))
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Fails if it ever gets the key.
    async fn is_refused_for(&self, reason: &str) {
        eventually(reason, async || self.ask().await.unwrap_err().contains(reason)).await;
    }
}

async fn restart_with_new_key(cluster: &mut Cluster, node: usize, flags: &[&str]) {
    let witness = usize::from(node == 0);
    let before = pinned_key(cluster, witness, node).await;
    cluster.stop(node).await;
    cluster.restart_with(node, flags);
    eventually("the key is replaced", async || pinned_key(cluster, witness, node).await != before).await;
    cluster.wait_for_health(node, SERVING).await;
}

fn move_to_new_address(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].api_addr = format!("https://127.0.0.1:{}", free_port());
    cluster.nodes[node].cluster_addr = format!("127.0.0.1:{}", free_port());
}

#[tokio::test]
async fn a_copy_gets_nothing_beside_its_original_nor_after_that_has_replaced_its_key() {
    let mut cluster = settled(Cluster::start_with(3, LONG_TIMEOUTS)).await;
    let root = shell(&cluster, 0);
    root.run("conclave audit enable file file_path=audit.log", 0);
    let older = snapshot(&cluster, 2, "older");
    let connected = CopiedNode::of(&older);
    connected.is_refused_for("still connected").await;

    // Even the current key of a node that is down is of no use away from that node's address.
    cluster.stop(2).await;
    connected.is_refused_for("address does not answer").await;

    cluster.restart(2);
    cluster.wait_for_health(2, SERVING).await;
    restart_with_new_key(&mut cluster, 2, &[]).await;
    cluster.stop(2).await;
    connected.is_refused_for("was replaced").await;
    CopiedNode::of(&older).is_refused_for("was replaced").await;
    eventually("an alert", async || root.run("conclave audit alerts", 0).contains("node-key")).await;

    copy(&older, &cluster.nodes[2].data_dir);
    cluster.restart(2);
    wait_for_reason(&cluster, 2, "for key shares").await;
    assert_eq!(folders_aside(&cluster, 2), [""; 0]);
    unseal(&cluster, 2).await;
    cluster.wait_for_voters(0, 3).await;
    CopiedNode::of(&older).is_refused_for("the node refused").await;
}

/// Starts a cluster that a key file unseals. Returns it with that file, and with a copy of each node's directory
/// from before the node has replaced its key.
async fn with_key_file() -> (Cluster, String, Vec<PathBuf>) {
    let mut cluster = settled(Cluster::start(3)).await;
    let key_file = cluster.dir.path().join("seal.key").display().to_string();
    std::fs::write(&key_file, [7; 32]).unwrap();

    let older = Vec::from_iter((0..3).map(|node| snapshot(&cluster, node, &format!("older-{node}"))));
    for node in 0..3 {
        restart_with_new_key(&mut cluster, node, &["--seal-key-file", &key_file]).await;
    }
    crate::seal::change_static_key(&cluster, 0, "add").await;
    (cluster, key_file, older)
}

/// Stops the node, and puts an older copy of its directory on a machine with this name and a new address.
async fn restore_elsewhere(cluster: &mut Cluster, node: usize, older: &Path, name: &str) {
    cluster.stop(node).await;
    copy(older, &cluster.nodes[node].data_dir);
    move_to_new_address(cluster, node);
    name.clone_into(&mut cluster.nodes[node].id);
}

async fn wait_for_members(cluster: &Cluster, expected: [&str; 3]) {
    cluster.wait_for_voters(0, 3).await;
    let mut names = Vec::from_iter(cluster.members(0).await.into_iter().map(|(name, _)| name));
    names.sort();
    assert_eq!(names, expected);
}

#[tokio::test]
async fn an_older_copy_with_the_key_file_takes_its_own_place_at_any_address_and_under_any_name() {
    let (mut cluster, key_file, older) = with_key_file().await;
    let flags = ["--seal-key-file", key_file.as_str()];
    let acknowledged = Acknowledged::write(&cluster, "later").await;
    for (node, name, members) in [(2, "n3", ["n1", "n2", "n3"]), (1, "renamed", ["n1", "n3", "renamed"])] {
        restore_elsewhere(&mut cluster, node, &older[node], name).await;
        cluster.restart_with(node, &flags);
        cluster.wait_for_health(node, SERVING).await;
        acknowledged.check(&cluster, node).await;
        wait_for_members(&cluster, members).await;
    }

    // The key file and the name of a stopped member are not enough.
    cluster.stop(2).await;
    let empty = cluster.add_node("empty");
    cluster.nodes[empty].id = "n3".to_owned();
    cluster.restart_with(empty, &flags);
    let own_ca = cluster.nodes[empty].data_dir.join("tls/ca.pem");
    let join = format!(
        "VAULT_CACERT={} conclave operator raft join {}",
        own_ca.display(),
        cluster.nodes[0].api_addr
    );
    let address = cluster.nodes[empty].api_addr.replace("https://", "");
    eventually("the node listens", async || std::net::TcpStream::connect(&address).is_ok()).await;
    let refusal = shell(&cluster, empty).run(&join, 2);
    assert!(refusal.contains("join-token") && !refusal.contains("retry_join"), "{refusal}");
}

#[tokio::test]
async fn a_token_replaces_its_member_also_by_a_node_of_another_name() {
    let mut cluster = settled(Cluster::start(3)).await;
    let older = snapshot(&cluster, 2, "older");
    restart_with_new_key(&mut cluster, 2, &[]).await;
    let made = cluster.call(0, "POST", "sys/cluster/join-token", json!({ "replace": "n3" })).await.json();

    restore_elsewhere(&mut cluster, 2, &older, "renamed").await;
    cluster.restart(2);
    wait_for_reason(&cluster, 2, "for key shares").await;
    let join = json!({ "leader_api_addr": cluster.nodes[0].api_addr, "token": made["data"]["token"] });
    cluster.leader().await;
    cluster.call(2, "POST", "sys/storage/raft/join", join).await.expect(200);
    wait_for_members(&cluster, ["n1", "n2", "renamed"]).await;
}

#[tokio::test]
async fn an_older_copy_with_the_seal_joins_by_itself_unless_its_original_runs() {
    let (mut cluster, key_file, mut older) = with_key_file().await;
    let flags = ["--seal-key-file", key_file.as_str()];
    let older = older.remove(2);

    let beside = cluster.add_node("beside");
    cluster.nodes[beside].id = cluster.nodes[2].id.clone();
    cluster.nodes[beside].data_dir = cluster.dir.path().join("beside");
    copy(&older, &cluster.nodes[beside].data_dir);
    cluster.restart_with(beside, &flags);
    wait_for_reason(&cluster, beside, "a copy of a member that is running").await;

    let acknowledged = Acknowledged::write(&cluster, "later").await;
    cluster.stop(2).await;
    copy(&older, &cluster.nodes[2].data_dir);
    cluster.restart_with(2, &flags);
    cluster.wait_for_health(2, SERVING).await;
    acknowledged.check(&cluster, 2).await;

    assert!(
        !shell(&cluster, 0).run("conclave write sys/cluster/strict enabled=true", 0).contains("key shares")
    );
    restart_with_new_key(&mut cluster, 2, &flags).await;
}

#[tokio::test]
async fn a_node_that_was_off_accepts_the_newer_keys_of_the_others() {
    let mut cluster = settled(Cluster::start(3)).await;
    cluster.stop(2).await;
    for node in [0, 1, 0] {
        restart_with_new_key(&mut cluster, node, &[]).await;
    }
    let acknowledged = Acknowledged::write(&cluster, "meanwhile").await;
    cluster.restart(2);
    cluster.wait_for_health(2, SERVING).await;
    acknowledged.check(&cluster, 2).await;
    assert_eq!(folders_aside(&cluster, 2), [""; 0]);
}

#[tokio::test]
async fn in_strict_mode_no_disk_has_a_key_for_the_cluster_port() {
    let mut cluster = settled(Cluster::start(3)).await;
    let acknowledged = Acknowledged::write(&cluster, "kept").await;
    let before = snapshot(&cluster, 2, "before");
    let root = shell(&cluster, 0);
    assert!(root.run("conclave write sys/cluster/strict enabled=true", 0).contains("needs key shares"));
    assert!(root.run("conclave doctor", 2).contains("Strict mode is on"));
    cluster.kill(2).await;
    CopiedNode::of(&before).is_refused_for("was replaced").await;
    CopiedNode::of(&cluster.nodes[2].data_dir).is_refused_for("no key for its peers").await;

    cluster.kill(1).await;
    cluster.kill(0).await;
    for node in 0..3 {
        cluster.restart(node);
        wait_for_reason(&cluster, node, "in strict mode").await;
    }
    tokio::join!(unseal(&cluster, 0), unseal(&cluster, 1));
    acknowledged.check(&cluster, 1).await;
    assert_eq!(cluster.health(2).await, Some(503));

    cluster.kill(2).await;
    sh(&cluster.nodes[2].data_dir, "rm -r log state");
    cluster.restart(2);
    unseal(&cluster, 2).await;
    acknowledged.check(&cluster, 2).await;
    root.run("conclave write sys/cluster/strict enabled=false", 0);
    restart_with_new_key(&mut cluster, 2, &[]).await;
}

#[tokio::test]
async fn a_member_that_has_missed_strict_mode_is_named_until_it_has_a_new_key() {
    let mut cluster = settled(Cluster::start(3)).await;
    let root = shell(&cluster, 0);
    cluster.stop(2).await;
    // Turning it on again must neither forget the member nor name the others.
    for _ in 0..2 {
        root.run("conclave write sys/cluster/strict enabled=true", 0);
        assert_eq!(root.finding("node-key").await["nodes"], json!(["n3"]));
        assert!(root.run("conclave read sys/cluster/strict", 0).contains("the disk of n3 can"));
        assert!(!root.run("conclave doctor", 2).contains("a disk alone opens nothing"));
    }

    // A member that was merely off keeps its data and its vote.
    cluster.restart(2);
    let sealed = root.finding("node-sealed").await;
    assert!(sealed["commands"][0].as_str().unwrap().contains(&cluster.nodes[2].api_addr), "{sealed}");
    assert!(!root.run("conclave audit alerts", 0).contains("node-key"));

    // At another address, nobody can tell it from a copy.
    cluster.stop(2).await;
    move_to_new_address(&mut cluster, 2);
    cluster.restart(2);
    eventually("an alert", async || root.run("conclave audit alerts", 0).contains("node-key")).await;
    assert_eq!(root.finding("node-sealed").await["commands"], json!([]));
    assert!(root.finding("node-key").await["problem"].to_string().contains(&cluster.nodes[2].api_addr));

    unseal(&cluster, 2).await;
    root.wait_until_gone("node-key").await;
    assert!(root.run("conclave doctor", 2).contains("a disk alone opens nothing"));
    assert_eq!(folders_aside(&cluster, 2), [""; 0]);
}

#[tokio::test]
async fn a_rekey_in_strict_mode_warns_of_a_stopped_node_and_dev_takes_the_new_keys() {
    let mut cluster = settled(Cluster::start(3)).await;
    let root = shell(&cluster, 1);
    root.run("conclave write sys/cluster/strict enabled=true", 0);
    assert!(!root.run("conclave operator rekey -init -key-shares=1 -key-threshold=1", 0).contains("Warning"));
    cluster.stop(2).await;
    let mut shown = String::new();
    for key in &cluster.unseal_keys[..3] {
        shown = root.run(&format!("conclave operator rekey {key}"), 0);
        assert!(shown.contains("started and unsealed: n3"), "{shown}");
    }
    let new_key = shown.lines().find_map(|line| line.strip_prefix("Key 1: ")).unwrap();
    root.run(&format!("conclave operator rekey -verify {new_key}"), 0);

    let folder = cluster.nodes[0].data_dir.parent().unwrap().display();
    let stop = format!("conclave dev --stop {folder}");
    let start = format!("conclave dev --detach --dir {folder}");
    root.run(&stop, 0);
    root.run(&format!("{start} --unseal-keys={new_key} && {stop}"), 0);
    root.run(&format!("{start} && {stop}"), 0);
}

#[tokio::test]
async fn the_ca_is_replaced_while_clients_of_the_old_one_write() {
    let mut cluster = settled(Cluster::start_with(3, LONG_TIMEOUTS)).await;
    let root = shell(&cluster, 0);
    cluster.stop(2).await;
    assert!(root.run("conclave operator rotate-root -replace-ca", 2).contains("nothing was changed"));
    cluster.restart(2);
    cluster.wait_for_health(2, SERVING).await;
    let before = snapshot(&cluster, 1, "before");
    let with_old_ca = format!("VAULT_CACERT={}/tls/ca.pem conclave token lookup", before.display());

    let shared = Arc::new(cluster);
    let stop = Arc::new(AtomicBool::new(false));
    let replace = async {
        let replaced = shared.call(1, "POST", "sys/rotate/root", json!({ "replace_ca": true })).await;
        stop.store(true, Ordering::Relaxed);
        replaced.expect(200).json()
    };
    let (report, replaced) =
        tokio::join!(write_until(Arc::clone(&shared), "load", vec![0, 1, 2], Arc::clone(&stop)), replace);
    assert_eq!(report.failed, [""; 0]);
    assert_eq!(replaced["data"]["ca"]["stage"], "overlap", "{replaced}");
    let mut cluster = Arc::into_inner(shared).unwrap();
    CopiedNode::of(&before).is_refused_for("invalid peer certificate").await;
    root.run(&with_old_ca, 0);
    restart_with_new_key(&mut cluster, 2, &[]).await;
    check_all_there(&cluster, 2, &report).await;
    cluster.grow("n4").await;

    let finding = root.finding("cluster-ca").await;
    root.run(&format!("{} > $HOME/new.pem", finding["commands"][0].as_str().unwrap()), 0);
    root.run(finding["commands"][1].as_str().unwrap(), 0);
    root.run("VAULT_CACERT=$HOME/new.pem conclave token lookup", 0);
    root.run(&format!("! {with_old_ca}"), 0);
}
