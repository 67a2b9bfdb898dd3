//! Tests that hold for all login methods.

use conclave_access::policy::testing::permit;
use conclave_access::token::{self, clear, tidy};
use conclave_kernel::backend::Engines;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Error, Operation};
use conclave_keys::jose::testing::Signer;
use conclave_system::mount::{self, housekeeping};
use conclave_system::testing::logins::renew;
use serde_json::{Value, json};

use crate::testing::World;

mod every_method;
mod mfa;
mod moves;
pub(crate) mod restores;
mod rights;

fn bob(world: &mut World, user: Value) -> (String, Value, Vec<String>) {
    world.write("userpass/users/bob", user).unwrap();
    let answer = world.write("userpass/login/bob", json!({ "password": "x" })).unwrap();
    (answer.token().to_owned(), answer.auth.clone(), answer.warnings)
}

#[test]
fn disabling_a_mount_ends_all_tokens_of_its_logins_at_once_and_no_other() {
    let mut world = World::new();
    world.enable("other/up", json!({ "type": "userpass" })).unwrap();
    let (token, ..) = bob(&mut world, json!({ "password": "x" }));
    world.write("other/up/users/bob", json!({ "password": "x" })).unwrap();
    let other = world.write("other/up/login/bob", json!({ "password": "x" })).unwrap().token().to_owned();
    assert_eq!(world.identify(&other).unwrap().entry.display_name, "other-up-bob");
    world.disable("userpass").unwrap();
    assert!(!world.holds(&token) && world.holds(&other));
    assert_eq!(world.read("userpass/users/bob").unwrap_err(), Error::NotFound);
    world.enable("userpass", json!({ "type": "userpass" })).unwrap();
    assert!(!world.holds(&token), "another mount at the same path is another");
    assert_eq!(world.read("userpass/users/bob").unwrap_err(), Error::NotFound);
}

#[test]
fn what_a_disabled_mount_leaves_is_cleared_away() {
    let mut world = World::new();
    let before = world.state.len();
    world.enable("up", json!({ "type": "userpass" })).unwrap();
    world.enable("ap", json!({ "type": "approle" })).unwrap();
    world.enable("cloud", json!({ "type": "aws" })).unwrap();
    let arn = "arn:aws:iam::123456789012:role/web";
    for (path, body) in [
        ("cloud/role/web", json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false })),
        ("cloud/config/client", json!({ "sts_endpoint": "https://sts.example" })),
        ("cloud/config/identity", json!({ "iam_alias": "full_arn" })),
    ] {
        world.write(path, body).unwrap();
    }
    world.write("up/users/bob", json!({ "password": "x" })).unwrap();
    world.write("ap/role/app", json!({ "role_id": "r", "bind_secret_id": true })).unwrap();
    let secret_id = world.write("ap/role/app/secret-id", json!({})).unwrap().data["secret_id"].clone();
    for _ in 0..10 {
        world.write("up/login/bob", json!({ "password": "x" })).unwrap();
        world.write("ap/login", json!({ "role_id": "r", "secret_id": secret_id })).unwrap();
    }
    world.write("up/login/bob", json!({ "password": "wrong" })).unwrap_err();
    world.disable("up").unwrap();
    world.disable("ap").unwrap();
    world.disable("cloud").unwrap();
    loop {
        let table = world.table();
        let batch = world.plan(|ctx| housekeeping::next_batch(ctx, Engines(&[]), &table)).unwrap();
        let Some(txn) = batch.or_else(|| world.plan(clear::next_batch).unwrap()) else { break };
        world.state.apply(&txn).unwrap();
    }
    // Entities stay, as in Vault: each with its records by name, by alias and by the alias's id.
    const ENTITIES: usize = 2 * 4;
    // Shared token records end by themselves.
    const SHARED: usize = 2;
    assert_eq!(world.state.len(), before + ENTITIES + SHARED);
}

/// The tokens of `count` logins with a role, which is created or updated first.
fn machines(world: &mut World, count: usize) -> Vec<String> {
    let role = json!({
        "role_id": "r", "bind_secret_id": false, "secret_id_bound_cidrs": "0.0.0.0/0", "token_ttl": "1h",
    });
    world.from("10.0.0.1").write("approle/role/ci", role).unwrap();
    let login = |_| world.write("approle/login", json!({ "role_id": "r" })).unwrap().token().to_owned();
    (0..count).map(login).collect()
}

