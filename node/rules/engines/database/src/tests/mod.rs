//! Tests of the engine as a whole, and what they share.

mod owners;
mod restores;

use std::collections::BTreeSet;

use conclave_credentials::username;
use conclave_kernel::backend::Engine as _;
use conclave_kernel::external_change::{
    CHANGE_MS_MAX, ChangeResult, ExternalChange, ExternalUser, INTENT_MS,
};
use conclave_kernel::failing::{self, Overview, Work};
use conclave_kernel::lease::secret;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Error, PlanOutcome, Query, due};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_system::lease::{self, revoke};
use conclave_system::testing::engines::{Answer, Harness, settle_with};
use serde_json::{Map, Value, json};

use super::Database;
use super::dialect::{self, User};

const CREATE: &str = r#"CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;

/// A database that knows its users, and can refuse everything.
#[derive(Default)]
struct Fake {
    users: BTreeSet<String>,
    refuses: bool,
}

impl Fake {
    fn make(&mut self, change: &ExternalChange) -> ChangeResult {
        let result = if self.refuses { Err("it is down".to_owned()) } else { Ok(()) };
        if change.lists_users {
            let user = |name: &String| ExternalUser { name: name.clone(), place: String::new() };
            return ChangeResult::of_users(result.map(|()| self.users.iter().map(user).collect()));
        }
        for statement in change.statements.iter().filter(|_| !self.refuses) {
            let name = |quote| statement.split(quote).nth(1).unwrap_or_default().to_owned();
            if statement.starts_with("CREATE ROLE") {
                self.users.insert(name('"'));
            }
        }
        for user in change.revokes.iter().filter(|_| !self.refuses) {
            self.users.remove(&user.name);
        }
        ChangeResult::of(change, result)
    }
}

pub fn harness() -> Harness {
    let mut harness = Harness::new(crate::ENGINES);
    harness.check(
        r#"
        POST sys/mounts/db {"type": "database"}
        -> 204
        POST db/config/main {"plugin_name": "postgresql-database-plugin", "allowed_roles": "app*", "verify_connection": false, "connection_url": "postgresql://{{username}}:{{password}}@h:5432/d", "username": "root", "password": "p/w"}
        -> 204
        "#,
    );
    let role = format!(
        "POST db/roles/app {{\"db_name\": \"main\", \"creation_statements\": [\"{CREATE}\"], \"default_ttl\": \"1h\", \"max_ttl\": \"2h\"}}"
    );
    assert_eq!(harness.send(&role).status, 204);
    harness
}

fn settle(harness: &mut Harness, fake: &mut Fake) {
    settle_with(harness, |change| fake.make(change));
}

fn irrevocable(harness: &mut Harness) -> Vec<(String, String)> {
    let ctx = harness.context();
    let leases = lease::revoke::irrevocable(ctx.view, ctx.barrier).unwrap();
    leases.into_iter().map(|lease| (lease.id, lease.error)).collect()
}

/// What the leader tells of work that keeps failing.
pub fn failing(harness: &mut Harness, work: Work) -> Overview {
    let ctx = harness.context();
    failing::overview(ctx.view, ctx.barrier, work, ctx.now_ms).unwrap()
}

/// The answer of `sys/failing`.
pub fn failure_report(harness: &mut Harness, limit: &str) -> Value {
    let query = Query([("limit", limit)].map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    let query = if limit.is_empty() { Query::default() } else { query };
    let table = harness.table();
    let reply = lease::failing::read(&harness.context(), crate::ENGINES, &table, &query).unwrap();
    serde_json::from_slice(&reply.data.unwrap()).unwrap()
}

fn create(harness: &mut Harness, fake: &mut Fake) -> Answer {
    harness.send_with("GET db/creds/app", Requester::default(), |change| fake.make(change))
}

#[test]
fn only_leases_that_have_ended_are_revoked_in_bulk() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let ended: BTreeSet<_> = (0..200).map(|_| create(&mut harness, &mut fake).lease.id).collect();
    harness.now_ms += 3_600_001;
    create(&mut harness, &mut fake);
    let first = due::next(&harness.context(), None).unwrap().unwrap();
    let mount = harness.table().resolve("db/creds").unwrap().0.uuid().to_owned();
    let of_mount = due::Entry { item: due::Item::Owner(mount), ..first.clone() };
    // The first lease that is due has its own turn.
    for (entry, count) in [(of_mount, 200), (first, 199)] {
        let first = lease::bulk::page(&mut harness.context(), crate::ENGINES, &entry, None).unwrap();
        let last =
            lease::bulk::page(&mut harness.context(), crate::ENGINES, &entry, first.next.as_deref()).unwrap();
        assert!(last.next.is_none());
        let ids: BTreeSet<_> =
            first.revocations.into_iter().chain(last.revocations).map(|(id, _)| id).collect();
        assert!(ids.is_subset(&ended));
        assert_eq!(ids.len(), count);
    }
}

