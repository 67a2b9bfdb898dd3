//! What an earlier release has revoked or rotated stays so, when one of its backups is restored after the upgrade.

use serde_json::{Value, json};

use super::super::harness::{CONCLAVE, Cluster};
use super::super::snapshot::run;
use super::{check_states, replace, start};

const POLICY: &str = "sys/policies/acl/web";

fn policy(folder: &str) -> Value {
    json!({ "policy": format!(r#"path "secret/data/{folder}/*" {{ capabilities = ["read"] }}"#) })
}

pub(super) async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> Value {
    let answer = cluster.call(node, "POST", path, body).await;
    assert!(answer.status < 300, "{path}: {}", answer.text);
    serde_json::from_str(&answer.text).unwrap_or_default()
}

async fn new_token(cluster: &Cluster, node: usize) -> String {
    let made = post(cluster, node, "auth/token/create-orphan", json!({ "policies": ["web"] })).await;
    made["auth"]["client_token"].as_str().expect("a token").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn an_earlier_releases_backup_revives_no_token_and_loses_no_key() {
    let mut cluster = start().await;
    post(&cluster, 0, POLICY, policy("first")).await;
    post(&cluster, 0, "sys/mounts/keys", json!({ "type": "transit" })).await;
    post(&cluster, 0, "keys/keys/k", json!({})).await;

    // Node 0 is of today's release, and node 1 must read all that it writes.
    replace(&mut cluster, 0, CONCLAVE.into()).await;
    let (kept, revoked) = (new_token(&cluster, 0).await, new_token(&cluster, 0).await);
    post(&cluster, 0, POLICY, policy("second")).await;
    let backup = cluster.dir.path().join("earlier.snap");
    let backup = backup.to_str().expect("text");
    run(&cluster, 1, &["operator", "snapshot", "save", backup], 0);
    post(&cluster, 1, "auth/token/revoke", json!({ "token": revoked })).await;
    post(&cluster, 1, "keys/keys/k/rotate", json!({})).await;
    let encrypted = post(&cluster, 1, "keys/encrypt/k", json!({ "plaintext": "dGV4dA==" })).await;

    for node in [1, 2] {
        replace(&mut cluster, node, CONCLAVE.into()).await;
    }
    run(&cluster, 2, &["operator", "snapshot", "restore", backup], 0);
    for (token, status) in [(kept, 200), (revoked, 403)] {
        cluster.call_as(0, &token, "GET", "auth/token/lookup-self", Value::Null).await.expect(status);
    }
    let ciphertext = json!({ "ciphertext": encrypted["data"]["ciphertext"] });
    assert_eq!(post(&cluster, 0, "keys/decrypt/k", ciphertext).await["data"]["plaintext"], "dGV4dA==");

    // The history reaches back to before the upgrade.
    post(&cluster, 1, POLICY, policy("third")).await;
    let history = cluster.call(1, "GET", &format!("sys/history/versions/{POLICY}"), Value::Null).await.json();
    let oldest = json!({ "version": history["data"]["versions"][0]["version"] });
    post(&cluster, 1, &format!("sys/history/rollback/{POLICY}"), oldest).await;
    let now = cluster.call(2, "GET", POLICY, Value::Null).await.json();
    assert_eq!(now["data"]["policy"], policy("first")["policy"]);
    check_states(&cluster).await;
}
