//! The first of two sites is lost, the second is promoted, and the first returns.

use std::time::Duration;

use serde_json::{Value, json};

use super::harness::{Cluster, eventually};
use super::program::Person;

const PROMOTE: &str = "sys/cluster/promote";
const TOKEN_LIFE: Duration = Duration::from_secs(4);

/// Starts a node that no peer can unseal.
pub async fn start_and_unseal(cluster: &mut Cluster, node: usize) {
    cluster.restart(node);
    cluster.wait_for_health(node, &[503]).await;
    unseal(cluster, node).await;
}

async fn unseal(cluster: &Cluster, node: usize) {
    for key in &cluster.unseal_keys[..3] {
        cluster.call(node, "PUT", "sys/unseal", json!({ "key": key })).await.expect(200);
    }
}

/// Starts a node of the old site, and waits until it has set its data aside and serves again.
pub async fn bring_back(cluster: &mut Cluster, node: usize) {
    cluster.restart(node);
    eventually("the data is set aside", async || {
        let mut entries = std::fs::read_dir(&cluster.nodes[node].data_dir).unwrap();
        entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with("superseded-"))
    })
    .await;
    cluster.wait_for_health(node, &[429]).await;
}

/// A token that may promote.
async fn promoter(cluster: &Cluster, kind: &str, life: Duration) -> String {
    let policy = format!(r#"path "{PROMOTE}" {{ capabilities = ["update", "sudo"] }}"#);
    cluster.call(0, "PUT", "sys/policies/acl/promote", json!({ "policy": policy })).await.expect(204);
    let request = json!({ "policies": ["promote"], "type": kind, "ttl": format!("{}s", life.as_secs()) });
    let made = cluster.call(0, "POST", "auth/token/create", request).await.expect(200).json();
    made["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn the_second_site_goes_on_and_the_first_returns_as_the_second() {
    let mut cluster = Cluster::start_in_zones("a,b,b", "b");
    let weak = cluster.call(0, "POST", "auth/token/create", json!({ "policies": ["default"] })).await.json();
    let ended = promoter(&cluster, "batch", Duration::from_secs(1)).await;
    cluster.put(0, "key", "kept").await.expect(200);
    for (node, body, words) in [
        (1, json!({ "zone": "b" }), "still answers (n1)"),
        (1, json!({ "zone": "bb" }), "no member is in the zone"),
        (0, json!({ "zone": "b" }), "n2, n3"),
        (1, json!({ "zone": "b", "dryrun": true }), "only the fields"),
        (2, json!({}), "missing zone"),
    ] {
        let errors = cluster.call(node, "POST", PROMOTE, body).await.expect(400).errors();
        assert!(errors.contains(words), "{errors}");
    }
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.put(0, "key", "lost").await.expect(200);
    cluster.kill(0).await;

    // n3 takes part while it is sealed.
    cluster.restart(2);
    start_and_unseal(&mut cluster, 1).await;
    cluster.wait_for_health(2, &[503]).await;
    let weak = weak["auth"]["client_token"].as_str().unwrap();
    cluster.call_as(1, weak, "POST", PROMOTE, json!({ "zone": "b" })).await.expect(403);
    for (flags, words) in [(" -dry-run", "Nothing was changed"), ("", "Success!")] {
        let line = format!("operator site promote{flags} b");
        let done = Person::new(&cluster).run_as_root(1, &line).await.expect(0);
        assert!(done.complaint.contains("keeps serving its own clients"), "{}", done.complaint);
        let printed = done.text;
        assert!(printed.contains(words) && printed.contains("everything up to 20"), "{printed}");
    }
    let again = cluster.call(1, "POST", PROMOTE, json!({ "zone": "b" })).await.expect(200).json();
    assert_eq!((&again["data"]["epoch"], &again["data"]["left_out"]), (&json!(1), &json!(["n1"])));
    assert_eq!(cluster.call(1, "GET", "sys/hold", Value::Null).await.json()["data"]["held"], true);
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("kept"));
    cluster.put(1, "key", "new").await.expect(200);

    bring_back(&mut cluster, 0).await;
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("new"));
    assert!(cluster.members(1).await.contains(&("n1".to_owned(), "learner".to_owned())));

    // And the other way round, with a token that ends during the outage.
    let ending = promoter(&cluster, "service", TOKEN_LIFE).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    tokio::time::sleep(TOKEN_LIFE).await;
    eventually("the node names the way out", async || {
        cluster.call(0, "GET", "sys/health", Value::Null).await.text.contains("site promote")
    })
    .await;
    let refusal = cluster.call_as(0, &ended, "POST", PROMOTE, json!({ "zone": "a" })).await.expect(403);
    assert!(refusal.errors().contains("operator recover"), "{}", refusal.text);
    let back = cluster.call_as(0, &ending, "POST", PROMOTE, json!({ "zone": "a" })).await.expect(200).json();
    assert_eq!(back["data"]["epoch"], 2);
    cluster.call_as(0, &ending, "POST", PROMOTE, json!({ "zone": "a" })).await.expect(403);

    // A folder of an earlier release that cannot be compared may have lost writes.
    std::fs::create_dir(cluster.nodes[0].data_dir.join("withdrawn-1")).unwrap();
    eventually("the folder is reported", async || {
        cluster.call(0, "GET", "sys/doctor", Value::Null).await.text.contains("lost-writes")
    })
    .await;

    cluster.call(0, "PUT", "sys/seal", Value::Null).await.expect(204);
    cluster.restart(1);
    cluster.wait_for_health(1, &[503, 530]).await;
    eventually("the node says what it waits for", async || {
        let errors = cluster.put(1, "key", "late").await.expect(503).errors();
        errors.contains("the zone a was promoted without it") && errors.contains("the leader is sealed")
    })
    .await;
    unseal(&cluster, 0).await;
    cluster.wait_for_health(1, &[429]).await;
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("new"));
}
