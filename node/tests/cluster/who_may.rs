//! `access who`, `access of` and `policy write -dry-run` say what real requests then do, and name nothing that the caller may not list.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::harness::Cluster;
use super::program::Person;

/// Each round has its number as its seed. `RIGHTS_REVIEW_ROUNDS` asks for more.
const ROUNDS: u64 = 10;
const POLICIES: [&str; 5] = ["p0", "p1", "p2", "p3", "p4"];
/// Also the names of entities, a role and teams, so that templates match.
const SEGMENTS: [&str; 3] = ["a", "b", "web"];

/// The word of `access who`, a method and a folder. None of these requests changes anything with [`USELESS`] as its body.
type Way = (&'static str, &'static str, &'static str);
const USELESS: &str = r#"{"max_versions": "many"}"#;
const IF_PRESENT: &[Way] =
    &[("read", "GET", "data"), ("update", "POST", "data"), ("write-metadata", "POST", "metadata")];
const IF_ABSENT: &[Way] = &[
    ("create", "POST", "data"),
    ("update", "PATCH", "data"),
    ("update", "POST", "import"),
    ("delete", "DELETE", "data"),
    ("delete", "POST", "delete"),
    ("undelete", "POST", "undelete"),
    ("destroy", "POST", "destroy"),
    ("destroy", "DELETE", "metadata"),
    ("read-metadata", "GET", "metadata"),
    ("write-metadata", "POST", "metadata"),
    ("write-metadata", "PATCH", "metadata"),
];

pub async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = cluster.call(0, "POST", path, body).await;
    assert!(answer.status < 300, "{path}: {}", answer.text);
    serde_json::from_str(&answer.text).unwrap_or_default()
}

fn rule(path: &str, capabilities: &str) -> String {
    format!("path {path:?} {{ capabilities = {} }}\n", json!(capabilities.split(' ').collect::<Vec<_>>()))
}

pub async fn write_policy(cluster: &Cluster, name: &str, rules: &[(&str, &str)]) {
    let text: String = rules.iter().map(|(path, capabilities)| rule(path, capabilities)).collect();
    post(cluster, &format!("sys/policies/acl/{name}"), json!({ "policy": text })).await;
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}")).to_owned()
}

async fn data(cluster: &Cluster, path: &str) -> Value {
    cluster.call(0, "GET", path, Value::Null).await.expect(200).json()["data"].take()
}

fn texts(list: &Value) -> BTreeSet<String> {
    list.as_array().into_iter().flatten().map(text).collect()
}

/// A token, and the user, role, group or entity whose rights it has.
struct Actor {
    kind: &'static str,
    name: &'static str,
    auth: Value,
}

async fn actors(cluster: &Cluster) -> Vec<Actor> {
    post(cluster, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    post(cluster, "sys/auth/approle", json!({ "type": "approle" })).await;
    post(cluster, "auth/userpass/users/ann", json!({ "password": "x", "token_policies": "p0" })).await;
    let role = json!({ "role_id": "id", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8",
                       "token_policies": "p1,p2" });
    post(cluster, "auth/approle/role/web", role).await;
    post(cluster, "auth/token/roles/ci", json!({ "allowed_policies": "p3,p4" })).await;
    post(
        cluster,
        "auth/token/roles/as",
        json!({ "allowed_policies": "none", "allowed_entity_aliases": "*" }),
    )
    .await;
    let mut actors = Vec::new();
    for (kind, name, path, body) in [
        ("user", "ann", "auth/userpass/login/ann", json!({ "password": "x" })),
        ("role", "web", "auth/approle/login", json!({ "role_id": "id" })),
        ("entity", "b", "auth/token/create/as", json!({ "entity_alias": "cat" })),
        ("group", "inner", "auth/token/create/as", json!({ "entity_alias": "m0" })),
        ("group", "outer", "auth/token/create/as", json!({ "entity_alias": "m1" })),
        ("token role", "ci", "auth/token/create/ci", json!({})),
    ] {
        actors.push(Actor { kind, name, auth: post(cluster, path, body).await["auth"].take() });
    }
    actors
}

fn random_rule(rng: &mut StdRng, templates: &[String]) -> String {
    let heads =
        ["secret/data", "secret/data", "secret/+", "secret/+", "+/data", "secret/metadata", "secret/import"];
    let mut path = (*heads.choose(rng).unwrap()).to_owned();
    for _ in 0..rng.random_range(0..3) {
        let segment = match rng.random_range(0..5) {
            0 => "+",
            1 | 2 => templates.choose(rng).unwrap(),
            _ => SEGMENTS.choose(rng).unwrap(),
        };
        path = format!("{path}/{segment}");
    }
    let endings = ["", "/*", if path.ends_with('+') { "/*" } else { "*" }];
    path.push_str(endings.choose(rng).unwrap());
    let all = ["read", "create", "update", "patch", "delete", "sudo"];
    let granted: Vec<_> = all.into_iter().filter(|_| rng.random_bool(0.5)).collect();
    let denies = granted.is_empty() || rng.random_bool(0.15);
    rule(&path, &if denies { "deny".to_owned() } else { granted.join(" ") })
}

fn random_policy(rng: &mut StdRng, templates: &[String]) -> String {
    (0..3).map(|_| random_rule(rng, templates)).collect()
}

fn some_policies(rng: &mut StdRng) -> Vec<&'static str> {
    POLICIES.into_iter().filter(|_| rng.random_bool(0.25)).collect()
}