#[test]
fn a_user_is_made_with_a_lease_and_dropped_when_that_ends() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let answer = create(&mut harness, &mut fake);
    assert_eq!(
        (answer.status, answer.lease.duration_s, answer.lease.renewable),
        (200, 3_600, true),
        "{}",
        answer.error
    );
    let username = answer.data["username"].as_str().unwrap();
    assert!(
        answer.lease.id.starts_with("db/creds/app/") && answer.data["password"].as_str().unwrap().len() == 20
    );
    assert!(fake.users.contains(username));
    settle(&mut harness, &mut fake);
    assert_eq!(fake.users.len(), 1, "nothing is due yet");
    harness.now_ms += 3_600_001;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    let ctx = harness.context();
    assert!(secret::find(ctx.view, ctx.barrier, &answer.lease.id).unwrap().is_none());
}

#[test]
fn users_are_named_as_vault_names_them() {
    let (mut harness, template) = (Harness::new(crate::ENGINES), dialect::postgresql::USERNAME_TEMPLATE);
    let name = username::generate(&mut harness.context(), template, "token-o'brien \"x\"; DROP", "read-only")
        .unwrap();
    assert!(name.starts_with("v-token-o--read-onl-") && name.len() <= 63, "{name}");
}

#[test]
fn an_intent_that_nobody_completes_leaves_no_user() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let records = harness.view.len();
    // The leader is lost after the user was made.
    let (txn, change) = harness.intent("GET db/creds/app", Requester::default());
    assert!(harness.view.apply(&txn).is_ok());
    fake.make(&change);
    settle(&mut harness, &mut fake);
    assert_eq!(fake.users.len(), 1, "it may still be completed");
    const { assert!(INTENT_MS > 2 * CHANGE_MS_MAX) };
    harness.now_ms += INTENT_MS;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    assert_eq!(harness.view.len(), records);
}

#[test]
fn a_refused_revocation_is_named_at_once_and_alerts_only_when_it_lasts() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let id = create(&mut harness, &mut fake).lease.id;
    fake.refuses = true;
    harness.now_ms += 3_600_001;
    settle(&mut harness, &mut fake);
    let told = failure_report(&mut harness, "");
    let row = &told["failing"][0];
    assert_eq!(
        (&told["revocations"], &row["path"], &row["error"]),
        (&json!(1), &json!(id), &json!("it is down"))
    );
    assert_eq!(failing(&mut harness, Work::Revocation), Overview::default());

    fake.refuses = false;
    harness.now_ms += 5_000;
    settle(&mut harness, &mut fake);
    assert_eq!(failure_report(&mut harness, "")["failing"], json!([]));
}

#[test]
fn a_lease_outlasts_a_database_that_is_down_and_is_shown() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let id = create(&mut harness, &mut fake).lease.id;
    fake.refuses = true;
    harness.now_ms += 3_600_001;
    for _ in 0..10 {
        settle(&mut harness, &mut fake);
        harness.now_ms += 600_000;
    }
    assert_eq!(irrevocable(&mut harness), [(id.clone(), "it is down".to_owned())]);
    let told = failure_report(&mut harness, "");
    assert_eq!((&told["revocations"], &told["rotations"]), (&json!(1), &json!(0)));
    assert_eq!(
        (&told["failing"][0]["work"], &told["failing"][0]["path"]),
        (&json!("revocation"), &json!(id))
    );
    let seen = failing(&mut harness, Work::Revocation);
    assert_eq!(
        (seen.count, harness.now_ms - seen.oldest_ms.unwrap()),
        (1, 10 * 600_000 + 1),
        "since it fell due"
    );
    assert_eq!(due::late_ms(&harness.view, harness.now_ms).unwrap(), 0, "it is tried again later");
    fake.refuses = false;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    assert!(irrevocable(&mut harness).is_empty());
    assert_eq!(failing(&mut harness, Work::Revocation), Overview::default());
}

