use conclave_access::identity::Selector;
use conclave_access::policy::store;
use conclave_access::policy::terms::Terms;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::view::testing::CountedView;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::payload::Payload;
use conclave_system::undo::on_view;
use serde_json::{Value, json};

use super::{api, group, member, team as teams};
use crate::actor::Actor;
use crate::draft::Draft;
use crate::request::{Verdict, ask_for_access, decide};
use crate::testing::Team;

fn orders() -> (Team, String) {
    let mut team = Team::new();
    team.project("orders");
    let maintainer = team.member("orders", "mia", "maintainer");
    (team, maintainer)
}

fn write_policy(team: &mut Team, name: &str, text: &str) {
    let (_, txn) = team.world.plan(|ctx| store::plan_write(ctx, name, text, &Terms::default())).unwrap();
    team.world.commit(|_| Ok(Plan { txn, reply: Reply::no_content() })).unwrap();
}

fn write_group(team: &mut Team, name: &str, body: Value) {
    let written = team.act(&team.root.clone(), |ctx, actor| {
        let mut draft = Draft::of(actor);
        draft.write_group(ctx, Selector::Name(name), &body)?;
        Ok(draft.finish(<Reply>::no_content()))
    });
    written.unwrap();
}

fn share(team: &mut Team, token: &str, environment: &str, path: &str) -> Result<Value, Error> {
    let body = json!({ "path": path });
    team.act(token, |ctx, actor| {
        crate::sharing::write(ctx, actor, "orders", environment, Payload::new(body.as_object().unwrap()))
    })
}

#[track_caller]
fn assert_refused(result: Result<Value, Error>, words: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(words), "{message}");
}

#[test]
fn adding_a_member_lowers_no_role() {
    let (mut team, _) = orders();
    team.member("orders", "val", "viewer");
    let mut give = |name: &str, body: Value| {
        let body = Payload::new(body.as_object().unwrap());
        team.act(&team.root.clone(), |ctx, actor| member::write(ctx, actor, "orders", name, body)).unwrap()["role"].take()
    };
    assert_eq!(give("mia", json!({ "role": "developer", "add_only": true })), "maintainer");
    assert_eq!(give("val", json!({ "role": "developer", "add_only": true })), "developer");
    assert_eq!(give("mia", json!({ "role": "developer" })), "developer");
}

#[test]
fn a_preview_ends_early_only_on_purpose() {
    let (mut team, mia) = orders();
    let mut expiry = |ttl: &str, shorten: bool| {
        let body =
            json!({ "project": "orders", "name": "pr-1", "from": "staging", "ttl": ttl, "shorten": shorten });
        let body = Payload::new(body.as_object().unwrap());
        team.act(&mia, |ctx, actor| crate::preview::write(ctx, actor, body)).unwrap()["preview"]["expire_time"].take()
    };
    let week = expiry("168h", false);
    assert_eq!(expiry("24h", false), week);
    assert_ne!(expiry("24h", true), week);

    for (body, harms) in [
        (json!({ "production": ["staging", "prod"] }), 1),
        (json!({ "environments": ["dev", "prod"] }), 1),
        (json!({ "production": ["dev", "prod"] }), 0),
    ] {
        let payload = Payload::new(body.as_object().unwrap());
        let plan =
            team.plan(&team.root.clone(), |ctx, actor| api::write(ctx, actor, "orders", payload)).unwrap();
        assert_eq!(plan.reply.harms.len(), harms, "{body}");
    }
}

