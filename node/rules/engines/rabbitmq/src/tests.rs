use std::collections::BTreeMap;

use conclave_kernel::external_change::{ChangeResult, ExternalChange, INTENT_MS};
use conclave_kernel::lease;
use conclave_kernel::plan::Requester;
use conclave_system::testing::engines::{Answer, Harness, settle_with};
use serde_json::{Value, json};

const CONNECTION: &str = r#"POST mq/config/connection {"connection_uri": "https://x:y@broker.example:15671/mq/", "username": "root", "password": "p/w", "verify_connection": false}"#;

/// A broker that knows its users, and can refuse everything.
#[derive(Clone, Default)]
struct Fake {
    /// With the permissions that they have.
    users: BTreeMap<String, Vec<(String, Value)>>,
    refuses: bool,
}

impl Fake {
    fn make(&mut self, change: &ExternalChange) -> ChangeResult {
        for statement in change.statements.iter().filter(|_| !self.refuses) {
            let mut parts = statement.splitn(3, ' ');
            let (method, path) = (parts.next().unwrap(), parts.next().unwrap());
            let body: Value =
                parts.next().map(|body| serde_json::from_str(body).unwrap()).unwrap_or_default();
            let (place, name) = path.rsplit_once('/').unwrap();
            match (method, place) {
                ("PUT", "users") => drop(self.users.insert(name.to_owned(), vec![(String::new(), body)])),
                ("DELETE", "users") => drop(self.users.remove(name)),
                ("PUT", place) => {
                    self.users.get_mut(name).expect("there is the user").push((place.to_owned(), body));
                }
                _ => panic!("{method} {place}"),
            }
        }
        let result = if self.refuses { Err("it is down".to_owned()) } else { Ok(()) };
        ChangeResult::of(change, result)
    }
}

fn harness() -> Harness {
    let mut harness = Harness::new(crate::ENGINES);
    for line in [
        r#"POST sys/mounts/mq {"type": "rabbitmq"}"#,
        CONNECTION,
        r#"POST mq/config/lease {"ttl": "1h", "max_ttl": 7200}"#,
        r#"POST mq/roles/app {"tags": "management, monitoring"}"#,
    ] {
        let answer = harness.send(line);
        assert_eq!(answer.status, 204, "{line}: {}", answer.error);
    }
    harness
}

fn create(harness: &mut Harness, fake: &mut Fake) -> Answer {
    harness.send_with("GET mq/creds/app", Requester::default(), |change| fake.make(change))
}

fn settle(harness: &mut Harness, fake: &mut Fake) {
    settle_with(harness, |change| fake.make(change));
}

#[test]
fn a_user_gets_what_the_role_says_and_is_deleted_when_the_lease_ends() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let role = json!({
        "tags": "management",
        "vhosts": r#"{"/": {"configure": "", "write": "a\"b", "read": ".*"}, "a b/%'": {"read": "x"}}"#,
        "vhost_topics": r#"{"/": {"ex/1": {"write": "^a"}}}"#,
    });
    assert_eq!(harness.send(&format!("POST mq/roles/app {role}")).status, 204);
    let answer = create(&mut harness, &mut fake);
    assert_eq!(
        (answer.status, answer.lease.duration_s, answer.lease.renewable),
        (200, 3_600, true),
        "{}",
        answer.error
    );
    let (username, password) = (answer.data["username"].as_str().unwrap(), &answer.data["password"]);
    assert!(answer.lease.id.starts_with("mq/creds/app/") && password.as_str().unwrap().len() == 36);
    let expect = [
        ("", json!({"password": password, "tags": "management"})),
        ("permissions/%2F", json!({"configure": "", "write": "a\"b", "read": ".*"})),
        ("permissions/a%20b%2F%25%27", json!({"configure": "", "write": "", "read": "x"})),
        ("topic-permissions/%2F", json!({"exchange": "ex/1", "write": "^a", "read": ""})),
    ];
    assert_eq!(fake.users[username], expect.map(|(place, body)| (place.to_owned(), body)));
    harness.now_ms += 3_600_001;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    let ctx = harness.context();
    assert!(lease::secret::find(ctx.view, ctx.barrier, &answer.lease.id).unwrap().is_none());
}

#[test]
fn no_user_is_left_behind() {
    let (mut harness, mut fake) = (harness(), Fake::default());
    let records = harness.view.len();
    // The leader is lost after the user was made.
    let (txn, change) = harness.intent("GET mq/creds/app", Requester::default());
    assert!(harness.view.apply(&txn).is_ok());
    fake.make(&change);
    harness.now_ms += INTENT_MS;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    // The broker is down while a lease ends, and while a user is asked for.
    create(&mut harness, &mut fake);
    fake.refuses = true;
    harness.now_ms += 3_600_001;
    settle(&mut harness, &mut fake);
    let answer = create(&mut harness, &mut fake);
    assert_eq!(answer.error, "the broker did not create the user: it is down");
    assert_eq!(fake.users.len(), 1);
    fake.refuses = false;
    harness.now_ms += 600_000;
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty());
    assert_eq!(harness.view.len(), records);
    // Its mount is disabled.
    create(&mut harness, &mut fake);
    assert_eq!(harness.send("DELETE sys/mounts/mq").status, 204);
    assert_eq!(harness.housekeep(), 0, "its users come first");
    settle(&mut harness, &mut fake);
    assert!(fake.users.is_empty() && harness.housekeep() > 0);
}

