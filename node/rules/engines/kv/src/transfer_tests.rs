//! Copies, moves, the trash and the questions about secrets, on a state in memory.

use std::collections::BTreeMap;

use conclave_access::policy::testing::acl;
use conclave_access::policy::{Acl, Caller};
use conclave_kernel::plan::Requester;
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, MountTable, Plan, Reply};
use conclave_schema::Encode;
use conclave_schema::payload::Payload;
use conclave_system::mount::{protection, trash as mount_trash};
use conclave_system::testing::engines::Harness;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use crate::last_read::{self, Read};
use crate::search::Scope;
use crate::trash::{self, Selection};
use crate::{Location, diff, transfer};

/// `v1/`, `v2/` and `other/`, a trash of a week, and a caller.
struct Cluster {
    harness: Harness,
    acl: Caller,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { harness: Harness::with_mounts(crate::ENGINES), acl: Acl::root().into() };
        cluster.send(r#"POST sys/mounts/other {"type":"kv","options":{"version":"2"}}"#);
        let config = object(json!({ "retention": "7d" }));
        cluster.apply(|ctx, _, table| mount_trash::plan_config(ctx, table, Payload::new(&config))).unwrap();
        cluster
    }

    fn send(&mut self, line: &str) -> Value {
        let answer = self.harness.send(line);
        assert!(answer.status < 300, "{line}: {} {}", answer.status, answer.error);
        answer.data
    }

    /// Writes a version for each of `values` to a secret of `v2/`.
    fn put(&mut self, path: &str, values: &[&str]) {
        for value in values {
            self.send(&format!("POST v2/data/{path} {}", json!({ "data": { "value": value } })));
        }
    }

    fn value(&mut self, path: &str) -> Value {
        self.harness.send(&format!("GET {path}")).data["data"]["value"].clone()
    }

    fn names(&mut self, folder: &str) -> Value {
        self.harness.send(&format!("SCAN {folder}")).data["keys"].clone()
    }

