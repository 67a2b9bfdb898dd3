//! `conclave audit query` asks all nodes and says what it lacks; audit files rotate without losing a line.

use std::process::{Command, Output};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::harness::{CONCLAVE, Cluster, eventually};

/// `conclave LINE`, asked of one node.
fn conclave(cluster: &Cluster, node: usize, line: &str) -> Output {
    Command::new(CONCLAVE)
        .args(line.split_whitespace())
        .env("CONCLAVE_ADDR", &cluster.nodes[node].api_addr)
        .env("CONCLAVE_CACERT", cluster.ca_cert())
        .env("CONCLAVE_TOKEN", &cluster.root_token)
        .output()
        .expect("conclave runs")
}

/// Its standard output and its standard error.
#[track_caller]
fn succeeds(cluster: &Cluster, node: usize, line: &str) -> (String, String) {
    let output = conclave(cluster, node, line);
    let [out, error] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{line}: {out}{error}");
    (out, error)
}

/// The exit code must say whether the search lacks a node.
#[track_caller]
fn query(cluster: &Cluster, node: usize, words: &str) -> Value {
    let output = conclave(cluster, node, &format!("audit query -format=json {words}"));
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    let is_complete = found["lacking"].as_array().is_none_or(Vec::is_empty);
    assert_eq!(output.status.code(), Some(if is_complete { 0 } else { 2 }), "{found}");
    found
}

/// These members of each row.
fn rows(rows: &Value, names: &[&str]) -> Vec<String> {
    let row = |row: &Value| names.iter().map(|name| row[name].to_string()).collect::<Vec<_>>().join(" ");
    rows.as_array().unwrap().iter().map(|one| row(one).replace('"', "")).collect()
}

/// As the shell expands `NAME-* NAME`.
fn files(cluster: &Cluster, node: usize, name: &str) -> Vec<String> {
    let folder = cluster.nodes[node].data_dir.join("audit");
    let all =
        std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = all.filter(|other| other.starts_with(&format!("{name}-"))).collect();
    names.sort();
    names.push(name.to_owned());
    names.iter().map(|name| folder.join(name).to_str().unwrap().to_owned()).collect()
}

/// Enables a device, and returns when all nodes have applied that.
async fn enable(cluster: &Cluster, words: &str) {
    succeeds(cluster, 0, &format!("audit enable {words}"));
    for node in 0..cluster.nodes.len() {
        cluster.call(node, "GET", "sys/mounts", Value::Null).await.expect(200);
    }
}

/// Bob logs in at n1 and reads version 1 there. A child token reads version 2 at n2, and an orphan version 1 at n3. Returns the login.
async fn bob_reads(cluster: &Cluster) -> String {
    let policy = r#"path "secret/data/*" { capabilities = ["read"] }
        path "auth/token/create*" { capabilities = ["update", "sudo"] }
        path "sys/audit-query" { capabilities = ["update"] }"#;
    cluster.call(0, "PUT", "sys/policies/acl/reader", json!({ "policy": policy })).await.expect(204);
    succeeds(cluster, 0, "auth enable userpass");
    succeeds(cluster, 0, "write auth/userpass/users/bob password=correct-horse policies=reader");
    cluster.put(0, "prod/key", "one").await;
    cluster.put(0, "prod/key", "two").await;
    let token_of = |answer: Value| answer["auth"]["client_token"].as_str().unwrap().to_owned();
    let login = json!({ "password": "correct-horse" });
    let bob = token_of(cluster.call(0, "POST", "auth/userpass/login/bob", login).await.expect(200).json());
    let child = cluster.call_as(0, &bob, "POST", "auth/token/create", json!({ "display_name": "ci" })).await;
    let child = token_of(child.expect(200).json());
    let orphan = cluster.call_as(1, &child, "POST", "auth/token/create-orphan", json!({})).await;
    let orphan = token_of(orphan.expect(200).json());
    for (node, token, version) in [(0, &bob, 1), (1, &child, 0), (2, &orphan, 1)] {
        let path = format!("secret/data/prod/key?version={version}");
        cluster.call_as(node, token, "GET", &path, Value::Null).await.expect(200);
    }
    bob
}

async fn bad_queries_are_refused(cluster: &Cluster, without_sudo: &str) {
    cluster.call_as(1, without_sudo, "POST", "sys/audit-query", json!({})).await.expect(403);
    for (body, words) in [
        (json!({ "paths": [true] }), "list of strings"),
        (json!({ "versions": { "a": "b" } }), "list of numbers"),
        (json!({ "by": "" }), "by is empty"),
        (json!({ "operation": "steal" }), "one of create"),
        (json!({ "since": "yesterday" }), "such as 2026"),
        (json!({ "limit": 50_001 }), "at most 50000"),
        (json!({ "limit": -1 }), "limit"),
    ] {
        let message = cluster.call(1, "POST", "sys/audit-query", body).await.expect(400).errors();
        assert!(message.contains(words), "{message}");
    }
}

