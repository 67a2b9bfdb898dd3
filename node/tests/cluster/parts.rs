//! Whole mounts of all kinds come back from the trash and from a backup, and work; reads are noted without a write each.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{Answer, CONCLAVE, Cluster, eventually};

fn backup(cluster: &Cluster) -> Vec<u8> {
    let file = cluster.dir.path().join("backup.snap");
    let saved = Command::new(CONCLAVE)
        .args(["operator", "snapshot", "save"])
        .arg(&file)
        .env("VAULT_ADDR", &cluster.nodes[0].api_addr)
        .env("VAULT_CACERT", cluster.ca_cert())
        .env("VAULT_TOKEN", &cluster.root_token)
        .output()
        .unwrap();
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    std::fs::read(file).unwrap()
}

async fn restore_as(cluster: &Cluster, node: usize, token: &str, part: &str, file: &[u8]) -> Answer {
    let path = format!("/v1/sys/storage/raft/snapshot-part/{part}");
    cluster.raw(node, "POST", &path, file.to_vec(), &[("X-Vault-Token", token)]).await.unwrap()
}

async fn restore(cluster: &Cluster, node: usize, part: &str, file: &[u8]) -> Answer {
    restore_as(cluster, node, &cluster.root_token, part, file).await
}

async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> Value {
    let answer = cluster.call(node, "POST", path, body).await;
    assert!(answer.status < 300, "{path}: {}", answer.text);
    serde_json::from_str(&answer.text).unwrap_or_default()
}

#[tokio::test]
async fn engines_and_login_methods_come_back_from_the_trash_and_from_a_backup() {
    let cluster = Cluster::start(3);
    let node = cluster.follower().await;
    post(&cluster, node, "sys/mounts/transit", json!({ "type": "transit" })).await;
    post(&cluster, node, "transit/keys/k", json!({})).await;
    let sealed = post(&cluster, node, "transit/encrypt/k", json!({ "plaintext": "aGk=" })).await;
    let sealed = json!({ "ciphertext": sealed["data"]["ciphertext"] });
    post(&cluster, node, "sys/auth/approle", json!({ "type": "approle" })).await;
    post(&cluster, node, "auth/approle/role/app", json!({})).await;
    post(&cluster, node, "auth/approle/role/app/role-id", json!({ "role_id": "app" })).await;
    let made = post(&cluster, node, "auth/approle/role/app/secret-id", json!({})).await;
    let login = json!({ "role_id": "app", "secret_id": made["data"]["secret_id"] });
    let file = backup(&cluster);

    let refused = restore(&cluster, node, "transit?to=copy", &file).await.expect(400);
    assert!(refused.errors().contains("still mounted"), "{}", refused.text);
    assert_eq!(
        restore(&cluster, node, "transit/keys/k", &file).await.expect(200).json()["data"]["unchanged"],
        1
    );

    for from_backup in [false, true] {
        let token = post(&cluster, node, "auth/approle/login", login.clone()).await;
        let token = token["auth"]["client_token"].as_str().unwrap();
        for (mount, path) in [("transit", "sys/mounts/transit"), ("auth/approle", "sys/auth/approle")] {
            cluster.call(node, "DELETE", path, Value::Null).await.expect(204);
            if from_backup {
                let refused = restore(&cluster, node, mount, &file).await.expect(400);
                assert!(refused.errors().contains("trash restore"), "{}", refused.text);
                post(&cluster, node, &format!("sys/trash/purge/{mount}"), json!({})).await;
                restore(&cluster, node, &format!("{mount}?dry_run=true"), &file).await.expect(200);
                cluster.call(node, "GET", path, Value::Null).await.expect(400);
                assert_eq!(
                    restore(&cluster, node, mount, &file).await.expect(200).json()["data"]["mount"],
                    true
                );
            } else {
                post(&cluster, node, &format!("sys/trash/restore/{mount}"), json!({})).await;
            }
        }
        for other in 0..3 {
            assert_eq!(
                post(&cluster, other, "transit/decrypt/k", sealed.clone()).await["data"]["plaintext"],
                "aGk="
            );
            post(&cluster, other, "auth/approle/login", login.clone()).await;
            cluster.call_as(other, token, "GET", "auth/token/lookup-self", Value::Null).await.expect(403);
        }
        let trash = cluster.call(node, "GET", "sys/trash", Value::Null).await.expect(200).json();
        assert_eq!(trash["data"]["entries"], json!([]));
    }

    let policy = r#"path "sys/storage/raft/snapshot-part/*" { capabilities = ["update"] }"#;
    post(&cluster, node, "sys/policies/acl/restorer", json!({ "policy": policy })).await;
    let weak = post(&cluster, node, "auth/token/create", json!({ "policies": ["restorer"] })).await;
    cluster.call(node, "DELETE", "sys/mounts/transit?purge=true", Value::Null).await.expect(204);
    restore_as(&cluster, node, weak["auth"]["client_token"].as_str().unwrap(), "transit", &file)
        .await
        .expect(403);
    restore(&cluster, node, "transit?to=elsewhere", &file).await.expect(200);
    assert_eq!(post(&cluster, node, "elsewhere/decrypt/k", sealed).await["data"]["plaintext"], "aGk=");
}

#[tokio::test]
async fn a_restore_of_a_large_mount_survives_the_leader_and_reads_stay_off_the_log() {
    const SECRETS: usize = 40;
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader().await, cluster.follower().await);
    let value = |number: usize| format!("{number}").repeat(50_000);
    for number in 0..SECRETS {
        cluster.put(node, &format!("s{number}"), &value(number)).await.expect(200);
    }
    let file = backup(&cluster);
    cluster.call(node, "DELETE", "sys/mounts/secret?purge=true", Value::Null).await.expect(204);
    let kill_when_begun = async {
        eventually("the restore has begun", async || {
            let trash = cluster.call(node, "GET", "sys/trash", Value::Null).await;
            let mounted = cluster.call(node, "GET", "sys/mounts/secret", Value::Null).await;
            trash.text.contains("incomplete") || mounted.status == 200
        })
        .await;
        cluster.signal(leader, rustix::process::Signal::KILL);
    };
    let (restored, ()) = tokio::join!(restore(&cluster, node, "secret", &file), kill_when_begun);
    assert_eq!(restored.expect(200).json()["data"]["secrets"], SECRETS);
    cluster.wait_for_end(leader).await;

    let last_reads = async || {
        let report = cluster.call(node, "GET", "sys/secrets/report", Value::Null).await.expect(200).json();
        report["data"]["secrets"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| !row["last_read_hour"].is_null())
            .count()
    };
    assert_eq!(last_reads().await, 0);
    let index = async || {
        let answer = cluster.call(node, "GET", "sys/mounts", Value::Null).await;
        answer.header("X-Conclave-Index").unwrap().parse::<usize>().unwrap()
    };
    let before = index().await;
    for number in 0..SECRETS {
        assert_eq!(cluster.get(node, &format!("s{number}")).await, Some(value(number)));
    }
    assert!(index().await < before + SECRETS / 2, "reads have made entries in the log");
    eventually("the reads are noted", async || last_reads().await == SECRETS).await;
}