    fn plan<T>(
        &mut self,
        step: impl FnOnce(&mut Context<'_>, &Caller, &MountTable) -> Result<Plan<T>, Error>,
    ) -> Result<Plan<T>, String> {
        let table = self.harness.table();
        step(&mut self.harness.context(), &self.acl, &table).map_err(|error| error.to_string())
    }

    fn apply<T>(
        &mut self,
        step: impl FnOnce(&mut Context<'_>, &Caller, &MountTable) -> Result<Plan<T>, Error>,
    ) -> Result<Value, String> {
        let Plan { txn, reply } = self.plan(step)?;
        assert!(txn.is_empty() || self.harness.view.apply(&txn).is_ok(), "conflict");
        Ok(reply.data.map_or(Value::Null, |text| serde_json::from_slice(&text).unwrap()))
    }

    /// One batch.
    fn transfer(&mut self, moves: bool, path: &str, request: Value) -> Result<Value, String> {
        self.apply(|ctx, acl, table| {
            transfer::handle(
                ctx,
                (acl, Requester::default()),
                table,
                path,
                Payload::new(&object(request)),
                moves,
            )
        })
    }

    fn restore(&mut self, path: &str, request: Value) -> Result<Value, String> {
        self.apply(|ctx, acl, table| {
            let target = request["to"].as_str().map(|to| Location::find(table, to)).transpose()?;
            Selection::of(acl, Location::find(table, path)?, &object(request))?.plan_restore(
                ctx,
                Requester::default(),
                target,
            )
        })
    }

    fn purge(&mut self, path: &str, request: Value) -> Result<Value, String> {
        self.apply(|ctx, acl, table| {
            Selection::of(acl, Location::find(table, path)?, &object(request))?.plan_purge(ctx)
        })
    }

    fn trash(&mut self) -> Vec<Value> {
        let listed = self.apply(|ctx, acl, table| {
            let mut page = SortedPage::parse(&Map::new())?;
            trash::list(ctx, acl, table, "", &mut page)?;
            Ok(Reply::json(&page_json("entries", page)).into())
        });
        listed.unwrap()["entries"].as_array().unwrap().clone()
    }

    /// The given fields of each row that a question finds.
    fn ask(&mut self, question: &str, request: Value, names: &[&str]) -> Value {
        let request = object(request);
        let answer = self.apply(|ctx, acl, table| {
            let scope = Scope::of(acl, table, &request)?;
            let reply = match question {
                "search" => scope.search(ctx, &request).map(Reply::erase_type),
                "report" => scope.report(ctx, &request).map(Reply::erase_type),
                _ => {
                    let mut page = conclave_kernel::sorted_page::SortedPage::parse(&request)?;
                    scope.find_value(ctx, request["value"].as_str().unwrap().trim(), &mut page)?;
                    Ok(conclave_kernel::Reply::json(&page_json("versions", page)))
                }
            };
            reply.map(Plan::from)
        });
        let answer = answer.unwrap();
        let rows = answer.get("secrets").unwrap_or(&answer["versions"]).as_array().unwrap();
        rows.iter().map(|row| names.iter().map(|name| row[name].clone()).collect::<Value>()).collect()
    }
}

fn object(value: Value) -> Map<String, Value> {
    serde_json::from_value(value).unwrap()
}

#[track_caller]
fn refused(result: Result<Value, String>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn a_move_keeps_versions_and_metadata_and_leaves_no_record_behind() {
    let mut cluster = Cluster::new();
    cluster.put("a", &["one", "two", "three"]);
    cluster.send(r#"POST v2/metadata/a {"max_versions":5,"custom_metadata":{"owner":"ann"}}"#);
    cluster.send(r#"POST v2/destroy/a {"versions":[1]}"#);
    cluster.send(r#"POST v2/delete/a {"versions":[2]}"#);
    let (metadata, records) = (cluster.send("GET v2/metadata/a"), cluster.harness.view.len());
    assert_eq!(cluster.transfer(true, "v2/a", json!({ "to": "other/in/" })).unwrap()["to"], "other/in/a");
    assert_eq!(cluster.send("GET other/metadata/in/a"), metadata);
    cluster.send(r#"POST other/undelete/in/a {"versions":[2]}"#);
    assert_eq!(cluster.value("other/data/in/a?version=2"), "two");
    assert_eq!(cluster.harness.send("GET v2/metadata/a").status, 404);
    assert_eq!(cluster.harness.view.len(), records);
}

#[test]
fn what_would_lose_a_secret_is_refused_before_anything_is_written() {
    let mut cluster = Cluster::new();
    for path in ["f/a", "f/b", "taken/b", "guarded/a"] {
        cluster.put(path, &[path, "newer"]);
    }
    cluster.send(r#"POST v2/data/sealed {"data":{"conclave_encrypted":"1","ciphertext":"x"}}"#);
    cluster
        .apply(|ctx, _, table| protection::plan_set(ctx, table, "v2/guarded", true, |_| Ok(true)))
        .unwrap();
    let before = cluster.names("v2/metadata/");
    for (from, to, recursive, reason) in [
        ("v2/f", "v2/f/inner", true, "into itself"),
        ("v2/f", "v2/f", true, "into itself"),
        ("v2/f/a", "v2/f/", false, "into itself"),
        ("v2/f", "v2/taken", true, "v2/taken/b exists already"),
        ("v2/f/a", "v2/f/b", false, "exists already"),
        ("v2/f", "v2/g", false, "use -recursive"),
        ("v2/none", "v2/g", true, "no secret at or below"),
        ("v2/f/a", "v1/a", false, "would lose its older versions"),
        ("v2/f/a", "sys/a", false, "not in a key-value mount"),
        ("v2/f/a", "v2/a\u{1b}", false, "control character"),
        ("v2/guarded/a", "v2/g", false, "protected"),
        ("v2/sealed", "v2/g", false, "encrypted by its client"),
    ] {
        refused(cluster.transfer(true, from, json!({ "to": to, "recursive": recursive })), reason);
    }
    assert_eq!(cluster.names("v2/metadata/"), before);
    cluster.transfer(true, "v2/sealed", json!({ "to": "other/sealed" })).unwrap();
}

#[test]
fn a_write_at_either_end_after_the_plan_is_a_conflict() {
    for (written, source) in [("v2/data/a", "v2/a"), ("v2/data/b", "v2/a"), ("v1/a", "v1/a")] {
        let mut cluster = Cluster::new();
        cluster.put("a", &["one"]);
        cluster.send(r#"POST v1/a {"value":"one"}"#);
        let request = object(json!({ "to": "v2/b" }));
        let plan = cluster.plan(|ctx, acl, table| {
            transfer::handle(ctx, (acl, Requester::default()), table, source, Payload::new(&request), true)
        });
        cluster.send(&format!(r#"POST {written} {{"data":{{"value":"late"}}}}"#));
        assert!(cluster.harness.view.apply(&plan.unwrap().txn).is_err(), "{written}");
    }
}

#[test]
fn an_interrupted_transfer_is_completed_by_the_same_request() {
    for moves in [false, true] {
        let mut cluster = Cluster::new();
        (0..600).for_each(|number| cluster.put(&format!("f/{number}"), &["x"]));
        let all = cluster.names("v2/metadata/f");
        let mut request = json!({ "to": "v2/g", "recursive": true });
        let first = cluster.transfer(moves, "v2/f", request.clone()).unwrap();
        assert_eq!((&first["total"], &first["written"]), (&json!(600), &json!(256)));
        let mut batch = cluster.transfer(moves, "v2/f", request.clone()).unwrap();
        assert_eq!(batch["total"], 344);
        while !batch["next"].is_null() {
            request["after"] = batch["next"].clone();
            batch = cluster.transfer(moves, "v2/f", request.clone()).unwrap();
        }
        assert_eq!(cluster.names("v2/metadata/g"), all);
        assert_eq!(cluster.names("v2/metadata/f"), if moves { Value::Null } else { all });
    }
}

#[test]
fn secrets_pass_between_mounts_with_and_without_versions() {
    let mut cluster = Cluster::new();
    cluster.put("a", &["one", "two"]);
    cluster.transfer(false, "v2/a", json!({ "to": "v1/a" })).unwrap();
    assert_eq!(cluster.send("GET v1/a"), json!({ "value": "two" }));
    cluster.transfer(true, "v1", json!({ "to": "other/old", "recursive": true })).unwrap();
    assert_eq!(cluster.value("other/data/old/a?version=1"), "two");
    assert_eq!(cluster.harness.send("GET v1/a").status, 404);
}

#[test]
fn a_transfer_needs_the_rights_of_the_requests_that_it_replaces() {
    let mut cluster = Cluster::new();
    cluster.put("team/a", &["x"]);
    cluster.put("team/hidden", &["x", "y"]);
    cluster.put("hr/pay", &["x"]);
    cluster.send(r#"POST v2/delete/team/hidden {"versions":[1]}"#);
    cluster.acl = acl(&[r#"
        path "v2/data/team/*" { capabilities = ["read"] }
        path "v2/data/own/*" { capabilities = ["create"] }
    "#])
    .into();
    for (moves, from, to, recursive, reason) in [
        (false, "v2/hr/pay", "v2/own/a", false, "needs read on v2/data/hr/pay"),
        (false, "v2/hr/none", "v2/own/a", false, "needs read on v2/data/hr/none"),
        (false, "v2/team/a", "v2/hr/pay", false, "needs create on v2/data/hr/pay"),
        (false, "v2/team/hidden", "v2/own/a", false, "on v2/undelete/team/hidden"),
        (true, "v2/team/a", "v2/own/a", false, "needs delete on v2/metadata/team/a"),
        (false, "v2", "other", true, "needs list on all folders"),
    ] {
        refused(cluster.transfer(moves, from, json!({ "to": to, "recursive": recursive })), reason);
    }
    cluster.transfer(false, "v2/team/a", json!({ "to": "v2/own/a" })).unwrap();
}

#[test]
fn the_trash_keeps_each_deletion_until_its_time_ends() {
    let mut cluster = Cluster::new();
    cluster.put("a", &["one", "two"]);
    let metadata = cluster.send("GET v2/metadata/a");
    cluster.send("DELETE v2/metadata/a");
    cluster.put("a", &["second life"]);
    cluster.send("DELETE v2/metadata/a");
    let oldest = cluster.trash()[0].clone();
    assert_eq!(oldest["versions"], 2);
    cluster.restore("v2/a", json!({})).unwrap();
    assert_eq!(cluster.value("v2/data/a"), "second life");
    refused(cluster.restore("v2/a", json!({})), "is in use");
    assert_eq!(cluster.restore("v2", json!({ "recursive": true })).unwrap()["in_use"], 1);
    cluster.restore("v2/a", json!({ "id": oldest["id"], "to": "other/b" })).unwrap();
    assert_eq!(cluster.send("GET other/metadata/b"), metadata);

    cluster.send("DELETE other/metadata/b?purge=true");
    assert_eq!(cluster.trash().len(), 0);
    cluster.send("DELETE v2/metadata/a");
    cluster.harness.now_ms += 7 * DAY_MS - 1_000;
    assert_eq!(cluster.trash().len(), 1);
    cluster.harness.now_ms += 2_000;
    refused(cluster.restore("v2/a", json!({})), "the trash has nothing");
}

#[test]
fn a_purge_removes_every_record_and_spares_the_neighbours() {
    let mut cluster = Cluster::new();
    let records = cluster.harness.view.len();
    for path in ["a", "a", "a/b", "ab"] {
        cluster.put(path, &["one", "two"]);
        cluster.send(&format!("DELETE v2/metadata/{path}"));
    }
    cluster.acl = acl(&[r#"path "v2/data/*" { capabilities = ["read"] }"#]).into();
    assert_eq!(cluster.trash().len(), 0);
    refused(cluster.purge("v2/a", json!({})), "permission denied");
    refused(cluster.restore("v2/a", json!({})), "permission denied");
    cluster.acl = Acl::root().into();
    assert_eq!(cluster.purge("v2/a", json!({})).unwrap()["secrets"], 2);
    assert_eq!(cluster.purge("v2/a", json!({ "recursive": true })).unwrap()["secrets"], 1);
    assert_eq!(cluster.purge("v2", json!({ "recursive": true })).unwrap()["secrets"], 1);
    cluster.harness.forget(&crate::v2::destroyed::RECORDS, "v2/");
    assert_eq!(cluster.harness.view.len(), records);
}

#[test]
fn questions_name_only_what_the_caller_may_list() {
    let mut cluster = Cluster::new();
    cluster.put("team/Stripe", &["sk_live_0123", "sk_live_4567"]);
    cluster.put("hr/stripe", &["url?key=sk_live_0123"]);
    cluster.send(r#"POST v2/data/team/shop {"data":{"stripe_key":"url?key=sk_live_0123"}}"#);
    cluster.send(r#"POST v1/gone {"key":"sk_live_0123"}"#);
    cluster.send("DELETE v1/gone");
    let search =
        |cluster: &mut Cluster| cluster.ask("search", json!({ "text": "STRIPE" }), &["path", "fields"]);
    let find = |cluster: &mut Cluster| {
        cluster.ask("find-value", json!({ "value": "sk_live_0123\n" }), &["path", "state"])
    };
    assert_eq!(
        search(&mut cluster),
        json!([["v2/hr/stripe", []], ["v2/team/Stripe", []], ["v2/team/shop", ["stripe_key"]]])
    );
    for (words, found) in [(true, json!([["v2/team/Stripe"], ["v2/team/shop"]])), (false, json!([]))] {
        assert_eq!(
            cluster.ask("search", json!({ "text": "stripe  Team", "words": words }), &["path"]),
            found
        );
    }
    let everywhere = json!([
        ["v1/gone", "in the trash"],
        ["v2/hr/stripe", "current"],
        ["v2/team/Stripe", "older"],
        ["v2/team/shop", "current"]
    ]);
    assert_eq!(find(&mut cluster), everywhere);
    // Neither the names of fields nor parts of values, without the right to read.
    cluster.acl = acl(&[r#"path "v2/metadata/team/*" { capabilities = ["list"] }"#]).into();
    assert_eq!(search(&mut cluster), json!([["v2/team/Stripe", []]]));
    assert_eq!(find(&mut cluster), json!([["v2/team/Stripe", "older"]]));
    assert_eq!(cluster.ask("report", json!({}), &["path"]), json!([]));
}

#[test]
fn a_report_selects_by_age_and_by_last_read() {
    let mut cluster = Cluster::new();
    let note = |cluster: &mut Cluster, path: &str| {
        let hour_ms = cluster.harness.now_ms / last_read::HOUR_MS * last_read::HOUR_MS;
        let noted = cluster.apply(|ctx, _, table| {
            let read = Read {
                mount_uuid: table.find("v2/").unwrap().uuid().to_owned(),
                path: path.to_owned(),
                hour_ms,
            };
            Ok(Plan { txn: last_read::plan_note(ctx, table, &[read])?, reply: <Reply>::no_content() })
        });
        noted.unwrap();
    };
    ["forgotten", "used", "rotated"].into_iter().for_each(|path| cluster.put(path, &["x"]));
    note(&mut cluster, "forgotten");
    cluster.harness.now_ms += 100 * DAY_MS;
    ["rotated", "new"].into_iter().for_each(|path| cluster.put(path, &["y"]));
    note(&mut cluster, "used");
    cluster.transfer(true, "v2/used", json!({ "to": "v2/used-here" })).unwrap();
    assert_eq!(
        cluster.ask("report", json!({ "older_than": "90d" }), &["path"]),
        json!([["v2/forgotten"], ["v2/used-here"]])
    );
    assert_eq!(
        cluster.ask("report", json!({ "unread_for": "30d" }), &["path"]),
        json!([["v2/forgotten"], ["v2/rotated"]])
    );
}

#[test]
fn a_diff_names_fields_and_no_value() {
    let mut cluster = Cluster::new();
    cluster.send(r#"POST v2/data/s/a {"data":{"same":"canary","changed":"canary1","removed":"canary"}}"#);
    cluster.send(r#"POST v2/data/s/a {"data":{"same":"canary","changed":"canary2","added":"canary"}}"#);
    cluster.transfer(false, "v2/s/a", json!({ "to": "v1/p/a" })).unwrap();
    cluster.send(r#"POST v1/p/b {"only":"canary"}"#);
    let mut compare = |path: &str, request: Value| {
        let answer = cluster
            .apply(|ctx, acl, table| diff::handle(ctx, acl, table, path, &object(request)).map(Plan::from))?;
        assert!(!answer.to_string().contains("canary"));
        let rows = answer["differences"].as_array().unwrap().iter();
        Ok(rows.map(|row| json!([row["added"], row["removed"], row["changed"]])).collect::<Value>())
    };
    assert_eq!(compare("v2/s/a", json!({})), Ok(json!([[["added"], ["removed"], ["changed"]]])));
    assert_eq!(
        compare("v2/s", json!({ "with": "v1/p", "recursive": true })),
        Ok(json!([[["only"], [], []]]))
    );
    let two_secrets = |all: bool| json!({ "with": "v1/p/a", "recursive": true, "all": all });
    assert_eq!(compare("v2/s/a", two_secrets(true)), Ok(json!([[[], [], []]])));
    refused(compare("v2/s/a", two_secrets(false)), "is not a folder");
    refused(compare("v2/s/a", json!({ "version": 9 })), "never existed");
    refused(compare("v1/p/a", json!({})), "no earlier version");
}

fn path() -> impl Strategy<Value = String> {
    prop::collection::vec("a|b|ab", 1..4).prop_map(|segments| segments.join("/"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_move_of_a_tree_renames_all_of_it_or_nothing(
        paths in prop::collection::btree_set(path(), 1..12),
        from in path(),
        to in path(),
    ) {
        let mut cluster = Cluster::new();
        paths.iter().for_each(|path| cluster.put(path, &[path]));
        let request = json!({ "to": format!("v2/{to}"), "recursive": true });
        let is_moved = cluster.transfer(true, &format!("v2/{from}"), request).is_ok();
        let renamed = |path: &String| match path.strip_prefix(&from) {
            Some(rest) if is_moved && (rest.is_empty() || rest.starts_with('/')) => format!("{to}{rest}"),
            _ => path.clone(),
        };
        let expected: BTreeMap<String, &String> = paths.iter().map(|path| (renamed(path), path)).collect();
        prop_assert_eq!(expected.len(), paths.len());
        prop_assert_eq!(cluster.names("v2/metadata/"), json!(expected.keys().collect::<Vec<_>>()));
        for (path, value) in expected {
            prop_assert_eq!(cluster.value(&format!("v2/data/{path}")), json!(value));
        }
    }
}

#[test]
fn an_import_needs_the_rights_of_the_single_requests() {
    let mut cluster = Cluster::new();
    cluster.put("own", &["a"]);
    cluster.acl = acl(&[r#"path "v1/a" { capabilities = ["create"] }
        path "v2/*" { capabilities = ["read", "create", "update"] }
        path "v2/import/a" { capabilities = ["update", "sudo"] }"#])
    .into();
    let versioned = |path| json!({ "path": path, "data": { "1": { "value": "b" } }, "metadata": { "versions": { "1": {} } } });
    let plain = |path| json!({ "path": path, "data": { "value": "b" } });
    let items = [
        plain("v1/a"),
        plain("v1/b"),
        versioned("v2/a"),
        versioned("v2/b"),
        json!({ "path": "v2/own", "deleted": true }),
    ];
    let request = object(json!({ "overwrite": true, "items": items.map(|data| json!({ "data": data })) }));
    let answer = cluster.apply(|ctx, caller, table| {
        conclave_system::import::batch(ctx, Payload::new(&request), &mut |ctx, txn, item| {
            crate::import::secret(ctx, txn, (caller, Requester::default()), table, item, &mut Vec::new())
        })
        .map(Plan::erase_type)
    });
    let results = &answer.unwrap()["results"];
    assert_eq!(
        [0, 1, 2, 3, 4].map(|index| results[index]["status"] == "written"),
        [true, false, true, false, false],
        "{results}"
    );
    assert_eq!((cluster.names("v1/"), cluster.names("v2/metadata/")), (json!(["a"]), json!(["a", "own"])));
}

fn page_json(name: &str, page: SortedPage<impl Encode>) -> Value {
    let page = page.into_rows();
    json!({ name: page.rows.to_json(), "total": page.total, "next": page.next })
}

#[test]
fn a_replaced_value_has_one_entry_that_expires_or_ends_with_a_move() {
    let mut cluster = Cluster::new();
    for number in 1..=5 {
        cluster.send(&format!(r#"POST v1/db {{"value":{number}}}"#));
    }
    let writes = cluster.harness.send_returning_writes(r#"POST v1/db {"value":6}"#);
    assert_eq!((writes.len(), cluster.trash().len()), (3, 1));

    cluster.restore("v1/db", json!({})).unwrap();
    assert_eq!(cluster.send("GET v1/db")["value"], 5);
    cluster.harness.now_ms += 8 * DAY_MS;
    assert!(cluster.trash().is_empty());

    // Nothing stays at the old path that a purge at the new one would miss.
    cluster.send(r#"POST v1/db {"value":7}"#);
    cluster.transfer(true, "v1/db", json!({ "to": "v1/moved" })).unwrap();
    assert!(cluster.trash().is_empty());
}

#[test]
fn a_write_conflicts_with_a_purge_of_the_value_that_it_would_keep() {
    let mut cluster = Cluster::new();
    cluster.send(r#"POST v1/db {"value":"leaked"}"#);
    let write = cluster.harness.plan(r#"POST v1/db {"value":"new"}"#).unwrap();
    cluster.send("DELETE v1/db?purge=true");
    assert!(cluster.harness.view.apply(&write.txn).is_err());
}
