//! A second wire API: the line `GET NAME TOKEN` is answered with `+PASSWORD` or `-REASON`.
//!
//! It parses, names the caller and shapes the answer. Rights, audit records, limits and linearizable reads are the service's.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::{Error, Operation, Query};
use serde_json::{Value, json};

use super::cluster::TestCluster;
use crate::failure::Failure;
use crate::pipeline::{Call, Service};

async fn answer(service: &Arc<Service>, client: SocketAddr, line: &str) -> String {
    match read_password(service, client, line).await {
        Ok(password) => format!("+{password}"),
        Err(Failure::Rule(Error::NotFound)) => "-MISSING".to_owned(),
        Err(Failure::RateLimited { .. }) => "-SLOW DOWN".to_owned(),
        Err(failure) if failure.is_denial() => "-DENIED".to_owned(),
        Err(_) => "-ERROR".to_owned(),
    }
}

async fn read_password(service: &Arc<Service>, client: SocketAddr, line: &str) -> Result<String, Failure> {
    let (name, token) =
        line.strip_prefix("GET ").and_then(|rest| rest.split_once(' ')).ok_or(Failure::Unsupported)?;
    let mut call =
        Call::new(Operation::Read, format!("secret/data/{name}"), Query::default(), "toy-api".to_owned())?;
    (call.headers.token, call.client) = (Some(token.to_owned().into()), Some(client));
    let reply = service.answer(&mut call).await.into_reply()?;
    let version: Value =
        serde_json::from_slice(&reply.data.unwrap_or_default()).map_err(Failure::internal)?;
    Ok(version["data"]["password"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_wire_api_reads_a_secret_at_a_follower_with_rights_audit_and_limits() {
    let cluster = TestCluster::start().await;
    let log = cluster.folder.path().join("n2/audit/audit.log");
    cluster.write("sys/mounts/secret", json!({ "type": "kv-v2" })).await;
    let policy = r#"path "secret/data/shop*" { capabilities = ["read"] }"#;
    cluster.write("sys/policies/acl/shop", json!({ "policy": policy })).await;
    let login = cluster.write("auth/token/create", json!({ "policies": ["shop"] })).await;
    let token = login["auth"]["client_token"].as_str().unwrap();
    // At the leader, so that the follower must catch up.
    for path in ["secret/data/shop", "secret/data/bank"] {
        cluster.leader.write(&cluster.root_token, path, json!({ "data": { "password": "s3cret" } })).await;
    }
    let ask = async |name: &str, token: &str| {
        answer(&cluster.follower.service, "192.0.2.1:4000".parse().unwrap(), &format!("GET {name} {token}"))
            .await
    };
    assert_eq!(ask("shop", token).await, "+s3cret");
    assert_eq!(ask("shop-2", token).await, "-MISSING");
    assert_eq!(ask("bank", token).await, "-DENIED");
    assert_eq!(ask("shop", "s.unknown").await, "-DENIED");
    assert_eq!(ask("shop/../bank", token).await, "-ERROR");

    let text = std::fs::read_to_string(log).unwrap();
    assert!(!text.contains("s3cret") && !text.contains(token));
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let own: Vec<Value> = records
        .filter(|record| record["request"]["id"] == "toy-api" && record["type"] == "response")
        .collect();
    assert_eq!(own.len(), 4);
    assert_eq!(
        [&own[0]["request"]["path"], &own[0]["request"]["remote_address"]],
        ["secret/data/shop", "192.0.2.1"]
    );
    assert!(own[0]["response"]["data"]["data"]["password"].as_str().unwrap().starts_with("hmac-sha256:"));
    assert!(own[2]["error"].as_str().unwrap().contains("permission denied"));

    cluster
        .write("sys/quotas/rate-limit/one", json!({ "path": "secret/", "rate": 1, "interval": "1h" }))
        .await;
    // A node looks for new quotas at intervals, not with each request.
    let limited = async {
        while ask("shop", token).await == "+s3cret" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), limited).await.expect("the quota takes effect");
    assert_eq!(ask("shop", token).await, "-SLOW DOWN");
}
