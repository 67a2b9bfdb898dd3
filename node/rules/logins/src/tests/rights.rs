//! The rights of login tokens, and which callers may ask for them: all about themselves, and with
//! `sudo` about others.

use conclave_access::policy::terms::Terms;
use conclave_access::policy::testing::access;
use conclave_access::policy::{Scope, store as policies};
use conclave_access::rights::{self, PathProperties, Paths};
use conclave_access::token::Identified;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, PlanOutcome};
use conclave_schema::Payload;
use serde_json::{Map, Value, json};

use crate::METHODS;
use crate::testing::World;

fn write_policy(world: &mut World, name: &str, text: &str) {
    let write = |txn| Plan { txn, reply: conclave_kernel::plan::Reply::no_content() };
    world
        .commit(|ctx| policies::plan_write(ctx, name, text, &Terms::default()).map(|(_, txn)| write(txn)))
        .unwrap();
}

/// A user whose token has this policy, and `default`; that token and its accessor.
fn holder(world: &mut World, policy: &str, text: &str) -> (String, String) {
    write_policy(world, policy, text);
    let user = format!("userpass/users/{policy}");
    world.write(&user, json!({ "password": "x", "token_policies": policy })).unwrap();
    let made = world.write(&format!("userpass/login/{policy}"), json!({ "password": "x" })).unwrap();
    (made.token().to_owned(), made.auth["accessor"].as_str().unwrap().to_owned())
}

/// By rules alone.
fn explained(
    ctx: &Context<'_>,
    caller: &Identified,
    body: &Map<String, Value>,
    place_of: &dyn Fn(Operation, &str) -> PathProperties,
) -> Result<Plan, Error> {
    let mounts = &MountTable::load(ctx.view, ctx.barrier)?;
    let paths = Paths {
        targets: &|_| Ok(Vec::new()),
        mounts,
        resolve: |_, mounts, _, path| Ok(mounts.resolve_path(path)),
        may_learn_name: &|_, _| true,
        place_of,
        equivalent: &|_, _, _| Err(Error::Unsupported),
        scope: &|_, path, _, _| Ok(Scope::from_path(path)),
    };
    let reply = rights::explain(ctx, caller.identity.plain_caller(), Payload::new(body), paths, METHODS)?;
    Ok(reply.erase_type().into())
}

fn explain(world: &mut World, token: &str, body: Value) -> Result<Value, Error> {
    let caller = world.identify(token).unwrap();
    let body = body.as_object().cloned().unwrap();
    let place_of = |_, _: &str| PathProperties::default();
    let plan = world.plan(|ctx| explained(ctx, &caller, &body, &place_of))?;
    Ok(serde_json::from_slice(&plan.reply.data.unwrap()).unwrap())
}