#[test]
fn each_role_has_its_rights_and_none_outside() {
    let (mut team, _) = orders();
    let (root, ann) = (team.root.clone(), team.person("ann"));
    // Each right comes with the rank of the lowest role that has it. No role has rank 3.
    let rights = [
        (0, Read, "secret/data/orders/dev"),
        (0, Read, "secret/data/orders/staging/a/b"),
        (0, Read, "secret/subkeys/orders/prod/app"),
        (0, List, "secret/metadata/orders/prod/"),
        (0, Write, "sys/projects/orders/requests/x/cancel"),
        (1, Write, "secret/data/orders/dev/app"),
        (1, Write, "secret/undelete/orders/dev/app"),
        (2, Write, "secret/metadata/orders/dev/app"),
        (2, Write, "secret/destroy/orders/dev/app"),
        (2, Read, "secret/data/orders/prod"),
        (2, Delete, "secret/data/orders/prod/app"),
        (2, Write, "sys/projects/orders/members/ann"),
        (2, Write, "sys/projects/orders/requests/x/approve"),
        (3, Read, "secret/data/orders/dev2"),
        (3, Read, "secret/data/orders2/dev/app"),
        (3, List, "secret/metadata/"),
        (3, Write, "secret/rotation/orders/dev/app"),
        (3, Write, "sys/projects/orders2"),
        (3, Write, "identity/group/name/project.orders.viewer"),
        (3, Write, "sys/policies/acl/project.orders.viewer"),
    ];
    for (rank, role) in [(2, "maintainer"), (0, "viewer"), (1, "developer")] {
        team.give_role(&root, "orders", "ann", role).unwrap();
        for (lowest, operation, path) in rights {
            assert_eq!(team.may(&ann, operation, path), rank >= lowest, "{role} {path}");
        }
    }
    team.act(&root, |ctx, actor| member::delete(ctx, actor, "orders", "ann")).unwrap();
    assert!(rights.iter().all(|(_, operation, path)| !team.may(&ann, *operation, path)));
}

