//! What a restore does to users and leases.

use conclave_system::restore::Mode;

use super::*;

#[test]
fn a_restore_forgets_no_user_and_no_password() {
    let (mut before, mut fake) = (harness(), Fake::default());
    create(&mut before, &mut fake);
    let mut restored = before.fork();
    // Since the backup: another user, one in a new database, and another password of the cluster's.
    create(&mut before, &mut fake);
    let new = r#"POST db/config/new {"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "verify_connection": false, "connection_url": "postgresql://h/d"}"#;
    let role =
        format!("POST db/roles/app-new {{\"db_name\": \"new\", \"creation_statements\": [\"{CREATE}\"]}}");
    assert_eq!([new, role.as_str()].map(|line| before.send(line).status), [204, 204]);
    before.send_with("GET db/creds/app-new", Requester::default(), |change| fake.make(change));
    before.send_with("POST db/rotate-root/main {}", Requester::default(), |change| fake.make(change));
    assert_eq!(fake.users.len(), 3);

    restored.merge(&before);
    let mut passwords = BTreeSet::new();
    settle_with(&mut restored, |change| {
        passwords.insert(change.system.password.to_string());
        fake.make(change)
    });
    assert_eq!(fake.users.len(), 1, "the one that the backup knows has a lease");
    assert!(!passwords.contains("p/w"), "the cluster logs in with its newest password");
    restored.now_ms += 3_600_001;
    settle(&mut restored, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_user_who_is_made_during_a_restore_is_dropped_afterwards() {
    let (mut before, mut fake) = (harness(), Fake::default());
    let mut restored = before.fork();
    let (intent, creation) = before.intent("GET db/creds/app", Requester::default());
    assert!(before.view.apply(&intent).is_ok());
    restored.merge(&before);
    settle(&mut restored, &mut fake);
    fake.make(&creation);
    assert_eq!(fake.users.len(), 1);
    restored.now_ms += INTENT_MS + 1;
    settle(&mut restored, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_restore_brings_back_no_lease_whose_user_is_being_dropped() {
    let (mut before, mut fake) = (harness(), Fake::default());
    let id = create(&mut before, &mut fake).lease.id;
    let mut restored = before.fork();
    let (mut ctx, mut txn) = (before.context(), Txn::default());
    let found = secret::find(ctx.view, ctx.barrier, &id).unwrap().unwrap();
    secret::end(&mut ctx, &mut txn, found).unwrap();
    assert!(before.view.apply(&txn).is_ok());
    restored.merge(&before);
    settle(&mut restored, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_lease_in_another_clusters_backup_is_kept_also_after_the_hold_has_ended() {
    let (before, mut fake) = (harness(), Fake::default());
    let mut restored = before.fork();
    create(&mut restored, &mut fake);
    restored.merge_with(&before, Mode { is_known: false, ..Mode::default() });
    settle(&mut restored, &mut fake);
    assert_eq!(fake.users.len(), 1);
}

#[test]
fn a_restore_brings_back_no_lease_that_has_ended_since() {
    let (mut before, mut fake) = (harness(), Fake::default());
    let id = create(&mut before, &mut fake).lease.id;
    let mut restored = before.fork();
    before.now_ms += 3_600_001;
    settle(&mut before, &mut fake);
    restored.merge(&before);
    settle(&mut restored, &mut fake);
    let ctx = restored.context();
    assert!(secret::find(ctx.view, ctx.barrier, &id).unwrap().is_none());
}

#[test]
fn a_connection_that_is_newer_than_the_backup_stays_only_if_its_password_was_rotated() {
    let (mut present, mut fake) = (harness(), Fake::default());
    let backup = present.fork();
    let new = r#"POST db/config/new {"plugin_name": "postgresql-database-plugin", "verify_connection": false, "connection_url": "postgresql://{{username}}:{{password}}@h/d", "username": "u", "password": "p"}"#;
    for (line, status) in [(new, 404), ("POST db/rotate-root/new {}", 200)] {
        assert_eq!(present.send_with(line, Requester::default(), |change| fake.make(change)).status, 204);
        let mut restored = backup.fork();
        restored.merge(&present);
        assert_eq!(restored.send("GET db/config/new").status, status);
    }
}
