//! People and services leave: their tokens are found and ended at all nodes, by the real commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::BufReader;
use tokio::net::TcpListener;

use super::harness::{Cluster, eventually};
use super::jwt_logins::{self, NOBODY, Provider, asked, tell};
use super::login_mfa;
use super::program::Person;
use super::who_may::{post, text, write_policy};

/// More than one request revokes.
const MANY_TOKENS: usize = 520;

/// Mounts an engine whose leases are users of a stand-in for RabbitMQ, and returns the names of those.
async fn broker(cluster: &Cluster) -> Arc<Mutex<BTreeSet<String>>> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let users = Arc::new(Mutex::new(BTreeSet::new()));
    let known = Arc::clone(&users);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let Some((head, _)) = asked(&mut stream).await else { continue };
            let mut words = head.split(' ');
            let is_found =
                match (words.next(), words.next().and_then(|path| path.strip_prefix("/api/users/"))) {
                    (Some("PUT"), Some(name)) => {
                        known.lock().insert(name.to_owned());
                        true
                    }
                    (Some("DELETE"), Some(name)) => known.lock().remove(name),
                    (_, name) => name.is_none_or(|name| known.lock().contains(name)),
                };
            let status = if is_found { "200 OK" } else { "404 Not Found" };
            tell(&mut stream, status, &json!({ "tags": ["administrator"] })).await;
        }
    });
    post(cluster, "sys/mounts/mq", json!({ "type": "rabbitmq" })).await;
    post(cluster, "mq/config/connection", json!({ "connection_uri": url, "username": "u", "password": "p" }))
        .await;
    post(cluster, "mq/roles/shop", json!({ "tags": "management" })).await;
    users
}

/// The number of nodes that accept the token.
async fn known_at(cluster: &Cluster, token: &str) -> usize {
    let ask = |node| cluster.call_as(node, token, "GET", "auth/token/lookup-self", Value::Null);
    join_all((0..cluster.nodes.len()).map(ask)).await.iter().filter(|answer| answer.status == 200).count()
}

async fn child_of(cluster: &Cluster, parent: &str, body: Value) -> String {
    let made = cluster.call_as(0, parent, "POST", "auth/token/create", body).await.expect(200);
    text(&made.json()["auth"]["client_token"])
}

async fn log_in(cluster: &Cluster, node: usize, path: &str, body: Value) -> Value {
    cluster.try_call(node, "POST", path, body, NOBODY).await.unwrap().expect(200).json()["auth"].take()
}

fn parsed(output: &str) -> Value {
    serde_json::from_str(output).unwrap_or_else(|error| panic!("{error}: {output}"))
}

