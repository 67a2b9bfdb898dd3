//! The settings of mounts and secrets, and what they do: compared with OpenBao 2.7.2 like the other scripts.

use conclave_system::testing::engines::Harness;
use serde_json::json;

use super::version_of;

#[test]
fn only_so_many_versions_are_kept_as_secret_mount_or_default_say() {
    let mut harness = Harness::with_mounts(crate::ENGINES);
    let known = |harness: &mut Harness| {
        let data = harness.send("GET v2/metadata/foo").data;
        let numbers: Vec<String> = data["versions"].as_object().unwrap().keys().cloned().collect();
        (numbers.len(), data["oldest_version"].as_u64().unwrap(), data["current_version"].as_u64().unwrap())
    };
    let put =
        |harness: &mut Harness| assert_eq!(harness.send(r#"POST v2/data/foo {"data":{"a":1}}"#).status, 200);
    for _ in 0..12 {
        put(&mut harness);
    }
    assert_eq!(known(&mut harness), (10, 3, 12));
    harness.send(r#"POST v2/config {"max_versions":3}"#);
    assert_eq!(known(&mut harness), (10, 3, 12));
    put(&mut harness);
    assert_eq!(known(&mut harness), (3, 11, 13));
    harness.send(r#"POST v2/metadata/foo {"max_versions":5}"#);
    put(&mut harness);
    assert_eq!(known(&mut harness), (4, 11, 14));
    harness.send(r#"POST v2/metadata/foo {"max_versions":1}"#);
    put(&mut harness);
    assert_eq!(known(&mut harness), (1, 15, 15));
    assert_eq!(harness.send("GET v2/data/foo?version=14").status, 404);
    assert_eq!(harness.view.lasting(), 3, "the table, the metadata and one version");
}

#[test]
fn versions_are_deleted_by_themselves_after_the_shorter_time() {
    let mut harness = Harness::with_mounts(crate::ENGINES);
    let deletion = |harness: &mut Harness| {
        harness.send(r#"POST v2/data/dv {"data":{"a":1}}"#).data["deletion_time"].as_str().unwrap().to_owned()
    };
    harness.send(r#"POST v2/metadata/dv {"delete_version_after":"1s"}"#);
    assert_eq!(deletion(&mut harness), "2023-11-14T22:13:21.004Z");
    assert_eq!(version_of(&mut harness, "GET v2/data/dv"), (200, 1, true, false));
    harness.now_ms += 1_000;
    assert_eq!(version_of(&mut harness, "GET v2/data/dv"), (404, 1, true, false));
    // Undeleting counts from now.
    harness.send(r#"POST v2/undelete/dv {"versions":[1]}"#);
    assert_eq!(version_of(&mut harness, "GET v2/data/dv"), (200, 1, true, false));

    harness.send(r#"POST v2/config {"delete_version_after":"10s"}"#);
    assert_eq!(deletion(&mut harness), "2023-11-14T22:13:22.01Z");
    harness.send(r#"POST v2/metadata/dv {"delete_version_after":"20s"}"#);
    assert_eq!(deletion(&mut harness), "2023-11-14T22:13:31.012Z");
    harness.send(r#"POST v2/metadata/dv {"delete_version_after":"0s"}"#);
    assert_eq!(deletion(&mut harness), "2023-11-14T22:13:31.014Z");
    harness.send(r#"POST v2/config {"delete_version_after":"-5s"}"#);
    harness.send(r#"POST v2/metadata/dv {"delete_version_after":"20s"}"#);
    assert_eq!(deletion(&mut harness), "");
    assert_eq!(harness.send("GET v2/config").data["delete_version_after"], "-1s");
}

#[test]
fn the_mounts_settings_are_read_and_changed() {
    Harness::with_mounts(crate::ENGINES).check(
        r#"
        GET v2/config
        -> 200 {"cas_required":false,"delete_version_after":"0s","max_versions":0,"metadata_cas_required":false}
        POST v2/config {"max_versions":"5","cas_required":true,"delete_version_after":"1h30m"}
        -> 204
        GET v2/config
        -> 200 {"cas_required":true,"delete_version_after":"1h30m0s","max_versions":5,"metadata_cas_required":false}
        POST v2/config {"delete_version_after":90,"max_versions":null,"metadata_cas_required":true}
        -> 204
        POST v2/config {"delete_version_after":null,"bogus":1}
        -> 204
        GET v2/config
        -> 200 {"cas_required":true,"delete_version_after":"1m30s","max_versions":0,"metadata_cas_required":true}
        POST v2/config {}
        -> 204
        POST v2/config {"cas_required":"bogus"}
        -> 400
        POST v2/config {"max_versions":-1}
        -> 400 error converting input for field "max_versions": expected 0 to 10000
        POST v2/config {"max_versions":10001}
        -> 400
        POST v2/config {"delete_version_after":1.5}
        -> 400
        DELETE v2/config
        -> 405
        PATCH v2/config {"max_versions":3}
        -> 405
        LIST v2/config
        -> 404
        "#,
    );
}

#[test]
fn metadata_is_made_changed_patched_and_deleted() {
    Harness::with_mounts(crate::ENGINES).check(
        r#"
        GET v2/metadata/m
        -> 404
        DELETE v2/metadata/m
        -> 204
        PATCH v2/metadata/m {"max_versions":2}
        -> 404
        POST v2/metadata/m {}
        -> 204
        GET v2/metadata/m
        -> 404
        POST v2/metadata/m {"custom_metadata":{"a":5,"t":true},"delete_version_after":"2s","max_versions":4,"cas_required":true}
        -> 204
        GET v2/metadata/m
        -> 200 {"cas_required":true,"created_time":"2023-11-14T22:13:20.008Z","current_metadata_version":1,"current_version":0,"custom_metadata":{"a":"5","t":"1"},"delete_version_after":"2s","max_versions":4,"metadata_cas_required":false,"oldest_version":0,"updated_time":"2023-11-14T22:13:20.008Z","versions":{}}
        GET v2/data/m
        -> 404
        POST v2/metadata/m {"custom_metadata":{"b":"2","c":"3"}}
        -> 204
        PATCH v2/metadata/m {"custom_metadata":{"b":null,"d":"4"},"max_versions":null}
        -> 204
        PATCH v2/metadata/m {"bogus":1}
        -> 204
        GET v2/metadata/m
        -> 200 {"cas_required":true,"created_time":"2023-11-14T22:13:20.008Z","current_metadata_version":3,"current_version":0,"custom_metadata":{"c":"3","d":"4"},"delete_version_after":"2s","max_versions":0,"metadata_cas_required":false,"oldest_version":0,"updated_time":"2023-11-14T22:13:20.012Z","versions":{}}
        PATCH v2/metadata/m {"custom_metadata":null,"cas_required":null,"delete_version_after":null}
        -> 204
        GET v2/metadata/m
        -> 200 {"cas_required":false,"created_time":"2023-11-14T22:13:20.008Z","current_metadata_version":4,"current_version":0,"custom_metadata":null,"delete_version_after":"2s","max_versions":0,"metadata_cas_required":false,"oldest_version":0,"updated_time":"2023-11-14T22:13:20.015Z","versions":{}}
        POST v2/data/m {"data":{"a":1},"options":{"cas":0}}
        -> 200
        DELETE v2/metadata/m
        -> 204
        GET v2/data/m
        -> 404
        GET v2/metadata/m
        -> 404
        POST v2/metadata/m {"delete_version_after":"-1s"}
        -> 400 error converting input for field "delete_version_after": cannot provide negative value
        POST v2/metadata/m {"max_versions":"bad"}
        -> 400
        "#,
    );
}

#[test]
fn deleting_metadata_leaves_no_record() {
    let mut harness = Harness::with_mounts(crate::ENGINES);
    for _ in 0..5 {
        harness.send(r#"POST v2/data/foo {"data":{"a":1}}"#);
    }
    harness.send(r#"POST v2/destroy/foo {"versions":[2]}"#);
    harness.send("DELETE v2/metadata/foo");
    assert_eq!(harness.view.len(), 2, "only the mount table and the tombstone of version 2 are left");
}

#[test]
fn custom_metadata_is_limited_and_its_content_is_never_in_a_refusal() {
    let mut harness = Harness::with_mounts(crate::ENGINES);
    let keys =
        |count: usize| (0..count).map(|n| (format!("k{n}"), json!("v"))).collect::<serde_json::Map<_, _>>();
    let mut post = |method: &str, custom: serde_json::Value| {
        let answer = harness.send(&format!("{method} v2/metadata/m {}", json!({"custom_metadata": custom})));
        assert!(!answer.error.contains("canary"), "{}", answer.error);
        (answer.status, answer.error)
    };
    assert_eq!(post("POST", json!(keys(64))).0, 204);
    let (status, message) = post("POST", json!(keys(65)));
    assert_eq!(status, 400);
    assert_eq!(
        message,
        "custom_metadata validation failed: payload must contain at most 64 keys, provided 65"
    );
    assert_eq!(post("PATCH", json!({"one more": "v"})).0, 400);
    assert_eq!(post("PATCH", json!({"one more": "v", "k0": null})).0, 204);
    assert_eq!(post("POST", json!({"canary": "é".repeat(256)})).0, 204);
    for bad in [
        json!({"canary": "x".repeat(513)}),
        json!({"canary".repeat(22): "x"}),
        json!({"canary": ""}),
        json!({"canary": null}),
        json!({"": "canary"}),
        json!({"canary": "x\ny"}),
        json!({"canary": {"x": 1}}),
        json!("canary"),
        json!(["canary=y"]),
    ] {
        assert_eq!(post("POST", bad).0, 400);
    }
}

#[test]
fn metadata_has_its_own_check_and_set() {
    Harness::with_mounts(crate::ENGINES).check(
        r#"
        POST v2/metadata/mc {"metadata_cas":1,"max_versions":2}
        -> 400 metadata_cas must be 0 when creating new metadata
        POST v2/metadata/mc {"metadata_cas":0,"max_versions":2}
        -> 204
        POST v2/metadata/mc {"metadata_cas":0,"max_versions":3}
        -> 400 metadata check-and-set parameter does not match the current version
        POST v2/metadata/mc {"metadata_cas":"1","metadata_cas_required":true}
        -> 204
        POST v2/metadata/mc {"max_versions":4}
        -> 400 metadata check-and-set parameter required for this call
        PATCH v2/metadata/mc {"max_versions":4}
        -> 400 metadata check-and-set parameter required for this call
        PATCH v2/metadata/mc {"metadata_cas":null,"max_versions":4}
        -> 400 metadata check-and-set parameter does not match the current version
        PATCH v2/metadata/mc {"max_versions":4,"metadata_cas":2,"metadata_cas_required":null}
        -> 204
        POST v2/metadata/mc {"max_versions":5}
        -> 204
        POST v2/config {"metadata_cas_required":true}
        -> 204
        POST v2/metadata/new {"max_versions":2}
        -> 400 metadata check-and-set parameter required for this call
        POST v2/metadata/new {"metadata_cas_required":false,"metadata_cas":0}
        -> 200 ! "metadata_cas_required" set to false, but is mandated by backend config. This value will be ignored.
        "#,
    );
}
