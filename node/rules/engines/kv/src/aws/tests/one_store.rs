//! What rotations and restores do to the values of AWS's clients.

use conclave_kernel::external_call::{ExternalResponse, Task};
use conclave_kernel::restore::Outcome;
use conclave_schema::payload::Payload;

use super::*;

impl Cluster {
    fn fork(&self) -> Self {
        Self { harness: self.harness.fork(), indexes: Indexes::default(), ..*self }
    }

    fn get(&mut self) -> Value {
        self.aws("GetSecretValue", json!({ "SecretId": "a" }))
    }

    /// By a webhook that gives one answer to all. Returns the steps that it was asked for.
    fn rotate(&mut self, answer: &str) -> Vec<Value> {
        self.send(r#"POST secret/rotation/a {"url": "https://h/rotate"}"#);
        self.send("POST secret/rotate/a {}");
        let mut steps = Vec::new();
        self.harness.settle(
            |_| panic!("no other system changes"),
            |request| {
                let Task::Post(body) = &request.task else { panic!("it is no POST") };
                steps.push(serde_json::from_slice::<Value>(body).unwrap()["Step"].take());
                Ok(ExternalResponse {
                    status: 200,
                    content_type: String::new(),
                    retry_after: None,
                    body: answer.as_bytes().to_vec().into(),
                })
            },
        );
        steps
    }
}

fn with_secret(member: &str, value: &str) -> Cluster {
    let mut cluster = Cluster::new("kv-v2");
    cluster.aws("CreateSecret", json!({ "Name": "a", member: value }));
    cluster
}

#[test]
fn a_rotation_replaces_a_plain_text() {
    let mut cluster = with_secret("SecretString", "plain-old");
    cluster.rotate("{}");
    assert_eq!(cluster.get()["SecretString"].as_str().map(str::len), Some(20));
}

#[test]
fn a_rotation_that_would_change_the_form_is_refused_and_its_value_revoked() {
    for (member, answer, steps) in [
        ("SecretString", r#"{"data":{"password":"new"}}"#, &["createSecret", "revokeSecret"][..]),
        ("SecretBinary", r#"{"data":{"value":"no base64"}}"#, &["createSecret", "revokeSecret"]),
        ("SecretBinary", "{}", &["createSecret"]),
    ] {
        let mut cluster = with_secret(member, "/wA=");
        assert_eq!(cluster.rotate(answer), steps);
        assert_eq!(cluster.get()[member], "/wA=");
        assert!(cluster.send("GET secret/rotation/a")["failure"].as_str().unwrap().contains("instead of"));
    }
}

#[test]
fn a_rotated_value_keeps_its_form_also_through_a_restore() {
    for (member, old, new, expected) in [
        ("SecretBinary", "/wA=", "/wE=", "/wE="),
        ("SecretString", r#"{"value":"old"}"#, "new", r#"{"value":"new"}"#),
    ] {
        let mut cluster = Cluster::new("kv-v2");
        let without = cluster.fork();
        cluster.aws("CreateSecret", json!({ "Name": "a", member: old }));
        let with_old = cluster.fork();
        cluster.rotate(&json!({ "data": { "value": new } }).to_string());
        assert_eq!(cluster.get()[member], expected);
        for mut restored in [without, with_old] {
            restored.harness.merge(&cluster.harness);
            assert_eq!(restored.get()[member], expected);
        }
    }
}

#[test]
fn a_destroyed_version_stays_destroyed_whatever_becomes_of_its_secret() {
    for then in ["no tombstone", "pruned", "deleted", "moved"] {
        let mut cluster = with_secret("SecretString", "leaked");
        cluster.put("a", "second");
        let mut restored = cluster.fork();
        let name = if then == "moved" { "b" } else { "a" };
        if then == "moved" {
            let to = object(json!({ "to": "secret/b" }));
            cluster.apply(|ctx, table| {
                transfer::handle(
                    ctx,
                    (&root(), Requester::default()),
                    table,
                    "secret/a",
                    Payload::new(&to),
                    true,
                )
            });
        }
        cluster.send(&format!(r#"POST secret/destroy/{name} {{"versions":[1]}}"#));
        match then {
            // As in the data of releases before 0.4.0.
            "no tombstone" => cluster.harness.forget(&crate::v2::destroyed::RECORDS, "secret/"),
            "pruned" => (0..100).for_each(|_| cluster.put("a", "later")),
            "deleted" => drop(cluster.send("DELETE secret/metadata/a")),
            _ => {}
        }
        let report = restored.harness.merge(&cluster.harness);
        assert_eq!(report.count(Outcome::StaysEnded, "destroyed versions of secrets"), 1, "{then}");
        assert_eq!(restored.harness.send("GET secret/data/a?version=1").status, 404, "{then}");
        assert_eq!(restored.get()["SecretString"], "second", "{then}");
    }
}

#[test]
fn a_destroyed_version_of_another_secret_at_the_path_destroys_nothing() {
    let mut cluster = with_secret("SecretString", "first");
    let mut restored = cluster.fork();
    cluster.send("DELETE secret/metadata/a");
    cluster.harness.now_ms += 1;
    cluster.aws("CreateSecret", json!({ "Name": "a", "SecretString": "other" }));
    cluster.send(r#"POST secret/destroy/a {"versions":[1]}"#);
    restored.harness.merge(&cluster.harness);
    assert_eq!(restored.get()["SecretString"], "first");
}

#[test]
fn a_folder_of_scheduled_deletions_is_restored_in_batches() {
    let mut cluster = Cluster::new("kv-v2");
    (0..257).for_each(|number| cluster.plan_deletion(&format!("many/{number}")));
    let mut request = object(json!({ "recursive": true }));
    for count in [256, 1] {
        let mut answer = cluster.apply(|ctx, table| {
            Selection::of(&root(), Location::find(table, "secret/many")?, &request)?.plan_restore(
                ctx,
                Requester::default(),
                None,
            )
        });
        assert_eq!((&answer["secrets"], answer["next"].is_null()), (&json!(count), count == 1));
        request.insert("after".to_owned(), answer["next"].take());
    }
    cluster.pass_days(8);
    assert!((0..257).all(|number| cluster.has(&format!("many/{number}"))));
}
