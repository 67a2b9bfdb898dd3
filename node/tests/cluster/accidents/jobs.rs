//! A periodic job keeps failing, at a node that serves as usual.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use crate::harness::LONG_TIMEOUTS;

/// A receiver of findings that keeps its messages.
struct Webhook(Arc<Mutex<Vec<Value>>>);

impl Webhook {
    fn add_to(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let messages = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&messages);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let mut request = Vec::new();
                let mut part = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut part) {
                    request.extend_from_slice(&part[..count]);
                    let text = String::from_utf8_lossy(&request);
                    let body = text.split_once("\r\n\r\n").unwrap_or_default().1;
                    if let Ok(message) = serde_json::from_str::<Value>(body) {
                        received.lock().push(message);
                        stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").unwrap();
                        break;
                    }
                }
            }
        });

        shell(cluster, 0).run(&format!("conclave receiver add ops url=http://{address}/ topics=findings"), 0);
        Self(messages)
    }

    fn about_jobs(&self) -> Vec<Value> {
        let is_about_job = |message: &&Value| {
            message["data"]["code"] == "job-failing" || message["type"] == "conclave/resolved"
        };
        self.0.lock().iter().filter(is_about_job).cloned().collect()
    }
}

#[tokio::test]
async fn a_key_that_cannot_be_replaced_is_reported_with_its_error_until_it_can() {
    let cluster = settled(Cluster::start_with(3, LONG_TIMEOUTS)).await;
    let webhook = Webhook::add_to(&cluster);

    // No key can be saved while a file stands in place of the folder. Strict mode makes a new key due.
    sh(&cluster.nodes[2].data_dir, "until [ -f tls ]; do rm -rf tls || true; touch tls; done");
    shell(&cluster, 0).run("conclave write sys/cluster/strict enabled=true", 0);

    for node in 0..3 {
        let finding = shell(&cluster, node).finding("job-failing").await;
        let problem = finding["problem"].as_str().unwrap();
        assert_eq!(finding["nodes"], json!(["n3"]));
        assert!(
            problem.starts_with("The job 'replacing the node's key' has been failing since 2"),
            "{problem}"
        );
        assert!(problem.contains("os error"), "{problem}");
    }
    let remedy = shell(&cluster, 0).finding("node-key").await["remedy"].to_string();
    assert!(remedy.contains("job-failing") && !remedy.contains("Start"), "{remedy}");
    eventually("the receiver is told", async || !webhook.about_jobs().is_empty()).await;

    sh(&cluster.nodes[2].data_dir, "rm tls; mkdir -p tls");
    shell(&cluster, 0).wait_until_gone("job-failing").await;
    eventually("the receiver hears of the end", async || webhook.about_jobs().len() > 1).await;

    let messages = webhook.about_jobs();
    let [failing, resolved] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(failing["data"]["count"], 1, "{failing}");
    assert!(failing["text"].as_str().unwrap().contains("os error"), "{failing}");
    assert_eq!(resolved["data"]["job"], "n3: replacing the node's key");
}

#[tokio::test]
async fn jobs_that_only_wait_for_a_majority_are_no_finding() {
    let mut cluster = settled(Cluster::start(3)).await;
    for node in 0..3 {
        cluster.stop(node).await;
    }

    // A restarted node must replace its key, and cannot do so without a leader.
    cluster.restart(0);
    eventually("the node is unsealed", async || {
        let key_shares = cluster.unseal_keys.iter().map(|key| json!({ "key": key }));
        for share in key_shares {
            let answer = cluster.try_call(0, "PUT", "sys/unseal", share, &[]).await;
            if answer.is_ok_and(|answer| answer.text.contains(r#""sealed":false"#)) {
                return true;
            }
        }
        false
    })
    .await;
    tokio::time::sleep(std::time::Duration::from_secs(35)).await;
    assert!(!cluster.log_of(0).contains("a job has failed"), "{}", cluster.log_of(0));

    cluster.restart(1);
    cluster.wait_for_health(0, SERVING).await;
    let report = shell(&cluster, 0).run("conclave doctor", 2);
    assert!(report.contains("node-down") && !report.contains("job-failing"), "{report}");
}
