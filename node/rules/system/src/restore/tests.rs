use conclave_access::token;
use conclave_kernel::restore::Outcome;
use conclave_kernel::view::testing::MemoryView;
use conclave_logins::METHODS;
use conclave_schema::Encode as _;
use serde_json::json;

use super::*;
use crate::record_types;
use crate::testing::engines::Harness;
use crate::testing::logins::World;
use crate::testing::restore::run;
use crate::tests::ENGINES;

const TYPES: RecordTypes = RecordTypes {
    of_login_mount: |mount| METHODS.of(mount).unwrap().record_types(),
    ..record_types::of_engines(ENGINES)
};
const ADMIN: &str = r#"path "*" { capabilities = ["create", "update", "sudo"] }"#;

fn root_token(world: &mut World) -> String {
    let (token, txn) = world.plan(|ctx| token::plan_root_token(ctx, None)).unwrap();
    world.state.apply(&txn).unwrap();
    token.expose().clone()
}

/// Returns the keys that it has changed.
fn revoke(world: &mut World, text: &str) -> Vec<Vec<u8>> {
    let found = token::find_token(&world.state, &world.barrier, text, world.now_ms).unwrap().unwrap();
    let txn = world.plan(|ctx| token::plan_revoke(ctx, &found)).unwrap();
    world.state.apply(&txn).unwrap();
    txn.writes.iter().map(|write| write.key.to_vec()).collect()
}

fn write_policy(world: &mut World, name: &str, text: &str) {
    let planned =
        world.plan(|ctx| conclave_access::policy::store::plan_write(ctx, name, text, &Default::default()));
    world.state.apply(&planned.unwrap().1).unwrap();
}

fn merge(world: &mut World, backup: &MemoryView, mode: Mode, caller: Option<&str>) -> (Merger, MemoryView) {
    let (caller, mut restored) = (caller.map(|text| Secret::new(text.to_owned())), backup.clone());
    let mut merger =
        world.plan(|ctx| Merger::new(&on_view(ctx, backup), TYPES, METHODS, mode, caller)).unwrap();
    run(&mut merger, &mut restored, &world.state, &world.barrier, world.now_ms);
    (merger, restored)
}

fn restore(world: &mut World, backup: &MemoryView, mode: Mode, caller: Option<&str>) -> Report {
    let (predicted, untouched) = merge(world, backup, Mode { is_dry_run: true, ..mode }, caller);
    assert!(untouched.records().eq(backup.records()));
    let (merger, restored) = merge(world, backup, mode, caller);
    assert_eq!(predicted.report.described().to_json(), merger.report.described().to_json());
    world.state = restored;
    merger.report
}

#[test]
fn every_kind_that_a_mount_backs_up_has_a_row() {
    use conclave_kernel::crypto::{Backup, Owner};
    let of_engines = ENGINES.iter().flat_map(|engine| engine.record_types());
    let rows = of_engines.chain(METHODS.iter().flat_map(|method| method.record_types()));
    let declared: BTreeSet<_> =
        rows.chain(TYPES.common.iter().copied().flatten()).map(|row| row.kind).collect();
    for kind in
        Kind::ALL.iter().filter(|kind| kind.lifecycle().owner == Owner::Mount || declared.contains(kind))
    {
        assert_eq!(
            declared.contains(kind),
            matches!(kind.lifecycle().backup, Backup::Restored(_)),
            "{kind:?}"
        );
    }
}

#[test]
fn an_older_and_then_a_newer_backup_bring_back_what_has_not_ended() {
    let mut world = World::new(METHODS);
    let [oldest, revoked] = [(); 2].map(|()| root_token(&mut world));
    let older = world.state.clone();
    let [between, revoked_between] = [(); 2].map(|()| root_token(&mut world));
    let newer = world.state.clone();
    revoke(&mut world, &revoked);
    revoke(&mut world, &revoked_between);
    let valid =
        |world: &World| [&oldest, &revoked, &between, &revoked_between].map(|token| world.holds(token));
    for removed in [1, 0] {
        let report = restore(&mut world, &older, Mode::default(), None);
        assert_eq!(
            [Outcome::StaysEnded, Outcome::Removed].map(|outcome| report.count(outcome, "tokens")),
            [1, removed]
        );
        assert_eq!(valid(&world), [true, false, false, false]);
    }
    assert!(restore(&mut world, &newer, Mode::default(), None).warnings[0].contains("work again"));
    assert_eq!(valid(&world), [true, false, true, false]);
    revoke(&mut world, &between);
    restore(&mut world, &newer, Mode::default(), None);
    assert_eq!(valid(&world), [true, false, false, false]);
    let report = restore(&mut world, &newer, Mode { is_known: false, ..Mode::default() }, None);
    assert_eq!((valid(&world), report.count(Outcome::Unverified, "tokens")), ([true; 4], 3));
}

#[test]
fn a_copy_that_was_refreshed_knows_what_its_original_has_revoked() {
    let mut world = World::new(METHODS);
    let [_, revoked] = [(); 2].map(|()| root_token(&mut world));
    let older = world.state.clone();
    revoke(&mut world, &revoked);
    let newer = std::mem::replace(&mut world.state, older.clone());
    restore(&mut world, &newer, Mode { is_known: false, older_until: u64::MAX, ..Mode::default() }, None);
    restore(&mut world, &older, Mode::default(), None);
    assert!(!world.holds(&revoked));
}

