use conclave_keys::jose::testing::Signer;
use serde_json::{Value, json};

use crate::testing::{World, changed, renewal_terms};

const WEB: &str = "web@shop.iam.gserviceaccount.com";

fn publish(world: &mut World, path: &str, key_id: &str) {
    let keys = json!({ "keys": [Signer::rsa().jwk(key_id)] }).to_string();
    world.web.insert(format!("https://www.googleapis.com/{path}"), (200, keys));
}

fn instance() -> Value {
    json!({ "compute_engine": {
        "instance_id": "77", "instance_name": "web-1", "project_id": "shop", "project_number": 42,
        "zone": "europe-west3-a", "instance_creation_timestamp": 1_700_000_000,
    }})
}

/// A login with the token of an instance.
pub fn login(world: &mut World, changes: &Value) -> Value {
    publish(world, "oauth2/v3/certs", "google");
    let now_s = world.now_ms / 1_000;
    let claims = json!({
        "iss": "https://accounts.google.com", "aud": "https://vault.example/vault/web", "sub": "1001",
        "email": WEB, "email_verified": true, "iat": now_s, "exp": now_s + 3_600, "google": instance(),
    });
    json!({ "role": "web", "jwt": Signer::rsa().token("google", &changed(claims, changes)) })
}

/// A login with a token that the account `WEB` has signed.
fn self_signed(world: &mut World, changes: &Value) -> Value {
    publish(world, &format!("service_accounts/v1/metadata/jwk/{WEB}"), "own");
    let claims = json!({ "aud": "http://vault/web", "sub": WEB, "exp": world.now_ms / 1_000 + 900 });
    json!({ "role": "web", "jwt": Signer::rsa().token("own", &changed(claims, changes)) })
}

/// The error of a login by a new role; empty: it succeeds.
fn refusal(role: &Value, login: fn(&mut World, &Value) -> Value, changes: &Value) -> String {
    let mut world = World::new();
    world.write("gcp/role/web", role.clone()).unwrap();
    let login = login(&mut world, changes);
    world.write("gcp/login", login).err().map(|error| error.to_string()).unwrap_or_default()
}

#[track_caller]
fn assert_is(refusal: &str, expected: &str) {
    assert!(
        refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
        "{refusal:?}: {expected:?}"
    );
}

#[test]
fn each_binding_is_checked_against_what_google_has_signed() {
    let default_account = json!({ "email": "42-compute@developer.gserviceaccount.com" });
    let any_of_shop = json!({ "type": "iam", "bound_service_accounts": "*" });
    for (role, claims, expected) in [
        (json!({}), json!({}), ""),
        (json!({ "bound_projects": "bank" }), json!({}), "bound_projects"),
        (json!({ "bound_service_accounts": "1001" }), json!({}), ""),
        (
            json!({ "bound_service_accounts": "x@shop.iam.gserviceaccount.com" }),
            json!({}),
            "bound_service_accounts",
        ),
        (json!({ "bound_regions": "https://g.example/regions/europe-west3" }), json!({}), ""),
        (json!({ "bound_regions": "europe-west" }), json!({}), "bound_regions"),
        (json!({ "bound_zone": "europe-west3-b" }), json!({}), "bound_zones"),
        (json!({}), json!({ "google": null }), "format=full"),
        (json!({}), json!({ "aud": null }), "audience"),
        (json!({}), json!({ "aud": ["vault/web", "other"] }), "audience"),
        (json!({}), json!({ "aud": "vault/web-2" }), "audience"),
        (json!({}), json!({ "exp": null }), "no expiration"),
        (json!({}), json!({ "exp": 1 }), "expired"),
        (json!({}), json!({ "email": "ann@example.com" }), "not that of a service account"),
        (any_of_shop.clone(), json!({}), ""),
        // As in GKE and Cloud Run: for an hour, and of no instance.
        (any_of_shop.clone(), json!({ "google": null }), ""),
        (any_of_shop.clone(), default_account, ""),
        (
            any_of_shop.clone(),
            json!({ "email": "43-compute@developer.gserviceaccount.com" }),
            "bound_projects",
        ),
        (
            any_of_shop.clone(),
            json!({ "email": "web@shop.example.com.iam.gserviceaccount.com" }),
            "bound_projects",
        ),
        (changed(any_of_shop, &json!({ "allow_gce_inference": false })), json!({}), "allow_gce_inference"),
    ] {
        let role = changed(json!({ "type": "gce", "bound_projects": "shop" }), &role);
        assert_is(&refusal(&role, login, &claims), expected);
    }
}

