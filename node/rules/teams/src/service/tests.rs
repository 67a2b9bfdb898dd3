use super::*;
use crate::testing::Team;

type Handler = fn(&ServiceRequest<'_>, &mut Context<'_>, &Map<String, Value>) -> Result<Plan, Error>;

fn step(team: &mut Team, token: &str, name: &str, body: &Value, handler: Handler) -> Result<Plan, Error> {
    team.plan(token, |ctx, actor| {
        let fields = body.as_object().unwrap();
        handler(&ServiceRequest { actor: *actor, project: "orders", environment: "prod", name }, ctx, fields)
    })
}

fn add(team: &mut Team, token: &str, name: &str, body: &Value) -> Result<Value, Error> {
    let plan = step(team, token, name, body, |request, ctx, body| {
        request.add(ctx, Payload::new(body)).map(Plan::erase_type)
    })?;
    Ok(team.world.take(plan.into())?.data)
}

#[test]
fn no_login_slips_between_the_steps_that_lock_a_service_out() {
    let handlers: [Handler; 2] = [
        |request, ctx, _| request.remove(ctx),
        |request, ctx, body| request.renew_secret(ctx, Payload::new(body)).map(Plan::erase_type),
    ];
    for handler in handlers {
        let mut team = Team::new();
        team.project("orders");
        let (root, none) = (team.root.clone(), json!({}));
        let [api, other] = ["api", "other"].map(|name| add(&mut team, &root, name, &none).unwrap());
        let bystander = team.world.write("approle/login", other).unwrap();
        let (mut tokens, mut has_more_steps) = (Vec::new(), true);
        let late = team.world.decide(Write, "approle/login", &api, None).unwrap();
        while has_more_steps {
            let plan = step(&mut team, &root, "api", &none, handler).unwrap();
            tokens.extend(team.world.write("approle/login", api.clone()).ok());
            has_more_steps = team.world.commit(|_| Ok(plan)).unwrap().has_more_steps;
        }
        assert!(tokens.len() == 1 && !team.world.holds(tokens[0].token()));
        assert!(
            matches!(late, conclave_kernel::PlanOutcome::Ready(plan) if team.world.state.apply(&plan.txn).is_err())
        );
        assert!(team.may(bystander.token(), Read, "secret/data/orders/prod/app"));
    }
}

#[test]
fn a_maintainer_gets_no_foreign_role_and_admits_no_crowd() {
    let mut team = Team::new();
    team.project("orders");
    let mia = team.member("orders", "mia", "maintainer");
    team.world.write("approle/role/project.orders.prod.api", json!({ "token_policies": "admin" })).unwrap();
    let github = json!({ "method": "github", "repository": "acme/orders", "branch": "main" });
    for (body, words) in [
        (json!({}), "is not the project's"),
        (json!({ "mount": "other" }), "only an administrator"),
        (json!({ "namespace": "shop" }), "only for the method"),
        (json!({ "method": "kubernetes", "namespace": "*" }), "must be one name"),
        (json!({ "method": "kubernetes", "namespace": "shop" }), "no Kubernetes cluster is connected"),
        (json!({ "method": "github", "repository": "acme" }), "OWNER/NAME"),
        (json!({ "method": "github", "repository": "acme/orders" }), "name a branch"),
        (
            json!({ "method": "github", "repository": "a/b", "github_environment": "${{ x }}" }),
            "must be one name",
        ),
        (github.clone(), "trust GitHub"),
    ] {
        let message = add(&mut team, &mia, "api", &body).unwrap_err().to_string();
        assert!(message.contains(words), "{message}");
    }
    let root = team.root.clone();
    add(&mut team, &root, "first", &github).unwrap();
    assert_eq!(add(&mut team, &mia, "second", &github).unwrap()["login_path"], "auth/github-actions/login");
    let config = team.world.read("github-actions/config").unwrap();
    assert_eq!(config["bound_issuer"], "https://token.actions.githubusercontent.com");
}

#[test]
fn no_login_slips_between_the_steps_that_retire_a_credential() {
    let mut team = Team::new();
    team.project("orders");
    let root = team.root.clone();
    let api = add(&mut team, &root, "api", &json!({})).unwrap();
    let body = json!({ "force": true, "id": api["credential_id"] });
    let retire: Handler =
        |request, ctx, body| request.retire(ctx, body["id"].as_str().unwrap(), Payload::new(body));
    let mut tokens = Vec::new();
    let mut has_more_steps = true;
    while has_more_steps {
        let plan = step(&mut team, &root, "api", &body, retire).unwrap();
        tokens.extend(team.world.write("approle/login", api.clone()).ok());
        has_more_steps = team.world.commit(|_| Ok(plan)).unwrap().has_more_steps;
    }
    assert!(tokens.len() == 1 && !team.world.holds(tokens[0].token()));
}