#[test]
fn a_revocation_during_the_merge_holds_also_for_a_later_restore() {
    for (is_known, are_keys_missed) in [(true, false), (true, true), (false, false)] {
        let mut world = World::new(METHODS);
        let [_, old] = [(); 2].map(|()| root_token(&mut world));
        let backup = world.state.clone();
        let new = root_token(&mut world);
        let later = world.state.clone();
        let (mut merger, mut restored) =
            merge(&mut world, &backup, Mode { is_known, ..Mode::default() }, None);
        let changed = [revoke(&mut world, &old), revoke(&mut world, &new)].concat();
        merger.follow((!are_keys_missed).then_some(changed));
        run(&mut merger, &mut restored, &world.state, &world.barrier, world.now_ms);
        world.state = restored;
        assert!(!world.holds(&old));
        restore(&mut world, &later, Mode::default(), None);
        assert!(!world.holds(&old) && !world.holds(&new));
    }
}

#[test]
fn an_administrator_remains_when_the_backups_root_token_was_revoked() {
    for (mount, had_policy, is_caller) in
        [("userpass", false, true), ("new", false, false), ("new", true, true)]
    {
        let mut world = World::new(METHODS);
        let root = root_token(&mut world);
        if had_policy {
            write_policy(&mut world, "admin", r#"path "x" { capabilities = ["read"] }"#);
        }
        let backup = world.state.clone();
        write_policy(&mut world, "admin", ADMIN);
        write_policy(&mut world, "unrelated", ADMIN);
        world.enable("new", json!({ "type": "userpass" })).unwrap();
        world
            .write(&format!("{mount}/users/ann"), json!({ "password": "p", "token_policies": "admin" }))
            .unwrap();
        let log_in = |world: &mut World| {
            world.write(&format!("{mount}/login/ann"), json!({ "password": "p" })).unwrap()
        };
        let before = log_in(&mut world);
        revoke(&mut world, &root);

        let report = restore(&mut world, &backup, Mode::default(), is_caller.then(|| before.token()));
        assert!(report.for_administrator.contains("the policy admin"), "{}", report.described().to_json());
        assert_eq!([world.holds(&root), world.holds(before.token())], [false, is_caller]);
        let after = log_in(&mut world);
        assert!(world.holds(after.token()) && after.auth["entity_id"] == before.auth["entity_id"]);
        let text =
            |name| conclave_access::policy::store::text(&world.state, &world.barrier, 0, name).unwrap();
        assert_eq!([text("admin"), text("unrelated")], [Some(ADMIN.to_owned()), None]);
    }
}

#[test]
fn a_newer_mount_stays_if_it_has_keys_and_moves_if_its_path_is_taken() {
    let mut present = Harness::with_mounts(ENGINES);
    let mut restored = present.fork();
    present.send("DELETE sys/mounts/v1");
    for path in ["v1", "empty"] {
        present.send(&format!(r#"POST sys/mounts/{path} {{"type": "transit"}}"#));
    }
    let ciphertext = json!({ "ciphertext": present.send(r#"POST v1/encrypt/k {"plaintext": "YQ=="}"#).data["ciphertext"] });
    let exact = restored.fork().merge_with(&present, Mode { is_exact: true, ..Mode::default() });
    assert_eq!((exact.removed_mounts.len(), exact.count(Outcome::Removed, "transit key versions")), (2, 1));
    let report = restored.merge(&present);
    assert_eq!([report.kept_mounts, report.removed_mounts], [["kept-1/v1/"], ["empty/"]]);
    assert_eq!(restored.send(&format!("POST kept-1/v1/decrypt/k {ciphertext}")).data["plaintext"], "YQ==");
}

#[test]
fn a_version_stays_destroyed_while_restores_remove_its_mount_and_bring_it_back() {
    let mut present = Harness::with_mounts(ENGINES);
    let mut older = present.fork();
    present.send(r#"POST sys/mounts/new {"type": "kv-v2"}"#);
    for path in ["destroyed", "kept"] {
        present.send(&format!(r#"POST new/data/{path} {{"data": {{"a": "b"}}}}"#));
    }
    let mut newer = present.fork();
    present.send(r#"POST new/destroy/destroyed {"versions": [1]}"#);
    older.merge(&present);
    assert!(newer.merge(&older).warnings.is_empty());
    assert_eq!(
        ["destroyed", "kept"].map(|path| newer.send(&format!("GET new/data/{path}")).status),
        [404, 200]
    );
}

#[test]
fn protection_and_the_trash_outlast_a_restore() {
    let mut present = Harness::with_mounts(ENGINES);
    let mut restored = present.fork();
    present.send(r#"POST sys/mounts/new {"type": "kv"}"#);
    present.send(r#"POST new/a {"a": "b"}"#);
    let mut table = present.table();
    table.mounts.get_mut("new/").unwrap().record.protected = vec![String::new()];
    table.trash_retention_s = 60;
    table.mounts.get_mut("v2/").unwrap().record.protected = vec![String::new()];
    let txn = table.into_txn(&mut present.context()).unwrap();
    present.view.apply(&txn).unwrap();
    restored.merge(&present);
    assert_eq!(restored.send("GET new/a").status, 200);
    assert_eq!((restored.table().trash_retention_s, restored.send("DELETE sys/mounts/v2").status), (60, 400));
}
