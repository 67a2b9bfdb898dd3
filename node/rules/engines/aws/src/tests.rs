use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use conclave_kernel::external_change::{ChangeResult, ExternalChange, INTENT_MS};
use conclave_kernel::lease::secret;
use conclave_kernel::plan::Requester;
use conclave_kernel::time::time_text;
use conclave_system::testing::engines::{Answer, Harness, settle_with};
use serde_json::{Value, json};

const ROTATE: &str = "POST aws/config/rotate-root {}";

/// An account with the cluster's own user, and those that are made.
#[derive(Default)]
struct Fake {
    /// The keys of the cluster's user, with when they were made. The secret of each is its id and `!`.
    keys: BTreeMap<String, u64>,
    keys_made: usize,
    users: BTreeSet<String>,
    /// Statements that contain this are refused.
    refuses: Option<&'static str>,
    asked: Vec<String>,
    now_ms: u64,
}

impl Fake {
    fn make(&mut self, change: &ExternalChange) -> ChangeResult {
        let (id, mut answers) = (&change.system.username, Vec::new());
        if !self.keys.contains_key(id) || *change.system.password != format!("{id}!") {
            return ChangeResult {
                is_login_refused: true,
                ..ChangeResult::of(change, Err("no such key".into()))
            };
        }
        let result = change.statements.iter().try_for_each(|statement| {
            self.asked.push(statement.to_string());
            answers.push(self.answer(statement).ok_or("it is refused")?.to_string().into());
            Ok(())
        });
        ChangeResult { answers, ..ChangeResult::of(change, result) }
    }

    fn answer(&mut self, statement: &str) -> Option<Value> {
        if self.refuses.is_some_and(|refused| statement.contains(refused)) {
            return None;
        }
        let (verb, rest) = statement.split_once(' ').unwrap();
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(rest.as_bytes()).into_owned().collect();
        match (verb, form.get("Action").map_or("", String::as_str), form.get("UserName")) {
            ("delete-key", ..) => drop(self.keys.remove(rest)),
            ("delete-user", ..) => drop(self.users.remove(rest)),
            ("delete-new-user", ..) => self.users.remove(rest).then_some(())?,
            ("group", ..) if rest == "empty" => {}
            ("group", ..) => {
                return Some(
                    json!({ "PolicyArn": ["arn:g"], "PolicyDocument": ["%7B%22Statement%22%3A%22g%22%7D"] }),
                );
            }
            (_, "CreateUser", Some(name)) => drop(self.users.insert(name.clone())),
            (_, "ListAccessKeys", _) => {
                let dates: Vec<_> = self.keys.values().map(|ms| time_text(*ms)).collect();
                return Some(json!({ "AccessKeyId": Vec::from_iter(self.keys.keys()), "CreateDate": dates }));
            }
            (_, "CreateAccessKey", user) => {
                self.keys_made += 1;
                let id = format!("KEY{}", self.keys_made);
                self.keys.extend(user.is_none().then(|| (id.clone(), self.now_ms)));
                return Some(json!({ "AccessKeyId": [id], "SecretAccessKey": [format!("{id}!")] }));
            }
            (_, "AssumeRole", _) => {
                let ends = [time_text(self.now_ms + 900_000)];
                let key = ["k"];
                return Some(
                    json!({ "AccessKeyId": key, "SecretAccessKey": key, "SessionToken": key, "Expiration": ends }),
                );
            }
            _ => {}
        }
        Some(json!({}))
    }
}

struct World {
    harness: Harness,
    fake: Fake,
}

impl World {
    fn new() -> Self {
        let mut harness = Harness::new(crate::ENGINES);
        harness.check(
            r#"POST sys/mounts/aws {"type": "aws"}
            -> 204
            POST aws/config/root {"access_key": "FIRST", "secret_key": "FIRST!", "iam_endpoint": "http://127.0.0.1:1"}
            -> 204
            POST aws/config/lease {"lease": "1h", "lease_max": "2h"}
            -> 204
            POST aws/roles/app {"credential_type": "iam_user", "policy_arns": "arn:a"}
            -> 204"#,
        );
        Self { harness, fake: Fake { keys: [("FIRST".to_owned(), 0)].into(), ..Fake::default() } }
    }

