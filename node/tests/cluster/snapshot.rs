//! Backups: saved at any node, verified before anything is touched, restored through Raft.

use std::process::Command;

use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster};

#[tokio::test]
async fn a_snapshot_brings_secrets_and_mounts_back_and_keeps_the_cluster() {
    let cluster = Cluster::start(3);
    cluster.put(0, "kept", "1").await.expect(200);
    let call = async |method, path, body| cluster.call(0, method, path, body).await;
    let policy = |capability: &str| json!({ "policy": format!("path \"secret/data/kept\" {{ capabilities = [{capability:?}] }}") });
    call("PUT", "sys/policies/acl/reader", policy("read")).await.expect(204);
    call("POST", "sys/auth/userpass", json!({ "type": "userpass" })).await.expect(204);
    let ann = json!({ "password": "earlier", "token_policies": "reader" });
    call("POST", "auth/userpass/users/ann", ann).await.expect(204);
    call("POST", "identity/entity", json!({ "name": "ann" })).await.expect(200);
    let file = cluster.dir.path().join("backup.snap");
    run(&cluster, 1, &["operator", "snapshot", "save", file.to_str().unwrap()], 0);

    call("PUT", "sys/policies/acl/reader", policy("update")).await.expect(204);
    call("PUT", "sys/policies/acl/later", policy("read")).await.expect(204);
    call("DELETE", "identity/entity/name/ann", Value::Null).await.expect(204);
    call("DELETE", "sys/auth/userpass", Value::Null).await.expect(204);
    cluster.put(0, "kept", "2").await.expect(200);
    cluster.put(0, "later", "1").await.expect(200);
    cluster.call(0, "POST", "sys/mounts/later", json!({ "type": "kv" })).await.expect(204);
    cluster.call(0, "PUT", "sys/rotate", Value::Null).await.expect(204);

    run(&cluster, 2, &["operator", "snapshot", "restore", file.to_str().unwrap()], 0);
    for node in 0..3 {
        assert_eq!(cluster.get(node, "kept").await.as_deref(), Some("1"));
        assert_eq!(cluster.get(node, "later").await, None);
        cluster.call(node, "GET", "later/x", Value::Null).await.expect(404);
        // Access control is restored too.
        let login = json!({ "password": "earlier" });
        let login = cluster.call(node, "POST", "auth/userpass/login/ann", login).await.expect(200).json();
        let token = login["auth"]["client_token"].as_str().unwrap();
        cluster.call_as(node, token, "GET", "secret/data/kept", Value::Null).await.expect(200);
        cluster.call(node, "GET", "sys/policies/acl/later", Value::Null).await.expect(404);
        cluster.call(node, "GET", "identity/entity/name/ann", Value::Null).await.expect(200);
    }
    cluster.put(1, "after", "1").await.expect(200);
    assert_eq!(cluster.members(0).await.len(), 3);
}

#[tokio::test]
async fn a_damaged_or_foreign_snapshot_is_refused_and_nothing_is_touched() {
    let cluster = Cluster::start(1);
    cluster.put(0, "x", "1").await.expect(200);
    let file = cluster.dir.path().join("backup.snap");
    run(&cluster, 0, &["operator", "snapshot", "save", file.to_str().unwrap()], 0);
    let whole = std::fs::read(&file).unwrap();

    let mut flipped = whole.clone();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 1;
    let cut = whole[..whole.len() - 30].to_vec();
    let foreign = Cluster::start(1);
    let foreign_file = foreign.dir.path().join("other.snap");
    run(&foreign, 0, &["operator", "snapshot", "save", foreign_file.to_str().unwrap()], 0);
    let foreign = std::fs::read(foreign_file).unwrap();
    for bad in [flipped, cut, foreign, b"not a snapshot".to_vec(), Vec::new()] {
        let token = [("X-Vault-Token", cluster.root_token.as_str())];
        let answer =
            cluster.raw(0, "POST", "/v1/sys/storage/raft/snapshot", bad, &token).await.unwrap().expect(400);
        assert!(!answer.errors().is_empty());
        assert_eq!(cluster.get(0, "x").await.as_deref(), Some("1"));
    }
    // Without a valid token, the upload is not read at all.
    let stranger = [("X-Vault-Token", "s.nobody")];
    cluster.raw(0, "POST", "/v1/sys/storage/raft/snapshot", whole, &stranger).await.unwrap().expect(403);
}

