//! A backup in another cluster than the one that made it: its keys take over, and the cluster goes on.

use std::path::Path;
use std::process::Command;

use conclave_kernel::Barrier;
use conclave_kernel::crypto::{Keyring, Kind};
use conclave_server::backup::{self, Meta};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::harness::{CONCLAVE, Cluster, eventually};
use super::snapshot::run;

pub const FORCE: &str = "/v1/sys/storage/raft/snapshot-force";

/// The remains of a lost cluster: its keys and a backup.
struct Lost {
    backup: Vec<u8>,
    keys: Vec<String>,
    root_token: String,
    ann: String,
}

async fn lose() -> Lost {
    let cluster = Cluster::start(1);
    let call = async |method, path, body| cluster.call(0, method, path, body).await;
    cluster.put(0, "kept", "old").await.expect(200);
    let policy = json!({ "policy": "path \"secret/data/kept\" { capabilities = [\"read\"] }" });
    call("PUT", "sys/policies/acl/reader", policy).await.expect(204);
    call("POST", "sys/auth/userpass", json!({ "type": "userpass" })).await.expect(204);
    let ann = json!({ "password": "earlier", "token_policies": "reader" });
    call("POST", "auth/userpass/users/ann", ann).await.expect(204);
    call("PUT", "sys/rotate", Value::Null).await.expect(204);
    cluster.put(0, "rotated", "old").await.expect(200);
    let login = call("POST", "auth/userpass/login/ann", json!({ "password": "earlier" })).await.expect(200);
    let file = cluster.dir.path().join("backup.snap");
    run(&cluster, 0, &["operator", "snapshot", "save", file.to_str().unwrap()], 0);
    Lost {
        backup: std::fs::read(file).unwrap(),
        keys: cluster.unseal_keys.clone(),
        root_token: cluster.root_token.clone(),
        ann: login.json()["auth"]["client_token"].as_str().unwrap().to_owned(),
    }
}

pub async fn restore(cluster: &Cluster, node: usize, path: &str, backup: &[u8]) -> (u16, String) {
    let token = [("X-Vault-Token", cluster.root_token.as_str())];
    let answer = cluster.raw(node, "POST", path, backup.to_vec(), &token).await.unwrap();
    let errors = if answer.text.is_empty() { String::new() } else { answer.errors() };
    (answer.status, errors)
}

/// Gives key shares until the node is unsealed; the last answer.
pub async fn unseal(cluster: &Cluster, node: usize, keys: &[String]) -> (u16, Value) {
    for key in keys {
        let answer = cluster.call(node, "PUT", "sys/unseal", json!({ "key": key })).await;
        if answer.status != 200 || answer.json()["sealed"] == false {
            return (answer.status, answer.json());
        }
    }
    panic!("all keys were given, and the node is sealed");
}

#[tokio::test]
async fn a_lost_cluster_comes_back_in_a_new_one_and_all_its_nodes_serve() {
    let lost = lose().await;
    let mut cluster = Cluster::start(3);
    cluster.put(0, "own", "new").await.expect(200);
    let device = json!({ "type": "file", "options": { "file_path": "extra.log" } });
    cluster.call(0, "PUT", "sys/audit/extra", device).await.expect(204);

    let (status, errors) = restore(&cluster, 1, "/v1/sys/storage/raft/snapshot", &lost.backup).await;
    assert!(status == 400 && errors.contains("snapshot-force"), "{status} {errors}");
    assert_eq!(cluster.get(1, "own").await.as_deref(), Some("new"), "nothing was changed");

    // One node is away during the restore, and one ends before it has the keys.
    let away = cluster.follower().await;
    cluster.kill(away).await;
    let at = (away + 1) % 3;
    let (status, errors) = restore(&cluster, at, FORCE, &lost.backup).await;
    assert_eq!(status, 204, "{errors}");
    cluster.restart(away);
    for node in 0..3 {
        cluster.wait_for_health(node, &[503]).await;
        eventually("the node tells whose keys it needs", async || {
            let status = cluster.call(node, "GET", "sys/seal-status", Value::Null).await.json();
            status["sealed"] == true && status["n"] == lost.keys.len()
        })
        .await;
    }
    cluster.kill(at).await;
    cluster.restart(at);
    cluster.wait_for_health(at, &[503]).await;
    let stranger = Cluster::start(1);
    let wrong = cluster.call(at, "PUT", "sys/unseal", json!({ "key": stranger.unseal_keys[0] })).await;
    assert!(wrong.status == 400 && wrong.errors().contains("another cluster"), "{}", wrong.text);

    let (status, told) = unseal(&cluster, at, &lost.keys).await;
    assert!(status == 200 && told["sealed"] == false, "{told}");
    let own = std::mem::replace(&mut cluster.root_token, lost.root_token.clone());
    for node in 0..3 {
        cluster.wait_for_health(node, &[200, 429]).await;
        assert_eq!(cluster.get(node, "kept").await.as_deref(), Some("old"));
        assert_eq!(cluster.get(node, "rotated").await.as_deref(), Some("old"));
        assert_eq!(cluster.get(node, "own").await, None);
        cluster.call_as(node, &lost.ann, "GET", "secret/data/kept", Value::Null).await.expect(200);
        cluster.call_as(node, &own, "GET", "secret/data/kept", Value::Null).await.expect(403);
        let login = json!({ "password": "earlier" });
        cluster.call(node, "POST", "auth/userpass/login/ann", login).await.expect(200);
        // The cluster's own settings survive.
        let devices = cluster.call(node, "GET", "sys/audit", Value::Null).await.expect(200).json();
        assert!(devices["data"]["extra/"].is_object(), "{devices}");
    }
    // The cluster works on: a node joins, the keys rotate, one restarts and is unsealed by the others.
    cluster.call(at, "PUT", "sys/rotate", Value::Null).await.expect(204);
    let joined = cluster.grow("n4").await;
    cluster.wait_for_voters(at, 4).await;
    cluster.wait_for_health(joined, &[200, 429]).await;
    assert_eq!(cluster.get(joined, "kept").await.as_deref(), Some("old"));
    cluster.kill(at).await;
    cluster.restart(at);
    cluster.wait_for_health(at, &[200, 429]).await;
    cluster.put(at, "after", "1").await.expect(200);

    // The old backup can be restored again, and now counts as one of this cluster.
    let (status, errors) = restore(&cluster, away, "/v1/sys/storage/raft/snapshot", &lost.backup).await;
    assert_eq!(status, 204, "{errors}");
    for node in 0..4 {
        assert_eq!(cluster.get(node, "kept").await.as_deref(), Some("old"));
        assert_eq!(cluster.get(node, "after").await, None);
    }
}