/// Very many machines log in all the time: this is most of what a cluster holds.
#[test]
fn a_login_leaves_two_small_records() {
    const LOGINS: usize = 10;
    const BYTES_MAX: usize = 350;
    let bytes = |world: &World| -> usize {
        world.state.records().map(|(key, record)| key.len() + record.sealed.len()).sum()
    };
    let mut world = World::new();
    machines(&mut world, 1);
    let before = (world.state.len(), bytes(&world));
    machines(&mut world, LOGINS);
    assert_eq!(world.state.len() - before.0, 2 * LOGINS);
    let left = (bytes(&world) - before.1) / LOGINS;
    assert!(left <= BYTES_MAX, "{left} bytes a login");
}

#[test]
fn what_tokens_have_in_common_outlasts_them() {
    let mut world = World::new();
    for _ in 0..20 {
        machines(&mut world, 1);
        let ends = |kind: Kind| -> Vec<u64> {
            let of_kind = world.state.records().filter(|(key, _)| key[0] == kind.byte());
            of_kind.map(|(_, record)| record.expires_at_ms).collect()
        };
        let [shared] = ends(Kind::TokenShared)[..] else { panic!("there is one for all") };
        assert!(ends(Kind::Token).iter().all(|token| *token < shared));
        world.now_ms += 20 * 60 * 1_000;
    }
}

#[test]
fn to_clear_away_the_logins_of_a_mount_spares_those_of_the_next_at_its_path() {
    /// More than are cleared away at a time.
    const MANY: usize = 300;
    let mut world = World::new();
    machines(&mut world, MANY);
    world.disable("approle").unwrap();
    world.enable("approle", json!({ "type": "approle" })).unwrap();
    let tokens = machines(&mut world, MANY);
    let count = |world: &World| token::accessors(&world.state, &world.barrier, world.now_ms).unwrap().len();
    assert_eq!(count(&world), 2 * MANY);
    while let Some(txn) = world.plan(clear::next_batch).unwrap() {
        world.state.apply(&txn).unwrap();
    }
    assert_eq!(count(&world), MANY);
    assert!(tokens.iter().all(|token| world.holds(token)));
}

#[test]
fn tidying_spares_what_the_next_login_of_a_mount_will_hang_on() {
    let mut world = World::new();
    world.commit(tidy::plan_start).unwrap();
    while let Some(txn) = world.plan(tidy::next_batch).unwrap() {
        world.state.apply(&txn).unwrap();
    }
    let (token, ..) = bob(&mut world, json!({ "password": "x" }));
    assert!(world.holds(&token));
}

#[test]
fn nobody_is_a_token_by_what_tokens_hang_on() {
    let mut world = World::new();
    let uuid = world.table().find("auth/userpass").unwrap().uuid().to_owned();
    let (token, ..) = bob(&mut world, json!({ "password": "x" }));
    assert!(world.holds(&token));
    assert!(!world.holds(&format!("\0mount/{uuid}")));
}

/// CVE-2020-12757 and CVE-2021-32923: the tightest of all limits applies.
#[test]
fn the_tightest_limit_holds() {
    let hour = 3_600;
    for (mount, user, lasts_s, is_cut) in [
        (json!({}), json!({}), 12 * hour, false),
        (json!({}), json!({ "token_ttl": "900h" }), 768 * hour, true),
        (json!({ "default_lease_ttl": "1h" }), json!({}), hour, false),
        (json!({ "max_lease_ttl": "2h" }), json!({}), 2 * hour, false),
        (json!({ "max_lease_ttl": "2h" }), json!({ "token_ttl": "3h" }), 2 * hour, true),
        (
            json!({ "max_lease_ttl": "2h" }),
            json!({ "token_ttl": "3h", "token_max_ttl": "9h" }),
            2 * hour,
            true,
        ),
        (json!({}), json!({ "token_max_ttl": "1h" }), hour, true),
        (json!({}), json!({ "token_ttl": "5m", "token_explicit_max_ttl": "1m" }), 60, true),
        (json!({}), json!({ "token_period": "10m" }), 600, false),
        (json!({ "max_lease_ttl": "1h" }), json!({ "token_period": "2h" }), hour, true),
        (json!({}), json!({ "token_period": "2h", "token_explicit_max_ttl": "1m" }), 60, true),
    ] {
        let mut world = World::new();
        world.tune("userpass", mount.clone()).unwrap();
        let mut settings = user.clone();
        settings["password"] = "x".into();
        let (token, auth, warnings) = bob(&mut world, settings);
        assert_eq!(auth["lease_duration"], lasts_s, "{mount} {user}");
        assert_eq!(!warnings.is_empty(), is_cut, "{mount} {user}: {warnings:?}");
        world.now_ms += lasts_s * 1_000 - 1;
        assert!(world.holds(&token));
        world.now_ms += 1;
        assert!(!world.holds(&token), "{mount} {user}");
    }
}