#[tokio::test]
async fn a_person_loses_everything_at_all_nodes_and_the_next_of_that_name_inherits_nothing() {
    let cluster = Cluster::start(3);
    let (node, operator, users) = (cluster.follower().await, Person::new(&cluster), broker(&cluster).await);
    let as_root = async |line: &str| operator.run_as_root(node, line).await.expect(0);
    post(&cluster, "sys/audit/file", json!({ "type": "file", "options": { "file_path": "audit.log" } }))
        .await;
    post(&cluster, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    let rules = [("secret/data/shop/*", "read"), ("auth/token/create", "update"), ("mq/creds/shop", "read")];
    write_policy(&cluster, "dev", &rules).await;
    write_policy(&cluster, "admin", &[("secret/data/pay", "read"), ("identity/offboard/*", "update sudo")])
        .await;
    for path in ["shop/stripe", "shop/db", "pay", "other"] {
        cluster.put(0, path, "v").await.expect(200);
    }
    let mut logins = Vec::new();
    for name in ["bob", "ann"] {
        let user = json!({ "password": "x", "token_policies": "dev" });
        post(&cluster, &format!("auth/userpass/users/{name}"), user).await;
        logins.push(
            log_in(&cluster, 1, &format!("auth/userpass/login/{name}"), json!({ "password": "x" })).await,
        );
    }
    let [bob, ann] = [0, 1].map(|at| text(&logins[at]["client_token"]));
    let entity = format!("identity/entity/id/{}", text(&logins[0]["entity_id"]));
    post(&cluster, &entity, json!({ "policies": "admin" })).await;
    let phone = login_mfa::demand(&cluster, &logins[0]["entity_id"], "userpass").await;
    let child = child_of(&cluster, &bob, json!({ "display_name": "ci" })).await;
    let batch = child_of(&cluster, &bob, json!({ "type": "batch" })).await;
    cluster.call_as(2, &child, "GET", "secret/data/shop/stripe", Value::Null).await.expect(200);
    for token in [&child, &ann] {
        cluster.call_as(1, token, "GET", "mq/creds/shop", Value::Null).await.expect(200);
    }

    // None of these changes anything.
    let path = "identity/offboard/bob";
    assert!(
        cluster
            .call_as(node, &child, "POST", path, json!({}))
            .await
            .expect(400)
            .errors()
            .contains("your own")
    );
    cluster.call_as(node, &ann, "POST", path, json!({})).await.expect(403);
    for body in [json!({ "dryrun": true }), json!({ "mount": "nowhere" }), json!({ "limit": 0 })] {
        cluster.call(node, "POST", path, body).await.expect(400);
    }
    cluster.call(node, "POST", &format!("{path}?dry_run=true"), json!({})).await.expect(400);
    operator.run_as_root(node, "identity offboard nobody").await.expect(2);
    let planned = parsed(&as_root("identity offboard -dry-run -format=json bob").await.text);
    assert_eq!(planned["could_read"], json!(["secret/pay", "secret/shop/db", "secret/shop/stripe"]));
    assert_eq!((&planned["tokens"], &planned["users"][0]["name"]), (&json!(2), &json!("bob")));
    assert_eq!(planned["has_read"].as_array().unwrap().len(), 1, "{planned}");
    secrets_to_rotate_follow_the_callers_rights(&cluster, node).await;
    assert_eq!((known_at(&cluster, &child).await, users.lock().len()), (3, 2));

    let done = as_root("identity offboard bob").await;
    for token in [&bob, &child, &batch] {
        assert_eq!(known_at(&cluster, token).await, 0);
    }
    let words = done.text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["Success!", "secret/shop/stripe has read version 1", "secret/pay could read"] {
        assert!(
            words.contains(part) && !words.contains("secret/other"),
            "{part}: {}{}",
            done.text,
            done.complaint
        );
    }
    eventually("only the lease of the one who left ends", async || users.lock().len() == 1).await;
    assert_eq!(known_at(&cluster, &ann).await, 3);
    for path in [entity.as_str(), "auth/userpass/users/bob"] {
        cluster.call(node, "GET", path, Value::Null).await.expect(404);
    }
    operator.run_as_root(node, "identity offboard bob").await.expect(2);

    post(&cluster, "auth/userpass/users/bob", json!({ "password": "y" })).await;
    let login = "login -method=userpass -format=json -no-store username=bob password=y";
    operator.run(node, &format!("{login} passcode={}", phone.code(0))).await.expect(2);
    cluster.call(0, "DELETE", "identity/mfa/login-enforcement/all", Value::Null).await.expect(204);
    let new = parsed(&operator.run(node, login).await.expect(0).text)["auth"].take();
    assert!(new["policies"] == json!(["default"]) && new["entity_id"] != logins[0]["entity_id"], "{new}");

    // Deleting a user ends their tokens, with the leases. Offboarding still finds the person.
    as_root("delete auth/userpass/users/ann").await;
    assert_eq!(known_at(&cluster, &ann).await, 0);
    eventually("the last lease ends", async || users.lock().is_empty()).await;
    as_root("identity offboard ann").await;
}

#[tokio::test]
async fn a_person_from_a_provider_cannot_log_in_again_and_namesakes_are_not_guessed() {
    let provider = Provider::start().await;
    let cluster = jwt_logins::start(&provider).await;
    let (node, operator) = (cluster.follower().await, Person::new(&cluster));
    let by_jwt = || json!({ "role": "app", "jwt": provider.token(&json!({})) });
    let external = text(&log_in(&cluster, 0, "auth/jwt/login", by_jwt()).await["client_token"]);
    post(&cluster, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    post(&cluster, "auth/userpass/users/ada", json!({ "password": "x" })).await;
    let local = log_in(&cluster, 0, "auth/userpass/login/ada", json!({ "password": "x" })).await;
    let refused = operator.run_as_root(node, "identity offboard ada").await.expect(2);
    assert!(refused.complaint.contains("several entities"), "{}", refused.complaint);
    // No token has this policy: it counts because Ada has logged in with the role.
    cluster.put(0, "payroll", "v").await.expect(200);
    write_policy(&cluster, "hr", &[("secret/data/payroll", "read")]).await;
    post(&cluster, "auth/jwt/role/app", json!({ "role_type": "jwt", "token_policies": "hr" })).await;
    let done = operator.run_as_root(node, "identity offboard -mount=jwt ada").await.expect(0);
    assert!(done.text.contains("secret/payroll"), "{}", done.text);
    assert!(done.text.contains("auth/jwt/ (by the disabled entity offboarded"), "{}", done.text);
    assert_eq!(known_at(&cluster, &external).await, 0);
    assert_eq!(known_at(&cluster, &text(&local["client_token"])).await, 3);
    cluster.try_call(node, "POST", "auth/jwt/login", by_jwt(), NOBODY).await.unwrap().expect(403);
}

#[tokio::test]
async fn what_a_person_made_for_others_is_named_and_ends_on_request_after_their_entity_is_gone() {
    let cluster = Cluster::start(1);
    let operator = Person::new(&cluster);
    let as_root = async |line: &str| operator.run_as_root(0, line).await.expect(0);
    let ask = async |token: &str, path: &str, body: Value| {
        cluster.call_as(0, token, "POST", path, body).await.expect(200).json()
    };
    for method in ["userpass", "approle"] {
        post(&cluster, &format!("sys/auth/{method}"), json!({ "type": method })).await;
    }
    write_policy(&cluster, "admin", &[("*", "create read update sudo")]).await;
    post(
        &cluster,
        "auth/approle/role/app",
        json!({ "role_id": "app", "secret_id_num_uses": 1, "token_policies": "admin" }),
    )
    .await;
    post(&cluster, "auth/userpass/users/bob", json!({ "password": "x", "token_policies": "admin" })).await;
    let login = log_in(&cluster, 0, "auth/userpass/login/bob", json!({ "password": "x" })).await;
    let bob = text(&login["client_token"]);
    let first = child_of(&cluster, &bob, json!({ "no_parent": true })).await;
    let second = child_of(&cluster, &first, json!({ "no_parent": true })).await;
    let batch = child_of(&cluster, &first, json!({ "no_parent": true, "type": "batch" })).await;
    child_of(&cluster, &first, json!({})).await;
    let key =
        ask(&bob, "sys/access-keys", json!({ "policies": "admin" })).await["data"]["access_key_id"].take();
    let secret_id = ask(&bob, "auth/approle/role/app/secret-id", json!({})).await["data"]["secret_id"].take();
    let service =
        log_in(&cluster, 0, "auth/approle/login", json!({ "role_id": "app", "secret_id": secret_id })).await;
    let of_service = child_of(&cluster, &text(&service["client_token"]), json!({ "no_parent": true })).await;
    cluster.call_as(0, &bob, "POST", "auth/userpass/users/eve", json!({ "password": "x" })).await.expect(204);
    let of_another =
        child_of(&cluster, &cluster.root_token, json!({ "policies": ["default"], "type": "batch" })).await;

    let revoked = as_root(&format!("token revoke {first}")).await.complaint;
    assert!(revoked.contains("still valid (token: 1)"), "its orphan, and not its child: {revoked}");
    let entity = text(&login["entity_id"]);
    let deleted = as_root(&format!("delete identity/entity/id/{entity}")).await.complaint;
    assert!(
        deleted.contains("(access-key: 1, password: 1, token: 3)") && deleted.contains("logins still work"),
        "{deleted}"
    );
    let done = as_root("identity offboard bob").await.text;
    assert!(done.contains(&text(&key)) && done.contains(&text(&service["accessor"])), "{done}");
    cluster.call(0, "GET", "auth/userpass/users/bob", Value::Null).await.expect(404);
    let made = [second, batch, of_service, text(&service["client_token"])];
    for token in &made {
        assert_eq!(known_at(&cluster, token).await, 1);
    }

    cluster
        .call_as(0, &made[0], "POST", "identity/offboard/bob", json!({ "revoke_created": true }))
        .await
        .expect(400);
    let ended = parsed(&as_root("identity offboard -revoke-created -format=json bob").await.text);
    assert_eq!(ended["created"]["counts"], json!({ "access-key": 1, "password": 1, "token": 3 }));
    cluster
        .try_call(0, "POST", "auth/userpass/login/eve", json!({ "password": "x" }), NOBODY)
        .await
        .unwrap()
        .expect(400);
    for token in &made {
        assert_eq!(known_at(&cluster, token).await, 0);
    }
    assert_eq!(known_at(&cluster, &of_another).await, 1);
    assert_eq!(
        as_root(&format!("read -field=status sys/access-keys/{}", text(&key))).await.text.trim(),
        "revoked"
    );
}

#[tokio::test]
async fn the_tokens_of_one_service_are_listed_counted_and_revoked() {
    let cluster = Cluster::start(3);
    let (node, leader, operator) = (cluster.follower().await, cluster.leader().await, Person::new(&cluster));
    let as_root = async |line: &str| operator.run_as_root(node, line).await.expect(0);
    post(&cluster, "sys/auth/approle", json!({ "type": "approle" })).await;
    write_policy(&cluster, "maker", &[("auth/token/create", "update"), ("auth/token/search", "read")]).await;
    for name in ["payment", "orders"] {
        let role = json!({ "role_id": format!("id-{name}"), "bind_secret_id": false,
                           "secret_id_bound_cidrs": "127.0.0.0/8", "token_policies": "maker" });
        post(&cluster, &format!("auth/approle/role/{name}"), role).await;
    }
    let by_role = async |name: &str| {
        log_in(&cluster, leader, "auth/approle/login", json!({ "role_id": format!("id-{name}") })).await
    };
    let mut payment = vec![text(&by_role("payment").await["client_token"])];
    while payment.len() < MANY_TOKENS {
        let logins = join_all((0..40).map(|_| by_role("payment"))).await;
        payment.extend(logins.iter().map(|auth| text(&auth["client_token"])));
    }
    payment.push(child_of(&cluster, &payment[0], json!({})).await);
    let orders = by_role("orders").await;
    post(&cluster, "auth/token/roles/payment", json!({ "allowed_policies": "default" })).await;
    let namesake =
        text(&post(&cluster, "auth/token/create/payment", json!({})).await["auth"]["client_token"]);

    let listed = as_root("token list -role=orders").await.text;
    assert!(listed.contains(&text(&orders["accessor"])) && listed.ends_with("\n1 token\n"), "{listed}");
    assert!(listed.contains("role orders at auth/approle/") && !listed.contains("id-orders"), "{listed}");
    let total = async |flags: &str| {
        parsed(&as_root(&format!("token list -format=json {flags}")).await.text)["total"].take()
    };
    assert_eq!(total("-role=Payment").await, payment.len() + 1);
    assert_eq!(total(&format!("-entity={}", text(&orders["entity_id"]))).await, 1);
    let mut paged = BTreeSet::new();
    let mut after = String::new();
    for _ in 0..3 {
        let path = format!("auth/token/search?role=payment&mount=approle&limit=250&after={after}");
        let page = cluster.call(node, "GET", &path, Value::Null).await.expect(200).json()["data"].take();
        paged.extend(page["tokens"].as_array().unwrap().iter().map(|token| text(&token["accessor"])));
        after = page["next"].as_str().unwrap_or_default().to_owned();
    }
    assert_eq!((paged.len(), after.as_str()), (payment.len(), ""));

    cluster.call_as(node, &payment[0], "GET", "auth/token/search", Value::Null).await.expect(403);
    for body in [
        json!({}),
        json!({ "mount": "approle" }),
        json!({ "role": "" }),
        json!({ "role": "orders", "mont": "x" }),
    ] {
        cluster.call(node, "POST", "auth/token/revoke-matching", body).await.expect(400);
    }
    operator.run_as_root(node, "token revoke -role=orders -self").await.expect(1);
    let none = operator.run_as_root(node, "token revoke -role=paymnet").await.expect(2);
    assert!(!none.text.contains("Success") && none.complaint.contains("No token matches"), "{}", none.text);
    let deleted = as_root("delete auth/token/roles/payment").await;
    let warning = "1 token is still valid: conclave token revoke -role=payment -mount=token";
    assert!(deleted.complaint.contains(warning), "{}", deleted.complaint);
    let revoked = as_root("token revoke -role=payment -mount=approle").await;
    assert_eq!(revoked.text, format!("Success! Revoked {} tokens\n", payment.len()));
    for token in payment.iter().rev().step_by(20) {
        assert_eq!(known_at(&cluster, token).await, 0);
    }
    assert_eq!((total("-role=payment").await, known_at(&cluster, &namesake).await), (json!(1), 3));

    // A node that lags behind must also revoke what was handed out before it was asked.
    for _ in 0..3 {
        by_role("orders").await;
        total("-role=orders").await;
        cluster.signal(node, Signal::STOP);
        let missed = join_all((0..20).map(|_| by_role("orders"))).await;
        let wake = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            cluster.signal(node, Signal::CONT);
        };
        let revoke = cluster.call(node, "POST", "auth/token/revoke-matching", json!({ "role": "orders" }));
        tokio::join!(revoke, wake).0.expect(200);
        for auth in missed {
            assert_eq!(known_at(&cluster, &text(&auth["client_token"])).await, 0);
        }
    }
}

#[tokio::test]
async fn a_user_changes_their_own_password_and_logs_out() {
    let cluster = Cluster::start(1);
    let ann = Person::new(&cluster);
    post(&cluster, "sys/auth/people", json!({ "type": "userpass" })).await;
    post(&cluster, "sys/auth/people/tune", json!({ "user_lockout_config": { "lockout_threshold": "2" } }))
        .await;
    post(&cluster, "sys/auth/others", json!({ "type": "userpass" })).await;
    for mount in ["people", "others"] {
        post(&cluster, &format!("auth/{mount}/users/ann"), json!({ "password": "old" })).await;
    }
    let login =
        |password: &str| format!("login -method=userpass -path=people username=ann password={password}");
    let change = |current: &str| format!("auth change-password current_password={current} password=new");
    ann.run(0, &login("old")).await.expect(0);
    ann.run_as_root(0, &change("old")).await.expect(1);
    let body = json!({ "current_password": "old", "password": "new" });
    cluster.call_as(0, &ann.token(), "POST", "auth/others/change-password", body).await.expect(400);
    assert!(ann.run(0, &change("wrong")).await.expect(2).complaint.contains("current password is wrong"));
    assert_eq!(ann.run(0, &change("old")).await.expect(0).text, "Success! Changed the password of ann\n");
    ann.run(0, &login("old")).await.expect(2);
    ann.run(0, &login("new")).await.expect(0);
    // A stolen token is no way to guess the password.
    for guess in ["one", "two", "new"] {
        ann.run(0, &change(guess)).await.expect(2);
    }

    let token = ann.token();
    assert!(ann.run_as_root(0, "logout").await.expect(0).complaint.contains("set in the environment"));
    assert_eq!((known_at(&cluster, &token).await, known_at(&cluster, &cluster.root_token).await), (0, 1));
    assert!(ann.run(0, "logout").await.expect(0).text.starts_with("Nothing was done"));
    for (stored, line) in [(&token, "logout"), (&cluster.root_token, "logout -no-revoke")] {
        std::fs::write(ann.token_file(), stored).unwrap();
        assert!(ann.run(0, line).await.expect(0).text.starts_with("Forgot") && !ann.token_file().exists());
    }
    assert_eq!(known_at(&cluster, &cluster.root_token).await, 1);
}

async fn secrets_to_rotate_follow_the_callers_rights(cluster: &Cluster, node: usize) {
    let path = "identity/offboard/bob";
    let body = json!({ "dry_run": true, "to_rotate": true });
    let listed = cluster.call(node, "POST", path, body.clone()).await.expect(200).json();
    let rows = listed["data"]["to_rotate"].as_array().unwrap();
    assert_eq!(rows.len(), 3, "{listed}");
    assert_eq!(rows[0]["path"], "secret/shop/stripe");
    assert_eq!(rows[0]["reads"]["versions"], json!([1]));

    let policy = r#"path "identity/offboard/*" { capabilities = ["update", "sudo"] }"#;
    cluster.call(node, "PUT", "sys/policies/acl/offboard", json!({ "policy": policy })).await;
    let created = cluster.call(node, "POST", "auth/token/create", json!({ "policies": ["offboard"] })).await;
    let token = &text(&created.expect(200).json()["auth"]["client_token"]);
    let limited = cluster.call_as(node, token, "POST", path, body).await.expect(200).json();
    assert_eq!(limited["data"]["to_rotate"], json!([]));
    assert!(limited["warnings"].to_string().contains("could not be searched"), "{limited}");
}