#[test]
fn a_client_that_waits_is_told_when_all_users_below_a_path_are_dropped_or_which_is_not() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let begin = |harness: &mut Harness| {
        let plan = revoke::plan_below(&mut harness.context(), "db/creds", true, false).unwrap();
        assert!(harness.view.apply(&plan.txn).is_ok());
        assert!(plan.reply.status == 202 && !plan.reply.has_more_steps);
    };
    let progress = |harness: &mut Harness| {
        let ctx = harness.context();
        revoke::progress(ctx.view, ctx.barrier, ctx.now_ms, "db/creds/").unwrap()
    };
    // More than one transaction ends.
    let ids: BTreeSet<String> = (0..300).map(|_| create(&mut harness, &mut fake).lease.id).collect();
    fake.refuses = true;
    for _ in 0..2 {
        begin(&mut harness);
        assert!(
            matches!(progress(&mut harness), revoke::Progress::GoingOn),
            "one that has failed is tried again now"
        );
        settle(&mut harness, &mut fake);
        let revoke::Progress::Failed(failed) = progress(&mut harness) else {
            panic!("a failure is not told")
        };
        assert!(ids.contains(&failed.id) && failed.error == "it is down");
    }
    fake.refuses = false;
    begin(&mut harness);
    while let Some(txn) = revoke::next_batch(&mut harness.context()).unwrap() {
        assert!(harness.view.apply(&txn).is_ok());
    }
    assert!(matches!(progress(&mut harness), revoke::Progress::GoingOn));
    // The pauses of others that had failed are over.
    settle(&mut harness, &mut fake);
    let later = create(&mut harness, &mut fake);
    assert!(matches!(progress(&mut harness), revoke::Progress::Done), "{} is another's", later.lease.id);
    assert_eq!(fake.users.len(), 1);
}

#[test]
fn a_user_who_was_not_made_is_answered_for_and_cleared_away() {
    let (mut harness, mut fake) = (harness(), Fake { refuses: true, ..Fake::default() });
    let records = harness.view.len();
    let answer = create(&mut harness, &mut fake);
    assert!(answer.error.contains("it is down"), "{}", answer.error);
    fake.refuses = false;
    settle(&mut harness, &mut fake);
    assert_eq!(harness.view.len(), records);
}

#[test]
fn no_revocation_overtakes_a_creation_that_the_database_has_not_answered() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let mut creation = None;
    let answer = harness.send_with("GET db/creds/app", Requester::default(), |change| {
        creation = Some(change.clone());
        ChangeResult {
            is_unanswered: true,
            ..ChangeResult::of(change, Err("the connection was lost".to_owned()))
        }
    });
    assert!(answer.error.contains("was lost"), "{}", answer.error);
    let creation = creation.unwrap();
    let id = serde_json::from_slice::<Value>(&creation.memo).unwrap()["lease"].as_str().unwrap().to_owned();
    for waits in [false, false, true] {
        settle(&mut harness, &mut fake);
        let body = Map::from_iter([("sync".to_owned(), json!(waits))]);
        let outcome =
            lease::revoke_by_id(&mut harness.context(), crate::ENGINES, &id, Payload::new(&body), None)
                .unwrap();
        let PlanOutcome::Ready(plan) = outcome else { panic!("it is revoked at once") };
        assert!(plan.reply.status == 202 && harness.view.apply(&plan.txn).is_ok());
    }
    settle(&mut harness, &mut fake);
    fake.make(&creation);
    harness.now_ms += INTENT_MS;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
}