#[test]
fn a_batch_token_of_a_login_is_nowhere_and_ends_with_its_mount() {
    let mut world = World::new();
    bob(&mut world, json!({ "password": "x" }));
    let user = json!({ "password": "x", "token_type": "batch", "token_ttl": "5m", "token_policies": "app" });
    world.write("userpass/users/bob", user).unwrap();
    assert_eq!(world.read("userpass/users/bob").unwrap()["token_type"], "batch");
    let before = world.state.len();
    let made = world.write("userpass/login/bob", json!({ "password": "x" })).unwrap();
    assert_eq!(world.state.len(), before, "nothing is written of it");
    let auth = &made.auth;
    assert!(made.token().starts_with("b."));
    assert_eq!((&auth["token_type"], &auth["renewable"]), (&json!("batch"), &json!(false)));
    assert_eq!((&auth["accessor"], &auth["lease_duration"]), (&json!(""), &json!(300)));
    let known = world.identify(made.token()).unwrap();
    assert_eq!(
        (known.entry.policies.as_slice(), known.is_orphan()),
        (&["app".to_owned(), "default".to_owned()][..], true)
    );
    assert_eq!(known.entry.entity_id, auth["entity_id"].as_str().unwrap());
    world.now_ms += 300_000 - 1;
    assert!(world.holds(made.token()));
    let again = world.write("userpass/login/bob", json!({ "password": "x" })).unwrap();
    world.now_ms += 1;
    assert!(!world.holds(made.token()) && world.holds(again.token()));
    world.disable("userpass").unwrap();
    assert!(!world.holds(again.token()), "it hangs on its mount");
}

#[test]
fn a_mount_says_which_tokens_there_are_or_leaves_it_to_its_users() {
    for (mount, user, given) in [
        ("default-service", "default", "service"),
        ("default-service", "batch", "batch"),
        ("default-batch", "default", "batch"),
        ("default-batch", "service", "service"),
        ("service", "batch", "service"),
        ("batch", "service", "batch"),
        ("batch", "default", "batch"),
    ] {
        let mut world = World::new();
        world.tune("userpass", json!({ "token_type": mount })).unwrap();
        let (_, auth, _) = bob(&mut world, json!({ "password": "x", "token_type": user }));
        assert_eq!(auth["token_type"], given, "{mount} {user}");
    }
}

#[test]
fn what_cannot_be_counted_or_renewed_is_not_promised() {
    for setting in [json!({ "token_num_uses": 3 }), json!({ "token_period": "1h" })] {
        let mut world = World::new();
        let mut user = setting.clone();
        user["password"] = "x".into();
        user["token_type"] = "batch".into();
        assert!(matches!(world.write("userpass/users/bob", user.clone()), Err(Error::Invalid(_))), "{user}");
        user["token_type"] = "default".into();
        world.tune("userpass", json!({ "token_type": "batch" })).unwrap();
        world.write("userpass/users/bob", user).unwrap();
        assert!(world.write("userpass/login/bob", json!({ "password": "x" })).is_err(), "{setting}");
    }
}

