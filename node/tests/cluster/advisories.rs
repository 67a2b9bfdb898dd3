//! Classes of errors that were found in Vault and OpenBao, tested on whole servers:
//! `chaos-tests/tidy/advisories.txt` names each.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use conclave_access::token::Method;
use conclave_kernel::Operation;
use conclave_kernel::backend::endpoint::example;
use conclave_server::registry::{ENGINES, METHODS};
use conclave_server::routes::TABLE;
use conclave_system::cubbyhole;
use serde_json::{Value, json};

use super::harness::{Cluster, eventually};

/// One kind of request.
struct Way {
    method: &'static str,
    path: String,
    takes_key_share: bool,
    open: bool,
    when_sealed: bool,
}

fn method_of(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "GET",
        Operation::Write => "POST",
        Operation::Patch => "PATCH",
        Operation::Delete => "DELETE",
        Operation::List => "LIST",
        Operation::Scan => "SCAN",
    }
}

/// Every request of the API: the whole route table, and the paths of each engine and login method
/// below its mount.
fn ways() -> Vec<Way> {
    let mut ways = Vec::new();
    for route in TABLE.rows() {
        let path = example(route.pattern);
        let way = |operation: &Operation| Way {
            method: method_of(*operation),
            path: path.clone(),
            takes_key_share: route.takes_key_share(),
            open: route.is_open(),
            when_sealed: route.works_when_sealed(),
        };
        ways.extend(route.operations.iter().map(way));
    }
    let logins = METHODS.iter().map(|method| (format!("auth/{}", method.kind().name()), method.endpoints()));
    let engines = ENGINES.iter().map(|engine| (engine.name().to_owned(), engine.endpoints()));
    let way = |operation: Operation, path: String, open| Way {
        method: method_of(operation),
        path,
        takes_key_share: false,
        open,
        when_sealed: false,
    };
    for (mount, table) in logins.chain(engines) {
        for row in table {
            let path = format!("{mount}/{}", example(row.pattern));
            ways.extend(row.operations().map(|operation| way(operation, path.clone(), row.open)));
        }
    }
    ways.extend(
        cubbyhole::OPERATIONS.iter().map(|operation| way(*operation, example(cubbyhole::PATTERN), false)),
    );
    ways
}

/// With a mount of each engine and login method, as [`ways`] names them, and one of either elsewhere.
async fn cluster_with_all_mounts() -> Cluster {
    let cluster = Cluster::start(1);
    for (path, kind) in [("mounts/elsewhere", "kv"), ("auth/elsewhere", "userpass")] {
        cluster.call(0, "POST", &format!("sys/{path}"), json!({ "type": kind })).await.expect(204);
    }
    for engine in ENGINES.iter() {
        let name = engine.name();
        cluster.call(0, "POST", &format!("sys/mounts/{name}"), json!({ "type": name })).await.expect(204);
    }
    for name in Method::names() {
        cluster.call(0, "POST", &format!("sys/auth/{name}"), json!({ "type": name })).await.expect(204);
    }
    cluster
}