#[test]
fn a_forced_revocation_waits_for_a_creation_that_may_still_succeed() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let is_done = |harness: &mut Harness| {
        let ctx = harness.context();
        matches!(revoke::progress(ctx.view, ctx.barrier, ctx.now_ms, "db"), Ok(revoke::Progress::Done))
    };
    let (txn, creation) = harness.intent("GET db/creds/app", Requester::default());
    assert!(harness.view.apply(&txn).is_ok());
    let plan = revoke::plan_below(&mut harness.context(), "db", true, true).unwrap();
    assert!(harness.view.apply(&plan.txn).is_ok());
    settle(&mut harness, &mut fake);
    assert!(!is_done(&mut harness));
    fake.make(&creation);
    harness.now_ms += INTENT_MS;
    settle(&mut harness, &mut fake);
    assert!(is_done(&mut harness) && fake.users.is_empty());
}

#[test]
fn a_mount_goes_after_its_users_and_a_database_is_kept_for_them() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    for _ in 0..300 {
        create(&mut harness, &mut fake);
    }
    assert_eq!(harness.send("DELETE db/config/main").status, 204);
    assert_eq!(harness.send("GET db/config/main").status, 404);
    let before = harness.view.len();
    assert_eq!(harness.send("DELETE sys/mounts/db").status, 204);
    assert_eq!(harness.housekeep(), 0, "its users come first");
    assert!(harness.view.len() >= before);
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    assert!(harness.housekeep() > 0);
    assert_eq!(harness.view.len(), 1, "the table of mounts");
}

#[test]
fn a_database_without_users_is_not_kept() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let id = create(&mut harness, &mut fake).lease.id;
    assert_eq!(harness.send("DELETE db/config/main").status, 204);
    assert_eq!(harness.housekeep(), 0, "it is needed to drop {id}");
    harness.now_ms += 3_600_001;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    assert_eq!(harness.housekeep(), 1);
}

