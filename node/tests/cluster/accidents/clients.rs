//! A client leaks its connections, and the audit collector is gone.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;

use super::*;
use crate::harness::{CONCLAVE, PATIENCE};

/// Makes a request, and leaves the connection open.
async fn ask(connection: &mut TlsStream<TcpStream>) {
    connection.write_all(b"HEAD /v1/sys/health HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut answer = [0; 2_048];
    let length = connection.read(&mut answer).await.unwrap();
    assert!(answer[..length].starts_with(b"HTTP/1.1 200"));
}

#[tokio::test]
async fn leaked_connections_harm_neither_storage_nor_another_client_at_the_same_address() {
    const OPEN_FILES: usize = 400;
    let mut cluster = Cluster::start(1);
    cluster.stop(0).await;
    cluster.nodes[0].program = cluster.dir.path().join("limited");
    std::fs::write(
        &cluster.nodes[0].program,
        format!("#!/bin/sh\nulimit -n {OPEN_FILES}\nexec '{CONCLAVE}' \"$@\"\n"),
    )
    .unwrap();
    sh(cluster.dir.path(), "chmod +x limited");
    cluster.restart(0);
    unseal(&cluster, 0).await;
    let mut reused = cluster.open_tls(0).await;
    ask(&mut reused).await;
    ask(&mut reused).await;
    let mut leaked = Vec::new();
    for _ in 0..2 * OPEN_FILES {
        let mut connection =
            tokio::time::timeout(PATIENCE, cluster.open_tls(0)).await.expect("the node accepts");
        connection.get_ref().0.set_nodelay(true).unwrap();
        ask(&mut connection).await;
        leaked.push(connection);
    }
    ask(&mut reused).await;
    // Enough for new files.
    for write in 0..25 {
        cluster.put(0, &format!("large/{write}"), &"x".repeat(400_000)).await.expect(200);
    }
    let report = shell(&cluster, 0).run("conclave doctor", 2);
    assert!(
        report.contains("closes those of 127.0.0.1") && report.contains("may open only 400 files"),
        "{report}"
    );
}

#[tokio::test]
async fn the_refusal_without_an_audit_collector_names_a_remedy_that_works() {
    let mut cluster = Cluster::start(3);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = json!({ "address": listener.local_addr().unwrap().to_string() });
    let collector = tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((connection, _)) = listener.accept().await {
            connections.push(connection);
        }
    });
    cluster
        .call(0, "PUT", "sys/audit/collector", json!({ "type": "socket", "options": options }))
        .await
        .expect(204);
    assert!(cluster.call(0, "GET", "sys/doctor", Value::Null).await.text.contains("audit-collector"));
    collector.abort();
    let read = async |cluster: &Cluster, node| cluster.call(node, "GET", "sys/mounts", Value::Null).await;
    for node in 0..3 {
        eventually("the node refuses", async || {
            read(&cluster, node).await.errors().contains("with --audit-file=audit.log")
        })
        .await;
    }
    cluster.stop(0).await;
    cluster.restart_with(0, &["--audit-file=audit.log"]);
    cluster.wait_for_health(0, SERVING).await;
    shell(&cluster, 0).run("conclave audit disable collector", 0);
    for node in 0..3 {
        eventually("the node serves", async || read(&cluster, node).await.status == 200).await;
    }
}
