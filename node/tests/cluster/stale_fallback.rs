//! A node that is cut off, and whose operator allows stale answers for clients that have not asked for them.

use serde_json::{Value, json};

use super::harness::{Answer, Cluster, eventually};
use super::outage::conclave;

const STALE_FOR: &str = "x-conclave-stale-for";
const HEALTH: &str = "sys/health?standbyok=true";

/// Reads one secret by Vault's API with its preflight, and by AWS's, Google's and Azure's.
async fn read_everywhere(cluster: &Cluster, node: usize, more: &[(&str, &str)]) -> Vec<Answer> {
    let bearer = format!("Bearer {}", cluster.root_token);
    let (token, bearer) =
        (("X-Vault-Token", cluster.root_token.as_str()), ("Authorization", bearer.as_str()));
    let reads = [
        ("/v1/secret/data/shop", token),
        ("/v1/sys/internal/ui/mounts/secret/shop", token),
        ("/secretsmanager/get?SecretId=shop", token),
        ("/v1/projects/secret/secrets/shop/versions/latest:access", bearer),
        ("/secrets/shop?api-version=7.4", bearer),
    ];
    let reads = reads.map(|(path, caller)| async move {
        cluster.raw(node, "GET", path, Vec::new(), &[&[caller][..], more].concat()).await.unwrap()
    });
    futures::future::join_all(reads).await
}

/// Of two nodes, of which either alone has no majority.
async fn start(fallback_s: &str) -> Cluster {
    let settings = [("CONCLAVE_STALE_FALLBACK_S", fallback_s), ("CONCLAVE_REQUEST_WAIT_MS", "1500")];
    let cluster = Cluster::start_with(2, &settings);
    cluster.put(0, "shop", "old").await.expect(200);
    for answer in read_everywhere(&cluster, 1, &[]).await {
        assert_eq!(answer.expect(200).header(STALE_FOR), None);
    }
    cluster
}

#[tokio::test]
async fn plain_reads_go_on_at_all_apis_and_are_marked_until_the_majority_is_back() {
    let mut cluster = start("600").await;
    cluster.kill(0).await;
    eventually("the node knows that it is cut off", async || {
        cluster.call(1, "GET", HEALTH, Value::Null).await.expect(200).json()["stale_for_ms"].is_u64()
    })
    .await;
    for answer in read_everywhere(&cluster, 1, &[]).await {
        assert!(answer.expect(200).header(STALE_FOR).is_some());
    }
    let shown = conclave(&cluster, 1, "kv get -field=value secret/shop");
    assert_eq!(String::from_utf8_lossy(&shown.stdout).trim(), "old");
    assert!(String::from_utf8_lossy(&shown.stderr).contains("this answer is stale"));
    let login = conclave(&cluster, 1, &format!("login -no-store {}", cluster.root_token));
    assert!(login.status.success() && String::from_utf8_lossy(&login.stderr).contains("is stale"));
    cluster.call(1, "POST", "sys/capabilities-self", json!({ "paths": ["a"] })).await.expect(200);
    cluster.call_as(1, "s.unknown", "GET", "secret/data/shop", Value::Null).await.expect(403);

    let strict = read_everywhere(&cluster, 1, &[("X-Conclave-Consistency", "linearizable")]);
    let (reads, write) = tokio::join!(strict, cluster.put(1, "other", "new"));
    for answer in reads.into_iter().chain([write]) {
        assert!(answer.status >= 500, "{}", answer.text);
    }
    let health = cluster.call(1, "GET", "sys/health?stalecode=474", Value::Null).await.expect(474);
    assert_eq!(health.json()["serving"], false);

    cluster.restart(0);
    eventually("reads are current again", async || {
        let answer = cluster.call(1, "GET", "secret/data/shop", Value::Null).await;
        answer.status == 200 && answer.header(STALE_FOR).is_none()
    })
    .await;
}

#[tokio::test]
async fn past_the_limit_plain_reads_are_refused_and_the_node_is_unhealthy() {
    let mut cluster = start("2").await;
    cluster.kill(0).await;
    eventually("the node is unhealthy", async || {
        cluster.call(1, "GET", HEALTH, Value::Null).await.status == 474
    })
    .await;
    cluster.call(1, "GET", "secret/data/shop", Value::Null).await.expect(503);
}
