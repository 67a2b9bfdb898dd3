use conclave_access::token;
use conclave_kernel::crypto::testing::seeded;
use conclave_kernel::view::testing::MemoryView;
use conclave_kernel::{Barrier, View};
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use serde_json::json;

use super::*;
use crate::record_types;
use crate::testing::engines::Harness;
use crate::testing::logins::World;
use crate::tests::ENGINES;

const TYPES: RecordTypes = RecordTypes {
    of_login_mount: |mount| METHODS.of(mount).unwrap().record_types(),
    ..record_types::of_engines(ENGINES)
};

fn cut_at(view: &MemoryView, time_ms: u64) -> Cut {
    Cut { index: view.records().map(|(_, record)| record.revision).max().unwrap(), time_ms, ..Cut::default() }
}

fn listed(old: &Context<'_>, present: &Context<'_>, cut: &Cut) -> Vec<String> {
    let comparison = Comparison {
        old,
        present,
        cut,
        types: TYPES,
        methods: METHODS,
        describe_secret: conclave_kv::describe_divergence,
    };
    let mut lines = Vec::new();
    let mut add = |loss: Loss| lines.push(format!("{} {}: {}", loss.category.name(), loss.path, loss.change));
    comparison.each(&mut seeded(1), &mut add).unwrap();
    lines.sort();
    lines
}