#[test]
fn a_restore_forgets_no_user_and_logs_in_as_before() {
    let (mut before, mut fake) = (Harness::new(crate::ENGINES), Fake::default());
    assert_eq!(before.send(r#"POST sys/mounts/mq {"type": "rabbitmq"}"#).status, 204);
    let mut bare = before.fork();
    for line in [CONNECTION, r#"POST mq/roles/app {"tags": "management"}"#] {
        assert_eq!(before.send(line).status, 204);
    }
    let mut configured = before.fork();
    // Since the backups: a user, and another password of the cluster's.
    create(&mut before, &mut fake);
    assert_eq!(before.send(&CONNECTION.replace("p/w", "new")).status, 204);
    for restored in [&mut bare, &mut configured] {
        let (mut broker, mut passwords) = (fake.clone(), Vec::new());
        restored.merge(&before);
        settle_with(restored, |change| {
            passwords.push(change.system.password.to_string());
            broker.make(change)
        });
        assert_eq!((broker.users.len(), passwords), (0, vec!["new".to_owned()]));
    }
    assert!(bare.send("GET mq/creds/app").error.contains("unknown role"));
}

#[test]
fn settings_are_read_as_openbao_reads_them_and_mistakes_are_named() {
    let mut harness = harness();
    let (_, change) = harness.intent("GET mq/creds/app", Requester::default());
    let system = &change.system;
    assert_eq!((system.url.as_str(), system.username.as_str()), ("https://broker.example:15671/mq", "root"));
    harness.check(
        r#"
        GET mq/config/lease
        -> 200 {"ttl": 3600, "max_ttl": 7200}
        POST mq/config/lease {}
        -> 204
        GET mq/config/lease
        -> 200 {"ttl": 0, "max_ttl": 0}
        GET mq/config/connection
        -> 405
        LIST mq/roles
        -> 200 {"keys": ["app"]}
        GET mq/roles/app
        -> 200 {"tags": "management, monitoring", "vhosts": {}, "vhost_topics": {}}
        POST mq/roles/x {"vhost_topics": "{}"}
        -> 400 both tags and vhosts not specified
        POST mq/roles/x {"tags": "a", "vhosts": "null", "vhost_topics": ""}
        -> 204
        DELETE mq/roles/x
        -> 204
        GET mq/roles/x
        -> 404
        GET mq/creds/x
        -> 400 unknown role: x
        POST mq/config/connection {}
        -> 400 missing connection_uri
        POST mq/config/connection {"connection_uri": "http://h"}
        -> 400 missing username
        POST mq/config/connection {"connection_uri": "http://h", "username": "u"}
        -> 400 missing password
        "#,
    );
    let connection = |field: &str, value: &str| {
        let mut body = json!({"connection_uri": "http://h", "username": "u", "password": "canary", "verify_connection": false});
        body[field] = value.into();
        format!("POST mq/config/connection {body}")
    };
    for (line, message) in [
        (connection("connection_uri", "amqp://canary"), "management API"),
        (connection("username_template", "{{"), "username_template"),
        (connection("username_template", "v-{{ .RoleName }}"), "a different name each time"),
        (r#"POST mq/config/lease {"ttl": -1}"#.to_owned(), "ttl must not be negative"),
        (r#"POST mq/roles/x {"vhosts": "canary"}"#.to_owned(), "it must be JSON such as"),
        (
            r#"POST mq/roles/x {"vhosts": "{\"/\": {\"canary\": \".*\"}}"}"#.to_owned(),
            "it must be JSON such as",
        ),
        (r#"POST mq/roles/x {"vhosts": "{\"..\": {}}"}"#.to_owned(), "virtual host"),
    ] {
        let answer = harness.send(&line);
        assert!(
            answer.status == 400 && answer.error.contains(message) && !answer.error.contains("canary"),
            "{line}: {} {}",
            answer.status,
            answer.error
        );
    }
    let many: BTreeMap<String, Value> = (0..201).map(|number| (number.to_string(), json!({}))).collect();
    let role = json!({ "vhosts": json!(many).to_string() });
    assert!(harness.send(&format!("POST mq/roles/x {role}")).error.contains("at most 200"));
}

#[test]
fn a_connection_is_stored_once_it_is_proven() {
    let mut harness = Harness::new(crate::ENGINES);
    assert_eq!(harness.send(r#"POST sys/mounts/mq {"type": "rabbitmq"}"#).status, 204);
    let line = CONNECTION.replace("false", "true");
    let mut fake = Fake { refuses: true, ..Fake::default() };
    let mut configure = |fake: &mut Fake| {
        let answer = harness.send_with(&line, Requester::default(), |change| fake.make(change));
        harness.send(r#"POST mq/roles/app {"tags": "management"}"#);
        (answer.status, answer.error, harness.send("GET mq/creds/app").error)
    };
    let (status, error, creds) = configure(&mut fake);
    assert_eq!((status, error.as_str()), (400, "failed to validate the connection: it is down"));
    assert_eq!(creds, "there is no broker: configure it at config/connection");
    fake.refuses = false;
    assert_eq!(configure(&mut fake), (204, String::new(), String::new()));
}
