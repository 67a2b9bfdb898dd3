//! One of everything that came with storage formats 5 and 6: transit, TOTP, identity tokens and OIDC providers, the
//! settings of databases and brokers, rotation, backup schedules and alerts.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::super::harness::{Cluster, eventually};
use super::super::snapshot::run;
use super::read;
use super::requests::{Notes, has_all, is_over};

/// The first storage format that has all of it.
pub const SINCE_FORMAT: u32 = 6;
/// What the owner of the data has kept outside of it, by name: ciphertexts, signatures, tokens.
const NOTES: &str = "engines.json";
/// The address of other systems. Nothing can listen at port 0, on whichever machine the data is opened.
const NOWHERE: &str = "127.0.0.1:0";
/// "kept for years"
const TEXT: &str = "a2VwdCBmb3IgeWVhcnM=";
const CIPHERS: [&str; 5] =
    ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305", "rsa-2048"];
const SIGNERS: [&str; 5] = ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048"];
const TOTP_SECRET: &str = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP";
const ALGORITHMS: [&str; 3] = ["RS256", "ES256", "EdDSA"];
const DECADE: &str = "87600h";
const BACK: &str = "https://app.example/back";
const SCHEDULE: &str = "sys/storage/raft/snapshot-auto/config/nightly";
const SCHEDULE_STATUS: &str = "sys/storage/raft/snapshot-auto/status/nightly";

/// Answers that must stay what the release gave, at least in these parts.
const KEPT: &[(&str, &str)] = &[
    ("transit/keys/aes256-gcm96", "/data"),
    ("transit/keys/convergent", "/data"),
    ("transit/export/public-key/rsa-2048", "/data/keys"),
    ("transit/export/encryption-key/aes256-gcm96", "/data/keys"),
    ("transit/config/keys", "/data"),
    ("totp/keys/mail", "/data"),
    ("identity/oidc/config", "/data"),
    ("identity/oidc/key/ES256", "/data"),
    ("identity/oidc/role/ES256", "/data"),
    ("identity/oidc/scope/profile", "/data"),
    ("identity/oidc/assignment/people", "/data"),
    ("identity/oidc/client/app", "/data"),
    ("identity/oidc/provider/p", "/data"),
    ("database/config/postgresql", "/data"),
    ("database/config/mysql", "/data"),
    ("database/config/redis", "/data"),
    ("database/config/mongodb", "/data"),
    ("database/roles/reader", "/data"),
    ("rabbitmq/config/lease", "/data"),
    ("rabbitmq/roles/shop", "/data"),
    ("kv2/rotation/rotated", "/data/url"),
    ("kv2/rotation/rotated", "/data/grace_period"),
    ("kv2/rotation/rotated", "/data/confirmed_by_consumers"),
    (SCHEDULE, "/data"),
    (SCHEDULE_STATUS, "/data/last_snapshot_url"),
    ("sys/alerts/rules/refusals", "/data"),
    ("sys/alerts/webhook", "/data"),
];

/// A node, asked with the root token.
#[derive(Clone, Copy)]
pub struct Api<'c>(pub &'c Cluster, pub usize);

impl Api<'_> {
    async fn ask(self, token: &str, method: &str, path: &str, body: Value) -> Value {
        let answer = self.0.call_as(self.1, token, method, path, body).await;
        assert!(matches!(answer.status, 200 | 204), "{path} at {}: {}", self.0.nodes[self.1].id, answer.text);
        if answer.text.is_empty() { Value::Null } else { answer.json() }
    }

    pub async fn write(self, path: &str, body: Value) -> Value {
        self.ask(&self.0.root_token, "POST", path, body).await
    }

    pub async fn read(self, path: &str) -> Value {
        self.ask(&self.0.root_token, "GET", path, Value::Null).await
    }
}

