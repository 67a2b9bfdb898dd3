//! `node/tests/wire/ldap_logins.py` has the logins and renewals over HTTP.

use conclave_kernel::Error;
use serde_json::{Value, json};

use crate::testing::World;

const ORGANIZATIONS: &str = "user/orgs?per_page=100&page=1";
const TEAMS: &str = "user/teams?per_page=100&page=1";

fn says(world: &mut World, path: &str, status: u16, body: &Value) {
    world.web.insert(format!("https://api.github.com/{path}"), (status, body.to_string()));
}

/// The settings for an organization of which the holder of any token is a member.
pub fn agreeable(world: &mut World) -> Value {
    let shop = json!({ "id": 7, "login": "shop" });
    says(world, "orgs/shop", 200, &shop);
    says(world, "user", 200, &json!({ "id": 1, "login": "web" }));
    says(world, ORGANIZATIONS, 200, &json!([shop]));
    says(world, "user/orgs?per_page=100&page=2", 200, &json!([]));
    says(world, TEAMS, 200, &json!([]));
    json!({ "organization": "shop" })
}

fn configured() -> World {
    let mut world = World::new();
    let settings = agreeable(&mut world);
    world.write("github/config", settings).unwrap();
    world
}

#[test]
fn the_organization_is_known_by_its_id() {
    let mut world = configured();
    let namesake = json!({ "id": 8, "login": "shop" });
    says(&mut world, "orgs/shop", 200, &namesake);
    says(&mut world, ORGANIZATIONS, 200, &json!([namesake]));
    world.write("github/config", json!({ "organization": "Shop", "ttl": "1h" })).unwrap();
    assert!(world.write("github/login", json!({ "token": "t" })).is_err());
    says(&mut world, ORGANIZATIONS, 200, &json!([{ "id": 7, "login": "store" }]));
    assert!(world.write("github/login", json!({ "token": "t" })).unwrap().warnings[0].contains("store"));
    says(&mut world, "orgs/other", 200, &json!({ "id": 9, "login": "other" }));
    world.write("github/config", json!({ "organization": "other" })).unwrap();
    assert_eq!(world.read("github/config").unwrap()["organization_id"], 9);
}

#[test]
fn teams_that_cannot_be_read_are_not_taken_for_none() {
    for (status, body) in
        [(500, json!([])), (200, json!({})), (403, json!({ "message": "API rate limit exceeded" }))]
    {
        let mut world = configured();
        says(&mut world, TEAMS, status, &body);
        assert!(
            matches!(world.write("github/login", json!({ "token": "t" })), Err(Error::Upstream(_))),
            "{status}"
        );
    }
}

#[test]
fn only_a_token_that_can_be_renewed_keeps_githubs() {
    for (kind, kept) in [("service", "ghp_secret"), ("batch", "")] {
        let mut world = configured();
        world.write("github/config", json!({ "token_type": kind })).unwrap();
        let made = world.write("github/login", json!({ "token": "ghp_secret" })).unwrap();
        assert_eq!(world.identify(made.token()).unwrap().entry.login_secret, kept);
        assert!(!made.auth.to_string().contains("ghp_secret"));
    }
}

#[test]
fn another_account_does_not_get_the_entity_of_its_namesake() {
    let mut world = configured();
    for (id, is_accepted) in [(1, true), (2, false), (1, true)] {
        says(&mut world, "user", 200, &json!({ "id": id, "login": "web" }));
        assert_eq!(world.write("github/login", json!({ "token": "t" })).is_ok(), is_accepted);
    }
}