/// CVE-2022-40186.
#[test]
fn one_name_at_two_methods_is_two_people() {
    let mut world = World::new();
    world.enable("other", json!({ "type": "userpass" })).unwrap();
    let mut entities = Vec::new();
    for mount in ["userpass", "other"] {
        world.write(&format!("{mount}/users/bob"), json!({ "password": "x" })).unwrap();
        for name in ["bob", "BOB"] {
            let made = world.write(&format!("{mount}/login/{name}"), json!({ "password": "x" })).unwrap();
            entities.push(made.auth["entity_id"].as_str().unwrap().to_owned());
        }
    }
    assert!(entities[0] == entities[1] && entities[2] == entities[3], "one in each spelling");
    assert_ne!(entities[0], entities[2]);
}

fn aws_says(arn: &str) -> conclave_kernel::external_call::ExternalResult {
    super::aws::testing::answer(arn, "123456789012", "AROAEXAMPLE")
}

fn aws_login() -> Value {
    super::aws::testing::signed()
}

#[test]
fn renewed_is_for_no_longer_than_the_mount_of_the_login_allows_by_then() {
    let hour_ms = 3_600_000;
    let mut world = World::new();
    world.tune("userpass", json!({ "max_lease_ttl": "9000h" })).unwrap();
    for (user, lasts_h) in [
        (json!({ "password": "x", "token_period": "8000h" }), 2),
        (json!({ "password": "x", "token_period": 0, "token_ttl": "1h", "token_max_ttl": "8000h" }), 1),
    ] {
        let (token, ..) = bob(&mut world, user.clone());
        world.tune("userpass", json!({ "max_lease_ttl": "2h" })).unwrap();
        world.now_ms += hour_ms - 1;
        let hash = world.identify(&token).unwrap().hash();
        let found = token::find(&world.state, &world.barrier, &hash, world.now_ms).unwrap().unwrap();
        let renewed = world.plan(|ctx| renew(ctx, &found, 5_000 * hour_ms)).unwrap();
        assert_eq!(renewed.lasts_ms / hour_ms, lasts_h, "{user}");
        world.tune("userpass", json!({ "max_lease_ttl": "9000h" })).unwrap();
    }
}

#[test]
fn a_limit_is_told_as_it_is_written() {
    let mut world = World::new();
    world.tune("userpass", json!({ "max_lease_ttl": "90m" })).unwrap();
    let (_, _, warnings) = bob(&mut world, json!({ "password": "x", "token_ttl": "3h" }));
    let message =
        "TTL of \"3h\" exceeded the effective max_ttl of \"1h30m\"; TTL value is capped accordingly";
    assert_eq!(warnings, [message]);
}

#[test]
fn a_token_may_be_bound_to_where_its_login_came_from() {
    let mut world = World::new();
    world.from("10.0.0.1");
    let (token, ..) = bob(&mut world, json!({ "password": "x", "token_strictly_bind_ip": true }));
    assert!(world.holds(&token) && !world.from("10.0.0.2").holds(&token));
    world.from("nowhere");
    let refusal = world.write("userpass/login/bob", json!({ "password": "x" })).unwrap_err();
    assert_eq!(refusal, Error::Denied, "there is nothing to bind it to");
}

#[test]
fn auth_mounts_are_no_engines_and_engines_no_auth_mounts() {
    let mut world = World::new();
    for (path, body, message) in [
        ("userpass", json!({ "type": "userpass" }), "path is already in use at userpass/"),
        ("userpass/x", json!({ "type": "userpass" }), "path is already in use at userpass/"),
        ("token", json!({ "type": "userpass" }), "path is already in use at token/"),
        ("token/x", json!({ "type": "userpass" }), "path is already in use at token/"),
        ("x", json!({ "type": "token" }), "token credential backend cannot be instantiated"),
        (
            "x",
            json!({ "type": "kv" }),
            "plugin not found in the catalog: the type must be one of approle, cert, userpass, aws, jwt, oidc, kubernetes, gcp, azure, ldap, github",
        ),
        ("x", json!({}), "backend type must be specified as a string"),
        (
            "x",
            json!({ "type": "userpass", "config": { "token_type": "bogus" } }),
            "invalid value for 'token_type'",
        ),
    ] {
        assert_eq!(world.enable(path, body).err(), Some(Error::invalid(message)), "{path}");
    }
    let table = world.table();
    let paths = |listed: &conclave_api::system::Mounts| listed.keys().cloned().collect::<Vec<_>>();
    assert_eq!(
        paths(&mount::list_auth(&table, |_| true)),
        [
            "approle/",
            "aws/",
            "azure/",
            "cert/",
            "gcp/",
            "github/",
            "jwt/",
            "kubernetes/",
            "ldap/",
            "oidc/",
            "token/",
            "userpass/"
        ]
    );
    assert_eq!(paths(&mount::list_engines(&table, |_| true)), ["cubbyhole/", "identity/", "sys/"]);
    for path in ["auth/userpass", "auth/token"] {
        let permit = permit(Operation::Delete);
        let refusal = world
            .plan(|ctx| mount::disable(ctx, &permit, &table, path, &Default::default()).map(drop))
            .unwrap_err();
        assert_eq!(refusal, Error::invalid(format!("cannot unmount \"{path}/\"")), "it needs no sudo there");
    }
    assert!(world.disable("token").is_err());
    world.tune("userpass", json!({ "options": { "version": "2" } })).unwrap();
    assert_eq!(
        world.table().iter().filter(|mount| mount.is_versioned()).count(),
        0,
        "no option makes an engine of it"
    );
}

