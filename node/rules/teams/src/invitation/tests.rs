use conclave_access::policy::store;
use conclave_access::policy::terms::Terms;
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::password_hash::{PasswordDone, StoredHash};
use conclave_kernel::{Error, Plan, PlanOutcome, Reply};
use conclave_keys::totp::{Algorithm, Scheme};
use conclave_schema::payload::Payload;
use serde_json::{Value, json};

use super::{accept, create, reset, revoke};
use crate::project::team::api as team_api;
use crate::record_types;
use crate::testing::{ENGINES, Team};

/// Returns a cluster with the project `orders`, and the token of its maintainer Lea.
fn team() -> (Team, String) {
    let mut team = Team::new();
    team.project("orders");
    let lea = team.member("orders", "lea", "maintainer");
    (team, lea)
}

fn ask(team: &mut Team, token: &str, body: &Value) -> Result<Value, Error> {
    Ok(team.act(token, |ctx, actor| create(ctx, actor, Payload::new(body.as_object().unwrap())))?["invitations"][0].take())
}

fn invite(team: &mut Team, token: &str, name: &str) -> Result<Value, Error> {
    ask(team, token, &json!({ "names": name, "projects": "orders" }))
}

/// Plans an acceptance without committing it.
fn acceptance(team: &mut Team, invitation: &Value) -> Result<Plan, Error> {
    let scheme = Scheme { algorithm: Algorithm::Sha1, digits: 6, period_s: 30, skew: 1 };
    let body = json!({
        "code": invitation["code"],
        "password": "long enough to pass",
        "totp_secret": "A".repeat(32),
        "passcode": scheme.text(&[0; 20], scheme.step_at(team.world.now_ms)),
    });
    let (hashed, types) =
        (PasswordDone::Hashed(StoredHash::Bcrypt(String::new())), record_types::with_engines(ENGINES));
    match team.world.plan(|ctx| accept(ctx, types, Payload::new(body.as_object().unwrap()), Some(&hashed)))? {
        PlanOutcome::Ready(plan) => Ok(plan.erase_type()),
        _ => panic!("the password is hashed already"),
    }
}

fn write_policy(team: &mut Team, name: &str, text: &str) {
    let (_, txn) = team.world.plan(|ctx| store::plan_write(ctx, name, text, &Terms::default())).unwrap();
    team.world.commit(|_| Ok(Plan { txn, reply: Reply::no_content() })).unwrap();
}

#[track_caller]
fn refused<T>(result: Result<T, Error>, part: &str) {
    let message = result.map(drop).unwrap_err().to_string();
    assert!(message.contains(part), "{message}");
}

#[test]
fn a_link_works_once_and_not_late() {
    let (mut team, lea) = team();
    let [ann, bo] = ["ann", "bo"].map(|name| invite(&mut team, &lea, name).unwrap());
    let [first, second] = [(); 2].map(|()| acceptance(&mut team, &ann).unwrap());
    team.world.state.apply(&first.txn).unwrap();
    assert!(team.world.state.apply(&second.txn).is_err());
    refused(acceptance(&mut team, &ann), "already used");
    team.world.now_ms += 7 * 86_400_000 - 1;
    acceptance(&mut team, &bo).unwrap();
    team.world.now_ms += 1;
    refused(acceptance(&mut team, &bo), "expired");
}

#[test]
fn the_first_login_takes_the_first_passcode_and_not_that_of_the_enrolment() {
    let (mut team, lea) = team();
    let invitation = invite(&mut team, &lea, "ann").unwrap();
    let plan = acceptance(&mut team, &invitation).unwrap();
    let first = team.world.take(plan.into()).unwrap().data["first_passcode"].take();
    team.world.write("userpass/users/ann", json!({ "password": "long enough to pass" })).unwrap();

    let scheme = Scheme { algorithm: Algorithm::Sha1, digits: 6, period_s: 30, skew: 1 };
    let [enrolled, next] =
        [0, 1].map(|ahead| scheme.text(&[0; 20], scheme.step_at(team.world.now_ms) + ahead));
    let first = first.as_str().unwrap();
    let results = [enrolled.as_str(), first, first, next.as_str()].map(|code| {
        team.world.codes = Codes::default();
        team.world.codes.add_header(&format!("totp:{code}")).unwrap();
        team.world.write("userpass/login/ann", json!({ "password": "long enough to pass" })).is_ok()
    });
    assert_eq!(results, [false, true, false, true]);
}

#[test]
fn a_revocation_or_a_new_link_overtakes_an_acceptance() {
    let (mut team, lea) = team();
    let [ann, bo] = ["ann", "bo"].map(|name| invite(&mut team, &lea, name).unwrap());
    let under_way = [&ann, &bo].map(|one| acceptance(&mut team, one).unwrap());
    team.act(&lea, |ctx, actor| revoke(ctx, actor, ann["id"].as_str().unwrap())).unwrap();
    let again = invite(&mut team, &lea, "Bo").unwrap();
    for (one, plan) in [ann, bo].iter().zip(under_way) {
        assert!(team.world.state.apply(&plan.txn).is_err());
        refused(acceptance(&mut team, one), "not known");
    }
    acceptance(&mut team, &again).unwrap();
}

#[test]
fn it_works_only_while_its_maker_could_make_it() {
    let (mut team, lea) = team();
    let ann = invite(&mut team, &lea, "ann").unwrap();
    let under_way = acceptance(&mut team, &ann).unwrap();
    team.give_role(&team.root.clone(), "orders", "lea", "viewer").unwrap();
    assert!(team.world.state.apply(&under_way.txn).is_err());
    refused(acceptance(&mut team, &ann), "can no longer invite");
}