/// The token that authorises a restore may be newer than the backup.
#[tokio::test]
async fn only_tokens_of_both_states_are_left_after_a_restore_by_any_token() {
    let cluster = Cluster::start(3);
    let policy = r#"path "sys/storage/raft/snapshot" { capabilities = ["update"] }
                    path "auth/token/create" { capabilities = ["update"] }"#;
    cluster.call(0, "PUT", "sys/policies/acl/restorer", json!({ "policy": policy })).await.expect(204);
    let make = async |with: &str, body: Value| {
        let made = cluster.call_as(0, with, "POST", "auth/token/create", body).await.expect(200).json();
        made["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    let root = &cluster.root_token;
    let earlier = make(root, json!({ "ttl": "1h" })).await;
    let file = cluster.dir.path().join("backup.snap");
    run(&cluster, 1, &["operator", "snapshot", "save", file.to_str().unwrap()], 0);

    cluster.call(0, "POST", "auth/token/revoke", json!({ "token": earlier })).await.expect(204);
    let later = make(root, json!({ "ttl": "1h" })).await;
    let parent = make(root, json!({ "policies": ["restorer"], "ttl": "1h" })).await;
    let restorer = make(&parent, json!({ "ttl": "1h" })).await;
    let backup = std::fs::read(file).unwrap();
    let caller = [("X-Vault-Token", restorer.as_str())];
    cluster.raw(2, "POST", "/v1/sys/storage/raft/snapshot", backup, &caller).await.unwrap().expect(204);

    for node in 0..3 {
        for (token, status) in [(root, 200), (&earlier, 403), (&later, 403), (&parent, 403), (&restorer, 403)]
        {
            let own = cluster.call_as(node, token, "GET", "auth/token/lookup-self", Value::Null).await;
            assert_eq!(own.status, status, "at node {node}: {}", own.text);
        }
    }
}

async fn new_token(cluster: &Cluster) -> String {
    let made = cluster.call(0, "POST", "auth/token/create-orphan", json!({})).await.expect(200).json();
    made["auth"]["client_token"].as_str().unwrap().to_owned()
}

async fn revoke(cluster: &Cluster, token: &str) {
    cluster.call(0, "POST", "auth/token/revoke", json!({ "token": token })).await.expect(204);
}

async fn is_valid(cluster: &Cluster, token: &str) -> bool {
    cluster.call_as(0, token, "GET", "auth/token/lookup-self", Value::Null).await.status == 200
}

fn snapshot(cluster: &Cluster, line: &str, code: i32) -> String {
    command(cluster, &format!("operator snapshot {line}"), code)
}

/// `FILE` stands for the test's backup.
fn command(cluster: &Cluster, line: &str, code: i32) -> String {
    let file = cluster.dir.path().join("backup.snap");
    let words = line.split(' ').map(|word| if word == "FILE" { file.to_str().unwrap() } else { word });
    run(cluster, 0, &words.collect::<Vec<_>>(), code)
}

#[tokio::test]
async fn a_restore_is_predicted_and_undone_and_only_an_exact_one_revives() {
    let mut cluster = Cluster::start(1);
    cluster.put(0, "x", "old").await.expect(200);
    let (old_root, revoked_later) = (cluster.root_token.clone(), new_token(&cluster).await);
    snapshot(&cluster, "save FILE", 0);
    snapshot(&cluster, "undo", 2);
    cluster.root_token = new_token(&cluster).await;
    revoke(&cluster, &old_root).await;
    let newer = new_token(&cluster).await;
    cluster.put(0, "x", "new").await.expect(200);

    let report = |line: &str| serde_json::from_str::<Value>(&snapshot(&cluster, line, 0)).unwrap();
    let predicted = report("restore -format=json -dry-run FILE");
    let (backup, token) = (
        std::fs::read(cluster.dir.path().join("backup.snap")).unwrap(),
        [("X-Vault-Token", cluster.root_token.as_str())],
    );
    cluster.raw(0, "POST", "/v1/sys/storage/raft/snapshot-dry-run/", backup, &token).await.unwrap();
    assert_eq!(cluster.get(0, "x").await.as_deref(), Some("new"));
    for report in [predicted, report("restore -format=json FILE")] {
        assert_eq!([&report["stay_ended"], &report["removed"]], [&json!({ "tokens": 1 }); 2], "{report}");
        assert!(report["undo_until"].is_string());
    }
    assert_eq!(cluster.get(0, "x").await.as_deref(), Some("old"));
    assert!(!is_valid(&cluster, &old_root).await && !is_valid(&cluster, &newer).await);

    revoke(&cluster, &revoked_later).await;
    cluster.call(0, "POST", "sys/storage/raft/snapshot-undo", json!({ "dryrun": true })).await.expect(400);
    assert!(snapshot(&cluster, "undo -dry-run", 0).contains("tokens: 1"));
    snapshot(&cluster, "undo -yes", 0);
    assert_eq!(cluster.get(0, "x").await.as_deref(), Some("new"));
    assert!(is_valid(&cluster, &newer).await && !is_valid(&cluster, &revoked_later).await);

    assert_eq!(report("restore -format=json -exact FILE")["revived"], json!({ "tokens": 2 }));
    assert!(is_valid(&cluster, &old_root).await);
    snapshot(&cluster, "undo -yes", 0);
    assert!(is_valid(&cluster, &newer).await && !is_valid(&cluster, &old_root).await);
    snapshot(&cluster, "restore FILE", 0);
    assert!(!is_valid(&cluster, &old_root).await);
    snapshot(&cluster, "undo -drop", 0);
    snapshot(&cluster, "undo", 2);
}

#[tokio::test]
async fn keys_in_the_trash_outlast_a_restore_and_its_undo() {
    let cluster = Cluster::start(1);
    for line in [
        "operator snapshot save FILE",
        "secrets enable transit",
        "write -f transit/keys/k",
        "write transit/keys/k/config deletion_allowed=true",
        "delete transit/keys/k",
        "secrets disable transit",
        "operator snapshot restore FILE",
        "trash restore transit/",
        "trash restore transit/keys/k",
        "operator snapshot undo -yes",
        "read transit/keys/k",
    ] {
        command(&cluster, line, 0);
    }
}

#[tokio::test]
async fn a_backup_that_is_newer_than_a_recovered_node_brings_its_credentials() {
    let mut cluster = Cluster::start(1);
    let (data, copy) = (cluster.nodes[0].data_dir.clone(), cluster.dir.path().join("copy"));
    let start = async |cluster: &mut Cluster| {
        cluster.restart(0);
        cluster.wait_for_health(0, &[200, 503]).await;
        for key in &cluster.unseal_keys[..3] {
            cluster.call(0, "PUT", "sys/unseal", json!({ "key": key })).await.expect(200);
        }
        cluster.wait_for_health(0, &[200]).await;
    };
    cluster.stop(0).await;
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    start(&mut cluster).await;
    let lost = new_token(&cluster).await;
    snapshot(&cluster, "save FILE", 0);
    cluster.stop(0).await;
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(copy, &data).unwrap();
    run(&cluster, 0, &["operator", "recover", "--apply", "--data-dir", data.to_str().unwrap()], 0);
    start(&mut cluster).await;
    // The log grows past the backup's index.
    for _ in 0..10 {
        cluster.put(0, "x", "1").await.expect(200);
    }
    assert!(snapshot(&cluster, "restore FILE", 0).contains("not known to be still valid"));
    assert!(is_valid(&cluster, &lost).await);
    revoke(&cluster, &lost).await;
    snapshot(&cluster, "restore FILE", 0);
    assert!(!is_valid(&cluster, &lost).await, "now the state descends from the backup");
}

pub fn run(cluster: &Cluster, node: usize, arguments: &[&str], code: i32) -> String {
    let output = Command::new(CONCLAVE)
        .args(arguments)
        .env("VAULT_ADDR", &cluster.nodes[node].api_addr)
        .env("VAULT_CACERT", cluster.ca_cert())
        .env("VAULT_TOKEN", &cluster.root_token)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