/// Needs the mount `kv2`, the password policy `p1` and an audit device.
pub async fn fill(cluster: &Cluster, folder: &Path) {
    let (api, mut notes) = (Api(cluster, 0), Notes::new());
    for kind in ["transit", "totp", "database", "rabbitmq"] {
        api.write(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await;
    }
    fill_transit(api, &mut notes).await;
    let phone = json!({ "key": TOTP_SECRET, "issuer": "Shop", "account_name": "ann", "digits": 8 });
    api.write("totp/keys/mail", phone).await;
    fill_oidc(api, &mut notes).await;
    fill_other_systems(api).await;
    fill_operations(api, &mut notes).await;
    for (path, pointer) in KEPT {
        let found = api.read(path).await.pointer(pointer).cloned().filter(|found| !found.is_null());
        notes.insert(format!("{path} {pointer}"), found.unwrap_or_else(|| panic!("{path} has no {pointer}")));
    }
    fs::write(folder.join(NOTES), serde_json::to_vec_pretty(&notes).expect("JSON")).expect("a file");
}

async fn fill_transit(api: Api<'_>, notes: &mut Notes) {
    for kind in CIPHERS.iter().chain(&SIGNERS) {
        api.write(&format!("transit/keys/{kind}"), json!({ "type": kind, "exportable": true })).await;
    }
    let mut keep = async |name: String, path: String, body: Value, field: &str| {
        notes.insert(name, api.write(&path, body).await["data"][field].clone());
    };
    for kind in CIPHERS {
        let (name, path) = (format!("ciphertext {kind}"), format!("transit/encrypt/{kind}"));
        keep(name, path, json!({ "plaintext": TEXT }), "ciphertext").await;
    }
    for kind in SIGNERS {
        let (name, path) = (format!("signature {kind}"), format!("transit/sign/{kind}"));
        keep(name, path, json!({ "input": TEXT }), "signature").await;
    }
    api.write("transit/keys/convergent", json!({ "derived": true, "convergent_encryption": true })).await;
    let body = json!({ "plaintext": TEXT, "context": TEXT });
    keep("convergent".into(), "transit/encrypt/convergent".into(), body, "ciphertext").await;
    api.write("transit/keys/hmac", json!({ "type": "hmac", "key_size": 32 })).await;
    keep("hmac".into(), "transit/hmac/hmac".into(), json!({ "input": TEXT }), "hmac").await;
    run(api.0, 0, &["kv", "put", "-encrypt=aes256-gcm96", "kv2/sealed", "card=4111"], 0);
    // What was encrypted above is then of an earlier version.
    for kind in CIPHERS {
        api.write(&format!("transit/keys/{kind}/rotate"), json!({})).await;
    }
    api.write("transit/config/keys", json!({ "disable_upsert": true })).await;
}

async fn fill_oidc(api: Api<'_>, notes: &mut Notes) {
    let write = async |path: &str, body: Value| api.write(&format!("identity/oidc/{path}"), body).await;
    let policy = json!({ "policy": r#"path "identity/oidc/*" { capabilities = ["read", "update"] }"# });
    api.write("sys/policies/acl/oidc", policy).await;
    let role = json!({ "allowed_entity_aliases": "ada", "allowed_policies": "oidc", "period": DECADE });
    api.write("auth/token/roles/people", role).await;
    let ada = api.write("auth/token/create/people", json!({ "entity_alias": "ada" })).await["auth"].clone();
    let token = ada["client_token"].as_str().expect("a token");
    write("config", json!({ "issuer": "https://conclave.example" })).await;
    for name in ALGORITHMS {
        let key = json!({ "algorithm": name, "allowed_client_ids": ["*"], "rotation_period": DECADE,
                          "verification_ttl": DECADE });
        write(&format!("key/{name}"), key).await;
        write(&format!("role/{name}"), json!({ "key": name, "ttl": DECADE })).await;
        let signed = api.ask(token, "GET", &format!("identity/oidc/token/{name}"), Value::Null).await;
        notes.insert(format!("identity token {name}"), signed["data"]["token"].clone());
    }
    // That token is then verified by a key that no longer signs.
    write("key/ES256/rotate", json!({})).await;
    write("scope/profile", json!({ "template": r#"{"who": {{identity.entity.id}}}"# })).await;
    write("assignment/people", json!({ "entity_ids": [ada["entity_id"]] })).await;
    write("client/app", json!({ "key": "RS256", "redirect_uris": [BACK], "assignments": ["people"] })).await;
    let provider = json!({ "issuer": "https://conclave.example", "allowed_client_ids": ["*"],
                           "scopes_supported": ["profile"] });
    write("provider/p", provider).await;
    notes.insert("ada".into(), ada);
}

async fn fill_other_systems(api: Api<'_>) {
    let login = "{{username}}:{{password}}";
    for (kind, mut settings) in [
        ("postgresql", json!({ "connection_url": format!("postgresql://{login}@{NOWHERE}/app") })),
        ("mysql", json!({ "connection_url": format!("{login}@tcp({NOWHERE})/") })),
        ("redis", json!({ "host": "127.0.0.1", "port": 0 })),
        ("mongodb", json!({ "connection_url": format!("mongodb://{login}@{NOWHERE}/admin") })),
    ] {
        settings["plugin_name"] = format!("{kind}-database-plugin").into();
        settings["verify_connection"] = false.into();
        for (field, value) in [("username", "u"), ("password", "p"), ("allowed_roles", "*")] {
            settings[field] = value.into();
        }
        api.write(&format!("database/config/{kind}"), settings).await;
    }
    let role = json!({ "db_name": "postgresql", "default_ttl": "1h", "max_ttl": "24h",
                       "creation_statements": [r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#],
                       "revocation_statements": [r#"DROP ROLE "{{name}}""#] });
    api.write("database/roles/reader", role).await;
    let broker = json!({ "connection_uri": format!("http://{NOWHERE}"), "username": "u", "password": "p",
                         "verify_connection": false });
    api.write("rabbitmq/config/connection", broker).await;
    api.write("rabbitmq/config/lease", json!({ "ttl": "1h", "max_ttl": "24h" })).await;
    let vhosts = r#"{"/": {"configure": "", "write": "^orders$", "read": ".*"}}"#;
    api.write("rabbitmq/roles/shop", json!({ "tags": "management", "vhosts": vhosts })).await;
    api.write("kv2/data/rotated", json!({ "data": { "password": "first" } })).await;
    let rotation = json!({ "rotator": "webhook", "url": format!("http://{NOWHERE}/"), "password_policy": "p1",
                           "grace_period": "1h", "confirmed_by_consumers": true });
    api.write("kv2/rotation/rotated", rotation).await;
}

async fn fill_operations(api: Api<'_>, notes: &mut Notes) {
    let backups = api.0.dir.path().join("backups");
    api.write(SCHEDULE, json!({ "interval": "24h", "storage_type": "local", "path_prefix": backups })).await;
    eventually("a scheduled backup", async || {
        api.read(SCHEDULE_STATUS).await["data"]["last_snapshot_url"]
            .as_str()
            .is_some_and(|url| !url.is_empty())
    })
    .await;
    // A test that opens the data later gets no files in a folder of this machine's.
    let bucket = json!({ "storage_type": "aws-s3", "path_prefix": "prod", "aws_s3_bucket": "backups", "retain": 3,
                         "aws_s3_endpoint": format!("https://{NOWHERE}"),
                         "aws_access_key_id": "id", "aws_secret_access_key": "secret" });
    api.write(SCHEDULE, bucket).await;
    eventually("an alert about the root token", async || {
        let alerts = api.read("sys/alerts").await["data"]["alerts"].clone();
        notes.insert("alert".into(), alerts[0]["id"].clone());
        !alerts[0]["id"].is_null()
    })
    .await;
    api.write("sys/alerts/rules/refusals", json!({ "threshold": 50, "window": "5m" })).await;
    api.write("sys/alerts/silences/ci", json!({ "path": "kv2/ci", "ttl": "8760h" })).await;
    notes.insert("silence".into(), api.read("sys/alerts/silences/ci").await["data"]["end_time"].clone());
    api.write("sys/alerts/webhook", json!({ "url": format!("http://{NOWHERE}/") })).await;
}

/// All that [`fill`] has written is there, and works.
pub async fn check(cluster: &Cluster, node: usize, folder: &Path) {
    let api = Api(cluster, node);
    let notes: Notes = serde_json::from_str(&read(&folder.join(NOTES))).expect("JSON");
    // By the release's own notes, to which a later release has added nothing.
    for (name, then) in &notes {
        if let Some((path, pointer)) = name.split_once(" /") {
            let now = api.read(path).await.pointer(&format!("/{pointer}")).cloned().unwrap_or_default();
            assert!(has_all(&now, then), "{name} was {then}, and is {now}");
        }
    }
    check_transit(api, &notes).await;
    check_oidc(api, &notes).await;

    // A second key of the same secret stands for the phone.
    api.write("totp/keys/phone", json!({ "key": TOTP_SECRET, "digits": 8 })).await;
    let code = api.read("totp/code/mail").await["data"].clone();
    let valid = api.write("totp/code/phone", json!({ "code": code["code"] })).await;
    assert_eq!(valid["data"]["valid"], true);
    cluster.call(node, "DELETE", "totp/keys/phone", Value::Null).await.expect(204);

    let alerts = api.read("sys/alerts").await["data"]["alerts"].as_array().cloned().expect("alerts");
    assert!(alerts.iter().any(|alert| alert["id"] == notes["alert"]), "{alerts:?}");
    // A silence lasts for a year at most, and this data for longer.
    if !is_over(&notes["silence"]) {
        assert_eq!(api.read("sys/alerts/silences/ci").await["data"]["end_time"], notes["silence"]);
    }
}

async fn check_transit(api: Api<'_>, notes: &Notes) {
    for kind in CIPHERS {
        let body = json!({ "ciphertext": notes[&format!("ciphertext {kind}")] });
        assert_eq!(
            api.write(&format!("transit/decrypt/{kind}"), body).await["data"]["plaintext"],
            TEXT,
            "{kind}"
        );
    }
    for kind in SIGNERS {
        let fresh = api.write(&format!("transit/sign/{kind}"), json!({ "input": TEXT })).await;
        for signature in [&notes[&format!("signature {kind}")], &fresh["data"]["signature"]] {
            let body = json!({ "input": TEXT, "signature": signature });
            assert_eq!(
                api.write(&format!("transit/verify/{kind}"), body).await["data"]["valid"],
                true,
                "{kind}"
            );
        }
    }
    let same = api.write("transit/encrypt/convergent", json!({ "plaintext": TEXT, "context": TEXT })).await;
    assert_eq!(same["data"]["ciphertext"], notes["convergent"]);
    assert_eq!(api.write("transit/hmac/hmac", json!({ "input": TEXT })).await["data"]["hmac"], notes["hmac"]);
    assert_eq!(run(api.0, api.1, &["kv", "get", "-field=card", "kv2/sealed"], 0).trim(), "4111");
}

async fn check_oidc(api: Api<'_>, notes: &Notes) {
    let ada = notes["ada"]["client_token"].as_str().expect("a token");
    for name in ALGORITHMS {
        let fresh = api.ask(ada, "GET", &format!("identity/oidc/token/{name}"), Value::Null).await;
        for token in [&notes[&format!("identity token {name}")], &fresh["data"]["token"]] {
            let found = api.write("identity/oidc/introspect", json!({ "token": token })).await;
            assert_eq!(found["active"], true, "{name}: {found}");
        }
    }
    let client = &notes["identity/oidc/client/app /data"];
    let asked = json!({ "client_id": client["client_id"], "redirect_uri": BACK, "response_type": "code",
                        "scope": "openid profile", "state": "s", "nonce": "n" });
    let code = api.ask(ada, "POST", "identity/oidc/provider/p/authorize", asked).await["code"].clone();
    let exchange = json!({ "grant_type": "authorization_code", "code": code, "redirect_uri": BACK,
                           "client_id": client["client_id"], "client_secret": client["client_secret"] });
    let tokens = api.write("identity/oidc/provider/p/token", exchange).await;
    let access = tokens["access_token"].as_str().expect("an access token");
    let user = api.ask(access, "GET", "identity/oidc/provider/p/userinfo", Value::Null).await;
    assert!(user["sub"] == notes["ada"]["entity_id"] && user["who"] == user["sub"], "{user}");
}
