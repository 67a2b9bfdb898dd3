//! How long tokens last by the settings of `auth/token/`.

use conclave_access::policy::testing::permit;
use conclave_kernel::Operation;
use conclave_schema::Encode as _;
use conclave_schema::payload::Payload;
use serde_json::{Value, json};

use super::*;
use crate::mount;

const TOKENS: &str = "auth/token";

impl World {
    fn tune(&mut self, body: Value) -> Result<(), Error> {
        let (table, permit) = (self.table(), permit(Operation::Write));
        let body = body.as_object().cloned().unwrap();
        self.apply(|ctx| mount::tune(ctx, &permit, &table, TOKENS, Payload::new(&body)).map(|plan| plan.txn))
    }

    fn lasts_h(&mut self, body: Value) -> u64 {
        self.create("root", body).unwrap().lasts_ms / HOUR_MS
    }

    fn renewed_h(&mut self, token: &str, increment_h: u64) -> u64 {
        let found = self.found(token);
        let renewed = self.plan(|ctx| renew(ctx, &found, increment_h * HOUR_MS)).unwrap();
        self.state.apply(&renewed.txn).unwrap();
        renewed.lasts_ms / HOUR_MS
    }
}

fn shown(world: &World) -> Value {
    let reply = mount::read_tune(&world.table(), TOKENS).unwrap();
    serde_json::from_slice(&reply.data.unwrap()).unwrap()
}

#[test]
fn tokens_last_as_long_as_their_mount_lets_them() {
    let mut world = World::new();
    assert_eq!(world.lasts_h(json!({ "policies": "p", "ttl": "1500h" })), 768);
    world.tune(json!({ "max_lease_ttl": "2000h" })).unwrap();
    for (body, hours) in [
        (json!({ "ttl": "1500h" }), 1_500),
        (json!({ "ttl": "2500h" }), 2_000),
        (json!({ "period": "1500h" }), 1_500),
        (json!({ "period": "2500h" }), 2_000),
        (json!({ "ttl": "1500h", "explicit_max_ttl": "1000h" }), 1_000),
        (json!({ "ttl": "2500h", "explicit_max_ttl": "3000h" }), 2_000),
        (json!({ "ttl": "1500h", "type": "batch" }), 1_500),
        (json!({}), 768),
    ] {
        let mut body = body;
        body["policies"] = "p".into();
        assert_eq!(world.lasts_h(body.clone()), hours, "{body}");
    }
    world.tune(json!({ "default_lease_ttl": "2h" })).unwrap();
    assert_eq!(world.lasts_h(json!({ "policies": "p" })), 2);
    assert_eq!(world.lasts_h(json!({})), 0, "a root token that asks for no end has none");
    world.tune(json!({ "default_lease_ttl": "system", "max_lease_ttl": "0" })).unwrap();
    assert_eq!(world.lasts_h(json!({ "policies": "p", "ttl": "1500h" })), 768);
}

#[test]
fn roles_give_no_longer_tokens_than_their_mount() {
    let mut world = World::new();
    world.tune(json!({ "max_lease_ttl": "1000h" })).unwrap();
    let role = json!({ "token_period": "2000h", "allowed_policies": "p" });
    world.ask_as("root", TokenRequest::RoleWrite, "ci", role).unwrap();
    let made = world.ask_as("root", TokenRequest::CreateByRole, "ci", json!({})).unwrap();
    assert_eq!(made["auth"]["lease_duration"], 1_000 * 3_600);
    for (hours, warnings) in [("900h", 0), ("1100h", 1)] {
        let role = json!({ "token_explicit_max_ttl": hours });
        let answer = world.ask_as("root", TokenRequest::RoleWrite, "long", role).unwrap();
        assert_eq!(answer["warnings"].as_array().unwrap().len(), warnings, "{hours}");
    }
}

#[test]
fn a_renewal_goes_by_the_settings_of_now() {
    let mut world = World::new();
    world.tune(json!({ "max_lease_ttl": "2000h" })).unwrap();
    let mut made = |body: Value| world.create("root", body).unwrap().token.expose().to_owned();
    let (token, periodic) =
        (made(json!({ "policies": "p", "ttl": "1h" })), made(json!({ "policies": "p", "period": "1500h" })));
    assert_eq!((world.renewed_h(&token, 1_800), world.renewed_h(&periodic, 0)), (1_800, 1_500));
    world.tune(json!({ "max_lease_ttl": "900h" })).unwrap();
    world.now_ms += 100 * HOUR_MS;
    assert_eq!(world.renewed_h(&token, 1_800), 800, "since it was made");
    assert_eq!(world.renewed_h(&periodic, 0), 900, "from now on");
    world.tune(json!({ "max_lease_ttl": "50h", "default_lease_ttl": "50h" })).unwrap();
    let found = world.found(&token);
    let refusal = world.plan(|ctx| renew(ctx, &found, 0).map(drop)).unwrap_err();
    assert_eq!(refusal, Error::invalid("past the max TTL, cannot renew"));
    assert!(world.holds(&token), "what was promised holds");
}

#[test]
fn no_token_lasts_by_settings_that_were_changed_meanwhile() {
    let mut world = World::new();
    let token = world.create("root", json!({ "policies": "p", "ttl": "1h" })).unwrap();
    let (table, caller) = (world.table(), world.identify("root").unwrap());
    let creation =
        Creation::parse(Payload::new(json!({ "policies": "p", "ttl": "700h" }).as_object().unwrap()))
            .unwrap();
    let made = world.plan(|ctx| plan_create(ctx, creation, by(&caller, true, table.token_mount()))).unwrap();
    let found = world.found(token.token.expose());
    let renewed = world.plan(|ctx| renew(ctx, &found, 700 * HOUR_MS)).unwrap();
    world.tune(json!({ "max_lease_ttl": "1h", "default_lease_ttl": "1h" })).unwrap();
    assert!(world.state.apply(&made.txn).is_err() && world.state.apply(&renewed.txn).is_err());
}

#[test]
fn the_mount_of_tokens_keeps_its_settings_and_stays_what_it_is() {
    let mut world = World::new();
    let before = mount::list_auth(&world.table(), |_| true)["token/"].to_json();
    let settings = json!({
        "default_lease_ttl": "1h", "description": "d", "options": { "a": "b" }, "listing_visibility": "unauth",
        "audit_non_hmac_request_keys": ["policies"],
    });
    world.tune(settings).unwrap();
    let answer = shown(&world);
    assert_eq!((&answer["default_lease_ttl"], &answer["max_lease_ttl"]), (&json!(3_600), &json!(2_764_800)));
    assert_eq!((&answer["description"], &answer["options"]), (&json!("d"), &json!({ "a": "b" })));
    let after = mount::list_auth(&world.table(), |_| true)["token/"].to_json();
    for member in ["accessor", "uuid", "type"] {
        assert_eq!(before[member], after[member], "{member}");
    }
    assert_eq!(
        world.table().resolve_shown("auth/token/create").unwrap().audit_plain_request_keys(),
        ["policies"]
    );
    for refused in [
        json!({ "token_type": "batch" }),
        json!({ "user_lockout_config": { "lockout_threshold": 3 } }),
        json!({ "max_lease_ttl": "59m" }),
        json!({ "max_lease_ttl": "canary" }),
    ] {
        let refusal = world.tune(refused.clone()).unwrap_err();
        assert!(matches!(&refusal, Error::Invalid(why) if !why.contains("canary")), "{refused}: {refusal}");
    }
    assert_eq!(shown(&world), answer, "a refusal changes nothing");
}
