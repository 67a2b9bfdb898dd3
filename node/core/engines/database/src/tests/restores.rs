//! What a restore does to users and leases.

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

    // What a restore has left that was given up is no state from before one.
    let (mut progress, remains) =
        (Progress::default(), PreRestoreState { view: &before.view, restored_at: 0, is_foreign: false });
    while progress != Progress::Done {
        let (txn, next) = next_batch(&mut restored.context(), crate::ENGINES, remains, &progress).unwrap();
        assert!(txn.is_empty());
        progress = next;
    }
    restored.carry_over(&before);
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
    restored.carry_over(&before);
    settle(&mut restored, &mut fake);
    fake.make(&creation);
    assert_eq!(fake.users.len(), 1);
    restored.now_ms += INTENT_MS + 1;
    settle(&mut restored, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_user_who_is_recorded_in_the_log_entry_of_a_restore_is_dropped_afterwards() {
    let (mut before, mut fake) = (harness(), Fake::default());
    let mut restored = before.fork();
    let (intent, creation) = before.intent("GET db/creds/app", Requester::default());
    assert!(before.view.apply(&intent).is_ok());
    let restored_at = before.view.stamp(&intent.writes[0].key).unwrap().unwrap().revision;
    fake.make(&creation);
    restored.carry_over_from(PreRestoreState { view: &before.view, restored_at, is_foreign: false });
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
    restored.carry_over(&before);
    settle(&mut restored, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_lease_in_another_clusters_backup_is_kept_also_after_the_hold_has_ended() {
    let (before, mut fake) = (harness(), Fake::default());
    let mut restored = before.fork();
    create(&mut restored, &mut fake);
    restored.carry_over_from(PreRestoreState { view: &before.view, restored_at: u64::MAX, is_foreign: true });
    settle(&mut restored, &mut fake);
    assert_eq!(fake.users.len(), 1);
}

#[test]
fn a_restore_brings_back_no_lease_that_has_ended_since() {
    let (mut before, mut fake) = (harness(), Fake::default());
    create(&mut before, &mut fake);
    let backup = before.fork();
    before.now_ms += 3_600_001;
    settle(&mut before, &mut fake);
    let mut ended = |before: &Harness| {
        let (mut restored, mut count) = (backup.fork(), 0);
        restored.carry_over(before);
        settle_with(&mut restored, |change| {
            count += 1;
            fake.make(change)
        });
        count
    };
    assert_eq!(ended(&before), 1);
    // The earlier state is deleted in the end. Nothing follows from what is gone by then.
    let mut deletion = Txn::default();
    deletion.delete(plain_key(Kind::Mounts));
    assert!(before.view.apply(&deletion).is_ok());
    assert_eq!(ended(&before), 0);
}