/// Gives all policies, entities and groups a new content.
async fn shuffle(cluster: &Cluster, rng: &mut StdRng, actors: &[Actor], templates: &[String]) {
    for name in POLICIES {
        post(
            cluster,
            &format!("sys/policies/acl/{name}"),
            json!({ "policy": random_policy(rng, templates) }),
        )
        .await;
    }
    let entity = |at: usize| text(&actors[at].auth["entity_id"]);
    for (at, name) in ["a", "web-entity", "b"].into_iter().enumerate() {
        let body = json!({ "name": name, "policies": some_policies(rng), "disabled": rng.random_bool(0.1),
                           "metadata": { "team": SEGMENTS.choose(rng) } });
        post(cluster, &format!("identity/entity/id/{}", entity(at)), body).await;
    }
    let mut inner = Vec::new();
    for (name, own_member) in [("inner", 3), ("outer", 4)] {
        let members: Vec<_> =
            (0..3).filter(|_| rng.random_bool(0.4)).chain([own_member]).map(entity).collect();
        let body = json!({ "policies": some_policies(rng), "member_entity_ids": members, "member_group_ids": inner,
                           "metadata": { "team": SEGMENTS.choose(rng) } });
        let path = format!("identity/group/name/{name}");
        post(cluster, &path, body).await;
        inner = vec![data(cluster, &path).await["id"].take()];
    }
}

/// Adds the words of the requests that the server does not refuse to `may`, by token and path.
async fn try_all(
    cluster: &Cluster,
    (tokens, paths): (&[String], &BTreeSet<String>),
    ways: &[Way],
    may: &mut BTreeMap<(usize, String), BTreeSet<String>>,
) {
    for (at, token) in tokens.iter().enumerate() {
        for path in paths {
            let attempt = async |(verb, method, folder): &Way| {
                let body =
                    if *method == "GET" { Value::Null } else { serde_json::from_str(USELESS).unwrap() };
                let answer =
                    cluster.call_as(0, token, method, &format!("secret/{folder}/{path}"), body).await;
                assert!(answer.status < 500, "{}", answer.text);
                (answer.status != 403).then(|| (*verb).to_owned())
            };
            let allowed = join_all(ways.iter().map(attempt)).await;
            may.entry((at, path.clone())).or_default().extend(allowed.into_iter().flatten());
        }
    }
}

/// The rows of `access who`, by kind and name.
async fn who(cluster: &Cluster, path: &str) -> BTreeMap<(String, String), Value> {
    let rows = data(cluster, &format!("sys/access/who/secret/{path}")).await["principals"].take();
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| ((text(&row["kind"]), text(&row["name"])), row.clone()))
        .collect()
}

/// Writes the paths that `access of` has listed as the policy `replay`.
async fn replay(cluster: &Cluster, reach: &Value) {
    let [principal, tokens @ ..] = reach["principals"].as_array().unwrap().as_slice() else {
        panic!("{reach}")
    };
    // An entity is followed by its token, which has the policy of its token role too.
    assert!(tokens.iter().all(|token| token["kind"] == "token"), "{reach}");
    let grants = principal["paths"].as_array().unwrap().iter().filter(|_| principal["disabled"] == false);
    // A denial is also listed with a folder of KV v2 inserted. The replayed one gets that spelling by itself.
    let depth = |path: &Value| text(path).matches('/').count();
    let is_written = |grant: &&Value| {
        let mut rules = grant["rules"].as_array().unwrap().iter();
        rules.any(|rule| {
            rule["capabilities"] == grant["capabilities"] && depth(&rule["path"]) == depth(&grant["path"])
        })
    };
    let rules = grants
        .filter(|grant| grant["capabilities"] != json!(["deny"]) || is_written(grant))
        .map(|grant| format!("path {} {{ capabilities = {} }}\n", grant["path"], grant["capabilities"]));
    post(cluster, "sys/policies/acl/replay", json!({ "policy": rules.collect::<String>() + "# end" })).await;
}

