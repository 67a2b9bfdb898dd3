//! What the rules about access change for the policies and tokens of release 0.6.0, and how an operator learns of it.

use serde_json::{Value, json};

use super::super::harness::{CONCLAVE, Cluster, eventually};
use super::withdrawn::post;
use super::{check_states, replace, start};

const SECRET: &str = "secret/data/shop/prod/app";

fn token_in(answer: &Value) -> String {
    answer["auth"]["client_token"].as_str().expect("a token").to_owned()
}

async fn new_user(cluster: &Cluster, name: &str, policies: &str) -> Value {
    let user = json!({ "password": "long enough to pass", "token_policies": policies });
    post(cluster, 0, &format!("auth/people/users/{name}"), user).await;
    post(cluster, 0, &format!("auth/people/login/{name}"), json!({ "password": "long enough to pass" })).await
}

async fn reads(cluster: &Cluster, node: usize, token: &str) -> bool {
    cluster.call_as(node, token, "GET", SECRET, Value::Null).await.status == 200
}

async fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.call(0, "GET", path, Value::Null).await.expect(200).json()["data"].take()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier program: make upgrade"]
async fn denials_hold_and_tokens_without_an_account_end_and_both_are_reported() {
    let mut cluster = start().await;
    post(&cluster, 0, SECRET, json!({ "data": { "key": "value" } })).await;
    post(&cluster, 0, "sys/auth/people", json!({ "type": "userpass" })).await;
    for (name, path, capability) in [
        ("shop", "secret/data/shop/*", "read"),
        ("no-prod", "secret/data/+/prod/*", "deny"),
        ("maker", "auth/token/create", "update"),
    ] {
        let policy = format!(r#"path "{path}" {{ capabilities = ["{capability}"] }}"#);
        post(&cluster, 0, &format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await;
    }

    let denied = token_in(&new_user(&cluster, "dan", "shop,no-prod").await);
    let deleted = token_in(&new_user(&cluster, "del", "shop").await);
    cluster.call(0, "DELETE", "auth/people/users/del", Value::Null).await.expect(204);
    let login = new_user(&cluster, "ann", "maker").await;
    let entity = format!("identity/entity/id/{}", login["auth"]["entity_id"].as_str().expect("an ID"));
    post(&cluster, 0, &entity, json!({ "policies": ["shop"] })).await;
    let ann = token_in(&login);
    let create_narrow = async |cluster: &Cluster| {
        cluster.call_as(0, &ann, "POST", "auth/token/create", json!({ "policies": ["default"] })).await
    };
    let wide = token_in(&create_narrow(&cluster).await.expect(200).json());
    for token in [&denied, &deleted, &wide] {
        assert!(reads(&cluster, 0, token).await);
    }

    // A node of the earlier release would ignore a ceiling.
    replace(&mut cluster, 0, CONCLAVE.into()).await;
    create_narrow(&cluster).await.expect(400);
    let differences = get(&cluster, "sys/access/differences").await;
    assert!(differences["lost_access"].to_string().contains("dan"), "{differences}");
    assert_eq!(differences["wider_tokens"].as_array().map(Vec::len), Some(1), "{differences}");

    for node in [1, 2] {
        replace(&mut cluster, node, CONCLAVE.into()).await;
    }
    eventually("the token is counted", async || {
        get(&cluster, "sys/access/differences").await["revoked_tokens"] == 1
    })
    .await;
    let narrow = token_in(&create_narrow(&cluster).await.expect(200).json());
    for (token, is_allowed) in [(&denied, false), (&deleted, false), (&wide, true), (&narrow, false)] {
        assert_eq!(reads(&cluster, 2, token).await, is_allowed);
    }

    let findings = get(&cluster, "sys/doctor").await.to_string();
    for code in ["deny-holds", "wide-token", "ended-tokens"] {
        assert!(findings.contains(code), "{code}: {findings}");
    }
    assert_eq!(new_user(&cluster, "eve", "shop").await["auth"]["lease_duration"], 768 * 3_600);
    check_states(&cluster).await;
}
