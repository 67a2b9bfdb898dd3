//! The mount table as its clients see it; compared with OpenBao 2.7.2 line by line.

use conclave_kernel::Operation;
use conclave_kv::BATCH_RECORDS_MAX;
use serde_json::{Value, json};

use super::housekeeping::{BATCH_DELETES_MAX, next_batch};
use crate::testing::engines::Harness;

#[test]
fn mounts_are_enabled_where_nothing_is() {
    Harness::new(crate::tests::ENGINES).check(
        r#"
        POST sys/mounts/a {"type":"kv"}
        -> 204
        POST sys/mounts/b {"type":"kv","options":{"version":2}}
        -> 204
        POST sys/mounts/x/y/z {"type":"kv-v2","description":"d"}
        -> 204
        POST sys/mounts/a {"type":"kv"}
        -> 400 path is already in use at a/
        POST sys/mounts/a/b {"type":"kv"}
        -> 400 path is already in use at a/
        POST sys/mounts/x/y {"type":"kv"}
        -> 400 path is already in use at x/y/z/
        POST sys/mounts/aa {"type":"kv","config":null,"options":null,"description":null}
        -> 204
        POST sys/mounts/sys {"type":"kv"}
        -> 400 cannot mount "sys/"
        POST sys/mounts/auth/x {"type":"kv"}
        -> 400 cannot mount "auth/x/"
        POST sys/mounts/cubbyhole/x {"type":"kv"}
        -> 400 cannot mount "cubbyhole/x/"
        POST sys/mounts/identity {"type":"kv"}
        -> 400 cannot mount "identity/"
        POST sys/mounts/n {}
        -> 400 backend type must be specified as a string
        POST sys/mounts/n {"type":""}
        -> 400 backend type must be specified as a string
        POST sys/mounts/n {"type":"cubbyhole"}
        -> 400 mount type of "cubbyhole" is not mountable
        POST sys/mounts/n {"type":"nope"}
        -> 400
        POST sys/mounts/n {"type":"kv","options":{"version":"3"}}
        -> 400
        POST sys/mounts/n {"type":"kv","config":{"default_lease_ttl":"1h","max_lease_ttl":"30m"}}
        -> 400 given default lease TTL greater than given max lease TTL
        POST sys/mounts/n {"type":"kv","config":{"default_lease_ttl":"9000h"}}
        -> 400 given default lease TTL greater than system max lease TTL of 2764800
        POST sys/mounts/n {"type":"kv","config":{"default_lease_ttl":"abc"}}
        -> 400
        POST sys/mounts/n {"type":"kv","config":{"listing_visibility":"bogus"}}
        -> 400
        POST sys/mounts/n {"type":"kv","local":"yes"}
        -> 400
        "#,
    );
}

#[test]
fn a_mount_is_shown_with_what_was_set() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    harness.check(
        r#"
        POST sys/mounts/b {"type":"kv-v2","description":"d","config":{"default_lease_ttl":"1h","max_lease_ttl":"3h","listing_visibility":"unauth","force_no_cache":true,"audit_non_hmac_request_keys":["a"],"passthrough_request_headers":["X-A"],"allowed_response_headers":"X-B"},"seal_wrap":true}
        -> 204
        GET sys/mounts/b/tune
        -> 200 {"allowed_response_headers":["X-B"],"audit_non_hmac_request_keys":["a"],"default_lease_ttl":3600,"description":"d","force_no_cache":true,"listing_visibility":"unauth","max_lease_ttl":10800,"options":{"version":"2"},"passthrough_request_headers":["X-A"]}
        POST sys/mounts/a {"type":"kv"}
        -> 204
        GET sys/mounts/a/tune
        -> 200 {"default_lease_ttl":2764800,"description":"","force_no_cache":false,"max_lease_ttl":2764800}
        GET sys/mounts/nope
        -> 400 No secret engine mount at nope/
        GET sys/mounts/nope/tune
        -> 400 cannot fetch sysview for path "nope/"
        "#,
    );
    let shown = harness.send("GET sys/mounts/b").data;
    let all = harness.send("GET sys/mounts").data;
    assert_eq!(all["b/"], shown);
    assert_eq!(
        all.as_object().unwrap().keys().collect::<Vec<_>>(),
        ["a/", "b/", "cubbyhole/", "identity/", "sys/"]
    );
    let fields = shown.as_object().unwrap().keys().map(String::as_str).collect::<Vec<_>>();
    assert_eq!(
        fields,
        [
            "accessor",
            "config",
            "deprecation_status",
            "description",
            "external_entropy_access",
            "local",
            "options",
            "plugin_version",
            "running_plugin_version",
            "running_sha256",
            "seal_wrap",
            "type",
            "uuid"
        ]
    );
    assert_eq!((&shown["type"], &shown["options"]), (&json!("kv"), &json!({"version": "2"})));
    let accessor = shown["accessor"].as_str().unwrap();
    assert!(accessor.starts_with("kv_") && accessor.len() == 11);
    assert!(shown["uuid"].as_str().unwrap().parse::<uuid::Uuid>().is_ok());
}