    fn send(&mut self, line: &str) -> Answer {
        self.fake.now_ms = self.harness.now_ms;
        self.harness.send_with(line, Requester::default(), |change| self.fake.make(change))
    }

    /// The leader is lost before or after the change with this number.
    fn send_and_crash(&mut self, line: &str, number: usize, is_made: bool) {
        let (mut changes, Self { harness, fake }) = (0.., self);
        fake.now_ms = harness.now_ms;
        let make = |change: &ExternalChange| {
            let is_last = changes.next() == Some(number);
            let made = (is_made || !is_last).then(|| fake.make(change));
            made.filter(|_| !is_last).unwrap_or_else(|| resume_unwind(Box::new(())))
        };
        assert!(
            catch_unwind(AssertUnwindSafe(|| harness.send_with(line, Requester::default(), make))).is_err()
        );
    }

    fn wait(&mut self, ms: u64) {
        self.harness.now_ms += ms;
        settle_with(&mut self.harness, |change| self.fake.make(change));
    }

    fn has_leases(&mut self) -> bool {
        let table = self.harness.table();
        let (ctx, mount) =
            (self.harness.context(), table.iter().find(|mount| mount.path() == "aws/").unwrap());
        secret::has_any(ctx.view, ctx.barrier, mount.uuid(), None).unwrap()
    }

    /// The user has the configured key and no other, and no rotation is left.
    fn assert_one_key(&mut self) -> String {
        let root = self.send("GET aws/config/root");
        let id = root.data["access_key"].as_str().unwrap().to_owned();
        assert_eq!((Vec::from_iter(self.fake.keys.keys()), root.warnings), (vec![&id], vec![]));
        id
    }
}

#[test]
fn no_user_is_left_behind() {
    let mut world = World::new();
    world.send_and_crash("GET aws/creds/app", 0, true);
    assert_eq!(world.fake.users.len(), 1);
    world.wait(INTENT_MS);
    assert!(world.fake.users.is_empty() && !world.has_leases());
    // Half of a user.
    world.fake.refuses = Some("AttachUserPolicy");
    assert_eq!(
        (world.send("GET aws/creds/app").error.contains("refused"), world.fake.users.len()),
        (true, 1)
    );
    world.wait(1);
    assert!(world.fake.users.is_empty() && !world.has_leases());
    // A user who was not made is not deleted: the name may be another's.
    world.fake.refuses = Some("CreateUser");
    assert!(world.send("GET aws/creds/app").error.contains("refused") && !world.has_leases());
    world.fake.refuses = Some("delete-user");
    assert_eq!(world.send("GET aws/creds/app").lease.duration_s, 3_600);
    world.wait(3_600_000);
    assert!(world.fake.users.len() == 1 && world.has_leases());
    world.fake.refuses = None;
    world.wait(10_000);
    assert!(world.fake.users.is_empty() && !world.has_leases());
}

