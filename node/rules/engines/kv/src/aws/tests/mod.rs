//! What clients cannot wait for or see: the end of a planned deletion, the records that stay, and the cost of operations.

mod one_store;

use conclave_access::policy::testing::permit;
use conclave_access::policy::{Acl, Caller};
use conclave_kernel::due;
use conclave_kernel::plan::Requester;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::view::testing::CountedView;
use conclave_kernel::{Context, Error, MountTable, Plan, Request};
use conclave_schema::payload::Payload;
use conclave_system::mount::{protection, trash as mount_trash};
use conclave_system::testing::engines::Harness;
use serde_json::{Map, Value, json};

use crate::cloud::Indexes;
use crate::trash::Selection;
use crate::{Location, dialects, transfer};

/// `secret/` and a trash of 60 days.
struct Cluster {
    harness: Harness,
    indexes: Indexes,
    /// Records that operations have read.
    reads: usize,
    tokens: u64,
}

impl Cluster {
    fn new(engine: &str) -> Self {
        let mut cluster =
            Self { harness: Harness::new(crate::ENGINES), indexes: Indexes::default(), reads: 0, tokens: 0 };
        cluster.send(&format!(r#"POST sys/mounts/secret {{"type":"{engine}"}}"#));
        cluster.apply(|ctx, table| {
            mount_trash::plan_config(ctx, table, Payload::new(&object(json!({ "retention": "60d" }))))
        });
        cluster
    }

    fn send(&mut self, line: &str) -> Value {
        let answer = self.harness.send(line);
        assert!(answer.status < 300, "{line}: {} {}", answer.status, answer.error);
        answer.data
    }

    fn apply<T>(
        &mut self,
        step: impl FnOnce(&mut Context<'_>, &MountTable) -> Result<Plan<T>, Error>,
    ) -> Value {
        let table = self.harness.table();
        let Plan { txn, reply } = step(&mut self.harness.context(), &table).unwrap();
        assert!(txn.is_empty() || self.harness.view.apply(&txn).is_ok(), "conflict");
        reply.data.map_or(Value::Null, |text| serde_json::from_slice(&text).unwrap())
    }

    fn aws(&mut self, action: &str, body: Value) -> Value {
        let mut body = object(body);
        self.tokens += 1;
        body.entry("ClientRequestToken").or_insert(format!("{:032}", self.tokens).into());
        let target = super::target(action, &body).unwrap();
        let (path, indexes, mut reads) =
            (format!("secret/{}", target.path), std::mem::take(&mut self.indexes), 0);
        let fields = if target.operation.changes() { body } else { target.query.fields() };
        let answer = self.apply(|ctx, table| {
            let view = CountedView::new(ctx.view);
            let ctx = &mut Context { view: &view, rng: &mut *ctx.rng, ..*ctx };
            let request = Request {
                engines: crate::ENGINES,
                ..Request::new(target.operation, &path, &target.query, &fields)
            };
            let plan = dialects::handle(
                ctx,
                target.cloud,
                &permit(target.operation),
                &root(),
                table,
                &indexes,
                &request,
            );
            reads = view.gets.get() + view.seeks.get();
            plan
        });
        (self.indexes, self.reads) = (indexes, self.reads + reads);
        answer
    }

    fn put(&mut self, name: &str, value: &str) {
        self.aws("PutSecretValue", json!({ "SecretId": name, "SecretString": value }));
    }

    fn pass_days(&mut self, days: u64) {
        self.harness.now_ms += days * DAY_MS;
        self.harness.settle(|_| panic!("no other system changes"), |_| panic!("no other server is asked"));
    }

    fn has(&mut self, name: &str) -> bool {
        self.harness.send(&format!("GET secret/metadata/{name}")).status == 200
    }

    fn plan_deletion(&mut self, name: &str) {
        self.aws("CreateSecret", json!({ "Name": name, "SecretString": "x" }));
        self.aws("DeleteSecret", json!({ "SecretId": name, "RecoveryWindowInDays": 7 }));
    }
}

fn root() -> Caller {
    Acl::root().into()
}

fn object(value: Value) -> Map<String, Value> {
    serde_json::from_value(value).unwrap()
}

#[test]
fn a_planned_deletion_ends_at_its_time_and_leaves_no_record() {
    let mut cluster = Cluster::new("kv-v2");
    let records = cluster.harness.view.len();
    for name in ["a", "restored", "undeleted", "moved", "replaced"] {
        cluster.plan_deletion(name);
    }
    cluster.aws("RestoreSecret", json!({ "SecretId": "restored" }));
    cluster.send(r#"POST secret/undelete/undeleted {"versions":[1]}"#);
    cluster.send("DELETE secret/metadata/replaced?purge=true");
    cluster.send(r#"POST secret/data/replaced {"data":{}}"#);
    let to = object(json!({ "to": "secret/b" }));
    cluster.apply(|ctx, table| {
        transfer::handle(ctx, (&root(), Requester::default()), table, "secret/moved", Payload::new(&to), true)
    });
    let there =
        |cluster: &mut Cluster| ["a", "b", "restored", "undeleted", "replaced"].map(|name| cluster.has(name));
    cluster.pass_days(6);
    assert_eq!(there(&mut cluster), [true; 5]);
    cluster.pass_days(1);
    assert_eq!(there(&mut cluster), [false, false, true, true, true]);
    for name in ["restored", "undeleted", "replaced"] {
        cluster.aws("DeleteSecret", json!({ "SecretId": name, "ForceDeleteWithoutRecovery": true }));
    }
    cluster.harness.forget(&crate::v2::destroyed::RECORDS, "secret/");
    assert_eq!(cluster.harness.view.len(), records);
}

#[test]
fn a_secret_that_is_protected_or_comes_back_late_is_not_removed_at_once() {
    let mut cluster = Cluster::new("kv-v2");
    cluster.plan_deletion("protected");
    cluster.plan_deletion("trashed");
    let described = cluster.aws("DescribeSecret", json!({ "SecretId": "trashed" }));
    cluster.send("DELETE secret/metadata/trashed");
    cluster.apply(|ctx, table| protection::plan_set(ctx, table, "secret/protected", true, |_| Ok(true)));
    cluster.pass_days(20);
    cluster.apply(|ctx, table| {
        Selection::of(&root(), Location::find(table, "secret/trashed")?, &Map::new())?.plan_restore(
            ctx,
            Requester::default(),
            None,
        )
    });
    cluster.pass_days(6);
    assert_eq!(cluster.aws("DescribeSecret", json!({ "SecretId": "trashed" })), described);
    assert!(cluster.has("protected"));
    cluster.apply(|ctx, table| protection::plan_set(ctx, table, "secret/protected", false, |_| Ok(true)));
    cluster.pass_days(1);
    assert_eq!([cluster.has("protected"), cluster.has("trashed")], [false; 2]);
    cluster.harness.now_ms += 100 * DAY_MS;
    assert!(due::next(&cluster.harness.context(), None).unwrap().is_none());
}

#[test]
fn a_hundred_versions_stay_and_older_ones_only_while_they_have_a_label() {
    let mut cluster = Cluster::new("kv-v2");
    let records = cluster.harness.view.len();
    let first = cluster.aws("CreateSecret", json!({ "Name": "a", "SecretString": "1" }))["VersionId"].take();
    for number in 2..=120 {
        let staged =
            json!({ "SecretId": "a", "SecretString": number.to_string(), "VersionStages": ["AWSPENDING"] });
        cluster.aws("PutSecretValue", staged);
    }
    assert_eq!(cluster.harness.view.len() - records, 1 + 101);
    assert_eq!(cluster.send("GET secret/data/a")["data"], json!({ "value": "1" }));
    cluster.send("DELETE secret/data/a");
    assert_eq!(cluster.harness.send("GET secret/data/a").status, 404);
    cluster.send(r#"POST secret/undelete/a {"versions":[1]}"#);
    cluster.put("a", "121");
    let previous = cluster.aws("GetSecretValue", json!({ "SecretId": "a", "VersionStage": "AWSPREVIOUS" }));
    assert_eq!((&previous["VersionId"], &previous["SecretString"]), (&first, &json!("1")));
    cluster.send(r#"POST secret/data/a {"data":{}}"#);
    assert_eq!(cluster.harness.view.len() - records, 1 + 100);
    assert_eq!(cluster.harness.send("GET secret/data/a?version=1").status, 404);
}

#[test]
fn a_secret_of_a_mount_that_is_being_upgraded_keeps_its_arn_and_its_first_version() {
    let mut cluster = Cluster::new("kv-v1");
    cluster.send(r#"POST secret/a {"user":"u"}"#);
    cluster.send(r#"POST sys/mounts/secret/tune {"options":{"version":"2"}}"#);
    let before = cluster.aws("GetSecretValue", json!({ "SecretId": "a" }));
    assert_eq!(cluster.aws("ListSecrets", json!({}))["SecretList"][0]["ARN"], before["ARN"]);
    cluster.put("a", "2");
    let after =
        cluster.aws("GetSecretValue", json!({ "SecretId": before["ARN"], "VersionId": before["VersionId"] }));
    assert_eq!([&before["SecretString"], &after["SecretString"]], [r#"{"user":"u"}"#; 2]);
}

/// The metadata of a plain secret stays small.
#[test]
fn vaults_writes_use_no_field_of_the_clouds() {
    let mut cluster = Cluster::new("kv-v2");
    for _ in 0..12 {
        cluster.send(r#"POST secret/data/a {"data":{}}"#);
    }
    cluster.send(r#"POST secret/undelete/a {"versions":[12]}"#);
    let (table, path) = (cluster.harness.table(), crate::path_to_read("a").unwrap());
    let meta = crate::v2::whole::meta(&cluster.harness.context(), table.find("secret/").unwrap(), &path);
    let payload = meta.unwrap().unwrap().to_payload();
    let mut rest = payload.as_slice();
    while !rest.is_empty() {
        let (tag, wire_type) = prost::encoding::decode_key(&mut rest).unwrap();
        // The last one says how the newest version was written.
        assert!(tag <= 15 || tag == 42, "{tag}");
        prost::encoding::skip_field(wire_type, tag, &mut rest, Default::default()).unwrap();
    }
}

#[test]
fn paging_reads_each_secret_a_few_times_however_much_is_written_meanwhile() {
    const SECRETS: usize = 2_000;
    let mut cluster = Cluster::new("kv-v2");
    let names: Vec<String> = (0..SECRETS).map(|number| format!("{}/{number}", number % 7)).collect();
    for name in &names {
        cluster.harness.now_ms += 1;
        cluster.send(&format!(r#"POST secret/data/{name} {{"data":{{}}}}"#));
    }
    let (mut listed, mut token) = (Vec::new(), Value::Null);
    while listed.is_empty() || !token.is_null() {
        let mut page = cluster.aws("ListSecrets", json!({ "NextToken": token }));
        listed.extend(page["SecretList"].as_array().unwrap().iter().map(|secret| secret["Name"].clone()));
        token = page["NextToken"].take();
        cluster.send(r#"POST secret/data/0/0 {"data":{}}"#);
    }
    assert_eq!(listed, names);
    // For the order, its metadata, its last read and its rotation.
    assert!(cluster.reads < SECRETS * 9 / 2, "{}", cluster.reads);
    cluster.reads = 0;
    cluster.aws("GetSecretValue", json!({ "SecretId": "0/0" }));
    assert_eq!(cluster.reads, 3, "the metadata, the version, and the settings for its ARN");
}

/// A member of an earlier release forwards whatever a client of Vault's API has put together.
#[test]
fn an_operation_is_served_only_at_its_own_folder() {
    let mut cluster = Cluster::new("kv-v2");
    cluster.aws("CreateSecret", json!({ "Name": "a", "SecretString": "1" }));
    let target = super::target("GetSecretValue", &object(json!({ "SecretId": "a" }))).unwrap();
    let (table, permit, fields) = (cluster.harness.table(), permit(target.operation), Map::new());
    for (path, expected) in [("secret/data/a", None), ("secret/metadata/a", Some(Error::Unsupported))] {
        let request = Request::new(target.operation, path, &target.query, &fields);
        let ctx = &mut cluster.harness.context();
        let plan = dialects::handle(ctx, target.cloud, &permit, &root(), &table, &cluster.indexes, &request);
        assert_eq!(plan.err(), expected, "{path}");
    }
}
