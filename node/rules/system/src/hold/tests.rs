use super::*;
use crate::lease::expiry;
use crate::tests::ENGINES;
use conclave_kernel::due::Step;
use conclave_kernel::lease::secret::NewSecret;
use conclave_kernel::plan::Requester;
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use serde_json::{Value, json};

use crate::lease::revoke;
use crate::testing::engines::Harness;

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// A cluster with a database, and a secret that a webhook rotates each hour.
fn harness() -> Harness {
    let mut harness = Harness::new(crate::tests::ENGINES);
    harness.check(
        r#"
        POST sys/mounts/db {"type": "database"}
        -> 204
        POST sys/mounts/kv {"type": "kv-v2"}
        -> 204
        "#,
    );
    for line in [
        r#"POST kv/data/key {"data": {"key": "first"}}"#,
        r#"POST kv/rotation/key {"rotator": "webhook", "url": "https://h/", "rotation_period": "1h"}"#,
    ] {
        let answer = harness.send(line);
        assert!(answer.status < 300, "{line}: {}", answer.status);
    }
    harness
}

fn commit(harness: &mut Harness, plan: impl FnOnce(&mut Context<'_>, &mut Txn)) {
    let mut txn = Txn::default();
    plan(&mut harness.context(), &mut txn);
    harness.view.apply(&txn).unwrap();
}

/// Issues a lease of an hour, a moment later.
fn lease(harness: &mut Harness, role: &str) -> String {
    harness.now_ms += 1;
    let (table, requester, mut id) = (harness.table(), Requester::default(), String::new());
    commit(harness, |ctx, txn| {
        let path = format!("db/creds/{role}");
        let new = NewSecret {
            engine: "database",
            path,
            group: "main",
            ttl_s: 3_600,
            max_ttl_s: 0,
            data: json!({}),
        };
        id = secret::intend(ctx, txn, table.find("db/").unwrap(), &requester, new).unwrap().id;
    });
    commit(harness, |ctx, txn| drop(secret::activate(ctx, txn, &requester, &id).unwrap()));
    id
}

fn hold_cluster(harness: &mut Harness) {
    commit(harness, |ctx, txn| Hold::plan_after_restore(ctx, txn).unwrap());
}

enum HoldRequest {
    Read,
    Write,
    Activate,
}

fn ask(harness: &mut Harness, request: HoldRequest, body: &Value) -> Result<Value, Error> {
    let table = harness.table();
    let ctx = &mut harness.context();
    let plan = match request {
        HoldRequest::Read => api::read(ctx, ENGINES, &table)?.erase_type().into(),
        HoldRequest::Write => api::hold_mounts(ctx, &table, Payload::new(body.as_object().unwrap()))?,
        HoldRequest::Activate => api::activate(ctx, ENGINES, &table)?.erase_type(),
    };
    harness.view.apply(&plan.txn).unwrap();
    Ok(plan.reply.data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap()))
}

/// The due items that the leader would do something about: leases by their ids, records by their names.
fn acted_on(harness: &mut Harness) -> Vec<String> {
    let entries = due::entries(&harness.context(), None, 100).unwrap();
    let mut names = Vec::new();
    for entry in entries {
        if !matches!(harness.decide_due(&entry, None), Step::Settled) {
            let (Item::Lease(name) | Item::Owner(name) | Item::Token(name) | Item::Record { name, .. }) =
                entry.item;
            names.push(name);
        }
    }
    names.sort();
    names
}

#[test]
fn what_a_backup_has_brought_waits_until_the_cluster_is_activated() {
    let mut harness = harness();
    let restored = lease(&mut harness, "a");
    hold_cluster(&mut harness);
    let own = lease(&mut harness, "b");
    harness.now_ms += 2 * HOUR_MS;
    assert_eq!(acted_on(&mut harness), [own.as_str()], "only this cluster's own lease ends");
    let held = ask(&mut harness, HoldRequest::Read, &json!({})).unwrap();
    assert_eq!(held["waiting"], json!({ "revocations": 1, "rotations": 1, "more": false }));

    let activated = ask(&mut harness, HoldRequest::Activate, &json!({})).unwrap();
    assert_eq!(activated, json!({ "held": false, "ended": held }));
    assert_eq!(acted_on(&mut harness), [restored.as_str(), &own, "rotation/key"]);
    assert_eq!(ask(&mut harness, HoldRequest::Activate, &json!({})).unwrap(), json!({ "held": false }));
}

