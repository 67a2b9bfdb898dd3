//! The rules of requests. `node/tests/wire/team_requests.py` has what needs a server: reads, caches, the webhook and failover.

use conclave_access::identity::merge::merge;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Error, Operation, Plan, Reply};
use conclave_kv::proposal::Proposal;
use conclave_schema::payload::Payload;
use serde_json::{Map, Value, json};

use super::{Asked, Grounds, Verdict, approver, ask_for_access, decide, list, open, show};
use crate::draft::Draft;
use crate::project::{Project, member};
use crate::testing::Team;

/// The project `shop` with the tokens of its maintainer Lea and its developer Dan.
fn shop() -> (Team, String, String) {
    let mut team = Team::new();
    team.project("shop");
    let (lea, dan) = (team.member("shop", "lea", "maintainer"), team.member("shop", "dan", "developer"));
    (team, lea, dan)
}

fn ask(team: &mut Team, token: &str, more: Value) -> Result<String, Error> {
    let mut body = Map::from_iter([
        ("environment".to_owned(), json!("prod")),
        ("reason".to_owned(), json!("an incident")),
    ]);
    body.extend(more.as_object().cloned().unwrap());
    let asked = team.act(token, |ctx, actor| ask_for_access(ctx, actor, "shop", Payload::new(&body)))?;
    Ok(asked["id"].as_str().unwrap().to_owned())
}

fn propose(team: &mut Team, token: &str) -> Result<String, Error> {
    let asked = team.act(token, |ctx, actor| {
        let project = Project::find(ctx, "shop")?.unwrap().value;
        let mount = actor.mounts.find(&project.mount).unwrap();
        let empty = json!({ "mount": mount.path(), "mount_uuid": mount.uuid(), "edits": [] });
        let mut proposal: Proposal = serde_json::from_value(empty).unwrap();
        let asked = Asked::Change(&mut proposal, actor.caller.identity.plain_caller());
        let opened = open(
            ctx,
            actor,
            &project,
            "prod",
            asked,
            Grounds { reason: "a key".to_owned(), is_emergency: false },
        )?;
        Ok(Plan { txn: opened.txn, reply: Reply::of(&opened.shown) })
    })?;
    Ok(asked["id"].as_str().unwrap().to_owned())
}

fn plan_approval(team: &mut Team, token: &str, id: &str) -> Result<Plan, Error> {
    team.plan(token, |ctx, actor| {
        decide(
            ctx,
            actor,
            ("shop", id),
            Verdict::Approve(actor.caller.identity.plain_caller()),
            Payload::new(&Map::new()),
        )
        .map(Plan::erase_type)
    })
}

fn approve(team: &mut Team, token: &str, id: &str) -> Result<(), Error> {
    let plan = plan_approval(team, token, id)?;
    team.world.take(plan.into()).map(drop)
}

fn close(team: &mut Team, token: &str, id: &str, verdict: Verdict<'_>) -> Result<Value, Error> {
    team.act(token, |ctx, actor| decide(ctx, actor, ("shop", id), verdict, Payload::new(&Map::new())))
}

fn shown(team: &mut Team, token: &str, id: &str) -> Value {
    team.act(token, |ctx, actor| Ok(show(ctx, actor, "shop", id)?.into())).unwrap()
}

fn reads_production(team: &Team, token: &str) -> bool {
    team.may(token, Operation::Read, "secret/data/shop/prod/app")
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>, words: &str) {
    let message = result.err().expect("a refusal").to_string();
    assert!(message.contains(words), "{message}");
}

#[test]
fn access_lasts_from_its_approval_to_its_end_and_only_reads() {
    let (mut team, lea, dan) = shop();
    let id = ask(&mut team, &dan, json!({ "ttl": "10s" })).unwrap();
    team.world.now_ms += 60_000;
    assert!(!reads_production(&team, &dan));
    approve(&mut team, &lea, &id).unwrap();
    team.world.now_ms += 9_999;
    assert!(reads_production(&team, &dan) && !team.may(&dan, Operation::Write, "secret/data/shop/prod/app"));
    assert_eq!(shown(&mut team, &dan, &id)["state"], "active");
    team.world.now_ms += 1;
    assert!(!reads_production(&team, &dan));
    assert_refused(approve(&mut team, &lea, &id), "it is ended");
}

#[test]
fn a_request_is_decided_once_and_in_time() {
    let (mut team, lea, dan) = shop();
    let id = ask(&mut team, &dan, json!({})).unwrap();
    assert_refused(ask(&mut team, &dan, json!({})), "still pending");
    let overtaken = plan_approval(&mut team, &lea, &id).unwrap();
    close(&mut team, &lea, &id, Verdict::Refuse).unwrap();
    assert!(team.world.state.apply(&overtaken.txn).is_err());
    assert_refused(approve(&mut team, &lea, &id), "refused, decided by lea");
    let id = ask(&mut team, &dan, json!({})).unwrap();
    team.world.now_ms += 7 * DAY_MS;
    assert_refused(approve(&mut team, &lea, &id), "expired");
    assert!(!reads_production(&team, &dan));
}

#[test]
fn access_ends_when_it_is_cancelled_and_with_the_membership() {
    let (mut team, lea, dan) = shop();
    for is_removed in [false, true] {
        let id = ask(&mut team, &dan, json!({})).unwrap();
        approve(&mut team, &lea, &id).unwrap();
        assert!(reads_production(&team, &dan));
        if is_removed {
            let next = ask(&mut team, &dan, json!({})).unwrap();
            team.act(&lea, |ctx, actor| member::delete(ctx, actor, "shop", "dan")).unwrap();
            assert_refused(approve(&mut team, &lea, &next), "no longer a member");
            team.give_role(&lea, "shop", "dan", "developer").unwrap();
        } else {
            close(&mut team, &lea, &id, Verdict::Cancel).unwrap();
        }
        assert!(!reads_production(&team, &dan));
        assert_eq!(shown(&mut team, &lea, &id)["state"], "ended");
    }
}