#[test]
fn the_servers_own_paths_are_shown_and_cannot_be_changed() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    let all = harness.send("GET sys/mounts").data;
    let shown = &all["sys/"];
    assert_eq!((&shown["type"], &shown["options"]), (&json!("system"), &Value::Null));
    assert!(shown["uuid"].as_str().unwrap().parse::<uuid::Uuid>().is_ok());
    assert!(shown["accessor"].as_str().unwrap().starts_with("system_"));
    assert_eq!(shown.get("deprecation_status"), None);
    assert_eq!(&harness.send("GET sys/mounts/sys").data, shown);
    let mut served = harness.send("GET sys/internal/ui/mounts/sys/health").data;
    assert_eq!(served.as_object_mut().unwrap().remove("path"), Some(json!("sys/")));
    assert_eq!(&served, shown);
    harness.check(
        r#"
        GET sys/mounts/sys/tune
        -> 200 {"default_lease_ttl":2764800,"description":"system endpoints used for control, policy and debugging","force_no_cache":false,"max_lease_ttl":2764800,"passthrough_request_headers":["Accept"]}
        POST sys/mounts/sys/tune {"description":"x"}
        -> 400 cannot tune parameter description of sys/
        POST sys/mounts/sys/tune {"default_lease_ttl":"1h","description":"x"}
        -> 400 cannot tune parameter default_lease_ttl of sys/
        POST sys/mounts/sys/tune {"options":{"version":"2"}}
        -> 400 cannot tune parameter options of sys/
        DELETE sys/mounts/sys
        -> 400 cannot unmount "sys/"
        POST sys/mounts/sys {"type":"kv"}
        -> 400 cannot mount "sys/"
        POST sys/mounts/a {"type":"kv"}
        -> 204
        POST sys/remount {"from":"sys","to":"b"}
        -> 400 cannot remount "sys/"
        POST sys/remount {"from":"a","to":"sys"}
        -> 400 cannot remount to destination sys/
        "#,
    );
    // It is in no record: what is stored now shows it once, and unchanged.
    assert_eq!(harness.send("GET sys/mounts").data["sys/"], *shown);
    assert_eq!(harness.table().iter().map(|mount| mount.path().to_owned()).collect::<Vec<_>>(), ["a/"]);
}

#[test]
fn the_preflight_of_clients_finds_the_mount_of_any_path() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    harness.send(r#"POST sys/mounts/x/y {"type":"kv-v2"}"#);
    for path in ["x/y", "x/y/", "x/y/data/foo"] {
        let answer = harness.send(&format!("GET sys/internal/ui/mounts/{path}"));
        assert_eq!(answer.data["path"], "x/y/", "{path}");
        assert_eq!(answer.data["options"]["version"], "2");
    }
    for path in ["x", "x/", "x/yy", "other"] {
        assert_eq!(harness.send(&format!("GET sys/internal/ui/mounts/{path}")).status, 403, "{path}");
    }
}

#[test]
fn paths_resolve_to_their_mount_and_what_is_below() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    for path in ["a", "a-b", "b/c", "z"] {
        harness.send(&format!("POST sys/mounts/{path} {{\"type\":\"kv\"}}"));
    }
    let table = harness.table();
    let resolved =
        |path: &'static str| table.resolve(path).map(|(mount, rest)| (mount.path().to_owned(), rest));
    let expect = |mount: &str, rest| Some((mount.to_owned(), rest));
    assert_eq!(resolved("a/x/y"), expect("a/", "x/y"));
    assert_eq!(resolved("a"), expect("a/", ""));
    assert_eq!(resolved("a/"), expect("a/", ""));
    assert_eq!(resolved("a-b/x"), expect("a-b/", "x"));
    assert_eq!(resolved("b/c/"), expect("b/c/", ""));
    assert_eq!(resolved("b/cc"), None);
    assert_eq!(resolved("b"), None);
    assert_eq!(resolved("zz/x"), None);
    assert_eq!(resolved(""), None);
}