/// CVE-2021-3282, CVE-2022-36129, CVE-2023-0665: the test covers the whole API, so that no row is forgotten.
#[tokio::test]
async fn no_route_does_anything_for_a_client_without_the_right_to_it() {
    let cluster = cluster_with_all_mounts().await;
    let everything_elsewhere = r#"
        path "elsewhere/*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }
        path "auth/elsewhere/*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }"#;
    cluster.call(0, "POST", "sys/policies/acl/elsewhere", json!({ "policy": everything_elsewhere })).await;
    let made = async |policy: &str, kind: &str| {
        let body = json!({ "policies": [policy], "no_default_policy": true, "type": kind });
        let made = cluster.call(0, "POST", "auth/token/create", body).await.expect(200).json();
        made["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    let (service, batch) = (made("nothing", "service").await, made("nothing", "batch").await);
    let elsewhere = made("elsewhere", "service").await;
    for (path, body) in
        [("elsewhere/x", json!({ "a": 1 })), ("auth/elsewhere/users/x", json!({ "password": "x" }))]
    {
        cluster.call_as(0, &elsewhere, "POST", path, body).await.expect(204);
    }
    let project = cluster.call(0, "POST", "sys/projects/orders", json!({})).await.expect(200);
    assert!(project.text.contains("orders"));
    let role = json!({ "role": "viewer" });
    cluster.call(0, "POST", "sys/projects/orders/members/elsewhere/x", role).await.expect(200);
    let login = cluster
        .call(0, "POST", "auth/elsewhere/login/x", json!({ "password": "x" }))
        .await
        .expect(200)
        .json();
    let member = login["auth"]["client_token"].as_str().unwrap();
    let asked = json!({ "environment": "prod", "reason": "an outage" });
    cluster.call_as(0, member, "POST", "sys/projects/orders/requests", asked).await.expect(200);
    for path in ["sys/projects", "sys/requests"] {
        assert!(cluster.call_as(0, member, "GET", path, json!({})).await.expect(200).text.contains("orders"));
    }
    for Way { method, path, takes_key_share, .. } in ways().into_iter().filter(|way| !way.open) {
        // A wrapping token authorises itself, and a used one is refused like an unknown one.
        let by_itself = path.starts_with("sys/wrapping/");
        // A path's possible operations are no secret to a client with a token.
        let is_help = path.starts_with("sys/internal/path-help/");
        // Any token may list its own projects, requests and teams.
        let is_personal = ["sys/environment", "sys/projects", "sys/requests", "sys/teams"]
            .contains(&path.trim_end_matches('/'));
        // These list only the caller's own tokens, or what it may read.
        let is_filtered = method == "GET"
            && ["sys/narrow-tokens", "sys/rotations/", "sys/secrets/fingerprints"]
                .iter()
                .any(|start| path.starts_with(start));
        // Any token may have its own files converted, and may ask for a narrower one.
        let needs_only_input = path.starts_with("sys/key-files/") || path == "sys/narrow-tokens";
        for token in ["", "s.wrong", "b.wrong", &service, &batch, &elsewhere] {
            let headers = [("X-Vault-Token", token)];
            let answer = cluster.try_call(0, method, &path, json!({}), &headers).await.unwrap();
            let told = format!("{method} {path} with {token:?}: {} {}", answer.status, answer.text);
            let is_valid = [&service, &batch, &elsewhere].contains(&&token.to_owned());
            if by_itself || (takes_key_share && token.is_empty()) {
                assert!((400..=403).contains(&answer.status), "{told}");
            } else if is_personal && is_valid {
                assert!([200, 404].contains(&answer.status) && !answer.text.contains("orders"), "{told}");
            } else if is_filtered && is_valid {
                assert!(answer.status == 200 && answer.text.contains(":[]}"), "{told}");
            } else if needs_only_input && is_valid {
                assert_eq!(answer.status, 400, "{told}");
            } else if is_help && is_valid {
                assert_eq!(answer.status, 404, "{told}");
            } else {
                assert_eq!(answer.status, 403, "{told}");
            }
        }
    }
    assert_eq!(cluster.health(0).await, Some(200), "nothing was done");

    let file = json!({ "project": "orders", "files": [{ "name": ".env.production", "content": "QT0x" }] });
    for (token, may_know) in [(member, true), (&service, false)] {
        let places = cluster.call_as(0, token, "POST", "sys/key-files/place", file.clone()).await.expect(200);
        assert_eq!(places.text.contains(r#""prod""#), may_know, "{}", places.text);
    }
}

/// A login, and the request that completes one, need no token: the client must prove its identity otherwise.
#[tokio::test]
async fn no_login_gives_anything_to_a_client_that_proves_nothing() {
    let cluster = cluster_with_all_mounts().await;
    let is_login = |way: &Way| way.open && (way.path.starts_with("auth/") || way.path == "sys/mfa/validate");
    let logins: Vec<Way> = ways().into_iter().filter(is_login).collect();
    assert!(logins.len() > Method::ALL.len());
    for Way { method, path, .. } in logins {
        for token in ["", "s.wrong", &cluster.root_token] {
            let headers = [("X-Vault-Token", token)];
            let answer = cluster.try_call(0, method, &path, json!({}), &headers).await.unwrap();
            let told = format!("{method} {path} with {token:?}: {} {}", answer.status, answer.text);
            assert!((400..500).contains(&answer.status) && !answer.text.contains("client_token"), "{told}");
        }
    }
}

#[tokio::test]
async fn a_sealed_node_answers_only_about_itself_with_any_token() {
    let cluster = cluster_with_all_mounts().await;
    cluster.call(0, "PUT", "sys/seal", Value::Null).await.expect(204);
    let asked: Vec<Way> = ways().into_iter().filter(|way| !way.when_sealed).collect();
    for path in ["sys/mfa/validate", "sys/wrapping/lookup", "auth/approle/login", "kv-v2/data/a/b"] {
        assert!(asked.iter().any(|way| way.path == path), "{path}");
    }
    for Way { method, path, .. } in asked {
        for token in ["", "s.wrong", &cluster.root_token] {
            let headers = [("X-Vault-Token", token)];
            let answer = cluster.try_call(0, method, &path, json!({}), &headers).await.unwrap();
            // The node's own health, for alerts: nothing about clients, secrets or other members.
            let expected = if path == "sys/metrics" { 200 } else { 503 };
            assert_eq!(answer.status, expected, "{method} {path} with {token:?}: {}", answer.text);
            for family in ["conclave_requests_total", "conclave_leases", "conclave_member_reachable"] {
                assert!(!answer.text.contains(family), "{path}: {family}");
            }
        }
    }
}

/// CVE-2026-3605 and its kin: a denied path has other spellings, and the server answers to each of them.
#[tokio::test]
async fn no_spelling_of_what_is_denied_leads_there() {
    let cluster = cluster_with_all_mounts().await;
    let policy = r#"
        path "sys/policies/acl/*" { capabilities = ["create", "read", "update", "delete"] }
        path "sys/policies/acl/boss" { capabilities = ["deny"] }
        path "identity/group/name/*" { capabilities = ["create", "read", "update"] }
        path "identity/group/name/bosses" { capabilities = ["deny"] }
        path "auth/userpass/users/*" { capabilities = ["create", "read", "update"] denied_parameters = { "token_policies" = ["boss"] } }
        path "auth/userpass/users/boss" { capabilities = ["read"] }
        path "auth/userpass/users/+/password" { capabilities = ["deny"] }
        path "sys/policies/explain" { capabilities = ["update"] }"#;
    let written = json!({ "policy": policy });
    assert!(cluster.call(0, "POST", "sys/policies/acl/clerk", written).await.status < 300);
    let user = json!({ "password": "x" });
    cluster.call(0, "POST", "auth/userpass/users/boss", user.clone()).await.expect(204);
    let made =
        cluster.call(0, "POST", "auth/token/create", json!({ "policies": ["clerk"] })).await.expect(200);
    let token = made.json()["auth"]["client_token"].as_str().unwrap().to_owned();
    let ask = async |method, path, body| cluster.call_as(0, &token, method, path, body).await;

    let nothing = json!({ "policy": "path \"x\" { capabilities = [\"read\"] }" });
    ask("POST", "sys/policies/acl/Worker", nothing.clone()).await.expect(204);
    ask("POST", "auth/userpass/users/Ann", user.clone()).await.expect(204);
    for (method, path, body) in [
        ("POST", "sys/policies/acl/boss", &nothing),
        ("POST", "sys/policies/acl/BOSS", &nothing),
        ("GET", "sys/policies/acl/boss/", &Value::Null),
        ("GET", "sys/policies/acl/Boss/", &Value::Null),
        ("POST", "identity/group/name/Bosses", &json!({})),
        ("POST", "auth/userpass/users/Boss", &user),
        ("POST", "auth/userpass/users/ann/password", &user),
        ("POST", "auth/userpass/users/ann", &json!({ "token_policies": "clerk,Boss" })),
    ] {
        let answer = ask(method, path, body.clone()).await;
        assert_eq!(answer.status, 403, "{method} {path}: {}", answer.text);
    }
    let asked = json!({ "path": "sys/policies/acl/BOSS", "operation": "update" });
    let why = ask("POST", "sys/policies/explain", asked).await.expect(200).json();
    assert_eq!(why["data"]["decided_by"]["path"], "sys/policies/acl/boss", "{why}");
}

/// Requests that are refused unread must not fill the audit log or take up the server's time.
#[tokio::test]
async fn what_is_not_understood_is_limited_as_well() {
    let cluster = Cluster::start(1);
    let rule = json!({ "path": "secret/", "rate": 3, "interval": "1h" });
    cluster.call(0, "POST", "sys/quotas/rate-limit/app", rule).await.expect(204);
    eventually("the limit is reached", async || {
        let answer = cluster.exact_get(0, b"/v1/secret//x").await;
        assert!(answer.starts_with("HTTP/1.1 400") || answer.starts_with("HTTP/1.1 429"), "{answer}");
        answer.starts_with("HTTP/1.1 429")
    })
    .await;
    cluster.call(0, "GET", "secret/data/x", Value::Null).await.expect(429);
}

/// CVE-2025-12044: the server spends nothing on clients that exceed their rate limit.
#[tokio::test]
async fn a_limit_is_held_before_a_body_is_looked_at() {
    let cluster = Cluster::start(1);
    let rule = json!({ "path": "secret/", "rate": 1, "interval": "1h" });
    cluster.call(0, "POST", "sys/quotas/rate-limit/app", rule).await.expect(204);
    let token = [("X-Vault-Token", cluster.root_token.as_str())];
    let bodies =
        [b"{bad".to_vec(), format!("{{\"a\":{}1{}}}", "[".repeat(5_000), "]".repeat(5_000)).into_bytes()];
    eventually("the limit is reached", async || {
        cluster.raw(0, "POST", "/v1/secret/data/x", bodies[0].clone(), &token).await.unwrap().status == 429
    })
    .await;
    for body in bodies {
        cluster.raw(0, "POST", "/v1/secret/data/x", body, &token).await.unwrap().expect(429);
    }
}

/// Two parsers of one body may see two values of one name: the stored value must be the one that
/// the policy allowed.
#[tokio::test]
async fn a_duplicate_name_has_one_value_for_policy_and_engine() {
    let cluster = Cluster::start(1);
    cluster.call(0, "POST", "sys/mounts/kv", json!({ "type": "kv" })).await.expect(204);
    let policy = r#"path "kv/*" { capabilities = ["create", "read", "update"] denied_parameters = { "level" = ["high"] } }"#;
    cluster.call(0, "POST", "sys/policies/acl/low", json!({ "policy": policy })).await;
    let made =
        cluster.call(0, "POST", "auth/token/create", json!({ "policies": ["low"] })).await.expect(200).json();
    let token = made["auth"]["client_token"].as_str().unwrap().to_owned();
    let headers = [("X-Vault-Token", token.as_str())];
    let mut stored = 0;
    for (number, body) in [
        r#"{"level":"high","level":"low"}"#,
        r#"{"level":"low","level":"high"}"#,
        r#"{"level":"low","le\u0076el":"high"}"#,
        r#"{"le\u0076el":"high","level":"low"}"#,
        r#"{"level":"high"}"#,
        r#"{"LEVEL":"high","level":"low"}"#,
    ]
    .into_iter()
    .enumerate()
    {
        let path = format!("/v1/kv/x{number}");
        let answer = cluster.raw(0, "POST", &path, body.as_bytes().to_vec(), &headers).await.unwrap();
        assert!(matches!(answer.status, 204 | 400 | 403), "{body}: {}", answer.text);
        let read = cluster.call(0, "GET", &format!("kv/x{number}"), Value::Null).await;
        if answer.status == 204 {
            stored += 1;
            assert_eq!(read.expect(200).json()["data"]["level"], "low", "{body}");
        } else {
            assert_eq!(read.status, 404, "{body}");
        }
    }
    assert!(stored > 0, "some of them are allowed");
}

/// CVE-2021-38553: other users of the machine read nothing, and copy nothing away.
#[tokio::test]
async fn what_a_node_writes_is_for_its_owner_alone() {
    let cluster = Cluster::start(1);
    cluster.put(0, "app", "1").await.expect(200);
    let mut looked_at = 0;
    let mut folders = vec![cluster.nodes[0].data_dir.clone()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            // A certificate is public, and says by its mode that it may be read.
            if is_certificate(&path) {
                continue;
            }
            // RocksDB may have deleted it meanwhile.
            let Ok(metadata) = std::fs::metadata(&path) else { continue };
            assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
            looked_at += 1;
            if metadata.is_dir() {
                folders.push(path);
            }
        }
    }
    assert!(looked_at > 5, "{looked_at}");
}

fn is_certificate(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".pem") && !name.contains("key")
}

/// CVE-2021-38554: neither a proxy nor a browser may show an answer to its next user.
#[tokio::test]
async fn no_answer_is_kept_on_its_way() {
    let cluster = Cluster::start(1);
    cluster.put(0, "app", "1").await.expect(200);
    for (path, status) in
        [("secret/data/app", 200), ("secret/data/none", 404), ("sys/health", 200), ("x/%zz", 400)]
    {
        let answer = cluster.call(0, "GET", path, Value::Null).await.expect(status);
        assert_eq!(answer.header("cache-control"), Some("no-store"), "{path}");
    }
}

/// CVE-2020-25594, CVE-2020-35177: unauthenticated clients do not learn which paths and users exist.
#[tokio::test]
async fn a_stranger_cannot_tell_what_is_there_from_what_is_not() {
    let cluster = Cluster::start(1);
    cluster.put(0, "app", "1").await.expect(200);
    for (path, body) in [
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("auth/userpass/users/bob", json!({ "password": "x" })),
        ("sys/policies/acl/known", json!({ "policy": "" })),
    ] {
        cluster.call(0, "POST", path, body).await;
    }
    let told = async |method: &str, path: &str, body: Value| {
        let answer = cluster.try_call(0, method, path, body, &[("X-Vault-Token", "s.wrong")]).await.unwrap();
        let mut said = answer.json();
        if let Some(said) = said.as_object_mut() {
            said.remove("request_id");
        }
        (answer.status, said)
    };
    for (there, nowhere) in [
        ("secret/data/app", "secret/data/none"),
        ("secret/data/app", "none/data/app"),
        ("sys/mounts/secret", "sys/mounts/none"),
        ("sys/mounts", "sys/none"),
        ("sys/policies/acl/known", "sys/policies/acl/none"),
        ("auth/userpass/users/bob", "auth/userpass/users/none"),
        ("auth/userpass/users/bob", "auth/none/users/bob"),
        ("identity/entity/name/bob", "identity/none"),
    ] {
        for method in ["GET", "LIST", "POST", "DELETE"] {
            let there = told(method, there, Value::Null).await;
            assert_eq!(there, told(method, nowhere, Value::Null).await, "{method} {nowhere}");
        }
    }
    let wrong = json!({ "password": "wrong" });
    let known = told("POST", "auth/userpass/login/bob", wrong.clone()).await;
    assert_eq!(known, told("POST", "auth/userpass/login/nobody", wrong).await);
}