#[tokio::test]
async fn the_clusters_own_keys_take_a_restore_back_until_the_others_were_given() {
    let lost = lose().await;
    let cluster = Cluster::start(3);
    cluster.put(0, "own", "new").await.expect(200);
    // The original backup, and one that was changed by an attacker without keys.
    for backup in [lost.backup.clone(), changed(&lost.backup, true)] {
        let (status, errors) = restore(&cluster, 0, FORCE, &backup).await;
        assert_eq!(status, 204, "{errors}");
        // Each seals itself once it has applied the restore.
        for node in 0..3 {
            cluster.wait_for_health(node, &[503]).await;
        }
        if backup != lost.backup {
            let (status, refused) = unseal(&cluster, 2, &lost.keys).await;
            let why = refused["errors"][0].as_str().unwrap_or_default().to_owned();
            assert!(status == 403 && why.contains("was modified"), "{status} {refused}");
        }
        let (status, told) = unseal(&cluster, 1, &cluster.unseal_keys).await;
        assert!(status == 200 && told["sealed"] == false, "{told}");
        for node in 0..3 {
            cluster.wait_for_health(node, &[200, 429]).await;
            assert_eq!(cluster.get(node, "own").await.as_deref(), Some("new"));
            assert_eq!(cluster.get(node, "kept").await, None);
        }
    }
}

#[tokio::test]
async fn an_earlier_versions_backup_names_what_it_lacks_elsewhere() {
    let lost = lose().await;
    let cluster = Cluster::start(1);
    cluster.put(0, "own", "new").await.expect(200);
    let earlier = changed(&lost.backup, false);
    let (status, errors) = restore(&cluster, 0, FORCE, &earlier).await;
    assert!(status == 400 && errors.contains("lacks the keyring and the seal"), "{status} {errors}");
    assert_eq!(cluster.get(0, "own").await.as_deref(), Some("new"));

    let file = cluster.dir.path().join("earlier.snap");
    std::fs::write(&file, earlier).unwrap();
    assert!(verified(&file, 0).contains("restored only to the cluster that created it"));
    std::fs::write(&file, &lost.backup).unwrap();
    assert!(verified(&file, 0).contains(&format!("of {} key shares", lost.keys.len())));
    std::fs::write(&file, &lost.backup[..lost.backup.len() / 2]).unwrap();
    assert!(verified(&file, 1).contains("truncated"));
}

/// What `conclave operator snapshot verify` prints, without any server.
fn verified(file: &Path, code: i32) -> String {
    let output = Command::new(CONCLAVE)
        .args(["operator", "snapshot", "verify"])
        .arg(file)
        .env("VAULT_ADDR", "http://127.0.0.1:1")
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// The same backup without a valid proof of origin: without its last secret, or as versions made it
/// that kept no keys in it.
fn changed(backup: &[u8], has_keys: bool) -> Vec<u8> {
    let mut records = Vec::new();
    let (mut meta, _) = backup::read(backup, &mut |record| {
        records.push(record);
        Ok(())
    })
    .unwrap();
    let keys = [Kind::SealConfig, Kind::Keyring, Kind::SealCount, Kind::RotateConfig].map(Kind::byte);
    if has_keys {
        let last = records.iter().rposition(|record| record.key[0] == Kind::KvData.byte());
        records.remove(last.expect("there is a secret"));
    } else {
        records.retain(|record| !keys.contains(&record.key[0]));
        (meta.recipient, meta.made_by) = (String::new(), String::new());
    }
    let mut state = Vec::new();
    for record in &records {
        backup::write_record(&mut state, &record.key, record.expires_at_ms, &record.sealed).unwrap();
    }
    let meta = Meta { records: records.len() as u64, size: state.len() as u64, ..meta };
    let nobody = Barrier::new([0; 16], Keyring::generate(&mut rand::rng(), 1));
    let mut file = Vec::new();
    backup::write(&mut file, &nobody, &meta, state.as_slice(), &Sha256::digest(&state).into()).unwrap();
    file
}
