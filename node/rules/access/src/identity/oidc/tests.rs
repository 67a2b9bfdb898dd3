//! Tokens, their keys, and logins to clients, on a state in memory.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Plan};
use conclave_keys::jose::KeySet;
use conclave_keys::key_type::KeyType;
use conclave_keys::material::Material;
use conclave_schema::Payload;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::table::Loaded;
use super::{
    OidcCall, assignment, authorize, client, exchange, introspect, key, key_import, next_batch, provider,
    role, scope, settings, user_info,
};
use crate::identity::testing::{UP, World};

const ADDRESS: &str = "https://node:8200";
const CALLBACK: &str = "https://app.example/callback";
const VERIFIER: &str = "a-verifier-that-has-as-many-signs-as-the-standard-wants";

/// The requests below `identity/oidc/` that these tests make.
#[derive(Debug, Clone, Copy)]
enum R {
    Named(Named, Verb),
    KeyRotate,
    KeyImport,
    ClientImport,
    Token,
    Introspect,
    Keys,
    Authorize,
    AuthorizeCheck,
    Exchange,
    UserInfo,
}

#[derive(Debug, Clone, Copy)]
enum Named {
    Key,
    Role,
    Assignment,
    Scope,
    Client,
    Provider,
}

#[derive(Debug, Clone, Copy)]
enum Verb {
    Read,
    Write,
    Delete,
}