#[test]
fn no_name_becomes_a_pattern_or_takes_over_an_object() {
    let mut team = Team::new();
    let root = team.root.clone();
    for name in [
        "",
        "*",
        "a*",
        "+",
        "a\"b",
        "{{identity.entity.name}}",
        "a.b",
        "a/b",
        "A",
        "-a",
        "а",
        &"a".repeat(49),
    ] {
        assert_refused(team.write_project(&root, name, json!({})), "project names have");
        assert_refused(
            team.write_project(&root, "a", json!({ "environments": [name] })),
            "environment names have",
        );
    }
    assert_refused(team.write_project(&root, "a", json!({ "mount": "+" })), "can only use paths");
    write_policy(&mut team, "project.a.prod.read", r#"path "x" { capabilities = ["read"] }"#);
    write_group(&mut team, "Project.B.viewer", json!({}));
    for name in ["a", "b"] {
        assert_refused(team.write_project(&root, name, json!({})), "is not the project's");
    }
}

#[test]
fn the_largest_project_fits_into_its_policies() {
    let mut team = Team::new();
    let (root, name) = (team.root.clone(), "n".repeat(48));
    let environments = Vec::from_iter((0..16).map(|number| format!("{number:048}")));
    team.write_project(&root, &name, json!({ "environments": environments })).unwrap();
}

#[test]
fn only_a_test_name_makes_a_new_environment_open() {
    let mut team = Team::new();
    let root = team.root.clone();
    let mut production = |request: Value| {
        let shown = team.write_project(&root, "pay", request).unwrap();
        let all = shown["environments"].as_array().unwrap().iter();
        let names = all.filter(|one| one["production"] == true).map(|one| one["name"].as_str().unwrap());
        names.collect::<Vec<_>>().join(",")
    };

    assert_eq!(production(json!({ "environments": "dev2,staging-eu,main,prod-test" })), "main,prod-test");
    assert_eq!(production(json!({ "add_environments": "qa,eu" })), "main,prod-test,eu");
    assert_eq!(production(json!({ "add_environments": "demo", "production": "main,eu" })), "main,eu");
}

#[test]
fn a_maintainer_tightens_settings_and_loosens_none() {
    let (mut team, mia) = orders();
    let tighter = json!({ "environments": "dev,staging,prod,prod-eu", "approve_changes": "prod", "emergency": "nobody" });
    let shown = team.write_project(&mia, "orders", tighter).unwrap();
    assert_eq!(shown["environments"][2]["approve_changes"], true);
    assert_eq!(shown["environments"][3]["production"], true);
    for looser in [
        json!({ "approve_changes": "" }),
        json!({ "production": "prod" }),
        json!({ "environments": "dev,staging,prod" }),
        json!({ "emergency": "maintainers" }),
        json!({ "mount": "other" }),
        json!({ "repair": true }),
    ] {
        assert_refused(team.write_project(&mia, "orders", looser), "only an administrator");
    }
    assert_refused(team.write_project(&mia, "other", json!({})), "only an administrator");
    assert_refused(
        team.act(&team.root.clone(), |ctx, actor| api::delete(ctx, actor, "orders")),
        "demands the approval",
    );
}

#[test]
fn a_policy_that_was_edited_is_reported_and_kept_until_a_repair() {
    let (mut team, mia) = orders();
    write_policy(&mut team, "project.orders.developer", r#"path "x" { capabilities = ["deny"] }"#);
    assert_refused(team.write_project(&mia, "orders", json!({ "production": "staging,prod" })), "-repair");
    let shown = team.write_project(&mia, "orders", json!({ "description": "d" })).unwrap();
    assert_eq!(shown["drift"], json!(["the policy project.orders.developer was changed or deleted"]));
    assert_eq!(
        team.write_project(&team.root.clone(), "orders", json!({ "repair": true })).unwrap()["drift"],
        json!([])
    );
}

#[test]
fn only_who_manages_a_secret_shares_it_and_they_still_write_it() {
    let (mut team, mia) = orders();
    let (root, path) = (team.root.clone(), "secret/mail/prod/smtp");
    team.project("mail");
    team.give_role(&root, "mail", "mia", "developer").unwrap();
    for path in [path, "secret/mail/dev/smtp", "secret/shared/", "secret/orders/", "secret/orders/other/a"] {
        assert_refused(share(&mut team, &mia, "prod", path), "only an administrator");
    }
    team.give_role(&root, "mail", "mia", "maintainer").unwrap();
    assert_refused(share(&mut team, &mia, "prod", "secret/mail/prod/*"), "can only use paths");
    assert_refused(share(&mut team, &mia, "dev", path), "only an administrator");
    share(&mut team, &mia, "prod", path).unwrap();
    assert!(team.may(&mia, Write, "secret/data/mail/prod/smtp"));
    let ann = team.member("orders", "ann", "developer");
    assert!(!team.may(&ann, Read, "secret/data/mail/prod/smtp"));
    team.give_role(&root, "orders", "ann", "maintainer").unwrap();
    assert!(team.may(&ann, Read, "secret/data/mail/prod/smtp"));
    assert!(
        !team.may(&ann, Write, "secret/data/mail/prod/smtp")
            && !team.may(&ann, Read, "secret/data/mail/prod/smtp2")
    );
}

#[test]
fn sponsors_outlast_removals_until_a_confirmation() {
    let (mut team, mia) = orders();
    let (root, bo, _) = (team.root.clone(), team.person("bo"), team.person("cy"));
    team.give_role(&mia, "orders", "bo", "maintainer").unwrap();
    team.give_role(&bo, "orders", "cy", "developer").unwrap();
    for name in ["bo", "cy"] {
        team.act(&mia, |ctx, actor| member::delete(ctx, actor, "orders", name)).unwrap();
    }
    assert_eq!(team.give_role(&root, "orders", "cy", "developer").unwrap()["sponsors"], json!(["bo", "mia"]));
    let confirmed =
        team.act(&root, |ctx, actor| member::confirm(ctx, actor, "orders", "cy", |_, _, _, _| Ok(())));
    assert_eq!(confirmed.unwrap()["sponsors"], json!([]));
    assert_eq!(team.give_role(&mia, "orders", "cy", "maintainer").unwrap()["sponsors"], json!(["mia"]));
}

#[test]
fn a_maintainer_cannot_narrow_administrators_by_a_role() {
    let (mut team, mia) = orders();
    let (ann, accessor) =
        (team.person("ann"), team.world.table().find("auth/oidc").unwrap().accessor().to_owned());
    let id = team.world.identify(&ann).unwrap().entry.entity_id.clone();
    write_policy(&mut team, "all", r#"path "*" { capabilities = ["read", "update"] }"#);
    write_group(&mut team, "admins", json!({ "policies": "all", "member_entity_ids": [id] }));
    assert_refused(team.give_role(&mia, "orders", "ann", "viewer"), "who needs none");
    team.person("bo");
    team.world.write("userpass/users/bo", json!({ "token_policies": "all" })).unwrap();
    assert_refused(team.give_role(&mia, "orders", "bo", "viewer"), "who needs none");
    let map = |team: &mut Team, role: &str| {
        let body = json!({ "mount": "oidc", "name": "ops", "role": role });
        team.act(&mia, |ctx, actor| {
            group::write(ctx, actor, "orders", Payload::new(body.as_object().unwrap()))
        })
    };
    map(&mut team, "viewer").unwrap();
    map(&mut team, "none").unwrap();
    write_group(&mut team, &format!("project-group.{accessor}.ops"), json!({ "policies": "all" }));
    assert_refused(map(&mut team, "viewer"), "who needs none");
}

#[test]
fn neither_a_role_nor_an_approval_lifts_a_deny() {
    let (mut team, mia) = orders();
    let ann = team.member("orders", "ann", "viewer");
    let id = team.world.identify(&ann).unwrap().entry.entity_id.clone();
    write_group(&mut team, "contractors", json!({ "policies": "barred", "member_entity_ids": [id] }));
    let check_denials = |team: &mut Team| {
        for (denied, reads) in [
            ("secret/data/orders/prod/*", false),
            ("secret/data/orders/prod/app", false),
            ("secret/data/+/prod/app", false),
            ("secret/*", false),
            ("secret/data/mail/*", true),
        ] {
            write_policy(team, "barred", &format!(r#"path "{denied}" {{ capabilities = ["deny"] }}"#));
            assert_eq!(team.may(&ann, Read, "secret/data/orders/prod/app"), reads, "{denied}");
        }
    };

    team.give_role(&mia, "orders", "ann", "maintainer").unwrap();
    check_denials(&mut team);

    team.give_role(&mia, "orders", "ann", "viewer").unwrap();
    let asked = json!({ "environment": "prod", "reason": "an outage" });
    let request = team
        .act(&ann, |ctx, actor| {
            ask_for_access(ctx, actor, "orders", Payload::new(asked.as_object().unwrap()))
        })
        .unwrap();
    team.act(&mia, |ctx, actor| {
        let verdict = Verdict::Approve(actor.caller.identity.plain_caller());
        let request = ("orders", request["id"].as_str().unwrap());
        decide(ctx, actor, request, verdict, Payload::new(&serde_json::Map::new()))
    })
    .unwrap();
    check_denials(&mut team);
}

#[test]
fn of_two_roles_that_are_given_at_once_one_conflicts() {
    let (mut team, mia) = orders();
    team.person("ann");
    let [first, second] = ["viewer", "maintainer"].map(|role| {
        let body = json!({ "role": role });
        team.plan(&mia, |ctx, actor| {
            member::write(ctx, actor, "orders", "ann", Payload::new(body.as_object().unwrap()))
        })
        .unwrap()
        .txn
    });
    assert!(team.world.state.apply(&first).is_ok() && team.world.state.apply(&second).is_err());
}

/// Returns how many records it takes to list the projects, to read one, and to raise a team's role in it. The
/// team has all people, and a role in all projects.
fn records_read(projects: usize, people: usize) -> [usize; 3] {
    let mut team = Team::new();
    let root = team.root.clone();
    let names: Vec<_> = (0..people).map(|number| format!("person-{number}")).collect();
    for name in &names {
        team.person(name);
    }

    let everybody = json!({ "mode": "create", "add": names });
    team.act(&root, |ctx, actor| {
        teams::api::write(ctx, actor, "all", Payload::new(everybody.as_object().unwrap()))
    })
    .unwrap();
    let grant = |ctx: &mut Context<'_>, actor: &Actor<'_>, project: &str, role: &str| {
        teams::role::write(
            ctx,
            actor,
            project,
            "all",
            Payload::new(json!({ "role": role }).as_object().unwrap()),
        )
    };
    for project in (0..projects).map(|number| format!("project-{number}")) {
        team.project(&project);
        team.act(&root, |ctx, actor| grant(ctx, actor, &project, "viewer")).unwrap();
    }

    let counted = team.plan(&root, |ctx, actor| {
        let view = CountedView::new(ctx.view);
        let count = || view.gets.take() + view.seeks.take();
        let ctx = &mut on_view(ctx, &view);
        let listed = api::list(ctx, actor).map(|_| count())?;
        let read = api::read(ctx, actor, "project-0").map(|_| count())?;
        Ok([listed, read, grant(ctx, actor, "project-0", "developer").map(|_| count())?])
    });
    counted.unwrap()
}

#[test]
fn no_request_loads_each_project_for_each_person() {
    let [small, more_projects, more_people, large] =
        [(1, 1), (3, 1), (1, 2), (3, 2)].map(|(projects, people)| records_read(projects, people));
    for at in 0..3 {
        let for_people = more_people[at] - small[at];
        assert_eq!(large[at] - more_projects[at], for_people, "request {at}");
    }
}