/// Everybody whose rights change with a policy was named by the dry run. Returns how many they are.
async fn check_dry_run(cluster: &Cluster, policy: String, paths: &BTreeSet<String>) -> usize {
    let rights = async || {
        let mut rights = BTreeSet::new();
        for path in paths {
            for (key, row) in who(cluster, path).await {
                rights.extend(texts(&row["may"]).into_iter().map(|verb| (key.clone(), path.clone(), verb)));
            }
        }
        rights
    };
    let (before, body) = (rights().await, json!({ "policy": policy }));
    let foretold = post(cluster, "sys/policies/dry-run/p1", body.clone()).await["data"]["principals"].take();
    assert_eq!(rights().await, before, "a dry run writes nothing");
    post(cluster, "sys/policies/acl/p1", body).await;
    let after = rights().await;
    for ((kind, name), path, verb) in before.symmetric_difference(&after) {
        let is_named =
            foretold.as_array().unwrap().iter().any(|row| row["kind"] == *kind && row["name"] == *name);
        assert!(is_named, "{kind} {name}: {verb} at {path}, with\n{policy}");
    }
    before.symmetric_difference(&after).count()
}

#[tokio::test]
async fn reviews_never_differ_from_real_requests() {
    let cluster = Cluster::start(1);
    let actors = actors(&cluster).await;
    let approle = text(&data(&cluster, "sys/auth/approle").await["accessor"]);
    let role_name = format!("entity.aliases.{approle}.metadata.role_name");
    let templates = ["entity.name", "entity.metadata.team", "groups.names.inner.metadata.team", &role_name]
        .map(|name| format!("{{{{identity.{name}}}}}"));
    let replayer =
        post(&cluster, "auth/token/create", json!({ "policies": ["replay"] })).await["auth"].take();
    let auths = actors.iter().map(|actor| &actor.auth).chain([&replayer]);
    let tokens: Vec<String> = auths.map(|auth| text(&auth["client_token"])).collect();
    let rounds = std::env::var("RIGHTS_REVIEW_ROUNDS").map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let (mut granted, mut denied, mut by_template, mut changed) = (0, 0, 0, 0);
    for seed in 0..rounds {
        let rng = &mut StdRng::seed_from_u64(seed);
        shuffle(&cluster, rng, &actors, &templates).await;
        let mut path =
            |depth| (0..depth).map(|_| *SEGMENTS.choose(rng).unwrap()).collect::<Vec<_>>().join("/");
        let paths = BTreeSet::from([path(1), path(2), path(3)]);
        join_all(paths.iter().map(|path| cluster.put(0, path, "v"))).await;
        let mut reaches = Vec::new();
        for actor in &actors {
            reaches.push(data(&cluster, &format!("sys/access/of/{}?secrets=true", actor.name)).await);
        }
        let replayed = usize::try_from(seed).unwrap() % actors.len();
        replay(&cluster, &reaches[replayed]).await;
        let mut may = BTreeMap::new();
        try_all(&cluster, (&tokens, &paths), IF_PRESENT, &mut may).await;
        for path in &paths {
            cluster.call(0, "DELETE", &format!("secret/metadata/{path}"), Value::Null).await.expect(204);
        }
        try_all(&cluster, (&tokens, &paths), IF_ABSENT, &mut may).await;
        for path in &paths {
            let rows = who(&cluster, path).await;
            let real = |at: usize| &may[&(at, path.clone())];
            for (at, actor) in actors.iter().enumerate() {
                for (kind, name) in
                    [(actor.kind, actor.name.to_owned()), ("token", text(&actor.auth["accessor"]))]
                {
                    let row = rows.get(&(kind.to_owned(), name)).unwrap_or(&Value::Null);
                    let mut told = texts(&row["may"]);
                    // It would take a webhook to try.
                    told.remove("rotate");
                    // `wire/iam_policies.py` tries it, through AWS's API.
                    told.remove("write-policy");
                    assert_eq!(&told, real(at), "seed {seed}: {kind} of {} at {path}: {row}", actor.name);
                    granted += told.len();
                    denied += usize::from(row["denied"] == true);
                    by_template += usize::from(!told.is_empty() && row["rules"].to_string().contains("{{"));
                }
                let is_listed = texts(&reaches[at]["secrets"]).contains(&format!("secret/{path}"));
                assert_eq!(is_listed, real(at).contains("read"), "seed {seed}: {} at {path}", actor.name);
            }
            assert_eq!(real(actors.len()), real(replayed), "seed {seed}: {path}: {}", reaches[replayed]);
        }
        changed += check_dry_run(&cluster, random_policy(rng, &templates), &paths).await;
    }
    let seen = [granted, denied, by_template, changed];
    assert!(seen.iter().all(|count| *count >= 5), "the rounds show too little: {seen:?}");
}

