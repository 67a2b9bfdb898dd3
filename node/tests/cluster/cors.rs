//! Pages of other origins may call the API once an operator has allowed them.

use serde_json::{Value, json};

use super::harness::{Answer, Cluster, eventually};

const SETTINGS: &str = "sys/config/cors";
const PAGE: &str = "https://app.example";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

async fn from(cluster: &Cluster, origin: &str, method: &str, path: &str) -> Answer {
    let headers = [("Origin", origin), ("X-Vault-Token", cluster.root_token.as_str())];
    cluster.raw(0, method, &format!("/v1/{path}"), Vec::new(), &headers).await.expect("an answer")
}

#[tokio::test]
async fn only_the_pages_of_allowed_origins_are_answered() {
    let cluster = Cluster::start(1);
    let settings = async || cluster.call(0, "GET", SETTINGS, Value::Null).await.expect(200).json();
    assert_eq!(settings().await["data"], json!({ "enabled": false }));
    assert_eq!(from(&cluster, PAGE, "GET", "sys/mounts").await.expect(200).header(ALLOW_ORIGIN), None);
    from(&cluster, PAGE, "OPTIONS", "sys/mounts").await.expect(405);

    let allowed = json!({ "allowed_origins": PAGE, "allowed_headers": "X-Trace" });
    eventually("the settings are taken", async || {
        cluster.call(0, "PUT", SETTINGS, allowed.clone()).await.status == 204
    })
    .await;
    assert_eq!(settings().await["allowed_origins"], json!([PAGE]));
    let preflight = from(&cluster, PAGE, "OPTIONS", "secret/data/x").await.expect(200);
    assert_eq!(preflight.header(ALLOW_ORIGIN), Some(PAGE));
    let headers = preflight.header("access-control-allow-headers").unwrap_or_default();
    assert!(headers.ends_with("X-Vault-Token,X-Trace"), "{headers}");
    // A page must be able to read errors too, and the documents of the OpenID provider.
    for (path, status) in [("secret/data/x", 404), ("identity/oidc/.well-known/openid-configuration", 200)] {
        assert_eq!(from(&cluster, PAGE, "GET", path).await.expect(status).header(ALLOW_ORIGIN), Some(PAGE));
    }

    for method in ["OPTIONS", "GET", "DELETE"] {
        let refused = from(&cluster, "https://other.example", method, SETTINGS).await.expect(403);
        assert!(refused.errors().contains("origin not allowed") && refused.header(ALLOW_ORIGIN).is_none());
    }
    // The node's own pages need no entry.
    from(&cluster, &cluster.nodes[0].api_addr, "DELETE", SETTINGS).await.expect(204);
    assert_eq!(settings().await["enabled"], false);
}