#[test]
fn tuning_changes_what_is_given_and_nothing_else() {
    Harness::with_mounts(crate::tests::ENGINES).check(
        r#"
        POST sys/mounts/v1/tune {"default_lease_ttl":"30m"}
        -> 204
        POST sys/mounts/v1/tune {"description":"new"}
        -> 204
        POST sys/mounts/v1/tune {"max_lease_ttl":"10m"}
        -> 400 backend max lease TTL of 600 would be less than backend default lease TTL of 1800
        GET sys/mounts/v1/tune
        -> 200 {"default_lease_ttl":1800,"description":"new","force_no_cache":false,"max_lease_ttl":2764800,"options":{"version":"1"}}
        POST sys/mounts/v1/tune {"default_lease_ttl":"system","options":{"foo":"bar"}}
        -> 204
        POST sys/mounts/v1/tune {"listing_visibility":"hidden","audit_non_hmac_request_keys":["a","b"]}
        -> 204
        GET sys/mounts/v1/tune
        -> 200 {"audit_non_hmac_request_keys":["a","b"],"default_lease_ttl":2764800,"description":"new","force_no_cache":false,"listing_visibility":"hidden","max_lease_ttl":2764800,"options":{"foo":"bar","version":"1"}}
        POST sys/mounts/v1/tune {"options":{"foo":""},"audit_non_hmac_request_keys":[],"listing_visibility":""}
        -> 204
        GET sys/mounts/v1/tune
        -> 200 {"default_lease_ttl":2764800,"description":"new","force_no_cache":false,"max_lease_ttl":2764800,"options":{"version":"1"}}
        POST sys/mounts/v1/tune {}
        -> 204
        POST sys/mounts/nope/tune {"description":"x"}
        -> 400 tune of path "nope/" failed: no mount entry found
        POST sys/mounts/v1/tune {"token_type":"service"}
        -> 400 'token_type' can only be modified on auth mounts
        POST sys/mounts/v2/tune {"options":{"version":"1"}}
        -> 400 cannot downgrade mount from version 2
        POST sys/mounts/v2/tune {"options":{"version":"2"}}
        -> 204
        POST sys/mounts/v1/tune {"options":{"version":"3"}}
        -> 400
        "#,
    );
}