#[tokio::test]
async fn reviews_name_only_what_the_caller_may_list_and_read() {
    let cluster = Cluster::start(3);
    let node = cluster.follower().await;
    post(&cluster, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    write_policy(&cluster, "shop", &[("secret/data/shop/*", "read")]).await;
    write_policy(&cluster, "hr", &[("secret/data/shop/merger", "deny"), ("secret/data/pay", "read")]).await;
    post(&cluster, "auth/userpass/users/ann", json!({ "password": "x", "token_policies": "shop,hr" })).await;
    let login = post(&cluster, "auth/userpass/login/ann", json!({ "password": "x" })).await;
    let group = json!({ "policies": "shop", "member_entity_ids": [login["auth"]["entity_id"]] });
    post(&cluster, "identity/group/name/board", group).await;
    for path in ["shop/db", "shop/merger", "pay"] {
        cluster.put(0, path, "v").await.expect(200);
    }
    let operator = Person::new(&cluster);
    let as_root = async |line: &str| operator.run_as_root(node, line).await.expect(0);
    let shown = as_root("access who secret/shop/db").await;
    let words = shown.text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("user ann at auth/userpass/ read shop:1 secret/data/shop/*"), "{}", shown.text);
    assert!(words.contains("group board read") && words.contains("everything root"), "{}", shown.text);
    assert!(
        shown.complaint.starts_with("Batch tokens") && shown.complaint.lines().count() == 1,
        "{}",
        shown.complaint
    );
    assert!(as_root("access who secret/shop/merger").await.text.contains("nothing: denied"));
    assert!(as_root("access who secret/shop/").await.complaint.contains("is a folder"));
    assert!(as_root("access who secret/data/shop/db").await.complaint.contains("without data/"));
    assert!(as_root("access who auth/token/lookup-self").await.text.contains("user ann"));
    let reach: Value =
        serde_json::from_str(&as_root("access of -secrets -format=json ANN").await.text).unwrap();
    assert_eq!(reach["secrets"], json!(["secret/pay", "secret/shop/db"]));
    operator.run_as_root(node, "access of nobody").await.expect(2);

    let rules = [
        ("sys/access/*", "read"),
        ("sys/policies/dry-run/*", "update"),
        ("sys/policies/acl/shop", "read"),
        ("auth/userpass/users", "list"),
        ("secret/metadata/shop/", "list"),
    ];
    write_policy(&cluster, "reviewer", &rules).await;
    let token = post(&cluster, "auth/token/create", json!({ "policies": ["reviewer"] })).await;
    let token = text(&token["auth"]["client_token"]);
    operator.run(node, &format!("login -no-print {token}")).await.expect(0);
    let file = cluster.dir.path().join("shop.hcl");
    std::fs::write(&file, r#"path "secret/data/shop/*" { capabilities = ["update"] }"#).unwrap();
    let dry_run = |name: &str| format!("policy write -dry-run -format=json {name} {}", file.display());
    for line in
        ["access who -format=json secret/shop/db", "access of -secrets -format=json ann", &dry_run("shop")]
    {
        let shown = operator.run(node, line).await.expect(0);
        assert!(
            shown.text.contains("\"ann\"") && shown.text.contains("secret/data/shop/*"),
            "{}",
            shown.text
        );
        for hidden in ["board", "\"token\"", "data/pay", "secret/pay", "data/shop/merger"] {
            assert!(!shown.text.contains(hidden), "{line}: {hidden}: {}", shown.text);
        }
        assert!(shown.complaint.contains("lacks what you may not list"), "{}", shown.complaint);
    }
    assert!(
        operator.run(node, &dry_run("hr")).await.expect(2).complaint.contains("read on sys/policies/acl/hr")
    );
    assert!(operator.run(node, "access of board").await.expect(2).complaint.contains("that you may list"));
    operator.run(node, "login -no-print -method=userpass username=ann password=x").await.expect(0);
    for line in ["access who secret/shop/db", "access of ann", &dry_run("shop")] {
        assert!(operator.run(node, line).await.expect(2).complaint.contains("permission denied"), "{line}");
    }
}
