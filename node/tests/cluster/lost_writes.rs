//! After a promotion: the state that the second site begins with, and the way to what only the first site had.

use serde_json::{Value, json};

use super::doctor::Shell;
use super::harness::{Answer, Cluster, eventually};
use super::program::Person;
use super::promotion::{bring_back, start_and_unseal};

const OLD: usize = 0;
const NEW: usize = 1;

async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> Value {
    let answer = cluster.call(node, "POST", path, body).await;
    assert!(answer.status < 300, "{path}: {}", answer.text);
    serde_json::from_str(&answer.text).unwrap_or_default()
}

async fn run(cluster: &Cluster, line: &str) -> String {
    Person::new(cluster).run_as_root(NEW, line).await.expect(0).text
}

async fn lost(cluster: &Cluster) -> Value {
    serde_json::from_str(&run(cluster, "operator site lost -format=json").await).unwrap()
}

fn column(lost: &Value, name: &str) -> Vec<String> {
    lost["changes"].as_array().unwrap().iter().map(|row| row[name].as_str().unwrap().to_owned()).collect()
}

fn index_of(answer: Answer) -> u64 {
    answer.expect(200).header("x-conclave-index").unwrap().parse().unwrap()
}

#[tokio::test]
async fn what_only_the_old_site_has_is_listed_fetched_and_dropped() {
    let mut cluster = Cluster::start_in_zones("a,b", "b");
    post(&cluster, OLD, "sys/mounts/transit", json!({ "type": "transit" })).await;
    post(&cluster, OLD, "transit/keys/k", json!({})).await;
    let made =
        post(&cluster, OLD, "auth/token/create", json!({ "policies": ["default"], "ttl": "1h" })).await;
    let token = json!({ "token": made["auth"]["client_token"] });
    cluster.put(OLD, "both", "shared").await.expect(200);
    assert_eq!(cluster.get(NEW, "both").await.as_deref(), Some("shared"));
    cluster.stop(NEW).await;

    // Each site gets a second term of the keyring.
    post(&cluster, OLD, "sys/rotate", json!({})).await;
    post(&cluster, OLD, "auth/token/revoke", token.clone()).await;
    post(&cluster, OLD, "transit/keys/k/rotate", json!({})).await;
    let sealed = post(&cluster, OLD, "transit/encrypt/k", json!({ "plaintext": "aGk=" })).await;
    post(
        &cluster,
        OLD,
        "sys/policies/acl/late",
        json!({ "policy": r#"path "a" { capabilities = ["read"] }"# }),
    )
    .await;
    cluster.put(OLD, "both", "old site").await.expect(200);
    let old_index = index_of(cluster.put(OLD, "only", "old site").await);
    cluster.kill(OLD).await;

    start_and_unseal(&mut cluster, NEW).await;
    let root = cluster.root_token.clone();
    promote_by_shares(&cluster);
    assert_eq!(cluster.call(NEW, "GET", "sys/hold", Value::Null).await.json()["data"]["scope"], "cluster");
    assert!(index_of(cluster.put(NEW, "both", "new site").await) > old_index);
    post(&cluster, NEW, "auth/token/renew", token.clone()).await;
    post(&cluster, NEW, "transit/keys/k/rotate", json!({})).await;
    let sealed_here = post(&cluster, NEW, "transit/encrypt/k", json!({ "plaintext": "aGk=" })).await;
    let (resume, headers) = (
        format!("/v1/sys/events/subscribe/*?since={old_index}"),
        [("X-Vault-Token", &*root), ("Accept", "text/event-stream")],
    );
    let events = cluster.raw(NEW, "GET", &resume, Vec::new(), &headers).await.unwrap().text;
    assert!(events.contains("conclave/list-again") && events.contains("promoted"), "{events}");
    let unknown = Person::new(&cluster).run_as_root(NEW, "operator site lost").await.expect(2).complaint;
    assert!(unknown.contains("not known what n1 has"), "{unknown}");

    bring_back(&mut cluster, OLD).await;
    eventually("the old site shows its data", async || {
        cluster.call(NEW, "GET", "sys/cluster/lost", Value::Null).await.json()["data"]["folders"][0]["last_index"].is_u64()
    })
    .await;
    eventually("the revocation is repeated", async || {
        cluster.call(NEW, "POST", "auth/token/lookup", token.clone()).await.status == 403
    })
    .await;
    let listed = lost(&cluster).await;
    assert_eq!(
        column(&listed, "path"),
        ["transit/keys/k", "secret/both", "secret/only", "sys/policies/acl/late"]
    );
    assert!(listed["changes"][2]["by"].is_string() && listed["changes"][2]["time"].is_string(), "{listed}");
    check_rights(&cluster, listed["source"]["folder"].as_str().unwrap()).await;

    let file = cluster.dir.path().join("lost.snap").display().to_string();
    run(&cluster, &format!("operator site lost -save={file}")).await;
    for advice in column(&listed, "advice") {
        let line = advice.strip_prefix("conclave ").unwrap();
        run(
            &cluster,
            &line.strip_suffix(" FILE").map_or_else(|| line.to_owned(), |line| format!("{line} {file}")),
        )
        .await;
    }
    for (path, value) in [("only", "old site"), ("both", "new site"), ("both.lost", "old site")] {
        assert_eq!(cluster.get(NEW, path).await.as_deref(), Some(value));
    }
    assert_eq!(column(&lost(&cluster).await, "path"), ["transit/keys/k", "secret/both"]);
    check_key(&cluster, [sealed, sealed_here]).await;
    let report = run(&cluster, &format!("operator snapshot restore -dry-run -format=json {file}")).await;
    assert!(report.contains("has not seen what happened"), "{report}");

    Person::new(&cluster).run_as_root(NEW, "operator site lost -drop").await.expect(1);
    run(&cluster, "operator site lost -drop -yes").await;
    assert!(run(&cluster, "operator site lost").await.starts_with("No member keeps"));
}

fn promote_by_shares(cluster: &Cluster) {
    let promote = |numbers: [usize; 3], code| {
        let keys = numbers.map(|number| cluster.unseal_keys[number].as_str()).join("\r\n");
        Shell::at(cluster, NEW, "")
            .run(&format!("echo '{keys}' | conclave operator site promote -with-keys b"), code)
    };
    assert!(promote([0, 1, 1], 2).contains("3 different keys"));
    promote([0, 1, 4], 0);
}

/// The key decrypts what either site has encrypted, and so does its backup.
async fn check_key(cluster: &Cluster, encrypted: [Value; 2]) {
    post(
        cluster,
        NEW,
        "transit/keys/k/config",
        json!({ "exportable": true, "allow_plaintext_backup": true }),
    )
    .await;
    let backup = cluster.call(NEW, "GET", "transit/backup/k", Value::Null).await.expect(200).json();
    post(cluster, NEW, "transit/restore/copy", backup["data"].clone()).await;
    for answer in encrypted {
        for path in ["transit/decrypt/k", "transit/decrypt/copy"] {
            post(cluster, NEW, path, json!({ "ciphertext": answer["data"]["ciphertext"] })).await;
        }
    }
}

/// The right to the list names no secret or token and gives no backup, and the right to delete reaches no other folder.
async fn check_rights(cluster: &Cluster, folder: &str) {
    let policy = r#"path "sys/cluster/lost*" { capabilities = ["read", "delete", "sudo"] }"#;
    post(cluster, NEW, "sys/policies/acl/operator", json!({ "policy": policy })).await;
    let made = post(cluster, NEW, "auth/token/create", json!({ "policies": ["operator"] })).await;
    let token = made["auth"]["client_token"].as_str().unwrap();
    let answer = cluster
        .call_as(OLD, token, "GET", &format!("sys/cluster/lost/{folder}"), Value::Null)
        .await
        .expect(200);
    assert!(answer.json()["data"]["hidden"] == 4 && answer.json()["data"]["total"] == 0, "{}", answer.text);
    cluster
        .call_as(OLD, token, "GET", &format!("sys/cluster/lost-snapshot/{folder}"), Value::Null)
        .await
        .expect(403);
    cluster.call_as(OLD, token, "DELETE", "sys/cluster/lost/state", Value::Null).await.expect(400);
}