#[test]
fn a_held_cluster_does_what_a_request_names_and_nothing_beside_it() {
    let mut harness = harness();
    let (named, renewed) = (lease(&mut harness, "a"), lease(&mut harness, "b"));
    hold_cluster(&mut harness);
    commit(&mut harness, |ctx, txn| {
        let mut found = secret::find(ctx.view, ctx.barrier, &renewed).unwrap().unwrap();
        let expires_ms = ctx.now_ms + HOUR_MS;
        expiry::prolong(ctx, txn, &mut found, expires_ms).unwrap();
    });
    let mount = harness.table().find("db/").unwrap().uuid().to_owned();
    commit(&mut harness, |ctx, txn| secret::end_all_of(ctx, txn, &mount).unwrap());
    harness.now_ms += 2 * HOUR_MS;
    assert_eq!(acted_on(&mut harness), [""; 0], "neither a renewal nor the end of an owner frees a lease");

    commit(&mut harness, |ctx, txn| *txn = revoke::plan_below(ctx, "db/creds/a", false, false).unwrap().txn);
    assert!(harness.send("POST kv/rotate/key").status < 300);
    assert_eq!(acted_on(&mut harness), [named.as_str(), "rotation/key"]);
}

#[test]
fn a_request_that_the_backup_has_caught_halfway_waits() {
    let mut harness = harness();
    lease(&mut harness, "a");
    commit(&mut harness, |ctx, txn| *txn = revoke::plan_below(ctx, "db", false, false).unwrap().txn);
    assert!(harness.send("POST kv/rotate/key").status < 300);
    assert_eq!(acted_on(&mut harness).len(), 2);
    hold_cluster(&mut harness);
    assert_eq!(acted_on(&mut harness), [""; 0]);
}

#[test]
fn a_held_mount_rotates_nothing_and_its_leases_end() {
    let mut harness = harness();
    for refused in [json!({}), json!({ "mounts": ["nowhere/"] })] {
        assert!(ask(&mut harness, HoldRequest::Write, &refused).is_err(), "{refused}");
    }
    let id = lease(&mut harness, "a");
    harness.now_ms += 2 * HOUR_MS;
    ask(&mut harness, HoldRequest::Write, &json!({ "mounts": "db" })).unwrap();
    assert_eq!(acted_on(&mut harness), [id.as_str(), "rotation/key"]);
    ask(&mut harness, HoldRequest::Write, &json!({ "mounts": ["kv/"], "reason": "imported" })).unwrap();
    assert_eq!(acted_on(&mut harness), [id.as_str()]);
    let held = ask(&mut harness, HoldRequest::Read, &json!({})).unwrap();
    assert_eq!((&held["mounts"], &held["reason"]), (&json!(["db/", "kv/"]), &json!("imported")));
    let ctx = harness.context();
    let backlog = backlog(&Hold::load(ctx.view, ctx.barrier).unwrap().unwrap(), &ctx, ENGINES).unwrap();
    assert_eq!(backlog, Backlog { revocations: 0, rotations: 1, is_partial: false, late_ms: HOUR_MS });
}

#[test]
fn holding_a_mount_does_not_narrow_the_hold_of_the_cluster() {
    let mut harness = harness();
    hold_cluster(&mut harness);
    ask(&mut harness, HoldRequest::Write, &json!({ "mounts": "db" })).unwrap();
    assert_eq!(ask(&mut harness, HoldRequest::Read, &json!({})).unwrap()["scope"], "cluster");
}

#[test]
fn an_imported_lease_outlasts_its_time_and_its_mount_until_a_request_names_it() {
    let mut harness = harness();
    let (id, mount) = (lease(&mut harness, "a"), harness.table().find("db/").unwrap().uuid().to_owned());
    commit(&mut harness, |ctx, txn| {
        let mut found = secret::find(ctx.view, ctx.barrier, &id).unwrap().unwrap();
        found.lease.is_imported = true;
        secret::change_due(ctx, txn, &mut found, ctx.now_ms).unwrap();
        secret::end_all_of(ctx, txn, &mount).unwrap();
    });
    assert_eq!(acted_on(&mut harness).len(), 2);
    commit(&mut harness, |ctx, txn| Hold::add_imported(ctx, txn, &mount).unwrap());
    assert_eq!(acted_on(&mut harness), [""; 0]);
    commit(&mut harness, |ctx, txn| *txn = revoke::plan_below(ctx, "db/creds/a", false, false).unwrap().txn);
    assert!(acted_on(&mut harness).contains(&id));
}