#[test]
fn a_new_user_whom_iam_does_not_show_yet_is_looked_for_again() {
    let mut world = World::new();
    world.send(r#"POST aws/config/lease {"lease": "1s", "lease_max": "1s"}"#);
    world.send("GET aws/creds/app");
    let unseen = std::mem::take(&mut world.fake.users);
    world.wait(1_000);
    world.fake.users = unseen;
    world.wait(10_000);
    assert!(world.fake.users.is_empty() && !world.has_leases());
}

#[test]
fn a_rotation_leaves_one_key_that_works_wherever_the_leader_is_lost() {
    for (number, is_made) in (0..4).flat_map(|number| [(number, false), (number, true)]) {
        let mut world = World::new();
        world.send_and_crash(ROTATE, number, is_made);
        assert_eq!(world.send("GET aws/creds/app").status, 200, "{number} {is_made}");
        world.wait(INTENT_MS);
        assert_eq!(world.assert_one_key() == "FIRST", number < 2, "{number} {is_made}");
        assert_eq!(world.send(ROTATE).data["access_key"], world.assert_one_key());
    }
}

#[test]
fn a_rotation_deletes_no_key_of_others_and_gives_up_one_that_does_not_work() {
    let mut world = World::new();
    world.send_and_crash(ROTATE, 1, false);
    assert!(world.send(ROTATE).error.contains("not finished"));
    world.fake.keys.insert("BY_HAND".to_owned(), world.harness.now_ms + 3_600_000);
    world.wait(3_700_000);
    assert!(
        world.send(ROTATE).error.contains("second access key") && world.fake.keys.remove("BY_HAND").is_some()
    );
    world.send_and_crash(ROTATE, 2, false);
    world.fake.keys.retain(|id, _| id == "FIRST");
    world.wait(INTENT_MS);
    assert!(world.send("GET aws/config/root").warnings[0].contains("no such key"));
    world.wait(600_000);
    assert_eq!(world.assert_one_key(), "FIRST");
}

#[test]
fn a_restore_keeps_the_key_in_use_and_ends_later_users() {
    for has_mount in [true, false] {
        let mut world = World::new();
        let backup = if has_mount { world.harness.fork() } else { Harness::new(crate::ENGINES) };
        world.send("GET aws/creds/app");
        world.send_and_crash(ROTATE, 3, !has_mount);
        let before = std::mem::replace(&mut world.harness, backup);
        world.harness.now_ms = before.now_ms;
        world.harness.merge(&before);
        world.wait(INTENT_MS);
        assert!(world.fake.users.is_empty());
        assert!(!has_mount || world.assert_one_key() != "FIRST");
    }
}

#[test]
fn a_session_has_the_policies_of_its_groups_and_ends_when_aws_says() {
    let mut world = World::new();
    let role = json!({ "credential_type": "assumed_role", "role_arns": "arn:x,arn:y", "iam_groups": "one",
        "policy_document": "{ \"Statement\": [\"a \\\" b\"] }", "max_sts_ttl": "30m", "session_tags": { "a&": "" } });
    assert_eq!(world.send(&format!("POST aws/roles/sts {role}")).status, 204);
    assert_eq!(world.send("GET aws/roles/sts").data["policy_document"], r#"{"Statement":["a \" b"]}"#);
    for line in ["GET aws/sts/sts", "GET aws/sts/sts?role_arn=arn:z"] {
        assert!(world.send(line).error.contains("role_arn"));
    }
    let answer = world.send("GET aws/sts/sts?role_arn=arn:y&ttl=5h&role_session_name=a/b!");
    assert_eq!((answer.lease.duration_s, answer.lease.renewable), (900, false));
    let form = world.fake.asked.last().unwrap().trim_start_matches("call ");
    let form: BTreeMap<_, _> = url::form_urlencoded::parse(form.as_bytes()).collect();
    let expect = json!({
        "Action": "AssumeRole", "RoleArn": "arn:y", "RoleSessionName": "a_b_", "DurationSeconds": "1800",
        "Policy": json!({ "Version": "2012-10-17", "Statement": ["a \" b", "g"] }).to_string(),
        "PolicyArns.member.1.arn": "arn:g", "Tags.member.1.Key": "a&", "Tags.member.1.Value": "",
    });
    assert_eq!(json!(form), expect);
    world.send(r#"POST aws/roles/sts {"iam_groups": "empty", "policy_document": ""}"#);
    assert!(world.send("GET aws/sts/sts?role_arn=arn:y").error.contains("have a policy"));
}

#[test]
fn what_cannot_work_is_refused_by_name() {
    let mut world = World::new();
    let template = "\n{{ if (eq .Type \"STS\") }}\n  {{ random 9 }}\n{{ else }}\n\t{{ .PolicyName }}-{{ uuid }}\n{{ end }}\n";
    assert_eq!(
        world.send(&format!("POST aws/config/root {}", json!({ "username_template": template }))).status,
        204
    );
    world.send("GET aws/creds/app");
    assert!(world.fake.users.first().unwrap().starts_with("app-"));
    for (line, expect) in [
        (r#"config/root {"access_key": "OTHER"}"#, "secret_key"),
        (r#"config/root {"region": "a.example/"}"#, "region"),
        (r#"config/root {"sts_endpoint": "https://a:b@c"}"#, "sts_endpoint"),
        (r#"config/root {"rotation_period": "24h"}"#, "rotation_period"),
        (r#"config/root {"username_template": "{{.PolicyName}}"}"#, "a different name"),
        (r#"config/lease {"lease": "1h"}"#, "lease_max"),
        (r#"roles/app {"credential_type": "session_token"}"#, "policy_arns"),
        (r#"roles/app {"policy": "{}"}"#, "policy is not"),
        (r#"roles/app {"policy_document": "[]"}"#, "policy_document"),
        (r#"roles/app {"user_path": "/a"}"#, "user_path"),
        (r#"roles/app {"permissions_boundary_arn": "arn:aws:iam::1:role/a"}"#, "permissions_boundary_arn"),
        (r#"roles/app {"role_arns": "arn:x"}"#, "role_arns"),
    ] {
        let answer = world.send(&format!("POST aws/{line}"));
        assert!(answer.status == 400 && answer.error.contains(expect), "{line}: {}", answer.error);
    }
    assert!(world.send(r#"POST aws/config/root {"access_key": ""}"#).warnings[0].contains("another account"));
    world.send(r#"POST aws/roles/own {"credential_type": "session_token"}"#);
    assert!(world.send("GET aws/creds/own").error.contains("the node itself"));
}

#[test]
fn a_key_that_others_rely_on_is_replaced_only_on_purpose() {
    let mut world = World::new();
    let harms_of_rotation =
        |world: &mut World| world.harness.intent(ROTATE, Requester::default()).1.harms.len();
    world.send(r#"POST sys/mounts/other {"type": "aws"}"#);
    for (key, harms) in [("SECOND", 0), ("FIRST", 1)] {
        world.send(&format!(r#"POST other/config/root {{"access_key": "{key}", "secret_key": "s"}}"#));
        assert_eq!(harms_of_rotation(&mut world), harms, "{key}");
    }

    assert_eq!(world.send("GET aws/creds/app").status, 200);
    let write =
        |key: &str| format!(r#"POST aws/config/root {{"access_key": "AKIA{key}", "secret_key": "s"}}"#);
    world.send(&write("SP2TPHJSQH3FJXYZ"));
    for (key, harms) in [("SP2TPHJSQAAAAAAA", 0), ("QNZGKIQY56JQ7WML", 1)] {
        let reply = world.harness.plan(&write(key)).unwrap().reply;
        assert_eq!((reply.harms.len(), reply.warnings.len()), (harms, 0), "{key}");
    }
}

#[test]
fn an_unfinished_rotation_is_given_up_only_on_purpose() {
    let mut world = World::new();
    let other_key = r#"POST aws/config/root {"access_key": "OTHER", "secret_key": "s"}"#;
    assert_eq!(world.harness.plan(other_key).unwrap().reply.harms.len(), 0);
    world.send_and_crash(ROTATE, 1, true);
    assert_eq!(world.harness.plan(other_key).unwrap().reply.harms.len(), 1);
}

#[test]
fn another_servers_user_is_deleted_with_the_key_that_was_rotated_here_and_its_session_is_left_alone() {
    let mut world = World::new();
    assert_eq!(world.send(ROTATE).status, 200);
    let World { mut harness, mut fake } = world;
    harness.import("aws/config/root", &json!({ "access_key": "FIRST", "secret_key": "FIRST!" })).unwrap();
    for (name, is_session) in [("user", false), ("session", true)] {
        fake.users.insert(name.to_owned());
        harness.adopt("aws/creds/app", &json!({ "username": name, "is_sts": is_session })).unwrap();
    }
    harness.now_ms += 60_000;
    settle_with(&mut harness, |change| fake.make(change));
    assert_eq!(Vec::from_iter(fake.users), ["session"]);
}
