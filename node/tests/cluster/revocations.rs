//! Revocations of certificates: many at once, and after restores of many PKI mounts.

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::elsewhere::{FORCE, restore, unseal};
use super::harness::{Cluster, eventually};
use super::snapshot::run;

const MOUNTS: usize = 24;

async fn mount_with_root(cluster: &Cluster, mount: usize) {
    for (path, body) in [
        (format!("sys/mounts/pki{mount}"), json!({ "type": "pki" })),
        (
            format!("pki{mount}/root/generate/internal"),
            json!({ "common_name": "Root", "key_type": "ec", "ttl": "24h" }),
        ),
        (format!("pki{mount}/roles/web"), json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" })),
    ] {
        let answer = cluster.call(0, "POST", &path, body).await;
        assert!(answer.status < 300, "{path}: {}", answer.text);
    }
}

/// Returns the serial number.
async fn issue(cluster: &Cluster, mount: usize) -> String {
    let names = json!({ "common_name": "a.example.com" });
    let issued = cluster.call(0, "POST", &format!("pki{mount}/issue/web"), names).await;
    issued.expect(200).json()["data"]["serial_number"].as_str().unwrap().to_owned()
}

/// Gives each mount a root and a certificate. Returns their serial numbers, and a backup.
async fn issue_and_back_up(cluster: &Cluster) -> (Vec<String>, Vec<u8>) {
    let mut serials = Vec::new();
    for mount in 0..MOUNTS {
        mount_with_root(cluster, mount).await;
        serials.push(issue(cluster, mount).await);
    }
    let file = cluster.dir.path().join("backup.snap");
    run(cluster, 0, &["operator", "snapshot", "save", file.to_str().unwrap()], 0);
    (serials, std::fs::read(file).unwrap())
}

/// The first answer of the mount that is no request to try again.
async fn is_revoked(cluster: &Cluster, node: usize, mount: usize, serial: &str) -> bool {
    let mut revoked_at = 0;
    eventually("the mount answers again", async || {
        let answer = cluster.call(node, "GET", &format!("pki{mount}/cert/{serial}"), Value::Null).await;
        if answer.status == 503 {
            return false;
        }
        revoked_at = answer.expect(200).json()["data"]["revocation_time"].as_u64().unwrap();
        true
    })
    .await;
    revoked_at != 0
}

async fn applied_index(cluster: &Cluster) -> u64 {
    let answer = cluster.call(0, "GET", "sys/leader", Value::Null).await;
    answer.expect(200).json()["raft_applied_index"].as_u64().unwrap()
}

#[tokio::test]
async fn concurrent_revocations_share_log_entries_and_all_reach_the_crl() {
    const AT_ONCE: usize = 32;
    /// Up to this size of the CRL each revocation signs it, so they wait for each other.
    const SMALL_CRL: usize = 256;
    let cluster = Cluster::start(1);
    mount_with_root(&cluster, 0).await;
    let serials: Vec<String> =
        stream::iter(0..400).map(|_| issue(&cluster, 0)).buffer_unordered(AT_ONCE).collect().await;
    let revoke = async |serial: &String| {
        cluster.call(0, "POST", "pki0/revoke", json!({ "serial_number": serial })).await.expect(200);
    };
    let (first, later) = serials.split_at(SMALL_CRL);
    stream::iter(first).for_each_concurrent(AT_ONCE, &revoke).await;
    let before = applied_index(&cluster).await;
    stream::iter(later).for_each_concurrent(AT_ONCE, &revoke).await;
    let entries = applied_index(&cluster).await - before;
    assert!(entries < later.len() as u64, "{entries} log entries: each has waited for the one before");
    eventually("the CRL has them all", async || {
        let answer = cluster.call(0, "GET", "pki0/crl/pem", Value::Null).await;
        let (_, crl) = x509_parser::pem::parse_x509_pem(answer.text.as_bytes()).unwrap();
        let crl = hex::encode(crl.contents);
        serials.iter().all(|serial| crl.contains(&serial.replace(':', "")))
    })
    .await;
}

#[tokio::test]
async fn two_restores_in_a_row_and_a_killed_leader_undo_no_revocation() {
    let mut cluster = Cluster::start(3);
    let (serials, backup) = issue_and_back_up(&cluster).await;
    for (mount, serial) in serials.iter().enumerate() {
        let body = json!({ "serial_number": serial });
        cluster.call(0, "POST", &format!("pki{mount}/revoke"), body).await.expect(200);
    }
    let leader = cluster.leader().await;
    for _ in 0..2 {
        assert_eq!(restore(&cluster, leader, FORCE, &backup).await, (204, String::new()));
    }
    cluster.kill(leader).await;
    for (mount, serial) in serials.iter().enumerate() {
        assert!(is_revoked(&cluster, (leader + 1) % 3, mount, serial).await, "pki{mount}");
    }
}

#[tokio::test]
async fn mounts_answer_again_after_a_restore_into_another_cluster() {
    let lost = Cluster::start(1);
    let (serials, backup) = issue_and_back_up(&lost).await;
    let mut cluster = Cluster::start(1);
    assert_eq!(restore(&cluster, 0, FORCE, &backup).await, (204, String::new()));
    cluster.wait_for_health(0, &[503]).await;
    assert_eq!(unseal(&cluster, 0, &lost.unseal_keys).await.0, 200);
    cluster.root_token.clone_from(&lost.root_token);
    cluster.wait_for_health(0, &[200]).await;
    for (mount, serial) in serials.iter().enumerate() {
        assert!(!is_revoked(&cluster, 0, mount, serial).await, "pki{mount}");
        let crl = format!("pki{mount}/crl/pem");
        eventually("the CRL is served", async || {
            cluster.call(0, "GET", &crl, Value::Null).await.status == 200
        })
        .await;
    }
}