#[test]
fn members_see_only_their_own_requests_and_ask_within_bounds() {
    let (mut team, lea, dan) = shop();
    let (eve, stranger) = (team.member("shop", "eve", "viewer"), team.person("sam"));
    for (token, body, words) in [
        (&dan, json!({ "ttl": "25h" }), "24h"),
        (&dan, json!({ "ttl": 0 }), "24h"),
        (&dan, json!({ "reason": " \n" }), "needs a reason"),
        (&dan, json!({ "environment": "*" }), "no such environment"),
        (&dan, json!({ "environment": "dev" }), "without a request"),
        (&dan, json!({ "emergency": true }), "for maintainers"),
        (&stranger, json!({}), "only a member"),
    ] {
        assert_refused(ask(&mut team, token, body), words);
    }
    let id = ask(&mut team, &dan, json!({})).unwrap();
    assert_refused(close(&mut team, &eve, &id, Verdict::Cancel), "no such request");
    for (token, count) in [(&lea, 1), (&dan, 1), (&eve, 0), (&stranger, 0)] {
        let listed = team.act(token, |ctx, actor| Ok(list(ctx, actor, None, &Map::new())?.into())).unwrap();
        assert_eq!(listed["requests"].as_array().unwrap().len(), count);
    }
    assert_refused((0..20).try_for_each(|_| propose(&mut team, &dan).map(drop)), "20 pending");
}

#[test]
fn nobody_approves_themselves_by_another_login_a_service_or_a_merge() {
    let (mut team, lea, dan) = shop();
    let (root, id) = (team.root.clone(), ask(&mut team, &dan, json!({})).unwrap());
    assert_refused(approve(&mut team, &dan, &id), "only a maintainer");

    team.world.enable("robots", json!({ "type": "approle" })).unwrap();
    team.world
        .write("robots/role/ci", json!({ "token_policies": "project.shop.maintainer", "role_id": "ci" }))
        .unwrap();
    let secret = team.world.write("robots/role/ci/secret-id", json!({})).unwrap().data;
    let service = team
        .world
        .write("robots/login", json!({ "role_id": "ci", "secret_id": secret["secret_id"] }))
        .unwrap();
    for token in [root.as_str(), service.token()] {
        assert_refused(approve(&mut team, token, &id), "only a person");
        assert_refused(propose(&mut team, token), "only a person");
    }

    team.world.enable("corp", json!({ "type": "userpass" })).unwrap();
    let user = json!({ "password": "long enough to pass", "token_policies": "project.shop.maintainer" });
    team.world.write("corp/users/dan", user.clone()).unwrap();
    let second = team.world.write("corp/login/dan", user.clone()).unwrap();
    assert_refused(approve(&mut team, second.token(), &id), "the other login has your name");

    team.world.write("corp/users/max", user.clone()).unwrap();
    let max = team.world.write("corp/login/max", user).unwrap().token().to_owned();
    assert!(plan_approval(&mut team, &max, &id).is_ok());
    let [from, to] = [&dan, &max].map(|token| team.world.identify(token).unwrap().entry.entity_id.clone());
    let body = json!({ "from_entity_ids": [from], "to_entity_id": to });
    team.act(&root, |ctx, actor| {
        let mut draft = Draft::of(actor);
        draft.identity(ctx, &body, |ctx, _, payload| merge(ctx, payload))?;
        Ok(draft.finish(<Reply>::no_content()))
    })
    .unwrap();
    assert_refused(approve(&mut team, &max, &id), "cannot approve yourself");
    approve(&mut team, &lea, &id).unwrap();
    assert!(reads_production(&team, &dan));
}

#[test]
fn accounts_that_one_person_has_let_in_count_as_that_person_until_they_are_confirmed() {
    let (mut team, lea, _) = shop();
    let [one, two, three] = ["one", "two", "three"].map(|name| team.person(name));
    for (by, name) in [(&lea, "one"), (&lea, "two"), (&one, "three")] {
        team.give_role(by, "shop", name, "maintainer").unwrap();
    }
    let [of_lea, of_one] = [&lea, &one].map(|token| propose(&mut team, token).unwrap());
    assert!(plan_approval(&mut team, &lea, &of_one).is_ok());
    team.act(&lea, |ctx, actor| {
        let mount = actor.mounts.find("secret/").unwrap();
        let txn = conclave_kv::approval::plan_set(ctx, actor.mounts, mount, "shop/prod", true)?;
        Ok(Plan { txn, reply: <Reply>::no_content() })
    })
    .unwrap();
    assert_refused(approve(&mut team, &lea, &of_lea), "yourself");
    assert_refused(approve(&mut team, &three, &of_lea), "role through lea");
    assert_refused(approve(&mut team, &lea, &of_one), "through you");
    assert_refused(approve(&mut team, &two, &of_one), "both got");
    let max = team.member("shop", "max", "maintainer");
    assert_eq!(shown(&mut team, &lea, &of_lea)["approvers"], json!(["max"]));
    for token in [&lea, &one, &two, &max] {
        let confirmed = team.act(token, |ctx, actor| {
            member::confirm(ctx, actor, "shop", "two", |ctx, txn, project, member| {
                approver::check_independent(ctx, txn, actor, project, member)
            })
        });
        assert_eq!(confirmed.is_ok(), *token == max);
    }
    assert_eq!(shown(&mut team, &two, &of_lea)["can_approve"], true);
}