#[test]
fn settings_are_shown_without_their_secrets_and_mistakes_are_named() {
    let mut harness = harness();
    let told = harness.send("GET db/config/main").data;
    let expect = json!({
        "allowed_roles": ["app*"],
        "connection_details": {"connection_url": "postgresql://{{username}}:{{password}}@h:5432/d", "username": "root"},
        "password_policy": "",
        "plugin_name": "postgresql-database-plugin",
        "plugin_version": "",
        "root_credentials_rotate_statements": [],
    });
    assert_eq!(told, expect);
    for (line, message) in [
        (r#"POST db/config/x {"plugin_name": "oracle"}"#, "postgresql-database-plugin"),
        (r#"POST db/config/x {"plugin_name": "postgresql-database-plugin"}"#, "connection_url"),
        (r#"POST db/config/main {"conection_url": "x"}"#, "conection_url"),
        (r#"POST db/config/main {"username_template": "{{"}"#, "username_template"),
        (r#"POST db/config/main {"password_authentication": "md5"}"#, "scram-sha-256"),
        (r#"POST db/roles/x {}"#, "database name is required"),
        (r#"POST db/roles/x {"db_name": "main", "credential_type": "rsa_private_key"}"#, "public_key"),
        (r#"POST db/roles/x {"db_name": "main", "credential_type": "key"}"#, "rsa_private_key or"),
        (r#"GET db/creds/nobody"#, "unknown role: nobody"),
    ] {
        let answer = harness.send(line);
        assert!(
            answer.status >= 400 && answer.error.contains(message),
            "{line}: {} {}",
            answer.status,
            answer.error
        );
    }
    harness.send(r#"POST db/roles/other {"db_name": "main", "creation_statements": "x"}"#);
    assert!(harness.send("GET db/creds/other").error.contains("not an allowed role"));
}

#[test]
fn the_password_that_the_cluster_uses_is_replaced_and_never_lost() {
    let mut harness = harness();
    let (mut passwords, mut tried) = (Vec::new(), String::new());
    let mut rotate = |harness: &mut Harness, is_set: bool, logs_in: bool| {
        harness.send_with("POST db/rotate-root/main {}", Requester::default(), |change| {
            let works = if let Some(statement) = change.statements.first() {
                passwords.push((change.system.password.to_string(), statement.to_string()));
                is_set
            } else {
                assert!(change.system.next_password.is_empty(), "no other password may stand in for it");
                tried = change.system.url.to_string();
                logs_in
            };
            ChangeResult::of(change, if works { Ok(()) } else { Err("lost".to_owned()) })
        })
    };
    assert!(rotate(&mut harness, false, true).error.contains("lost"));
    assert!(rotate(&mut harness, true, false).error.contains("the old one is kept"));
    assert_eq!(rotate(&mut harness, true, true).status, 204);
    assert_eq!(rotate(&mut harness, true, true).status, 204);
    assert!(
        passwords[0] == passwords[1] && passwords[1] == passwords[2],
        "the password that may hold already is set again"
    );
    assert!(passwords[2].1.contains(&passwords[3].0), "the next change logs in with it");
    assert!(passwords[2].1 != passwords[3].1 && tried.contains(passwords[3].1.split('\'').nth(1).unwrap()));
    let fixed =
        r#"POST db/config/main {"connection_url": "postgresql://root:p@h/d", "verify_connection": false}"#;
    assert_eq!(harness.send(fixed).status, 200);
    assert!(harness.send("POST db/rotate-root/main {}").error.contains("must have {{password}}"));
    assert_eq!(harness.send("GET db/config/main").data["connection_details"]["password"], Value::Null);
}

#[test]
fn a_database_is_told_the_hash_of_a_password() {
    let mut harness = harness();
    let config =
        r#"POST db/config/main {"password_authentication": "scram-sha-256", "verify_connection": false}"#;
    assert_eq!(harness.send(config).status, 204);
    let mut change = None;
    let answer = harness.send_with("GET db/creds/app", Requester::default(), |asked| {
        change = Some(asked.clone().hashed());
        ChangeResult::of(asked, Ok(()))
    });
    let (change, password) = (change.unwrap(), answer.data["password"].as_str().unwrap());
    let told = change.statements[0].split('\'').nth(1).unwrap();
    assert!(told.starts_with("SCRAM-SHA-256$4096:") && told.len() > 100, "{told}");
    let error = format!("{told} is not {password}");
    assert_eq!(change.without_secrets(&error), "[password] is not [password]");
}

#[test]
fn each_kind_of_database_is_asked_in_its_own_words() {
    let expiration = "2026-12-24 10:00:00+0000";
    let user = User { name: "v-x", password: "p-1", expiration, ..User::default() };
    let all = |plugin: &str, creation: &[&str]| {
        let dialect = dialect::find(plugin).unwrap();
        let creation: Vec<String> = creation.iter().map(|text| (*text).to_owned()).collect();
        let creation = super::statement::decode_statements(&creation);
        let kept = dialect.default_revocation(&creation);
        let parts = [
            dialect.create(user, &creation),
            dialect.set_password(user, &[]),
            dialect.set_expiration(user, &[]),
            dialect.drop_user(user, &kept),
        ];
        let text = |part: Result<dialect::Statements, Error>| {
            part.map(|statements| {
                statements.iter().map(|statement| statement.to_string()).collect::<Vec<_>>().join(";")
            })
        };
        parts.map(|part| text(part).unwrap())
    };
    let together = |plugin, given: &[&str]| {
        let given: Vec<String> = given.iter().map(|text| (*text).to_owned()).collect();
        dialect::find(plugin).unwrap().drops_together(&given)
    };
    let postgresql = "postgresql-database-plugin";
    assert!(together(postgresql, &[]));
    assert!(together(
        postgresql,
        &["DROP OWNED BY \"{{name}}\"; drop role \"{{name}}\";", "REVOKE ALL ON t FROM x"]
    ));
    for alone in ["DROP ROLE a; COMMIT", "drop role a;/*;*/ROLLBACK", "DROPS", "SET ROLE b; DROP ROLE a"] {
        assert!(!together(postgresql, &["DROP ROLE a", alone]), "{alone}");
    }
    assert!(!together("mysql-database-plugin", &[]));
    let [create, password, expiration, drop] = all("postgresql-database-plugin", &["CREATE ROLE {{name}}"]);
    assert_eq!(create, "CREATE ROLE v-x");
    assert!(
        password.contains("PASSWORD 'p-1'") && expiration.contains("VALID UNTIL '2026-12-24 10:00:00+0000'")
    );
    assert_eq!(drop, "", "the driver does it");
    assert_eq!(
        all("mysql-database-plugin", &["CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"]),
        ["CREATE USER 'v-x'@'%' IDENTIFIED BY 'p-1'", "", "", ""]
    );
    assert_eq!(
        all("redis-database-plugin", &[r#"["~app:*", "+get"]"#]),
        [r#"["ACL","SETUSER","v-x","ON",">p-1","~app:*","+get"]"#, "", "", ""]
    );
    let roles = r#"{"db": "app", "roles": ["readWrite", {"role": "read"}, {"role": "read", "db": "b"}]}"#;
    assert_eq!(
        all("mongodb-database-plugin", &[roles])[0],
        r#"{"command":{"createUser":"v-x","pwd":"p-1","roles":["readWrite","read",{"db":"b","role":"read"}]},"db":"app"}"#
    );
    for (plugin, creation) in [
        ("redis-database-plugin", "nopass"),
        ("redis-database-plugin", r#"["~*", ">own"]"#),
        ("redis-database-plugin", "[1"),
        ("mongodb-database-plugin", "{}"),
        ("mongodb-database-plugin", "read"),
    ] {
        assert!(dialect::find(plugin).unwrap().create(user, &[creation.to_owned()]).is_err(), "{creation}");
    }
}

#[test]
fn users_that_no_lease_knows_are_found_and_dropped_and_no_others() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let name = |answer: &Answer| answer.data["username"].as_str().unwrap().to_owned();
    let kept = name(&create(&mut harness, &mut fake));
    // Leases that an operator has forgotten.
    let lost = create(&mut harness, &mut fake);
    let ctx = harness.context();
    let found = secret::find(ctx.view, ctx.barrier, &lost.lease.id).unwrap().unwrap();
    let mut txn = Txn::default();
    secret::forget(&ctx, &mut txn, &found);
    assert!(harness.view.apply(&txn).is_ok());
    // One that is being made.
    let (txn, change) = harness.intent("GET db/creds/app", Requester::default());
    assert!(harness.view.apply(&txn).is_ok());
    fake.make(&change);
    // An OpenBao has a role of the same name.
    let foreign =
        username::generate(&mut harness.context(), dialect::postgresql::USERNAME_TEMPLATE, "", "app")
            .unwrap();
    let others = ["root", "v-mine", &foreign].map(str::to_owned);
    fake.users.extend(others.clone());

    let ask = |harness: &mut Harness, fake: &mut Fake, body: &str| {
        let line = format!("POST db/reconcile/main {body}");
        harness.send_with(&line, Requester::default(), |change| fake.make(change))
    };
    let all = fake.users.clone();
    let told = ask(&mut harness, &mut fake, "{}").data;
    let expect = json!({
        "orphans": [name(&lost)], "orphan_count": 1, "unknown": [others[2]], "unknown_count": 1, "revoked": [], "pending": [],
    });
    assert_eq!((told, &fake.users), (expect, &all));

    fake.refuses = true;
    let refused = ask(&mut harness, &mut fake, "{}");
    assert!(refused.error.contains("users cannot be listed: it is down"), "{}", refused.error);
    fake.refuses = false;
    let records = harness.view.len();
    let told = ask(&mut harness, &mut fake, r#"{"revoke": true}"#).data;
    assert_eq!(told["revoked"], json!([name(&lost)]));
    assert_eq!(harness.view.len(), records, "nothing is kept of it");
    let left: BTreeSet<_> = all.into_iter().filter(|user| *user != name(&lost)).collect();
    assert!(fake.users == left && left.contains(&kept));
    assert_eq!(ask(&mut harness, &mut fake, r#"{"revoke": true}"#).data["revoked"], json!([]));
    assert_eq!(fake.users, left);

    // The database answers the question, and then goes down: what was recorded is done later.
    fake.users.insert(name(&lost));
    let mut questions = 0;
    let answer =
        harness.send_with(r#"POST db/reconcile/main {"revoke": true}"#, Requester::default(), |change| {
            questions += 1;
            fake.refuses = questions > 1;
            fake.make(change)
        });
    assert!(answer.warnings[0].contains("it is down"), "{}", answer.error);
    assert_eq!((&answer.data["revoked"], &answer.data["pending"]), (&json!([]), &json!([name(&lost)])));
    assert!(fake.users.contains(&name(&lost)));
    fake.refuses = false;
    settle(&mut harness, &mut fake);
    assert_eq!(fake.users, left);
}

#[test]
fn a_connection_is_taken_as_vault_shows_it() {
    let mut harness = harness();
    let mut shown = json!({
        "allowed_roles": ["*"], "disable_automated_rotation": false, "password_policy": "", "plugin_version": "",
        "connection_details": {"connection_url": "postgresql://{{username}}:{{password}}@h/x", "username": "u", "max_open_connections": -1, "self_managed": false},
        "plugin_name": "postgresql-database-plugin", "root_credentials_rotate_statements": ["SET"], "rotation_period": 0,
        "rotation_policy": "", "rotation_schedule": "", "rotation_window": 0, "skip_static_role_import_rotation": false, "verify_connection": false,
    });
    let written = harness.send(&format!("POST db/config/new {shown}"));
    assert_eq!(written.status, 204, "{}", written.error);
    let read = harness.send("GET db/config/new").data;
    assert_eq!(read["connection_details"]["username"], "u");
    assert_eq!(read["root_credentials_rotate_statements"], json!(["SET"]));
    shown["rotation_period"] = json!(3_600);
    assert!(harness.send(&format!("POST db/config/new {shown}")).error.contains("rotate-root/new"));
}

#[test]
fn a_new_mysql_connection_names_the_privilege_that_ends_sessions() {
    let mut harness = harness();
    let config = r#"POST db/config/my {"plugin_name": "mysql-database-plugin", "connection_url": "tcp(h)/", "verify_connection": false}"#;
    assert!(harness.send(config).warnings.concat().contains("PROCESS"));
    assert!(harness.send(config).warnings.is_empty());
}

#[test]
fn a_revocation_knows_where_its_user_was_made_or_else_where_the_role_makes_them() {
    let mut harness = harness();
    let config = r#"POST db/config/my {"plugin_name": "mysql-database-plugin", "connection_url": "tcp(h)/", "allowed_roles": "*", "verify_connection": false}"#;
    let role = |host: &str| {
        let creation = format!("CREATE USER '{{{{name}}}}'@'{host}'");
        format!("POST db/roles/my {}", json!({"db_name": "my", "creation_statements": creation}))
    };
    assert_eq!([config, &role("localhost")].map(|line| harness.send(line).status), [204, 204]);
    let made =
        harness.send_with("GET db/creds/my", Requester::default(), |change| ChangeResult::of(change, Ok(())));
    assert_eq!(harness.send(&role("10.%")).status, 204);
    let ctx = harness.context();
    let mut lease = secret::find(ctx.view, ctx.barrier, &made.lease.id).unwrap().unwrap().lease;
    let user = super::credentials::revocation(&ctx, &lease).unwrap().revokes.remove(0);
    assert_eq!((user.places, user.are_places_certain), (vec!["localhost".to_owned()], true));
    // As earlier releases have stored it.
    lease.data.as_object_mut().unwrap().remove("places").unwrap();
    let user = super::credentials::revocation(&ctx, &lease).unwrap().revokes.remove(0);
    assert_eq!((user.places, user.are_places_certain), (vec!["10.%".to_owned()], false));
}

#[test]
fn no_other_setting_smuggles_a_key_file_into_the_url() {
    let smuggled = json!({"connection_url": "host=h user={{username}}", "username": "u sslkey=key.pem", "disable_escaping": true, "verify_connection": false});
    assert_eq!(Database.sudo_reason("config/main", smuggled.as_object().unwrap()), None);
    assert!(harness().send(&format!("POST db/config/main {smuggled}")).error.contains("key file"));
    let nested =
        json!({"connection_details": {"connection_url": "mongodb://h/?TLSCertificateKeyFile=key.pem"}});
    assert!(Database.sudo_reason("config/main", nested.as_object().unwrap()).is_some());
}