#[test]
fn another_tokens_rights_are_explained_only_to_who_has_sudo_for_that() {
    let mut world = World::new();
    let (ann, of_ann) = holder(&mut world, "ann", r#"path "secret/ann" { capabilities = ["read"] }"#);
    let (bob, of_bob) =
        holder(&mut world, "bob", r#"path "sys/policies/explain" { capabilities = ["update"] }"#);
    let sudo = r#"path "sys/policies/explain" { capabilities = ["update", "sudo"] }"#;
    let (auditor, _) = holder(&mut world, "auditor", sudo);
    let path = "secret/ann";
    assert_eq!(explain(&mut world, &ann, json!({ "path": path })).unwrap()["allowed"], true);
    assert_eq!(explain(&mut world, &bob, json!({ "path": path })).unwrap()["allowed"], false);
    // Neither about another caller who may read it, nor about an unknown accessor: the two refusals
    // look the same.
    for accessor in [of_ann.as_str(), of_bob.as_str(), "none"] {
        let asked = json!({ "path": path, "accessor": accessor });
        assert_eq!(explain(&mut world, &bob, asked).unwrap_err(), Error::Denied, "{accessor}");
    }
    for (accessor, allowed) in [(of_ann, true), (of_bob, false)] {
        let explanation =
            explain(&mut world, &auditor, json!({ "path": path, "accessor": accessor })).unwrap();
        assert_eq!(explanation["allowed"], allowed, "as it is for the other, not for who asks");
    }
    let none = json!({ "path": path, "accessor": "none" });
    assert_eq!(explain(&mut world, &auditor, none).unwrap_err(), Error::unknown_item("invalid accessor"));
}

/// A request may name a secret by the path that people type for it, and the answer tells which
/// right is missing for writing it, whether or not it is there.
#[test]
fn rights_are_explained_at_the_path_that_is_meant() {
    let mut world = World::new();
    let (ann, _) = holder(&mut world, "ann", r#"path "secret/data/*" { capabilities = ["read", "update"] }"#);
    let caller = world.identify(&ann).unwrap();
    let place_of = |_, path: &str| PathProperties {
        api_path: path.strip_prefix("secret/").map(|rest| format!("secret/data/{rest}")),
        distinguishes_create: true,
        ..PathProperties::default()
    };
    let mut ask = |operation: &str| {
        let body = json!({ "path": "secret/x", "operation": operation });
        let body = body.as_object().unwrap();
        let plan = world.plan(|ctx| explained(ctx, &caller, body, &place_of)).unwrap();
        serde_json::from_slice::<Value>(&plan.reply.data.unwrap()).unwrap()
    };
    for (operation, allowed, needed) in
        [("read", true, "read"), ("update", true, "update"), ("write", false, "create")]
    {
        let explanation = ask(operation);
        assert_eq!(
            (&explanation["allowed"], &explanation["needed"]),
            (&json!(allowed), &json!([needed])),
            "{operation}"
        );
        assert_eq!(explanation["path"], "secret/data/x");
    }
}

/// A rule whose template has no value denies nothing, so all that a method tells of a login must be
/// on the alias.
#[test]
fn rules_by_the_metadata_of_a_secret_id_hold_for_all_tokens_of_its_role() {
    for token_type in ["service", "batch"] {
        let mut world = World::new();
        let accessor = world.table().find("auth/approle").unwrap().accessor().to_owned();
        let zone = format!("{{{{identity.entity.aliases.{accessor}.metadata.zone}}}}");
        let rules =
            [("all/*", "read"), (&format!("all/{zone}/*"), "deny"), (&format!("own/{zone}/*"), "read")]
                .map(|(path, capability)| format!("path {path:?} {{ capabilities = [{capability:?}] }}\n"));
        write_policy(&mut world, "zones", &rules.concat());
        let role = json!({ "role_id": "r", "token_policies": "zones", "token_type": token_type });
        world.write("approle/role/app", role).unwrap();
        let proof = |world: &mut World, zone: &str| {
            let metadata = json!({ "zone": zone }).to_string();
            let made = world.write("approle/role/app/secret-id", json!({ "metadata": metadata })).unwrap();
            json!({ "role_id": "r", "secret_id": made.data["secret_id"] })
        };
        let may_read = |world: &World, token: &str, path: &str| {
            let known = world.identify(token).unwrap();
            known.identity.acl().decide(&access(Operation::Read, path)).is_ok()
        };
        let (of_b, of_a) = (proof(&mut world, "b"), proof(&mut world, "a"));
        let first = world.write("approle/login", of_b.clone()).unwrap().token().to_owned();
        assert!(!may_read(&world, &first, "all/b/x") && may_read(&world, &first, "all/a/x"));
        assert!(may_read(&world, &first, "own/b/x") && !may_read(&world, &first, "own/a/x"));

        let Ok(PlanOutcome::Ready(again)) = world.decide(Operation::Write, "approle/login", &of_b, None)
        else {
            panic!("it is right");
        };
        let is_of_entity = |key: &[u8]| key[0] == Kind::Entity.byte();
        assert!(!again.txn.writes.iter().any(|write| is_of_entity(&write.key)), "nothing has changed");

        let second = world.write("approle/login", of_a).unwrap().token().to_owned();
        for token in [first, second] {
            assert!(!may_read(&world, &token, "all/a/x"), "the newest login counts for all");
            assert!(!may_read(&world, &token, "own/b/x"));
        }
    }
}

/// All machines of a role are one alias, and after a power cut all of them log in at once.
#[test]
fn logins_that_say_different_things_of_one_alias_do_not_overtake_each_other() {
    let mut world = World::new();
    world.write("approle/role/app", json!({ "role_id": "r" })).unwrap();
    let proofs: Vec<Value> = (0..4)
        .map(|host| {
            let metadata = json!({ "host": host.to_string() }).to_string();
            let made = world.write("approle/role/app/secret-id", json!({ "metadata": metadata })).unwrap();
            json!({ "role_id": "r", "secret_id": made.data["secret_id"] })
        })
        .collect();
    let host = |world: &World, token: &str| {
        let entity = &world.identify(token).unwrap().resolved.unwrap().entity;
        entity.aliases[0].metadata["host"].clone()
    };
    let first = world.write("approle/login", proofs[0].clone()).unwrap().token().to_owned();
    assert_eq!(host(&world, &first), "0");
    world.write("approle/login", proofs[1].clone()).unwrap();
    assert_eq!(host(&world, &first), "1");
    let at_once: Vec<_> = proofs[2..]
        .iter()
        .map(|proof| match world.decide(Operation::Write, "approle/login", proof, None) {
            Ok(PlanOutcome::Ready(plan)) => plan.txn,
            _ => panic!("it is right"),
        })
        .collect();
    for (txn, said) in at_once.iter().zip(["2", "3"]) {
        world.state.apply(txn).expect("neither has come in between the other");
        assert_eq!(host(&world, &first), said, "the last one counts");
    }
    let same = world.decide(Operation::Write, "approle/login", &proofs[3], None);
    world.write("approle/login", proofs[0].clone()).unwrap();
    let Ok(PlanOutcome::Ready(same)) = same else { panic!("it is right") };
    assert!(world.state.apply(&same.txn).is_err(), "it was not the newest to say so any more");
}

/// Metadata that was accepted for a secret ID must not prevent logins with it.
#[test]
fn a_login_may_tell_as_much_as_a_secret_id_may_say() {
    let mut world = World::new();
    world.write("approle/role/app", json!({ "role_id": "r" })).unwrap();
    let metadata: serde_json::Map<String, Value> =
        (0..64).map(|number| (format!("key-{number}"), "x".repeat(240).into())).collect();
    let metadata = Value::from(metadata).to_string();
    let made = world.write("approle/role/app/secret-id", json!({ "metadata": metadata })).unwrap();
    let proof = json!({ "role_id": "r", "secret_id": made.data["secret_id"] });
    assert!(world.write("approle/login", proof).is_ok());
}