#[test]
fn a_role_that_keeps_the_default_account_out_of_cloud_run_warns() {
    let mut world = World::new();
    let role = json!({ "type": "iam", "bound_service_accounts": "42-compute@developer.gserviceaccount.com" });
    assert!(world.write("gcp/role/run", role).unwrap().warnings.is_empty());
    let warnings = world.write("gcp/role/run", json!({ "bound_projects": "shop" })).unwrap().warnings;
    assert!(warnings[0].contains("Cloud Run"), "{warnings:?}");
}

/// CVE-2020-16251.
#[test]
fn an_account_proves_its_own_name_and_nothing_else() {
    let other = "admin@shop.iam.gserviceaccount.com";
    let iam = |account: &str| json!({ "type": "iam", "bound_service_accounts": account });
    for (role, claims, expected) in [
        (iam(WEB), json!({}), ""),
        (json!({ "type": "gce", "bound_projects": "shop" }), json!({ "google": instance() }), "format=full"),
        (iam(other), json!({ "email": other, "email_verified": true }), "bound_service_accounts"),
        (iam(other), json!({ "sub": other }), "cannot be read"),
        (iam(WEB), json!({ "iss": "https://accounts.google.com" }), "cannot be read"),
        (iam(WEB), json!({ "sub": format!("../{WEB}") }), "subject"),
        (iam(WEB), json!({ "exp": 1_u64 << 40, "iat": 1, "google": instance() }), "within 900 seconds"),
    ] {
        assert_is(&refusal(&role, self_signed, &claims), expected);
    }
}

#[test]
fn a_role_that_could_not_be_enforced_is_refused() {
    let mut world = World::new();
    for (role, expected) in [
        (json!({ "bound_labels": "env:prod" }), "bound_labels is not supported"),
        (json!({ "bound_instance_groups": ["web"] }), "bound_instance_groups is not supported"),
        (json!({ "add_group_aliases": "true" }), "add_group_aliases is not supported"),
        (json!({ "bound_projects": null }), "every customer"),
        (json!({ "type": "iam", "bound_service_accounts": "*", "bound_projects": "*" }), "every customer"),
        (json!({ "type": "iam", "bound_service_accounts": WEB, "bound_zones": "z" }), "type gce"),
        (json!({ "max_jwt_exp": "2h" }), "60 minutes"),
    ] {
        let role = changed(json!({ "type": "gce", "bound_projects": "shop" }), &role);
        assert_is(&world.write("gcp/role/web", role).unwrap_err().to_string(), expected);
    }
    let plain = json!({ "custom_endpoint": { "api": "http://keys.example" } });
    assert_is(&world.write("gcp/config", plain).unwrap_err().to_string(), "https");
}

#[test]
fn a_token_is_renewed_only_while_its_role_names_the_account() {
    let mut world = World::new();
    let accounts = json!([WEB, "other@shop.iam.gserviceaccount.com"]);
    world.write("gcp/role/web", json!({ "type": "iam", "bound_service_accounts": accounts })).unwrap();
    let login = self_signed(&mut world, &json!({}));
    let made = world.write("gcp/login", login).unwrap();
    assert_eq!(
        made.auth["metadata"],
        json!({ "role": "web", "project_id": "shop", "service_account_email": WEB })
    );
    let entry = world.identify(made.token()).unwrap().entry;
    world.plan(|ctx| renewal_terms(ctx, &entry)).unwrap();
    world.write("gcp/role/web/service-accounts", json!({ "remove": WEB })).unwrap();
    assert_is(
        &world.plan(|ctx| renewal_terms(ctx, &entry)).unwrap_err().to_string(),
        "bound_service_accounts",
    );
}

#[test]
fn an_imported_token_is_renewed_by_its_metadata() {
    let mut world = World::new();
    world.write("gcp/role/web", json!({ "type": "gce", "bound_projects": "shop" })).unwrap();
    let body = login(&mut world, &json!({}));
    let auth = world.write("gcp/login", body).unwrap().auth;
    let entry = world.imported(&auth, &json!({}));
    for (zone, is_renewed) in [("europe-west3-a", true), ("europe-west3-b", false)] {
        world.write("gcp/role/web", json!({ "bound_zones": zone, "bound_service_accounts": WEB })).unwrap();
        assert_eq!(world.plan(|ctx| renewal_terms(ctx, &entry)).is_ok(), is_renewed);
    }
}
