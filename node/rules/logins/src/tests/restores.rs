//! A restore turns settings back, and lets nobody in again.

use conclave_access::identity::AuthMounts;
use conclave_access::identity::test_requests::{self, IdentityRequest};
use conclave_access::mfa;
use conclave_access::policy::Acl;
use conclave_access::review::offboard::Person;
use conclave_access::review::{Review, tokens};
use conclave_kernel::backend::{Engines, RecordTypes};
use conclave_kernel::view::testing::MemoryView;
use conclave_kernel::{Error, Plan, View};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_system::credentials::Credentials;
use conclave_system::restore::Mode;
use conclave_system::testing::restore::merge;
use conclave_system::{offboard, record_types};
use serde_json::{Value, json};

use crate::METHODS;
use crate::testing::World;

pub(crate) fn restore(world: &mut World, mut backup: MemoryView) {
    let types = RecordTypes {
        of_login_mount: |mount| METHODS.of(mount).unwrap().record_types(),
        ..record_types::of_engines(Engines(&[]))
    };
    world.now_ms += 1_000;
    merge(&mut backup, &world.state, &world.barrier, world.now_ms, types, Mode::default());
    // As new writes, since the world's caches go by revisions.
    let mut txn = Txn::default();
    for (view, is_kept) in [(&world.state, false), (&backup, true)] {
        let (mut cursor, mut from) = (view.cursor(), Vec::new());
        while let Some((key, record)) = cursor.seek(&from).unwrap() {
            from = conclave_kernel::scan::right_after(&key);
            if is_kept { txn.put_until(key, record.sealed, record.expires_at_ms) } else { txn.delete(key) }
        }
    }
    world.state.apply(&txn).unwrap();
}

fn offboard(world: &mut World, name: &str) {
    let (table, acl) = (world.table(), Acl::root());
    let review = Review { acl: &acl, mounts: &table, methods: METHODS };
    let all = Credentials { engines: Engines(&[]), methods: METHODS, mounts: &table, grants: &[] };
    loop {
        let step = world.plan(|ctx| {
            let person = Person::find(ctx, review, name, None)?;
            offboard::plan(ctx, all, &person, false)
        });
        let (txn, report) = step.unwrap();
        world.state.apply(&txn).unwrap();
        if report.is_some() {
            return;
        }
    }
}

fn change_entity(world: &mut World, request: IdentityRequest, auth: &Value, body: Value) {
    let (mounts, id) = (AuthMounts::of(&world.barrier, &world.table()), auth["entity_id"].as_str().unwrap());
    world
        .commit(|ctx| {
            test_requests::handle(ctx, request, &mounts, mfa::forget_entity, id, body.as_object().unwrap())
        })
        .unwrap();
}

fn log_in(world: &mut World, name: &str, password: &str) -> Result<Value, Error> {
    Ok(world.write(&format!("userpass/login/{name}"), json!({ "password": password }))?.auth)
}

/// A role whose ID is its name, and needs no secret ID.
fn open_role(world: &mut World, name: &str) {
    let role = json!({ "role_id": name, "bind_secret_id": false, "token_bound_cidrs": "10.0.0.0/8", "token_type": "batch" });
    world.from("10.0.0.1").write(&format!("approle/role/{name}"), role).unwrap();
}

fn by_role(world: &mut World, role_id: &str) -> Result<Value, Error> {
    Ok(world.write("approle/login", json!({ "role_id": role_id }))?.auth)
}

#[test]
fn a_changed_password_stays_changed_and_a_namesake_inherits_nothing() {
    let mut world = World::new();
    for name in ["ann", "kim"] {
        world
            .write(&format!("userpass/users/{name}"), json!({ "password": "old", "token_policies": "admin" }))
            .unwrap();
    }
    let backup = world.state.clone();
    world.now_ms += 1;
    world.delete("userpass/users/kim").unwrap();
    for name in ["ann", "kim"] {
        world
            .write(&format!("userpass/users/{name}"), json!({ "password": "new", "token_policies": "guest" }))
            .unwrap();
    }
    restore(&mut world, backup);
    assert!(log_in(&mut world, "ann", "old").is_err());
    assert_eq!(log_in(&mut world, "ann", "new").unwrap()["policies"], json!(["admin", "default"]));
    assert_eq!(log_in(&mut world, "kim", "new").unwrap()["policies"], json!(["default", "guest"]));
}

#[test]
fn spent_uses_a_replaced_role_id_and_the_secret_ids_of_a_deleted_role_stay_so() {
    let mut world = World::new();
    let [kept, deleted] = ["kept", "deleted"].map(|name| {
        world
            .write(&format!("approle/role/{name}"), json!({ "role_id": name, "secret_id_num_uses": 2 }))
            .unwrap();
        world.write(&format!("approle/role/{name}/secret-id"), json!({})).unwrap().data["secret_id"].take()
    });
    let works = |world: &mut World, role_id: &str, secret_id: &Value| {
        world.write("approle/login", json!({ "role_id": role_id, "secret_id": secret_id })).is_ok()
    };
    let backup = world.state.clone();
    assert!(works(&mut world, "kept", &kept));
    world.write("approle/role/kept/role-id", json!({ "role_id": "new" })).unwrap();
    world.delete("approle/role/deleted").unwrap();
    restore(&mut world, backup);
    assert_eq!(["kept", "new", "new"].map(|role_id| works(&mut world, role_id, &kept)), [false, true, false]);
    assert!(world.read("approle/role/deleted").is_ok() && !works(&mut world, "deleted", &deleted));
}