#[test]
fn a_client_is_limited_by_the_role_that_it_logs_in_with() {
    let mut world = World::new();
    let signer = Signer::p256();
    world.write("approle/role/Ci", json!({ "role_id": "r" })).unwrap();
    let config = json!({ "jwt_validation_pubkeys": [signer.pem()], "default_role": "Usual" });
    world.write("jwt/config", config).unwrap();
    for (path, body, role) in [
        ("approle/login", json!({ "role_id": "r", "role": "lax" }), Some("ci")),
        ("approle/login", json!({ "role_id": "none", "role": "lax" }), None),
        ("cert/login", json!({ "name": "Web", "role": "lax" }), Some("web")),
        ("cert/login", json!({ "role": "lax" }), None),
        ("aws/login", json!({ "role": "CI", "name": "lax" }), Some("ci")),
        ("aws/login", json!({ "name": "lax" }), None),
        ("kubernetes/login", json!({ "role": "CI" }), Some("ci")),
        ("kubernetes/login", json!({ "role": "c/i" }), None),
        ("jwt/login", json!({ "role": "CI" }), Some("ci")),
        ("jwt/login", json!({ "role": "" }), Some("usual")),
        ("jwt/login", json!({}), Some("usual")),
        ("jwt/oidc/callback", json!({ "role": "lax" }), None),
        ("oidc/login", json!({}), None),
        ("userpass/login/bob", json!({ "role": "lax" }), None),
    ] {
        assert_eq!(world.role_of(path, &body).as_deref(), role, "{path} {body}");
    }
}

#[test]
fn a_login_that_names_no_role_is_known_by_the_one_that_its_proof_leads_to() {
    let mut world = World::new();
    let arn = "arn:aws:iam::123456789012:role/Web";
    world
        .write("aws/role/web", json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false }))
        .unwrap();
    world.write("aws/config/client", json!({ "sts_endpoint": "https://sts.example" })).unwrap();
    world.elsewhere = aws_says("arn:aws:sts::123456789012:assumed-role/Web/i-1");
    let proof = aws_login();
    assert_eq!(world.role_of("aws/login", &proof), None, "STS was not asked yet");
    world.write("aws/login", proof.clone()).unwrap();
    assert_eq!(world.role_of("aws/login", &proof).as_deref(), Some("web"));
    let mut other = proof;
    other["role"] = "lax".into();
    assert_eq!(
        world.role_of("aws/login", &other).as_deref(),
        Some("lax"),
        "the role must be bound to the caller, or the login is refused"
    );
}

#[test]
fn only_logins_need_no_token() {
    use conclave_access::token::Method;
    let is_login =
        |kind, path| crate::METHODS.iter().any(|method| method.kind() == kind && method.is_login(path));
    for (method, path) in [
        (Method::AppRole, "role/x"),
        (Method::AppRole, "login/"),
        (Method::AppRole, "login/x"),
        (Method::AppRole, ""),
        (Method::Userpass, "login"),
        (Method::Userpass, "login/"),
        (Method::Userpass, "users/login"),
        (Method::Userpass, "xlogin/bob"),
    ] {
        assert!(!is_login(method, path), "{path}");
    }
    assert!(is_login(Method::AppRole, "login") && is_login(Method::Userpass, "login/bob"));
}