#[test]
fn a_move_keeps_all_data_and_reports_success() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    harness.send(r#"POST v2/data/foo {"data":{"a":1}}"#);
    let answer = harness.send(r#"POST sys/remount {"from":"v2","to":"new/place/"}"#);
    assert_eq!((answer.status, answer.warnings.len()), (200, 1));
    let id = answer.data["migration_id"].as_str().unwrap().to_owned();
    let status = harness.send(&format!("GET sys/remount/status/{id}"));
    assert_eq!(status.data["migration_info"]["status"], "success");
    assert_eq!(harness.send("GET new/place/data/foo").data["data"], json!({"a": 1}));
    harness.check(
        r#"
        GET v2/data/foo
        -> 404
        GET sys/remount/status/other
        -> 404
        POST sys/remount {"from":"nope","to":"a34"}
        -> 400 no matching mount at "nope/"
        POST sys/remount {"from":"v1","to":"new/place"}
        -> 400 path already in use at "new/place/"
        POST sys/remount {"from":"v1","to":"v1"}
        -> 400 path already in use at "v1/"
        POST sys/remount {"from":"v1","to":"new"}
        -> 400 path already in use at "new/place/"
        POST sys/remount {"from":"v1","to":"sys/x"}
        -> 400 cannot remount to destination sys/x/
        POST sys/remount {"from":"sys","to":"x9"}
        -> 400 cannot remount "sys/"
        POST sys/remount {"from":"v1"}
        -> 400 both 'from' and 'to' path must be specified as a string
        "#,
    );
}

#[test]
fn a_disabled_mount_is_unreachable_at_once_and_its_records_go_later() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    let secrets = BATCH_DELETES_MAX + 10;
    for number in 0..secrets {
        harness.send(&format!("POST v1/dir{}/s{number} {{\"a\":1}}", number % 7));
    }
    harness.send(r#"POST v2/data/kept {"data":{"a":1}}"#);
    harness.check(
        r#"
        DELETE sys/mounts/v1
        -> 204
        GET v1/dir0/s0
        -> 404
        DELETE sys/mounts/v1
        -> 204
        DELETE sys/mounts/sys
        -> 400 cannot unmount "sys/"
        POST sys/mounts/v1 {"type":"kv"}
        -> 204
        GET v1/dir0/s0
        -> 404
        LIST v1/
        -> 404
        "#,
    );
    assert!(harness.view.len() > secrets);
    assert_eq!(harness.housekeep(), 3, "two batches of records, one of the table");
    // The table, and the two records of the secret in the other mount.
    assert_eq!(harness.view.len(), 3);
    assert_eq!(harness.send("GET v2/data/kept").status, 200);
    assert_eq!(harness.housekeep(), 0);
}

#[test]
fn a_write_decided_before_a_mount_was_disabled_does_not_land() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    for line in [
        r#"POST v1/foo {"a":1}"#,
        r#"POST v2/data/foo {"data":{"a":1}}"#,
        r#"POST v2/config {"max_versions":3}"#,
    ] {
        let mut harness = harness.fork();
        let plan = harness.plan(line).unwrap();
        let mount = &line[5..7];
        assert_eq!(harness.send(&format!("DELETE sys/mounts/{mount}")).status, 204);
        assert!(harness.view.apply(&plan.txn).is_err(), "{line}");
    }
    // Two changes of the table decided from the same revision: the second must plan again.
    let first = harness.plan(r#"POST sys/mounts/a {"type":"kv"}"#).unwrap();
    let second = harness.plan(r#"POST sys/mounts/a/b {"type":"kv"}"#).unwrap();
    assert!(harness.view.apply(&first.txn).is_ok());
    assert!(harness.view.apply(&second.txn).is_err());
}

#[test]
fn an_upgraded_mount_keeps_every_secret_as_its_first_version() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    let secrets = BATCH_RECORDS_MAX + 5;
    for number in 0..secrets {
        harness.send(&format!("POST v1/dir/s{number} {{\"n\":9007199254740993,\"number\":{number}}}"));
    }
    harness.send(r#"POST v1/dir {"a":1}"#);
    let late = harness.plan(r#"POST v1/late {"a":1}"#).unwrap();
    harness.check(
        r#"
        POST sys/mounts/v1/tune {"options":{"version":"2"}}
        -> 200 ! Upgrading mount from version 1 to version 2: all secrets stay available meanwhile.
        POST sys/mounts/v1/tune {"options":{"version":"1"}}
        -> 400 cannot downgrade mount from version 2
        "#,
    );
    assert!(harness.view.apply(&late.txn).is_err(), "a late KV v1 write must not be lost");
    assert!(harness.housekeep() >= 3);
    for number in [0, 1, secrets - 1] {
        let answer = harness.send(&format!("GET v1/data/dir/s{number}"));
        assert_eq!(
            answer.data_text.split(",\"metadata\"").next().unwrap(),
            format!("{{\"data\":{{\"n\":9007199254740993,\"number\":{number}}}")
        );
        assert_eq!(answer.data["metadata"]["version"], 1);
    }
    assert_eq!(harness.send("GET v1/metadata/dir").data["oldest_version"], 1);
    assert_eq!(harness.send("SCAN v1/metadata").data["keys"].as_array().unwrap().len(), secrets + 1);
    assert_eq!(harness.send(r#"POST v1/data/dir {"data":{"a":2},"options":{"cas":1}}"#).data["version"], 2);
    // The table and two records a secret, and one more of the second version: nothing of KV v1 is left.
    assert_eq!(harness.view.len(), 1 + (secrets + 1) * 2 + 1);
}

/// Whatever is asked before the background task has come to a secret is answered as if it had, and
/// so it is afterwards.
#[test]
fn an_upgrading_mount_serves_all_secrets_as_if_it_were_done() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    for name in ["read", "written", "deleted", "destroyed", "gone", "kept", "one", "dir/a"] {
        harness.send(&format!("POST v1/{name} {{\"n\":\"{name}\"}}"));
    }
    harness.send(r#"POST sys/mounts/v1/tune {"options":{"version":"2"}}"#);
    let upgraded = harness.send("GET v1/metadata/read").data["created_time"].clone();
    let read_back = |harness: &mut Harness| {
        let lines = [
            "GET v1/data/read",
            "GET v1/data/read?version=1",
            "GET v1/data/written",
            "GET v1/data/written?version=1",
            "GET v1/data/deleted",
            "GET v1/data/destroyed",
            "GET v1/data/gone",
            "GET v1/metadata/kept",
            "GET v1/data/kept",
            "GET v1/data/one?version=1",
            "GET v1/data/one",
            "GET v1/subkeys/read",
            "LIST v1/metadata",
            "LIST v1/metadata?limit=3",
            "LIST v1/metadata?after=gone&limit=2",
            "SCAN v1/metadata",
            "LIST v1/detailed-metadata",
            "GET v1/data/never",
        ];
        lines.map(|line| (line, harness.send(line).data_text))
    };
    for (line, status) in [
        (r#"POST v1/data/written {"data":{"n":2},"options":{"cas":0}}"#, 400),
        (r#"POST v1/data/written {"data":{"n":2},"options":{"cas":1}}"#, 200),
        ("DELETE v1/data/deleted", 204),
        (r#"POST v1/destroy/destroyed {"versions":[1]}"#, 204),
        ("DELETE v1/metadata/gone", 204),
        (r#"POST v1/metadata/kept {"custom_metadata":{"a":"b"},"max_versions":1}"#, 204),
        (r#"POST v1/metadata/one {"max_versions":1}"#, 204),
        (r#"POST v1/data/one {"data":{"n":2}}"#, 200),
        (r#"POST v1/data/new {"data":{"n":1}}"#, 200),
    ] {
        assert_eq!(harness.send(line).status, status, "{line}");
    }
    let before = read_back(&mut harness);
    assert!(harness.housekeep() >= 2);
    for (before, after) in before.into_iter().zip(read_back(&mut harness)) {
        assert_eq!(before, after);
    }
    assert_eq!(harness.send("GET v1/metadata/read").data["created_time"], upgraded);
    assert_eq!(harness.send("GET v1/data/written?version=1").data["data"], json!({ "n": "written" }));
    assert_eq!(harness.send("GET v1/data/one?version=1").status, 404);
    assert_eq!(harness.send("LIST v1/metadata").data["keys"].as_array().unwrap().len(), 8);
}

#[test]
fn housekeeping_from_an_old_view_conflicts() {
    let mut harness = Harness::with_mounts(crate::tests::ENGINES);
    harness.send(r#"POST v1/foo {"a":1}"#);
    harness.send(r#"POST sys/mounts/v1/tune {"options":{"version":"2"}}"#);
    let table = harness.table();
    let batch = next_batch(&mut harness.context(), crate::tests::ENGINES, &table).unwrap().unwrap();
    harness.send("DELETE sys/mounts/v1");
    assert!(harness.view.apply(&batch).is_err());
}

#[test]
fn nothing_readable_is_stored() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    harness.send(r#"POST sys/mounts/canary-mount {"type":"kv-v2","description":"canary-description"}"#);
    harness.send(r#"POST canary-mount/data/canary-dir/canary-name {"data":{"canary-key":"canary-value"}}"#);
    harness.send(
        r#"POST canary-mount/metadata/canary-dir/canary-name {"custom_metadata":{"canary-a":"canary-b"}}"#,
    );
    assert_eq!(harness.view.len(), 3);
    for (key, record) in harness.view.records() {
        for bytes in [&key[..], &record.sealed[..]] {
            assert!(!bytes.windows(6).any(|window| window == b"canary"));
        }
    }
    let answer = harness.send("GET canary-mount/data/canary-dir/canary-name");
    assert_eq!(answer.data["data"]["canary-key"], Value::from("canary-value"));
}

#[test]
fn a_secret_named_as_people_type_it_has_one_path_in_the_api() {
    let mut harness = Harness::new(crate::tests::ENGINES);
    harness.check(
        r#"
        POST sys/mounts/team/kv {"type":"kv","options":{"version":2}}
        -> 204
        POST sys/mounts/old {"type":"kv"}
        -> 204
        "#,
    );
    let table = harness.table();
    for (operation, typed, expected) in [
        (Operation::Read, "team/kv/a/b", Some("team/kv/data/a/b")),
        (Operation::Write, "team/kv/a", Some("team/kv/data/a")),
        (Operation::List, "team/kv/a/", Some("team/kv/metadata/a/")),
        (Operation::List, "team/kv", Some("team/kv/metadata/")),
        (Operation::Read, "team/kv", None),
        (Operation::Read, "team/kv/data/a", None),
        (Operation::Read, "team/kv/config", None),
        (Operation::Read, "old/a", None),
        (Operation::Read, "nowhere/a", None),
        (Operation::Read, "sys/mounts", None),
    ] {
        let meant = crate::tests::ENGINES.api_path(&table, operation, typed).map(|(_, path)| path);
        assert_eq!(meant.as_deref(), expected, "{operation:?} {typed}");
    }
}