#[test]
fn a_deleted_entity_comes_back_without_its_tokens_and_nobody_who_was_locked_out_gets_in() {
    let mut world = World::new();
    let [deleted, disabled, left, other] = ["deleted", "disabled", "left", "other"].map(|name| {
        open_role(&mut world, name);
        by_role(&mut world, name).unwrap()
    });
    open_role(&mut world, "late");
    let backup = world.state.clone();
    let late = by_role(&mut world, "late").unwrap();
    change_entity(&mut world, IdentityRequest::EntityDeleteById, &deleted, json!({}));
    for auth in [&disabled, &late] {
        change_entity(&mut world, IdentityRequest::EntityWriteById, auth, json!({ "disabled": true }));
    }
    offboard(&mut world, "left");
    // The second time, the present state is the result of a merge.
    for _ in 0..2 {
        restore(&mut world, backup.clone());
        let holds = [&deleted, &disabled, &left, &other]
            .map(|auth| world.holds(auth["client_token"].as_str().unwrap()));
        assert_eq!(holds, [false, false, false, true]);
        let again = by_role(&mut world, "deleted").unwrap();
        assert!(
            again["entity_id"] == deleted["entity_id"]
                && world.holds(again["client_token"].as_str().unwrap())
        );
        for name in ["disabled", "left", "late"] {
            assert_eq!(by_role(&mut world, name), Err(Error::Denied), "{name}");
        }
    }
}

#[test]
fn a_leaver_stays_out_of_a_login_mount_that_was_purged_and_comes_back() {
    let mut world = World::new();
    for name in ["ann", "bob"] {
        world.write(&format!("userpass/users/{name}"), json!({ "password": "x" })).unwrap();
    }
    log_in(&mut world, "bob", "x").unwrap();
    let backup = world.state.clone();
    world.disable("userpass").unwrap();
    offboard(&mut world, "bob");
    restore(&mut world, backup);
    assert_eq!(["ann", "bob"].map(|name| log_in(&mut world, name, "x").is_ok()), [true, false]);
}

#[test]
fn the_settings_of_a_method_go_back_but_not_its_replaced_key() {
    let mut world = World::new();
    let settings =
        |text: &str| json!({ "access_key": text, "secret_key": text, "iam_server_id_header_value": text });
    world.write("aws/config/client", settings("OLD")).unwrap();
    let backup = world.state.clone();
    world.write("aws/config/client", settings("NEW")).unwrap();
    restore(&mut world, backup);
    let shown = world.read("aws/config/client").unwrap();
    assert_eq!(shown["access_key"], "NEW");
    assert_eq!(shown["iam_server_id_header_value"], "OLD");
}

#[test]
fn a_leaver_whose_entity_a_restore_has_removed_does_not_return_with_a_newer_backup() {
    let mut world = World::new();
    world.write("userpass/users/eve", json!({ "password": "x" })).unwrap();
    open_role(&mut world, "other");
    let older = world.state.clone();
    world.write("userpass/users/hal", json!({ "password": "x" })).unwrap();
    let [eve, hal] = ["eve", "hal"].map(|name| log_in(&mut world, name, "x").unwrap());
    let other = by_role(&mut world, "other").unwrap();
    let newer = world.state.clone();
    restore(&mut world, older);
    offboard(&mut world, "eve");
    offboard(&mut world, "hal");
    restore(&mut world, newer);
    let holds = [eve, hal, other].map(|auth| world.holds(auth["client_token"].as_str().unwrap()));
    assert_eq!(holds, [false, false, true]);
    assert!(log_in(&mut world, "hal", "x").is_err());
}

#[test]
fn revoking_a_users_tokens_reaches_those_that_a_restore_has_removed() {
    let mut world = World::new();
    for name in ["ann", "fay"] {
        world.write(&format!("userpass/users/{name}"), json!({ "password": "x" })).unwrap();
    }
    let older = world.state.clone();
    let logins = ["ann", "fay"].map(|name| log_in(&mut world, name, "x").unwrap());
    let newer = world.state.clone();
    restore(&mut world, older);
    let (table, acl, request) = (world.table(), Acl::root(), json!({ "user": "fay" }));
    let review = Review { acl: &acl, mounts: &table, methods: METHODS };
    let payload = Payload::new(request.as_object().unwrap());
    world.commit(|ctx| tokens::plan_revoke(ctx, review, payload).map(Plan::erase_type)).unwrap();
    restore(&mut world, newer);
    assert_eq!(logins.map(|auth| world.holds(auth["client_token"].as_str().unwrap())), [true, false]);
}