#[test]
fn a_maintainer_reaches_nothing_outside_the_project() {
    let (mut team, lea) = team();
    let root = team.root.clone();
    team.project("billing");
    assert!(team.may(&lea, Write, "sys/invitations") && team.may(&lea, Read, "sys/invitations"));
    for (body, part) in [
        (json!({ "names": "x", "projects": "orders,billing" }), "only a maintainer of billing"),
        (json!({ "names": "x", "projects": "orders/members/x" }), "project names"),
        (json!({ "names": "x", "administrator": true }), "only an administrator"),
        (json!({ "names": "x", "projects": "orders", "role": "administrator" }), "the role must be"),
        (json!({ "names": "x" }), "at least one project"),
        (json!({ "names": "x", "projects": "orders", "ttl": "721h" }), "30 days"),
    ] {
        refused(ask(&mut team, &lea, &body), part);
    }
    for body in
        [json!({ "names": "bo", "projects": "billing" }), json!({ "names": "cy", "administrator": true })]
    {
        let other = ask(&mut team, &root, &body).unwrap();
        refused(invite(&mut team, &lea, body["names"].as_str().unwrap()), "open invitation");
        let revoked = team.act(&lea, |ctx, actor| revoke(ctx, actor, other["id"].as_str().unwrap()));
        assert_eq!(revoked, Err(Error::NotFound));
    }
}

fn write_team(team: &mut Team, body: &Value) -> Result<Value, Error> {
    let root = team.root.clone();
    team.act(&root, |ctx, actor| {
        team_api::write(ctx, actor, "backend", Payload::new(body.as_object().unwrap()))
    })
}

#[test]
fn only_an_administrator_invites_to_a_team_and_only_to_that_very_team() {
    let (mut team, lea) = team();
    let root = team.root.clone();
    write_team(&mut team, &json!({})).unwrap();
    for (token, body, part) in [
        (&lea, json!({ "names": "x", "projects": "orders", "teams": "backend" }), "only an administrator"),
        (&root, json!({ "names": "x", "teams": "typo" }), "no team typo"),
        (&root, json!({ "names": "x", "teams": "backend", "administrator": true }), "name no team"),
        (&root, json!({ "names": "x", "teams": "backend", "role": "viewer" }), "at least one project"),
    ] {
        refused(ask(&mut team, token, &body), part);
    }

    let ann = ask(&mut team, &root, &json!({ "names": "ann", "teams": "backend" })).unwrap();
    let bo =
        ask(&mut team, &root, &json!({ "names": "bo", "projects": "orders", "teams": "backend" })).unwrap();
    refused(invite(&mut team, &lea, "bo"), "open invitation");
    refused(write_team(&mut team, &json!({ "add": "Ann" })), "ann is invited");
    let accepted = acceptance(&mut team, &ann).unwrap();
    team.world.state.apply(&accepted.txn).unwrap();
    assert_eq!(write_team(&mut team, &json!({})).unwrap()["members"][0]["name"], "ann");

    team.act(&root, |ctx, actor| team_api::delete(ctx, actor, "backend")).unwrap();
    write_team(&mut team, &json!({})).unwrap();
    refused(acceptance(&mut team, &bo), "team is gone");
}

#[test]
fn a_name_brings_nothing_with_it() {
    let (mut team, lea) = team();
    for name in ["a@example.com", "a/b", "*", "{{a}}", "\u{212a}im"] {
        refused(invite(&mut team, &lea, name), "cannot be a username");
    }
    refused(invite(&mut team, &lea, "LEA"), "has the name lea");
    let [ann, bo] = ["ann", "bo"].map(|name| invite(&mut team, &lea, name).unwrap());
    let under_way = acceptance(&mut team, &ann).unwrap();
    team.world.write("userpass/users/ann", json!({ "password": "another" })).unwrap();
    assert!(team.world.state.apply(&under_way.txn).is_err());
    refused(acceptance(&mut team, &ann), "has the name ann");

    write_policy(
        &mut team,
        "default",
        r#"path "secret/data/{{identity.entity.name}}/*" { capabilities = ["read"] }"#,
    );
    refused(invite(&mut team, &lea, "billing"), "the policy default");
    refused(acceptance(&mut team, &bo), "the policy default");
    let root = team.root.clone();
    invite(&mut team, &root, "cy").unwrap();
}

#[test]
fn no_login_slips_through_a_reset_and_its_link_works_once() {
    let (mut team, lea) = team();
    let root = team.root.clone();
    let password = json!({ "password": "long enough to pass" });
    let mut tokens = vec![lea];
    let mut link = Value::Null;
    while link["code"].is_null() {
        let step = team
            .plan(&root, |ctx, actor| {
                reset(ctx, actor, "lea", Payload::new(&serde_json::Map::new())).map(Plan::erase_type)
            })
            .unwrap();
        team.world.now_ms += 100;
        tokens.extend(
            team.world.write("userpass/login/lea", password.clone()).map(|login| login.token().to_owned()),
        );
        link = team.world.take(step.into()).unwrap().data;
    }
    assert!(tokens.len() == 2 && !tokens.iter().any(|token| team.world.holds(token)));
    let [first, second] = [(); 2].map(|()| acceptance(&mut team, &link).unwrap());
    team.world.now_ms += 86_400_000;
    refused(acceptance(&mut team, &link), "reset link expired");
    team.world.state.apply(&first.txn).unwrap();
    assert!(team.world.state.apply(&second.txn).is_err());
}