fn handle(
    ctx: &mut Context<'_>,
    request: R,
    call: &OidcCall<'_>,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    match request {
        R::KeyRotate => key::rotate(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::KeyImport => key_import::import(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::ClientImport => client::import(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::Token => Ok(role::token(ctx, call)?.erase_type().into()),
        R::Introspect => Ok(introspect::introspect(ctx, call, Payload::new(body))?.erase_type().into()),
        R::Keys => Ok(settings::keys(ctx)?.erase_type().into()),
        R::Authorize => authorize::authorize(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::AuthorizeCheck => authorize::check(ctx, call, body).map(Plan::erase_type),
        R::Exchange => exchange::exchange(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::UserInfo => user_info::user_info(ctx, call).map(Plan::erase_type),
        R::Named(Named::Key, Verb::Read) => Ok(key::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Key, Verb::Write) => key::write(ctx, call, Payload::new(body)).map(Plan::erase_type),
        R::Named(Named::Key, Verb::Delete) => key::delete(ctx, call).map(Plan::erase_type),
        R::Named(Named::Role, Verb::Read) => Ok(role::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Role, Verb::Write) => {
            role::write(ctx, call, Payload::new(body)).map(Plan::erase_type)
        }
        R::Named(Named::Role, Verb::Delete) => role::delete(ctx, call).map(Plan::erase_type),
        R::Named(Named::Assignment, Verb::Read) => Ok(assignment::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Assignment, Verb::Write) => {
            assignment::write(ctx, call, Payload::new(body)).map(Plan::erase_type)
        }
        R::Named(Named::Assignment, Verb::Delete) => assignment::delete(ctx, call).map(Plan::erase_type),
        R::Named(Named::Scope, Verb::Read) => Ok(scope::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Scope, Verb::Write) => {
            scope::write(ctx, call, Payload::new(body)).map(Plan::erase_type)
        }
        R::Named(Named::Scope, Verb::Delete) => scope::delete(ctx, call).map(Plan::erase_type),
        R::Named(Named::Client, Verb::Read) => Ok(client::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Client, Verb::Write) => {
            client::write(ctx, call, Payload::new(body)).map(Plan::erase_type)
        }
        R::Named(Named::Client, Verb::Delete) => client::delete(ctx, call).map(Plan::erase_type),
        R::Named(Named::Provider, Verb::Read) => Ok(provider::read(ctx, call)?.erase_type().into()),
        R::Named(Named::Provider, Verb::Write) => {
            provider::write(ctx, call, Payload::new(body)).map(Plan::erase_type)
        }
        R::Named(Named::Provider, Verb::Delete) => provider::delete(ctx, call).map(Plan::erase_type),
    }
}

struct Test {
    world: World,
    /// Of Ann, who has logged in.
    ann: String,
    later_ms: u64,
}

impl Test {
    fn new() -> Self {
        let mut world = World::new();
        let ann = world.login(UP, "ann", None).unwrap();
        Self { world, ann, later_ms: 0 }
    }

    /// Status and data of an answer; an error becomes its message.
    fn ask(&mut self, request: R, captured: &str, body: Value, client: Option<(&str, &str)>) -> (u16, Value) {
        let body: Map<String, Value> = body.as_object().cloned().unwrap_or_default();
        let bearer = body.get("bearer").and_then(Value::as_str).map(str::to_owned);
        let (later_ms, entity_id) = (self.later_ms, self.ann.clone());
        let planned = self.world.plan(|ctx| {
            (ctx.now_ms, ctx.agreed_ms) = (ctx.now_ms + later_ms, ctx.agreed_ms + later_ms);
            let logged_in_ms = ctx.now_ms - 10_000;
            let asked = OidcCall {
                captured,
                address: ADDRESS,
                entity_id: &entity_id,
                logged_in_ms,
                client,
                bearer: bearer.as_deref(),
            };
            handle(ctx, request, &asked, &body)
        });
        match planned {
            Err(error) => (400, error.to_string().into()),
            Ok(plan) => {
                self.world.state.apply(&plan.txn).expect("nothing came in between");
                let data = plan.reply.data.map(|data| serde_json::from_slice(&data).unwrap());
                (plan.reply.status, data.unwrap_or(Value::Null))
            }
        }
    }

    #[track_caller]
    fn done(&mut self, request: R, captured: &str, body: Value) -> Value {
        let (status, told) = self.ask(request, captured, body, None);
        assert!(status < 300, "{request:?} {captured}: {status} {told}");
        told
    }

    fn write(&mut self, of: Named, name: &str, body: Value) {
        self.done(R::Named(of, Verb::Write), name, body);
    }

    /// With a key that is quick to make.
    fn with_client(client: Value) -> (Self, String, String) {
        let mut test = Self::new();
        test.write(Named::Key, "k", json!({ "algorithm": "ES256", "allowed_client_ids": "*" }));
        let template = r#"{"name": {{identity.entity.aliases.auth_userpass_1.name}}}"#;
        test.write(Named::Scope, "profile", json!({ "template": template }));
        test.write(Named::Provider, "p", json!({ "allowed_client_ids": "*", "scopes_supported": "profile" }));
        let mut body = json!({ "key": "k", "redirect_uris": CALLBACK, "assignments": "allow_all" });
        body.as_object_mut().unwrap().extend(client.as_object().unwrap().clone());
        test.write(Named::Client, "c", body);
        let told = test.done(R::Named(Named::Client, Verb::Read), "c", json!({}));
        let text = |name: &str| told[name].as_str().unwrap_or_default().to_owned();
        (test, text("client_id"), text("client_secret"))
    }

    fn authorize(&mut self, client_id: &str, more: Value) -> (u16, Value) {
        let mut body = json!({
            "client_id": client_id, "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid profile",
            "state": "s", "nonce": "n", "code_challenge_method": "S256",
            "code_challenge": BASE64.encode(Sha256::digest(VERIFIER)),
        });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.ask(R::Authorize, "p", body, None)
    }

    fn exchange(&mut self, client: (&str, &str), code: &Value, more: Value) -> (u16, Value) {
        let mut body = json!({
            "grant_type": "authorization_code", "code": code, "redirect_uri": CALLBACK, "code_verifier": VERIFIER,
        });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.ask(R::Exchange, "p", body, Some(client))
    }
}

fn claims(token: &Value) -> Value {
    let payload = token.as_str().unwrap().split('.').nth(1).unwrap();
    serde_json::from_slice(&BASE64.decode(payload).unwrap()).unwrap()
}

#[test]
fn a_token_of_any_algorithm_says_who_somebody_is_and_is_verified_by_what_is_published() {
    let mut test = Test::new();
    for algorithm in ["RS256", "ES256", "ES384", "ES512", "EdDSA"] {
        test.write(Named::Key, "k", json!({ "algorithm": algorithm, "allowed_client_ids": "app" }));
        test.write(
            Named::Role,
            "r",
            json!({ "key": "k", "client_id": "app", "ttl": "1h", "template": r#"{"a": 1}"# }),
        );
        let token = test.done(R::Token, "r", json!({}))["token"].clone();
        let told = claims(&token);
        let expected =
            [("iss", "https://node:8200/v1/identity/oidc"), ("aud", "app"), ("sub", test.ann.as_str())];
        assert!(expected.iter().all(|(name, value)| told[*name] == *value) && told["a"] == 1, "{told}");
        let published = test.done(R::Keys, "", json!({}));
        let keys = KeySet::published(published.to_string().as_bytes()).unwrap();
        assert!(keys.verify(token.as_str().unwrap()).is_ok(), "{algorithm}");
        assert_eq!(test.done(R::Introspect, "", json!({ "token": token })), json!({ "active": true }));
        let other = json!({ "token": token, "client_id": "other" });
        assert_eq!(test.done(R::Introspect, "", other)["active"], false);
        let changed = token.as_str().unwrap().replacen('.', ".A", 1);
        assert_eq!(test.done(R::Introspect, "", json!({ "token": changed }))["active"], false);
    }
    test.later_ms = DAY_MS / 12;
    let token = test.done(R::Token, "r", json!({}))["token"].clone();
    test.later_ms += DAY_MS / 12;
    assert_eq!(test.done(R::Introspect, "", json!({ "token": token }))["active"], false, "it has expired");
}

#[test]
fn keys_are_replaced_by_themselves_and_verify_as_long_as_their_tokens_hold() {
    let mut test = Test::new();
    test.write(
        Named::Key,
        "k",
        json!({ "algorithm": "EdDSA", "allowed_client_ids": "*", "verification_ttl": "36h" }),
    );
    test.write(Named::Role, "r", json!({ "key": "k", "ttl": "30h" }));
    let ids = |test: &mut Test| {
        let published = test.done(R::Keys, "", json!({}));
        let keys = published["keys"].as_array().unwrap().iter();
        keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let token = test.done(R::Token, "r", json!({}))["token"].clone();
    let before = ids(&mut test);
    let housekeep = |test: &mut Test| {
        let mut pieces = 0;
        let later_ms = test.later_ms;
        while let Some(txn) = test.world.plan(|ctx| {
            ctx.now_ms += later_ms;
            next_batch(ctx).unwrap()
        }) {
            test.world.state.apply(&txn).unwrap();
            pieces += 1;
        }
        pieces
    };
    assert_eq!(housekeep(&mut test), 0);
    test.later_ms = DAY_MS + 1_000;
    assert_eq!(housekeep(&mut test), 1);
    let after = ids(&mut test);
    assert!(before.iter().all(|id| after.contains(id)) && after.len() == 3, "{before:?} {after:?}");
    assert_eq!(test.done(R::Introspect, "", json!({ "token": token }))["active"], true);
    test.later_ms = 3 * DAY_MS;
    housekeep(&mut test);
    assert!(!ids(&mut test).contains(&before[0]), "nobody needs the first one any more");
}

#[test]
fn somebody_logs_in_to_a_client_once_by_each_code() {
    let (mut test, id, secret) = Test::with_client(json!({}));
    let client = (id.as_str(), secret.as_str());
    let (status, told) = test.authorize(&id, json!({ "max_age": "60" }));
    assert_eq!((status, &told["state"]), (200, &json!("s")), "{told}");
    let (status, tokens) = test.exchange(client, &told["code"], json!({}));
    assert_eq!(status, 200, "{tokens}");
    let about = claims(&tokens["id_token"]);
    let expected = json!({ "iss": "https://node:8200/v1/identity/oidc/provider/p", "aud": id, "sub": test.ann, "nonce": "n", "name": "ann" });
    assert!(expected.as_object().unwrap().iter().all(|(name, value)| about[name] == *value), "{about}");
    assert!(about["auth_time"].is_u64() && about["at_hash"].is_string() && about["c_hash"].is_string());
    let info = test.ask(R::UserInfo, "p", json!({ "bearer": tokens["access_token"] }), None);
    assert_eq!(info, (200, json!({ "sub": test.ann, "name": "ann" })));
    let (status, refusal) = test.exchange(client, &told["code"], json!({}));
    assert_eq!((status, &refusal["error"]), (400, &json!("invalid_grant")), "a code counts once");
}

#[test]
fn a_code_is_worth_nothing_to_others_elsewhere_or_later() {
    let (mut test, id, secret) = Test::with_client(json!({}));
    let client = (id.as_str(), secret.as_str());
    let (_, told) = test.authorize(&id, json!({}));
    let code = &told["code"];
    for (more, error) in [
        (json!({ "code_verifier": "x" }), "invalid_grant"),
        (json!({ "code_verifier": "" }), "invalid_request"),
        (json!({ "redirect_uri": "https://app.example/callback/" }), "invalid_grant"),
        (json!({ "redirect_uri": "" }), "invalid_request"),
        (json!({ "code": "" }), "invalid_request"),
        (json!({ "code": "AAAA" }), "invalid_grant"),
        (json!({ "grant_type": "password" }), "unsupported_grant_type"),
        (json!({ "grant_type": "client_credentials" }), "invalid_grant"),
    ] {
        let (status, refusal) = test.exchange(client, code, more.clone());
        assert_eq!((status, refusal["error"].as_str()), (400, Some(error)), "{more}");
    }
    let (status, refusal) = test.exchange((&id, "hvo_secret_wrong"), code, json!({}));
    assert_eq!((status, &refusal["error"]), (401, &json!("invalid_client")));
    test.write(
        Named::Client,
        "other",
        json!({ "key": "k", "redirect_uris": CALLBACK, "assignments": "allow_all" }),
    );
    let other = test.done(R::Named(Named::Client, Verb::Read), "other", json!({}));
    let shown = (other["client_id"].as_str().unwrap(), other["client_secret"].as_str().unwrap());
    assert_eq!(test.exchange(shown, code, json!({})).1["error"], "invalid_grant");
    // An access token opens its provider, and nothing else.
    assert_eq!(test.ask(R::UserInfo, "p", json!({ "bearer": code }), None).0, 401);
    test.later_ms = 6 * 60 * 1_000;
    assert_eq!(test.exchange(client, code, json!({})).1["error"], "invalid_grant", "it has expired");
}

#[test]
fn nobody_is_sent_where_the_client_is_not() {
    let (mut test, id, _) = Test::with_client(json!({ "redirect_uris": [CALLBACK, "http://127.0.0.1/cb"] }));
    for (to, may) in [
        (CALLBACK, true),
        ("http://127.0.0.1:4711/cb", true),
        ("https://app.example/callback?x=1", false),
        ("https://app.example.evil/callback", false),
        ("https://app.example:444/callback", false),
        ("https://APP.example/callback", false),
        ("https://app.example/callback#x", false),
        ("https://app.example@evil.example/callback", false),
        ("http://app.example/callback", false),
        ("http://127.0.0.1:4711/other", false),
        ("http://localhost:4711/cb", false),
        ("http://user@127.0.0.1:4711/cb", false),
        ("https://127.0.0.1/cb", false),
        ("javascript:alert(1)", false),
    ] {
        let (status, told) = test.authorize(&id, json!({ "redirect_uri": to }));
        let expected = if may { (200, None) } else { (400, Some("invalid_redirect_uri")) };
        assert_eq!((status, told["error"].as_str()), expected, "{to}");
    }
    for bad in ["javascript:alert(1)", "/callback", "https://a.example/#x"] {
        let written =
            test.ask(R::Named(Named::Client, Verb::Write), "c", json!({ "redirect_uris": bad }), None);
        assert_eq!(written.0, 400, "{bad}");
    }
}

#[test]
fn who_is_not_assigned_or_proves_too_little_gets_no_code() {
    let (mut test, id, _) = Test::with_client(json!({ "client_type": "public" }));
    for (more, error) in [
        (json!({ "code_challenge": "" }), "invalid_request"),
        (json!({ "code_challenge_method": "S512" }), "invalid_request"),
        (json!({ "scope": "profile" }), "invalid_request"),
        (json!({ "response_type": "token" }), "unsupported_response_type"),
        (json!({ "client_id": "x" }), "invalid_client_id"),
        (json!({ "max_age": "5" }), "max_age_violation"),
        (json!({ "request": "x" }), "request_not_supported"),
    ] {
        let (status, told) = test.authorize(&id, more.clone());
        assert_eq!((status, told["error"].as_str()), (400, Some(error)), "{more}");
    }
    test.write(Named::Assignment, "few", json!({ "entity_ids": "somebody-else" }));
    test.write(Named::Client, "c", json!({ "assignments": "few" }));
    assert_eq!(test.authorize(&id, json!({})).1["error"], "access_denied");
    let ann = test.ann.clone();
    test.write(Named::Assignment, "few", json!({ "entity_ids": ann }));
    let (_, told) = test.authorize(&id, json!({}));
    // A public client has no secret, and proves by the verifier that the code is its own.
    assert_eq!(test.exchange((&id, ""), &told["code"], json!({})).0, 200);
}

#[test]
fn a_client_gets_a_token_for_itself_if_it_may() {
    let (mut test, id, secret) = Test::with_client(json!({ "client_credentials": true }));
    let body = json!({ "grant_type": "client_credentials", "scope": "openid" });
    let (status, told) = test.ask(R::Exchange, "p", body, Some((&id, &secret)));
    assert_eq!((status, &claims(&told["access_token"])["sub"]), (200, &json!(id)));
}

#[test]
fn what_others_refer_to_stays() {
    let (mut test, ..) = Test::with_client(json!({}));
    test.write(Named::Role, "r", json!({ "key": "k" }));
    let kept = [
        (Named::Key, "k"),
        (Named::Key, "default"),
        (Named::Scope, "profile"),
        (Named::Assignment, "allow_all"),
        (Named::Provider, "default"),
    ];
    for (of, name) in kept {
        assert_eq!(test.ask(R::Named(of, Verb::Delete), name, json!({}), None).0, 400, "{name}");
    }
    let in_order = [
        (Named::Client, "c"),
        (Named::Role, "r"),
        (Named::Key, "k"),
        (Named::Provider, "p"),
        (Named::Scope, "profile"),
    ];
    for (of, name) in in_order {
        test.done(R::Named(of, Verb::Delete), name, json!({}));
    }
}

#[test]
fn a_client_is_imported_with_its_id_and_secret_unless_they_are_in_use() {
    let (mut test, taken, _) = Test::with_client(json!({}));
    let secret = "s".repeat(64);
    let body = |id: &str, secret: &str| json!({ "key": "k", "client_id": id, "client_secret": secret });
    for (name, body, words) in [
        ("c", body("old", &secret), "client name is already in use"),
        ("d", body(&taken, &secret), "client_id is already in use"),
        ("d", body("*", &secret), "client_id must consist of"),
        ("d", body("old", ""), "client_secret must have"),
    ] {
        let (status, message) = test.ask(R::ClientImport, name, body, None);
        assert!(status == 400 && message.as_str().unwrap().contains(words), "{message}");
    }
    test.done(R::ClientImport, "d", body("old", &secret));
    test.write(Named::Client, "d", body("chosen", "by a caller without sudo"));
    let shown = test.done(R::Named(Named::Client, Verb::Read), "d", json!({}));
    assert_eq!((&shown["client_id"], &shown["client_secret"]), (&json!("old"), &json!(secret)));
}

#[test]
fn errors_go_back_only_to_a_redirect_uri_of_the_client() {
    let (mut test, id, _) = Test::with_client(json!({}));
    for (provider, field, value, status, error) in [
        ("p", "prompt", "login", 200, None),
        ("p", "prompt", "none", 200, Some("login_required")),
        ("p", "prompt", "none login", 200, Some("invalid_request")),
        ("p", "response_type", "token", 200, Some("unsupported_response_type")),
        ("p", "redirect_uri", "https://other.example/", 400, Some("invalid_redirect_uri")),
        ("p", "client_id", "unknown", 400, Some("invalid_client_id")),
        ("q", "prompt", "none", 400, Some("invalid_request")),
    ] {
        let mut body =
            json!({ "client_id": id, "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid" });
        body[field] = value.into();
        let (answered, data) = test.ask(R::AuthorizeCheck, provider, body, None);
        let refusal = if answered == 200 { &data["refusal"] } else { &data };
        assert_eq!((answered, refusal["error"].as_str()), (status, error), "{field}={value}");
        assert_eq!(data["redirect_uri"].as_str(), (status == 200).then_some(CALLBACK));
    }
}

fn private_jwk(number: u8) -> Value {
    let pair = Material::of_secret(KeyType::Ed25519, vec![number; 32].into()).unwrap();
    let [x, d] = [pair.public(), pair.secret()].map(|bytes| BASE64.encode(bytes));
    json!({ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": format!("k{number}"), "x": x, "d": d })
}

/// Imports a key whose last two numbers are its pairs, and returns the imported keys that are published then.
fn import_key(test: &mut Test, numbers: &[u8]) -> String {
    let [retired @ .., signing, next] = numbers else { panic!("it needs two pairs") };
    let retired: Vec<Value> = retired.iter().map(|number| json!({ "key": private_jwk(*number) })).collect();
    let body = json!({
        "algorithm": "EdDSA", "signing_key": private_jwk(*signing), "next_signing_key": private_jwk(*next),
        "retired_keys": retired,
    });
    test.done(R::KeyImport, "k", body);
    let published = test.world.plan(|ctx| Loaded::load(ctx).unwrap().table.keys["k"].public(ctx.now_ms));
    published.iter().filter_map(|key| key.id.strip_prefix('k')).collect()
}

#[test]
fn an_imported_key_that_either_server_has_withdrawn_stays_so() {
    let mut test = Test::new();
    assert_eq!(import_key(&mut test, &[1, 2, 3]), "231");
    assert_eq!(import_key(&mut test, &[1, 2, 3]), "231");
    test.done(R::KeyRotate, "k", json!({ "verification_ttl": 0 }));
    assert_eq!(import_key(&mut test, &[1, 2, 3]), "31");
    assert_eq!(import_key(&mut test, &[2, 3, 4]), "34");
    assert_eq!(import_key(&mut test, &[4, 5, 6]), "564");

    let mut mixed = private_jwk(7);
    mixed["d"] = private_jwk(8)["d"].take();
    for (algorithm, key) in [("EdDSA", mixed), ("ES256", private_jwk(7)), ("EdDSA", json!("text"))] {
        assert_eq!(
            test.ask(R::KeyImport, "k", json!({ "algorithm": algorithm, "signing_key": key }), None).0,
            400
        );
    }
}
