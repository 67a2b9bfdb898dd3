//! KV secrets that follow a static role.

use crate::static_role::tests::{Fake, send, settle, with_role};
use conclave_kernel::failing::Work;
use conclave_system::testing::engines::Harness;
use serde_json::{Value, json};

const FOLLOW: &str =
    r#"POST v2/rotation/shop {"rotator": "database", "mount": "db", "static_role": "app-s"}"#;

/// Two secrets, of which the first follows a static role.
fn following() -> (Harness, Fake) {
    let (mut harness, fake) =
        with_role(r#""alternate_username": "green", "rotation_period": "1h", "grace_period": "10m""#);
    harness.check(
        r#"
        POST sys/mounts/v2 {"type": "kv", "options": {"version": "2"}}
        -> 204
        POST v2/data/shop {"data": {"url": "https://shop", "password": "old", "port": 1.50}}
        -> 200
        POST v2/data/other/shop {"data": {}}
        -> 200
        "#,
    );
    let answer = harness.send(FOLLOW);
    assert_eq!(answer.status, 204, "{}", answer.error);
    (harness, fake)
}

/// The present version of a secret, and its username and password.
fn secret(harness: &mut Harness, name: &str) -> (u64, Value, Value) {
    let answer = harness.send(&format!("GET v2/data/{name}")).data;
    let data = &answer["data"];
    (answer["metadata"]["version"].as_u64().unwrap(), data["username"].clone(), data["password"].clone())
}

fn credentials(harness: &mut Harness) -> (Value, Value) {
    let answer = harness.send("GET db/static-creds/app-s").data;
    (answer["username"].clone(), answer["password"].clone())
}

fn check(harness: &mut Harness, name: &str, version: u64) {
    let (username, password) = credentials(harness);
    assert!(username.is_string() && password.is_string());
    assert_eq!(secret(harness, name), (version, username, password), "{name}");
}

fn rotate(harness: &mut Harness, fake: &mut Fake) {
    assert_eq!(send(harness, fake, "POST db/rotate-role/app-s {}").status, 204);
    settle(harness, fake);
}

#[test]
fn secrets_get_each_new_password_of_the_static_role_that_they_follow() {
    let (mut harness, mut fake) = following();
    check(&mut harness, "shop", 2);
    // These are for people.
    let strict = r#"POST v2/metadata/shop {"cas_required": true, "max_versions": 1}"#;
    assert_eq!(harness.send(strict).status, 204);
    let answer = harness.send(
        r#"POST v2/rotation/other/shop {"rotator": "database", "mount": "db/", "static_role": "app-s", "username_field": "user", "password_field": "pass"}"#,
    );
    assert_eq!(answer.status, 204, "{}", answer.error);
    harness.now_ms += 3_600_000;
    settle(&mut harness, &mut fake);
    check(&mut harness, "shop", 3);
    rotate(&mut harness, &mut fake);
    check(&mut harness, "shop", 4);
    let reported = harness.send("GET v2/data/shop");
    assert!(reported.data_text.contains("\"port\":1.50") && reported.data["data"]["url"] == "https://shop");
    let (username, password) = credentials(&mut harness);
    let reported = harness.send("GET v2/data/other/shop").data;
    assert_eq!(reported["data"], json!({"user": username, "pass": password}));

    let reported = harness.send("GET v2/rotation/shop").data;
    assert_eq!(
        (&reported["rotator"], &reported["mount"], &reported["static_role"], &reported["failure"]),
        (&json!("database"), &json!("db/"), &json!("app-s"), &Value::Null)
    );
    let versions =
        reported["rotations"].as_array().unwrap().iter().map(|past| past["version"].as_u64().unwrap());
    assert_eq!(versions.collect::<Vec<_>>(), [2, 3, 4]);
    assert!(
        reported["next_rotation"].is_string() && !reported.to_string().contains(password.as_str().unwrap())
    );
    // Nothing is written without a change.
    assert_eq!(harness.send(FOLLOW).status, 204);
    harness.now_ms += 600_000;
    settle(&mut harness, &mut fake);
    check(&mut harness, "shop", 4);
    assert_eq!(harness.send("DELETE v2/rotation/shop").status, 204);
    rotate(&mut harness, &mut fake);
    assert_eq!(secret(&mut harness, "shop").0, 4, "it follows no more");
}

#[test]
fn a_change_that_cannot_be_written_is_written_as_soon_as_it_can() {
    let (mut harness, mut fake) = following();
    assert_eq!(harness.send(r#"POST v2/data/shop {"data": {"password": "mine"}}"#).status, 200);
    harness.now_ms += 600_000;
    settle(&mut harness, &mut fake);
    assert_eq!(secret(&mut harness, "shop").2, "mine", "it stays until the next change");
    rotate(&mut harness, &mut fake);
    check(&mut harness, "shop", 4);

    assert_eq!(harness.send("DELETE v2/data/shop").status, 204);
    rotate(&mut harness, &mut fake);
    let answer = harness.send("GET v2/rotation/shop").data;
    assert!(answer["failure"].as_str().unwrap().contains("is deleted"), "{answer}");
    for _ in 0..6 {
        harness.now_ms += 600_000;
        settle(&mut harness, &mut fake);
    }
    assert_eq!(crate::tests::failing(&mut harness, Work::Rotation).count, 1);
    let answer = crate::tests::failure_report(&mut harness, "");
    assert_eq!(answer["failing"][0]["path"], "v2/rotation/shop");
    assert_eq!(harness.send(r#"POST v2/data/shop {"data": {"a": 1}}"#).status, 200);
    harness.now_ms += 600_000;
    settle(&mut harness, &mut fake);
    check(&mut harness, "shop", 6);
    assert_eq!(crate::tests::failing(&mut harness, Work::Rotation).count, 0);
    assert_eq!(harness.send("GET v2/rotation/shop").data["failure"], Value::Null);
}

#[test]
fn a_role_or_a_mount_that_is_gone_leaves_the_secret_as_it_is() {
    let (mut harness, mut fake) = following();
    assert_eq!(harness.send("DELETE db/static-roles/app-s").status, 204);
    settle(&mut harness, &mut fake);
    assert_eq!(secret(&mut harness, "shop").0, 2);
    let answer = harness.send("GET v2/rotation/shop").data;
    assert_eq!(answer["failure"], "there is no static role app-s");
    let role =
        r#"POST db/static-roles/app-s {"db_name": "main", "username": "red", "rotation_period": "1h"}"#;
    assert_eq!(send(&mut harness, &mut fake, role).status, 204);
    settle(&mut harness, &mut fake);
    check(&mut harness, "shop", 3);

    let mut other = harness.fork();
    assert_eq!(other.send("DELETE sys/mounts/v2").status, 204);
    other.housekeep();
    rotate(&mut other, &mut fake);
    assert_eq!(harness.send("DELETE sys/mounts/db").status, 204);
    settle(&mut harness, &mut fake);
    let answer = harness.send("GET v2/rotation/shop").data;
    assert!(answer["failure"].as_str().unwrap().contains("disabled"), "{answer}");
    assert_eq!(secret(&mut harness, "shop").0, 3);
}

#[test]
fn a_restored_secret_gets_the_password_that_holds() {
    let (mut before, mut fake) = following();
    let mut restored = before.fork();
    rotate(&mut before, &mut fake);
    rotate(&mut before, &mut fake);
    assert_ne!(secret(&mut restored, "shop").2, secret(&mut before, "shop").2);
    restored.merge(&before);
    restored.now_ms = before.now_ms;
    settle(&mut restored, &mut fake);
    check(&mut restored, "shop", 3);
    assert_eq!(secret(&mut restored, "shop").2, secret(&mut before, "shop").2);
}

#[test]
fn a_lost_leader_loses_no_change_and_a_writer_in_between_is_not_overwritten() {
    let (mut harness, mut fake) = following();
    assert_eq!(send(&mut harness, &mut fake, "POST db/rotate-role/app-s {}").status, 204);
    let entry = conclave_kernel::due::next(&harness.context(), None).unwrap().expect("the secret is due");
    let conclave_kernel::due::Step::Commit(txn) = harness.decide_due(&entry, None) else {
        panic!("something else is asked for")
    };
    assert_eq!(harness.send(r#"PATCH v2/data/shop {"data": {"new": "field"}}"#).status, 200);
    assert!(harness.view.apply(&txn).is_err(), "the secret has changed since");
    settle(&mut harness, &mut fake);
    check(&mut harness, "shop", 4);
    assert_eq!(harness.send("GET v2/data/shop").data["data"]["new"], "field");
}

#[test]
fn mistakes_in_what_to_follow_are_named() {
    let (mut harness, _) = following();
    let records = harness.view.len();
    for (line, message) in [
        (r#"POST v2/rotation/shop {"rotator": "database"}"#, "mount is missing"),
        (r#"POST v2/rotation/shop {"rotator": "database", "mount": "db"}"#, "static_role is missing"),
        (
            r#"POST v2/rotation/shop {"rotator": "database", "mount": "v2", "static_role": "x"}"#,
            "a database mount",
        ),
        (
            r#"POST v2/rotation/shop {"rotator": "database", "mount": "db", "static_role": "x"}"#,
            "no static role x",
        ),
        (
            r#"POST v2/rotation/shop {"rotator": "database", "mount": "db", "static_role": "app-s", "username_field": "password"}"#,
            "must differ",
        ),
        (
            r#"POST v2/rotation/none {"rotator": "database", "mount": "db", "static_role": "app-s"}"#,
            "no such secret",
        ),
        (r#"POST v2/rotation/shop {"rotator": "webhook", "url": "https://h/"}"#, "follows a static role"),
        ("POST v2/rotate/shop {}", "rotate-role"),
        ("POST v2/confirm-rotation/shop {}", "confirm-rotation/NAME"),
    ] {
        let answer = harness.send(line);
        assert!(answer.status == 400 && answer.error.contains(message), "{line}: {}", answer.error);
    }
    assert_eq!(harness.view.len(), records);
    assert_eq!(
        harness.send(r#"POST v2/rotation/other/shop {"rotator": "webhook", "url": "https://h/"}"#).status,
        200
    );
    let answer = harness.send(&FOLLOW.replace("rotation/shop", "rotation/other/shop"));
    assert!(answer.error.contains("has another rotator"), "{}", answer.error);
}
