//! The four invariants. Each test fails with its planted bug.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_proto::log::Txn;
use conclave_system::restore::Mode;

use super::*;

#[test]
fn a_crl_number_has_one_content() {
    let mut world = World::new();
    let issued = [world.issue(), world.issue()];
    // Two nodes decide on one state in one millisecond, so both sign under one number.
    let plans = issued.each_ref().map(|one| {
        world.0.plan(&format!("POST pki/revoke {}", json!({"serial_number": one["serial_number"]}))).unwrap()
    });
    assert!(world.0.view.apply(&plans[0].txn).is_ok());
    let first = world.root_crl();
    assert!(world.0.view.apply(&plans[1].txn).is_err());
    assert_eq!(world.root_crl(), first);
    world.revoke(&issued[1]);
    let second = world.root_crl();
    assert!(second.number > first.number);
    assert_eq!(second.serials, serials_of(&issued));
}

/// The state of `backup`, as it is right after it was restored over `before`.
fn restored(backup: &World, before: &World, is_exact: bool) -> World {
    let mut world = backup.fork();
    world.0.now_ms = before.0.now_ms;
    world.0.merge_with(&before.0, Mode { is_exact, ..Mode::default() });
    let mut txn = Txn::default();
    txn.put(plain_key(Kind::RestoreMarker), vec![1]);
    world.0.view.apply(&txn).unwrap();
    world
}

#[test]
fn a_restore_neither_undoes_a_revocation_nor_lowers_the_number() {
    let mut world = World::new();
    let (mut issued, kept) = (Vec::from_iter((0..10).map(|_| world.issue())), world.issue());
    world.revoke(&issued[0]);
    let backup = world.fork();
    issued.extend((0..10).map(|_| world.issue()));
    let later = world.issue();
    issued.iter().for_each(|one| drop(world.revoke(one)));
    // The last number is ahead of the time of the restore.
    world.wait(60_000);
    let last = world.root_crl();
    world.0.now_ms -= 50_000;

    let mut after = restored(&backup, &world, false);
    assert!(issued.iter().all(|one| after.status("pki", one) == "revoked"));
    assert_eq!(after.status("pki", &kept), "good");
    assert_eq!(after.send("GET", "pki/crl", &json!({})).status, 503, "the restored CRL is never served");
    after.wait(300);
    let crl = after.root_crl();
    assert_eq!(crl.serials, serials_of(&issued));
    assert!(crl.number > last.number);
    // What was issued since the backup can still be revoked by its serial number.
    after.revoke(&later);

    let mut exact = restored(&backup, &world, true);
    exact.wait(300);
    assert_eq!(exact.root_crl().serials, serials_of(&issued[..1]));
    assert!(exact.root_crl().number > last.number);
}

#[test]
fn a_mount_that_is_in_the_trash_during_a_restore_keeps_its_revocations() {
    let mut world = World::new();
    let mut table = world.0.table();
    table.trash_retention_s = 3_600;
    let with_trash = table.into_txn(&mut world.0.context()).unwrap();
    world.0.view.apply(&with_trash).unwrap();
    let (issued, backup) = (world.issue(), world.fork());
    world.revoke(&issued);
    world.ok("DELETE", "sys/mounts/pki", json!({}));
    let mut after = restored(&backup, &world, false);
    after.wait(300);
    assert_eq!(after.status("pki", &issued), "revoked");
    assert_eq!(after.root_crl().serials, serials_of([&issued]));
}

#[test]
fn an_issuer_that_the_backup_lacks_keeps_its_crl_and_issues_no_more() {
    let mut world = World::new();
    let backup = world.fork();
    let id = world.post("pki/root/rotate/internal", json!({"common_name": "Second", "key_type": "ec"}))["issuer_id"].clone();
    let issuer = format!("pki/issuer/{}", id.as_str().unwrap());
    let issued = world.post(&format!("{issuer}/issue/web"), json!({"common_name": "a.example.com"}));
    world.revoke(&issued);
    world.post("pki/issuer/root/revoke", json!({}));
    let mut after = restored(&backup, &world, false);
    after.wait(300);
    assert_eq!(after.crl(&issuer, "crl").serials, serials_of([&issued]));
    assert_eq!(after.get("pki/issuer/root")["revoked"], true);
    for path in [format!("{issuer}/issue/web"), "pki/issue/web".to_owned()] {
        after.refused(&path, json!({"common_name": "a.example.com"}), "does not have the usage");
    }
}