/// Returns the keys that were deleted.
fn send(site: &mut Harness, lines: &[&str]) -> Vec<Vec<u8>> {
    let with_body = |line: &str| match line.strip_prefix("PUT ") {
        Some(path) => format!(r#"POST {path} {{"data":{{"a":"b"}}}}"#),
        None => line.to_owned(),
    };
    let writes = lines.iter().flat_map(|line| site.send_returning_writes(&with_body(line)));
    writes.filter(|(_, value)| value.is_none()).map(|(key, _)| key).collect()
}

#[test]
fn only_the_old_sites_changes_of_secrets_are_listed() {
    let mut old = Harness::with_mounts(ENGINES);
    send(
        &mut old,
        &[
            "PUT v2/data/same",
            "PUT v2/data/both",
            "PUT v2/data/gone",
            "PUT v2/data/gone-here",
            "PUT v2/data/contested",
            "PUT v2/data/leaked",
        ],
    );
    let (mut cut, mut present) = (cut_at(&old.view, old.now_ms), old.fork());
    (old.now_ms, present.now_ms) = (old.now_ms + 1_000, old.now_ms + 9_000);
    let deleted = send(
        &mut old,
        &[
            "PUT v1/plain",
            "PUT v2/data/new",
            "PUT v2/data/both",
            "PUT v2/data/both",
            "DELETE v2/metadata/gone",
            "DELETE v2/metadata/contested",
            r#"POST v2/destroy/leaked {"versions":[1]}"#,
        ],
    );
    cut.deleted = deleted.into_iter().map(|key| (key, cut.index + 1)).collect();
    send(
        &mut present,
        &[
            "PUT v2/data/new-here",
            "PUT v2/data/same",
            "PUT v2/data/both",
            "PUT v2/data/contested",
            "DELETE v2/metadata/gone-here",
        ],
    );
    let expected = [
        "secret v1/plain: written",
        "secret v2/both: version 2 written (not the same as here); version 3 written",
        "secret v2/contested: deleted",
        "secret v2/gone: deleted",
        "secret v2/leaked: version 1 destroyed",
        "secret v2/new: version 1 written",
    ];
    assert_eq!(listed(&old.context(), &present.context(), &cut), expected);

    send(
        &mut present,
        &["PUT v1/plain", "DELETE v2/metadata/gone", r#"POST v2/destroy/leaked {"versions":[1]}"#],
    );
    assert_eq!(listed(&old.context(), &present.context(), &cut), [expected[1], expected[2], expected[5]]);
}

#[test]
fn a_version_that_means_two_keys_is_told_from_one_that_can_be_fetched() {
    let mut old = Harness::new(ENGINES);
    send(
        &mut old,
        &[
            r#"POST sys/mounts/t {"type":"transit"}"#,
            "POST t/keys/one {}",
            "POST t/keys/both {}",
            "POST t/keys/here {}",
        ],
    );
    let (cut, mut present) = (cut_at(&old.view, old.now_ms), old.fork());
    send(
        &mut old,
        &["POST t/keys/one/rotate {}", "POST t/keys/both/rotate {}", r#"POST sys/mounts/new {"type":"kv"}"#],
    );
    send(&mut present, &["POST t/keys/both/rotate {}", "POST t/keys/here/rotate {}"]);
    assert_eq!(
        listed(&old.context(), &present.context(), &cut),
        [
            "key t/keys/both: other keys under the same name or version",
            "key t/keys/one: rotated",
            "mount new/: enabled"
        ]
    );
}

fn context<'a>(
    view: &'a MemoryView,
    barrier: &'a Barrier,
    now_ms: u64,
    rng: &'a mut dyn rand::CryptoRng,
) -> Context<'a> {
    Context { view, barrier, now_ms, agreed_ms: now_ms, rng }
}

#[test]
fn revoked_and_issued_credentials_are_told_from_those_of_the_promoted_site() {
    let mut world = World::new(METHODS);
    world.write("approle/role/app", json!({})).unwrap();
    let issue = |world: &mut World| {
        let answer = world.write("approle/role/app/secret-id", json!({})).unwrap();
        answer.data["secret_id_accessor"].as_str().unwrap().to_owned()
    };
    let revoke = |world: &mut World, id: &str| {
        world
            .write("approle/role/app/secret-id-accessor/destroy", json!({"secret_id_accessor": id}))
            .unwrap();
    };
    let [_kept, ended_there, ended_here] = [(); 3].map(|()| issue(&mut world));
    world.write("userpass/users/ann", json!({"password": "first"})).unwrap();
    let (root, txn) = world.plan(|ctx| token::plan_root_token(ctx, None)).unwrap();
    world.state.apply(&txn).unwrap();
    let (cut, shared) = (cut_at(&world.state, world.now_ms), world.state.clone());

    revoke(&mut world, &ended_there);
    world.write("userpass/users/ann/password", json!({"password": "second"})).unwrap();
    world.write("approle/role/app/role-id", json!({"role_id": "other"})).unwrap();
    let issued_there = issue(&mut world);
    let root = token::find_token(&world.state, &world.barrier, root.expose(), world.now_ms).unwrap().unwrap();
    let txn = world.plan(|ctx| token::plan_revoke(ctx, &root)).unwrap();
    world.state.apply(&txn).unwrap();
    let old = std::mem::replace(&mut world.state, shared);
    revoke(&mut world, &ended_here);
    issue(&mut world);

    let (barrier, now_ms) = (&world.barrier, world.now_ms);
    let lines = listed(
        &context(&old, barrier, now_ms, &mut seeded(2)),
        &context(&world.state, barrier, now_ms, &mut seeded(3)),
        &cut,
    );
    let expected = [
        format!("credential {issued_there}: issued"),
        "revocation auth/userpass/users/ann: has another password".to_owned(),
        "revocation auth/approle/role/app: has another role ID".to_owned(),
        format!("revocation {ended_there}: ended"),
        format!("revocation {}: ended", root.entry.accessor),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:?}");
    assert!(expected.iter().all(|start| lines.iter().any(|line| line.starts_with(start))), "{lines:?}");
}

#[test]
fn a_token_that_was_renewed_here_is_revoked_only_if_the_old_site_has_deleted_it() {
    let mut world = World::new(METHODS);
    world.write("userpass/users/ann", json!({"password": "first"})).unwrap();
    let login = world.write("userpass/login/ann", json!({"password": "first"})).unwrap();
    let hash = world.barrier.token_hash(login.auth["client_token"].as_str().unwrap().as_bytes());
    let key = token::token_key(&world.barrier, &hash);
    let record = world.state.get(&key).unwrap().unwrap();
    let mut cut = cut_at(&world.state, world.now_ms);

    // Storage has not dropped it yet.
    let old = world.state.clone();
    let mut renewal = Txn::default();
    renewal.put_until(key.clone(), record.sealed, record.expires_at_ms + 60_000);
    world.state.apply(&renewal).unwrap();
    let replays = |old: &MemoryView, cut: &Cut| {
        let (barrier, now_ms) = (&world.barrier, record.expires_at_ms + 1);
        let mut count = 0;
        Comparison {
            old: &context(old, barrier, now_ms, &mut seeded(2)),
            present: &context(&world.state, barrier, now_ms, &mut seeded(3)),
            cut,
            types: TYPES,
            methods: METHODS,
            describe_secret: conclave_kv::describe_divergence,
        }
        .each(&mut seeded(1), &mut |loss| count += usize::from(loss.replay.is_some()))
        .unwrap();
        count
    };
    assert_eq!(replays(&old, &cut), 0);

    let (mut old, mut deletion) = (old, Txn::default());
    deletion.delete(key.clone());
    old.apply(&deletion).unwrap();
    assert_eq!(replays(&old, &cut), 0, "storage drops it without a log entry");
    cut.deleted.insert(key, cut.index + 1);
    assert_eq!(replays(&old, &cut), 1);
}
