//! The rules of changes. `node/tests/wire/team_console_keys.py` has what needs a server: the guard, files and previews.

use conclave_kernel::Error;
use conclave_schema::payload::Payload;
use serde_json::{Map, Value, json};

use super::handle;
use crate::activity;
use crate::testing::Team;

/// The project `shop` with the tokens of its maintainer Lea and its developer Dan.
fn shop() -> (Team, String, String) {
    let mut team = Team::new();
    team.project("shop");
    let lea = team.member("shop", "lea", "maintainer");
    let dan = team.member("shop", "dan", "developer");
    (team, lea, dan)
}

fn send(team: &mut Team, token: &str, body: &Value) -> Result<Value, Error> {
    team.act(token, |ctx, actor| {
        let caller = (actor.caller.identity.plain_caller(), actor.caller.requester(""));
        handle(ctx, actor, caller, "shop", Payload::new(body.as_object().unwrap()))
    })
}

fn change(team: &mut Team, token: &str, environment: &str, change: &Value) -> Result<Value, Error> {
    send(team, token, &json!({ "environment": environment, "changes": [change] }))
}

fn dry_run(team: &mut Team, token: &str, environment: &str, change: &Value) -> Value {
    send(team, token, &json!({ "environment": environment, "changes": [change], "dry_run": true })).unwrap()
}

/// Whether setting these keys would change nothing.
fn has(team: &mut Team, environment: &str, set: &Value) -> bool {
    dry_run(team, &team.root.clone(), environment, &json!({ "set": set }))["changes"] == json!([])
}

#[test]
fn only_a_change_of_the_same_key_is_a_conflict() {
    let (mut team, lea, dan) = shop();
    change(&mut team, &lea, "dev", &json!({ "set": { "A": "lea" }, "seen_version": 0 })).unwrap();
    change(&mut team, &dan, "dev", &json!({ "set": { "B": "dan" }, "seen_version": 0 })).unwrap();

    let late = json!({ "set": { "A": "dan", "C": "dan" }, "seen_version": 0 });
    let refusal = change(&mut team, &dan, "dev", &late).unwrap_err().to_string();
    assert!(refusal.starts_with("lea has changed A in secret/shop/dev/app meanwhile"), "{refusal}");
    let overtaken = dry_run(&mut team, &dan, "dev", &late)["overtaken"].take();
    assert_eq!(overtaken.as_array().unwrap().len(), 1);
    assert_eq!(json!([overtaken[0]["version"], overtaken[0]["current_version"]]), json!([1, 2]));

    // A version with the same number but another time belongs to an earlier secret at this path.
    let other = json!({ "set": { "A": "dan" }, "seen_version": 2, "seen_time": "2001-01-01T00:00:00Z" });
    assert!(change(&mut team, &dan, "dev", &other).is_err());
    change(&mut team, &dan, "dev", &json!({ "set": { "A": "dan" }, "seen_version": 1 })).unwrap();
    assert!(has(&mut team, "dev", &json!({ "A": "dan", "B": "dan" })));
}

#[test]
fn several_environments_change_together_or_not_at_all() {
    let (mut team, lea, dan) = shop();
    change(&mut team, &lea, "dev", &json!({ "set": { "A": "1", "B": "2" } })).unwrap();
    change(&mut team, &lea, "staging", &json!({ "set": { "A": "1", "B": "${#A}" }, "references": true }))
        .unwrap();

    let remove = |environment| json!({ "environment": environment, "changes": [{ "remove": ["A"] }] });
    let mut body = json!({ "environments": [remove("dev"), remove("staging")] });
    assert!(send(&mut team, &lea, &body).is_err());
    assert!(has(&mut team, "dev", &json!({ "A": "1" })));
    body["dry_run"] = true.into();
    assert_eq!(send(&mut team, &lea, &body).unwrap()["refusals"].as_array().unwrap().len(), 1);

    let set = json!([{ "set": { "C": "3" } }]);
    let parts = json!([{ "environment": "dev", "changes": set, "direct": true }, { "environment": "prod", "changes": set }]);
    let sent =
        send(&mut team, &dan, &json!({ "environments": parts, "propose": true, "reason": "new" })).unwrap();
    assert_eq!(sent["environments"][0]["outcome"], "written");
    assert_eq!(sent["environments"][1]["request"]["state"], "pending");
    assert!(has(&mut team, "dev", &json!({ "C": "3" })));
    assert!(!has(&mut team, "prod", &json!({ "C": "3" })));
}

#[test]
fn a_dry_run_says_for_each_key_whether_it_is_expanded() {
    let (mut team, lea, _) = shop();
    change(&mut team, &lea, "dev", &json!({ "set": { "A": "1", "B": "${#A}" }, "references": true }))
        .unwrap();
    for (references, list) in [(false, "unexpanded"), (true, "expanded")] {
        let edit = json!({ "set": { "C": "${#A}", "D": "plain" }, "references": references });
        let row = dry_run(&mut team, &lea, "dev", &edit)["changes"][0].take();
        assert_eq!(row[list], json!(["C"]));
        assert!(row["expanded"].is_null() || row["unexpanded"].is_null());
    }
}

#[test]
fn a_renamed_key_keeps_its_history() {
    let (mut team, lea, dan) = shop();
    change(&mut team, &lea, "dev", &json!({ "set": { "OLD": "1", "URL": "${#OLD}" }, "references": true }))
        .unwrap();
    change(&mut team, &lea, "dev", &json!({ "set": { "OLD": "2" } })).unwrap();
    change(&mut team, &lea, "dev", &json!({ "action": "rename", "key": "OLD", "to": "NEW" })).unwrap();
    change(&mut team, &dan, "dev", &json!({ "set": { "NEW": "3" } })).unwrap();

    let activity = team.act(&lea, |ctx, actor| {
        Ok(activity::read(ctx, actor, actor.caller.identity.plain_caller(), "shop", &Map::new())?.into())
    });
    let entries = activity.unwrap()["entries"].take();
    let renames = Vec::from_iter(entries.as_array().unwrap().iter().filter_map(|entry| entry.get("renamed")));
    assert_eq!(renames, [&json!({ "from": "OLD", "to": "NEW" })]);

    let rollback = json!({ "action": "rollback", "version": 1, "keys": ["OLD"], "follow_renames": true });
    let preview = dry_run(&mut team, &lea, "dev", &rollback);
    let discarded =
        preview["discarded"].as_array().unwrap().iter().map(|one| json!([one["version"], one["by"]]));
    assert_eq!(Value::from_iter(discarded), json!([[4, "dan"], [2, "lea"]]));
    assert_eq!(preview["changes"][0]["former_names"], json!({ "NEW": "OLD" }));

    change(&mut team, &lea, "dev", &json!({ "action": "rollback", "version": 1, "keys": ["NEW"] })).unwrap();
    assert!(has(&mut team, "dev", &json!({ "NEW": "1" })));
}