#[test]
fn names_are_checked_wherever_they_came_from() {
    let mut world = World::new();
    let role = json!({
        "allowed_domains": "example.com", "allow_subdomains": true, "allowed_ip_sans_cidr": "10.0.0.0/8",
        "allowed_uri_sans": "spiffe://example.com/*", "allowed_other_sans": "1.2.3;UTF8:*@example.com",
    });
    world.role("pki/roles/web", role);
    let other = |value: &str| GeneralName::Other { oid: der::oid("1.2.3").unwrap(), value: value.to_owned() };
    let ip = |text: &str| GeneralName::Ip(text.parse().unwrap());
    let (email, uri) =
        (|text: &str| GeneralName::Email(text.to_owned()), |text: &str| GeneralName::Uri(text.to_owned()));
    for (field, good, bad, in_csr) in [
        ("alt_names", "b.example.com", "example.org", [dns("b.example.com"), dns("example.org")]),
        ("alt_names", "a@b.example.com", "a@example.org", [email("a@b.example.com"), email("a@example.org")]),
        ("ip_sans", "10.0.0.1", "11.0.0.1", [ip("10.0.0.1"), ip("11.0.0.1")]),
        ("ip_sans", "::ffff:10.0.0.1", "::ffff:11.0.0.1", [ip("::ffff:10.0.0.1"), ip("::ffff:11.0.0.1")]),
        (
            "uri_sans",
            "spiffe://example.com/a",
            "spiffe://example.org/a",
            [uri("spiffe://example.com/a"), uri("spiffe://example.org/a")],
        ),
        (
            "other_sans",
            "1.2.3;UTF8:a@example.com",
            "1.2.4;UTF8:a@example.com",
            [other("a@example.com"), other("a@example.org")],
        ),
    ] {
        world.post("pki/issue/web", json!({"common_name": "a.example.com", field: good}));
        world.refused(
            "pki/issue/web",
            json!({"common_name": "a.example.com", field: bad}),
            "not allowed by this role",
        );
        let [good, bad] = in_csr.map(|name| world.csr("a.example.com", &[name], &[]));
        world.post("pki/sign/web", json!({"csr": good}));
        world.refused("pki/sign/web", json!({"csr": bad}), "not allowed by this role");
    }
    let csr = world.csr("example.org", &[], &[]);
    world.refused(
        "pki/sign/web",
        json!({"csr": csr, "common_name": "a.example.com"}),
        "common name not allowed",
    );
    // A common name that is not checked as such is still checked where it is an alternative name.
    world.ok("PATCH", "pki/roles/web", json!({"cn_validations": "disabled"}));
    world.refused("pki/sign/web", json!({"csr": csr}), "not allowed by this role");
    world.post("pki/sign/web", json!({"csr": csr, "exclude_cn_from_sans": true}));
}

#[test]
fn no_name_is_dropped_or_escapes_the_constraints() {
    let mut world = World::new();
    world.intermediate(json!({"ttl": "480h", "permitted_dns_domains": "example.com"}));
    world.role("int/roles/any", json!({"allow_any_name": true, "enforce_hostnames": false}));
    let alone = |name: &str| json!({"common_name": name, "exclude_cn_from_sans": true});
    world.post("int/issue/any", alone("a.example.com"));
    world.post("int/issue/any", alone("Ann Example"));
    world.refused("int/issue/any", alone("a.example.org"), "name constraints");
    let names = json!({"common_name": "a.example.com", "alt_names": "b.example.com,c example.com"});
    world.refused("int/issue/any", names, "entry 2 of alt_names");
    let csr = format!("\u{feff}{}", world.csr("a.example.com", &[], &[]));
    world.post("int/sign/any", json!({"csr": csr}));
}

#[test]
fn issuing_writes_no_shared_record() {
    let mut world = World::new();
    world.role("pki/roles/unstored", json!({"allow_any_name": true, "no_store": true}));
    let mut plan = |role: &str| {
        world.0.plan(&format!(r#"POST pki/issue/{role} {{"common_name":"a.example.com"}}"#)).unwrap().txn
    };
    assert!(plan("unstored").is_empty());
    let txns = [plan("web"), plan("web"), plan("web")];
    for txn in &txns[..2] {
        assert!(txn.writes.len() == 1 && world.0.view.apply(txn).is_ok());
    }
    // Nor does a CRL get in its way. A change of the role does.
    world.get("pki/crl/rotate");
    assert!(world.0.view.clone().apply(&txns[2]).is_ok());
    world.role("pki/roles/web", json!({}));
    assert!(world.0.view.apply(&txns[2]).is_err());
}
