//! The root key is replaced while the cluster serves: the old key shares open nothing newer, and no node is locked out.
//! Keys that were replaced stay so after a restore.

use conclave_kernel::Barrier;
use conclave_kernel::crypto::Keyring;
use conclave_server::backup;
use conclave_system::seal::{Progress, UnsealProgress};
use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually};

fn operator(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let output = std::process::Command::new(CONCLAVE)
        .arg("operator")
        .args(arguments)
        .current_dir(cluster.dir.path())
        .env("VAULT_ADDR", &cluster.nodes[node].api_addr)
        .env("VAULT_TOKEN", &cluster.root_token)
        .env("VAULT_CACERT", cluster.ca_cert())
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{arguments:?}: {text}");
    text
}

fn save(cluster: &Cluster, name: &str) -> Vec<u8> {
    operator(cluster, 0, &["snapshot", "save", name]);
    std::fs::read(cluster.dir.path().join(name)).unwrap()
}

/// The keys of a backup, by a quorum of its key shares.
fn keys_in(file: &[u8], shares: &[String]) -> Barrier {
    let contents = backup::verify(file).unwrap();
    let config = contents.seal.clone().unwrap();
    let mut attempt = UnsealProgress::new(config.clone());
    for share in shares {
        if let Progress::Unsealed(root_key) = attempt.submit(share, &mut rand::rng()).unwrap() {
            let keyring = Keyring::unwrap(&root_key, &config.cluster_id, contents.keyring.as_ref().unwrap());
            let barrier = Barrier::new(config.cluster_id, keyring.unwrap());
            assert!(contents.is_by(&barrier));
            return barrier;
        }
    }
    panic!("the shares are no quorum");
}

/// All of a backup that these keys decrypt.
fn readable(file: &[u8], keys: &Barrier) -> String {
    let mut text = String::new();
    backup::read(file, &mut |record| {
        if let Ok(opened) = keys.open(&record.key, &record.sealed) {
            text.push_str(&String::from_utf8_lossy(&opened.payload));
        }
        Ok(())
    })
    .unwrap();
    text
}

async fn unseal(cluster: &Cluster, node: usize, shares: &[String]) {
    cluster.wait_for_health(node, &[503]).await;
    for key in shares {
        cluster.call(node, "PUT", "sys/unseal", json!({ "key": key })).await.expect(200);
    }
    cluster.wait_for_health(node, &[200, 429]).await;
}

#[tokio::test]
async fn old_shares_with_an_old_backup_open_nothing_that_is_written_afterwards() {
    let mut cluster = Cluster::start(1);
    cluster.put(0, "old", "canary-before").await.expect(200);
    let old_keys = keys_in(&save(&cluster, "old.snap"), &cluster.unseal_keys);
    let batch = json!({ "type": "batch", "policies": ["default"] });
    let batch = cluster.call(0, "POST", "auth/token/create", batch).await.expect(200).json();
    let batch = batch["auth"]["client_token"].as_str().unwrap();
    cluster.call_as(0, batch, "GET", "auth/token/lookup-self", Value::Null).await.expect(200);

    let split = json!({ "secret_shares": 1, "secret_threshold": 1 });
    let nonce = cluster.call(0, "PUT", "sys/rekey/init", split).await.expect(200).json()["nonce"].take();
    assert!(
        cluster.call(0, "POST", "sys/rotate/root", Value::Null).await.expect(400).errors().contains("rekey")
    );
    let mut answer = Value::Null;
    // The last answer is the stored one.
    for at in [0, 1, 2, 2] {
        let (body, name) = (json!({ "key": cluster.unseal_keys[at], "nonce": nonce }), format!("share-{at}"));
        let headers = [("X-Conclave-Idempotency-Key", name.as_str())];
        answer =
            cluster.try_call(0, "PUT", "sys/rekey/update", body, &headers).await.unwrap().expect(200).json();
    }
    let shares = [answer["keys"][0].as_str().unwrap().to_owned()];
    cluster.call(0, "POST", "sys/rotate/root", Value::Null).await.expect(204);
    cluster.call_as(0, batch, "GET", "auth/token/lookup-self", Value::Null).await.expect(403);

    for name in ["new.snap", "restored.snap"] {
        cluster.put(0, "new", "canary-after").await.expect(200);
        let file = save(&cluster, name);
        assert!(readable(&file, &keys_in(&file, &shares)).contains("canary-after"));
        let exposed = readable(&file, &old_keys);
        assert!(exposed.contains("canary-before") && !exposed.contains("canary-after"), "{name}");
        assert!(!exposed.contains(&shares[0]), "{name}");
        operator(&cluster, 0, &["snapshot", "restore", "old.snap"]);
    }
    cluster.kill(0).await;
    cluster.restart(0);
    unseal(&cluster, 0, &shares).await;
    assert_eq!(cluster.get(0, "old").await.as_deref(), Some("canary-before"));
}

#[tokio::test]
async fn running_nodes_serve_on_and_one_that_was_down_gets_the_new_key() {
    let mut cluster = Cluster::start(3);
    // Nothing but the announcement can give this one the key.
    cluster.stop(1).await;
    cluster.restart_with(1, &["--peer-unseal", "false"]);
    unseal(&cluster, 1, &cluster.unseal_keys[..3]).await;
    cluster.stop(2).await;
    eventually("two nodes serve", async || cluster.put(1, "x", "0").await.status == 200).await;
    for round in ["1", "2"] {
        // An election may fail either request, and a repeat does no harm.
        eventually("the key is replaced without n3", async || {
            let headers = [("X-Conclave-Warnings", "all")];
            let answer = cluster.try_call(0, "POST", "sys/rotate/root", Value::Null, &headers).await;
            answer.is_ok_and(|answer| answer.status == 200 && answer.text.contains("n3 has not confirmed"))
        })
        .await;
        eventually("n2 serves on", async || cluster.put(1, "x", round).await.status == 200).await;
    }
    cluster.restart(2);
    cluster.wait_for_health(2, &[200, 429]).await;
    assert_eq!(cluster.get(2, "x").await.as_deref(), Some("2"));
}

#[tokio::test]
async fn a_restore_revives_no_openid_key_pair_or_client_secret() {
    let cluster = Cluster::start(1);
    let call = async |method, path: &str, body| {
        cluster.call(0, method, &format!("identity/oidc/{path}"), body).await
    };
    let secret =
        async |path| call("GET", path, Value::Null).await.expect(200).json()["data"]["client_secret"].take();
    let published = async || call("GET", ".well-known/keys", Value::Null).await.expect(200).json();
    call("POST", "key/k", json!({ "algorithm": "ES256" })).await.expect(204);
    for path in ["role/r", "client/kept", "client/deleted"] {
        call("POST", path, json!({ "key": "k" })).await.expect(204);
    }
    let (kept, deleted, first) =
        (secret("client/kept").await, secret("client/deleted").await, published().await);
    save(&cluster, "old.snap");
    call("POST", "key/k/rotate", json!({ "verification_ttl": 0 })).await.expect(204);
    assert!(call("DELETE", "client/deleted", Value::Null).await.status < 300);
    let rotated = published().await;
    operator(&cluster, 0, &["snapshot", "restore", "old.snap"]);
    let restored = published().await;
    assert!(restored["keys"][0] == rotated["keys"][0] && restored["keys"][0] != first["keys"][0]);
    assert!(secret("client/kept").await == kept && secret("client/deleted").await != deleted);
}