#[tokio::test]
async fn a_query_finds_the_reads_at_all_nodes_and_names_the_nodes_that_it_lacks() {
    let mut cluster = Cluster::start(3);
    assert!(
        conclave(&cluster, 1, "audit query secret/prod/key").status.success(),
        "the built-in files are searched"
    );
    enable(&cluster, "file file_path=audit.log").await;
    // A second file, with some of the same records.
    enable(&cluster, "-path=reads file file_path=reads.log filter=operation==read").await;
    let bob = bob_reads(&cluster).await;
    bad_queries_are_refused(&cluster, &bob).await;
    let filtered = std::fs::read_to_string(cluster.nodes[1].data_dir.join("audit/reads.log")).unwrap();
    assert!(
        filtered.contains("secret/data/prod/key") && !filtered.contains("auth/token/create"),
        "{filtered}"
    );

    let expected = ["n1 userpass-bob null 1", "n2 token-ci bob 2", "n3 token null 1"];
    for node in 0..3 {
        let found = query(&cluster, node, "-by=bob secret/");
        assert_eq!(rows(&found["requests"], &["node", "who", "owner", "version"]), expected);
        assert_eq!(
            (rows(&found["nodes"], &["name"]).join(" "), &found["lacking"]),
            ("n1 n2 n3".to_owned(), &json!([]))
        );
    }
    let writes = query(&cluster, 2, "-operation=write secret/prod/key");
    assert_eq!(rows(&writes["requests"], &["operation", "version"]), ["create 1", "update 2"]);
    assert_eq!(query(&cluster, 2, "-since=2200-01-01 secret/prod/key")["requests"], json!([]));
    let (table, warnings) = succeeds(&cluster, 1, "audit query secret/prod/key");
    assert!(
        table.contains("token-ci (bob)") && table.contains("Searched n3: 2") && warnings.is_empty(),
        "{table}{warnings}"
    );

    // The logs alone know of a person who is gone.
    succeeds(&cluster, 0, "identity offboard bob");
    let all: Vec<_> = (0..3).flat_map(|node| files(&cluster, node, "audit.log")).collect();
    let offline = query(&cluster, 0, &format!("-by=bob secret/ {}", all.join(" ")));
    assert_eq!(rows(&offline, &["who", "result"]), ["userpass-bob done", "token-ci done", "token done"]);
    let copy = json!({ "to": "secret/test", "recursive": true });
    cluster.call(1, "POST", "sys/secrets/copy/secret/prod", copy).await.expect(200);
    let readers = query(&cluster, 0, "-reads -summary secret/prod/key");
    let expected = ["null root 1", "1 token 1", "1 userpass-bob 1", "2 token-ci 1"];
    assert_eq!(rows(&readers["summary"], &["version", "who", "count"]), expected);

    let asked = cluster.leader().await;
    let away = (asked + 1) % 3;
    let lacks = |cluster: &Cluster, words: &str| {
        let found = query(cluster, asked, "-reads secret/prod/key");
        let lacking = rows(&found["lacking"], &["name", "reason"]);
        assert!(lacking.len() == 1 && lacking[0].starts_with(&cluster.nodes[away].id), "{lacking:?}");
        assert!(lacking[0].contains(words), "{lacking:?}");
        assert_eq!(found["nodes"].as_array().unwrap().len(), 2);
        assert_ne!(found["requests"], json!([]));
    };
    cluster.signal(away, Signal::STOP);
    lacks(&cluster, "the node d");
    cluster.kill(away).await;
    lacks(&cluster, "the node ");
    let said = conclave(&cluster, asked, "audit query secret/prod/key").stderr;
    assert!(String::from_utf8_lossy(&said).contains("incomplete for"));
}

#[tokio::test]
async fn files_rotate_through_kills_and_stay_whole_and_searchable() {
    const ROUNDS: usize = 3;
    const READS: usize = 100;
    let mut cluster = Cluster::start(3);
    enable(&cluster, "-path=all file file_path=all.log rotate_bytes=65536").await;
    enable(&cluster, "-path=few file file_path=few.log rotate_bytes=65536 rotate_max_files=2 required=false")
        .await;
    let node = cluster.follower().await;
    cluster.put(node, "busy", "x").await;
    for _ in 0..ROUNDS {
        for _ in 0..READS {
            assert!(cluster.get(node, "busy").await.is_some());
        }
        cluster.kill(node).await;
        cluster.restart(node);
        cluster.wait_for_health(node, &[200, 429]).await;
    }
    let found = query(&cluster, (node + 1) % 3, "-reads -summary secret/busy");
    assert_eq!(
        (rows(&found["summary"], &["count"]), &found["lacking"]),
        (vec![(ROUNDS * READS).to_string()], &json!([]))
    );

    // A kill may have come between a rotation and its deletion: the next one catches up.
    eventually("old files are deleted", async || {
        cluster.get(node, "busy").await;
        files(&cluster, node, "few.log").len() == 3
    })
    .await;
    cluster.stop(node).await;
    let all = files(&cluster, node, "all.log");
    assert!(all.len() > 5, "{all:?}");
    for name in ["all.log", "few.log"] {
        succeeds(&cluster, node, &format!("audit verify {}", files(&cluster, node, name).join(" ")));
    }
    let without_oldest = format!("audit verify {}", files(&cluster, node, "few.log")[1..].join(" "));
    assert_eq!(conclave(&cluster, node, &without_oldest).status.code(), Some(2));

    std::fs::remove_file(&all[1]).unwrap();
    cluster.restart(node);
    cluster.wait_for_health(node, &[200, 429]).await;
    let lacking = rows(&query(&cluster, node, "secret/busy")["lacking"], &["reason"]);
    assert!(lacking.len() == 1 && lacking[0].contains("are not in its audit folder"), "{lacking:?}");
}
