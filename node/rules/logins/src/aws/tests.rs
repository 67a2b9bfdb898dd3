use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::crypto::Kind;
use conclave_kernel::effect::Effect;
use conclave_kernel::external_call::{ExternalResult, Task};
use conclave_kernel::{Error, Operation, PlanOutcome};
use conclave_schema::Payload;
use conclave_system::testing::logins::Answer;
use serde_json::{Value, json};

use super::testing::{answer, entry, response, signed};
use crate::testing::{World, renewal_terms};

const ACCOUNT: &str = "123456789012";
const WEB: &str = "arn:aws:iam::123456789012:role/web";
const WEB_SESSION: &str = "arn:aws:sts::123456789012:assumed-role/web/i-1";
const ANN: &str = "arn:aws:iam::123456789012:user/ann";

fn role(arn: &str) -> Value {
    json!({ "auth_type": "iam", "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false, "token_policies": "app" })
}

/// With a role `web` for [`WEB`], and an STS that says that [`WEB_SESSION`] has signed.
fn world() -> World {
    let mut world = World::new();
    world.write("aws/role/web", role(WEB)).unwrap();
    world.elsewhere = answer(WEB_SESSION, ACCOUNT, "AROAEXAMPLE:i-1");
    world
}

fn login_with(world: &mut World, further: Value) -> Result<Answer, Error> {
    let mut body = signed();
    body.as_object_mut().unwrap().extend(further.as_object().unwrap().clone());
    world.write("aws/login", body)
}

fn login(world: &mut World) -> Result<Answer, Error> {
    login_with(world, json!({}))
}

fn said(answer: Result<Answer, Error>) -> String {
    answer.unwrap_err().to_string()
}

#[test]
fn a_login_gives_a_token_by_the_roles_settings() {
    let mut world = world();
    let made = login(&mut world).unwrap();
    assert_eq!(world.asked.len(), 1);
    let auth = &made.auth;
    assert_eq!(auth["policies"], json!(["app", "default"]));
    let role_id = world.read("aws/role/web").unwrap()["role_id"].clone();
    assert_eq!(auth["metadata"], json!({ "account_id": ACCOUNT, "auth_type": "iam", "role_id": role_id }));
    let known = world.identify(made.token()).unwrap();
    assert_eq!(
        (known.entry.display_name.as_str(), known.entry.path.as_str()),
        ("aws-web/i-1", "auth/aws/login")
    );
    assert_eq!(known.entry.login.as_ref().unwrap().alias, role_id);
    world.elsewhere = answer(ANN, ACCOUNT, "AIDAEXAMPLE");
    world.write("aws/role/ann", role(ANN)).unwrap();
    let ann = login(&mut world).unwrap();
    assert_eq!(world.identify(ann.token()).unwrap().entry.display_name, "aws-ann");
}

#[test]
fn a_role_is_the_principals_name_unless_another_is_named() {
    let mut world = world();
    world.write("aws/role/Other", role(WEB)).unwrap();
    let named = login_with(&mut world, json!({ "role": "OTHER" })).unwrap();
    let other = world.read("aws/role/other").unwrap()["role_id"].clone();
    assert_eq!(named.auth["metadata"]["role_id"], other);
    for nobodys in ["none", "../web", "web/", "wéb", "x@y"] {
        let refused = said(login_with(&mut world, json!({ "role": nobodys })));
        assert_eq!(refused, "entry for the role not found", "{nobodys}");
    }
}

/// Another account's role of the same name is another principal (CVE-2025-11621).
#[test]
fn only_whom_the_role_is_bound_to_logs_in() {
    let mut world = world();
    for (arn, account) in [
        ("arn:aws:sts::210987654321:assumed-role/web/i-1", "210987654321"),
        ("arn:aws-cn:sts::123456789012:assumed-role/web/i-1", ACCOUNT),
        ("arn:aws:iam::123456789012:user/web", ACCOUNT),
        ("arn:aws:iam::123456789012:user/role/web", ACCOUNT),
        ("arn:aws:sts::123456789012:assumed-role/Web/i-1", ACCOUNT),
        ("arn:aws:sts::123456789012:assumed-role/web2/i-1", ACCOUNT),
    ] {
        world.elsewhere = answer(arn, account, "AROAEXAMPLE:i-1");
        let refused = said(login_with(&mut world, json!({ "role": "web" })));
        assert_eq!(refused, "the IAM principal does not belong to the role", "{arn}");
    }
    for (arn, account) in [
        (WEB_SESSION, "210987654321"),
        ("arn:aws:iam::123456789012:root", ACCOUNT),
        ("arn:aws:sts::123456789012:federated-user/web", ACCOUNT),
    ] {
        world.elsewhere = answer(arn, account, "AROAEXAMPLE:i-1");
        assert!(
            said(login_with(&mut world, json!({ "role": "web" }))).starts_with("error parsing arn"),
            "{arn}"
        );
    }
}

#[test]
fn whom_sts_does_not_vouch_for_gets_nothing() {
    let mut world = world();
    let refused: ExternalResult = response(403, "text/xml", "<ErrorResponse>canary</ErrorResponse>");
    world.elsewhere = refused;
    let error = login(&mut world).unwrap_err();
    assert_eq!(error, Error::invalid("error making upstream request: received error code 403 from STS"));
    for failing in
        [response(302, "text/html", ""), response(200, "text/html", "<p>"), Err("no answer".into())]
    {
        world.elsewhere = failing;
        assert!(matches!(login(&mut world), Err(Error::Upstream(_))));
    }
}

#[test]
fn a_request_that_is_not_that_question_is_never_sent() {
    let mut world = world();
    let fields = [
        json!({ "iam_http_request_method": "GET" }),
        json!({ "iam_request_url": BASE64.encode("https://sts.amazonaws.com/?Action=AssumeRole") }),
        json!({ "iam_request_url": BASE64.encode("https://iam.amazonaws.com/") }),
        json!({ "iam_request_body": BASE64.encode("Action=AssumeRoleWithWebIdentity&Version=2011-06-15") }),
        json!({ "iam_request_headers": BASE64.encode("{\"Accept\": \"application/json\"}") }),
        json!({ "pkcs7": "x" }),
        json!({ "identity": "x", "signature": "y" }),
    ];
    for wrong in fields {
        assert!(matches!(login_with(&mut world, wrong.clone()), Err(Error::Invalid(_))), "{wrong}");
    }
    assert_eq!(
        said(world.write("aws/login", json!({ "role": "web" }))),
        "didn't supply required authentication values"
    );
    assert!(world.asked.is_empty());
}

#[test]
fn the_server_that_requests_are_for_can_be_named() {
    let mut world = world();
    world.write("aws/config/client", json!({ "iam_server_id_header_value": "vault.example" })).unwrap();
    assert!(said(login(&mut world)).contains("missing header"));
    assert!(world.asked.is_empty());
}

#[test]
fn an_alias_is_made_as_the_mount_says() {
    let mut world = world();
    let role_id = world.read("aws/role/web").unwrap()["role_id"].as_str().unwrap().to_owned();
    let mut entities = Vec::new();
    for (kind, alias) in [
        ("role_id", role_id.as_str()),
        ("unique_id", "AROAEXAMPLE"),
        ("canonical_arn", WEB),
        ("full_arn", WEB_SESSION),
    ] {
        world.write("aws/config/identity", json!({ "iam_alias": kind })).unwrap();
        let made = login(&mut world).unwrap();
        let entry = world.identify(made.token()).unwrap().entry.clone();
        assert_eq!(entry.login.as_ref().unwrap().alias, alias);
        assert!(!entities.contains(&entry.entity_id), "each alias is another entity's");
        entities.push(entry.entity_id.clone());
    }
    world.elsewhere = answer("arn:aws:sts::123456789012:assumed-role/web/i-2", ACCOUNT, "AROAEXAMPLE:i-2");
    for (kind, entity) in
        [("unique_id", Some(&entities[1])), ("canonical_arn", Some(&entities[2])), ("full_arn", None)]
    {
        world.write("aws/config/identity", json!({ "iam_alias": kind })).unwrap();
        let made = login(&mut world).unwrap();
        let other = world.identify(made.token()).unwrap().entry.entity_id.clone();
        assert_eq!(
            entity.is_some_and(|entity| *entity == other),
            entity.is_some(),
            "{kind}: another session"
        );
    }
}

#[test]
fn ever_new_sessions_leave_nothing_behind_their_tokens() {
    let mut world = world();
    for number in 1..=5 {
        let session = format!("arn:aws:sts::123456789012:assumed-role/web/job-{number}");
        world.elsewhere = answer(&session, ACCOUNT, &format!("AROAEXAMPLE:job-{number}"));
        let made = login(&mut world).unwrap();
        let known = world.identify(made.token()).unwrap();
        assert_eq!(known.entry.display_name, format!("aws-web/job-{number}"));
        let shared = world.state.records().filter(|(key, _)| key[0] == Kind::TokenShared.byte());
        assert_eq!(shared.count(), 1, "what all of them have in common");
    }
}

#[test]
fn metadata_is_what_the_mount_lets_be_told() {
    let mut world = world();
    let told = |world: &mut World, names: Value| {
        world.write("aws/config/identity", json!({ "iam_metadata": names })).unwrap();
        let mut metadata = login(world).unwrap().auth["metadata"].take();
        metadata.as_object_mut().unwrap().remove("role_id");
        metadata
    };
    assert_eq!(told(&mut world, json!([])), json!({}));
    assert_eq!(
        told(&mut world, json!(["canonical_arn", "client_arn", "client_user_id"])),
        json!({ "canonical_arn": WEB, "client_arn": WEB_SESSION, "client_user_id": "AROAEXAMPLE" })
    );
    assert_eq!(told(&mut world, json!("default")), json!({ "account_id": ACCOUNT, "auth_type": "iam" }));
    for bad in [json!({ "iam_metadata": "ami_id" }), json!({ "iam_metadata": "default,auth_type" })] {
        assert!(world.write("aws/config/identity", bad).is_err());
    }
}

#[test]
fn settings_are_read_as_they_were_written() {
    let mut world = World::new();
    assert_eq!(world.read("aws/config/client").unwrap_err(), Error::NotFound);
    let identity = json!({
        "iam_alias": "role_id", "iam_metadata": ["account_id", "auth_type"],
        "ec2_alias": "role_id", "ec2_metadata": ["account_id", "auth_type"],
    });
    assert_eq!(world.read("aws/config/identity").unwrap(), identity);
    // As Terraform writes it where the configuration says nothing of them.
    let nothing = json!({
        "iam_alias": "role_id", "iam_metadata": [], "ec2_alias": "role_id", "ec2_metadata": [],
    });
    world.write("aws/config/identity", nothing.clone()).unwrap();
    assert_eq!(world.read("aws/config/identity").unwrap(), nothing);
    let given = json!({
        "sts_endpoint": "https://sts.eu-west-1.amazonaws.com", "sts_region": "eu-west-1",
        "iam_server_id_header_value": "v", "allowed_sts_header_values": ["X-Own"], "use_sts_region_from_client": false,
    });
    world.write("aws/config/client", given.clone()).unwrap();
    let read = world.read("aws/config/client").unwrap();
    for (name, value) in given.as_object().unwrap() {
        assert_eq!(&read[name], value, "{name}");
    }
    world.write("aws/config/client", json!({ "sts_region": "" })).unwrap();
    assert_eq!(
        world.read("aws/config/client").unwrap()["sts_endpoint"],
        given["sts_endpoint"],
        "the rest stays"
    );
    world.delete("aws/config/client").unwrap();
    world.delete("aws/config/client").unwrap();
    assert_eq!(world.read("aws/config/client").unwrap_err(), Error::NotFound);
    for bad in [
        json!({ "iam_alias": "canary" }),
        json!({ "ec2_alias": "image_id" }),
        json!({ "ec2_metadata": ["ami_id"] }),
    ] {
        let refused = world.write("aws/config/identity", bad).unwrap_err();
        assert!(matches!(refused, Error::Invalid(said) if !said.contains("canary")));
    }
}

#[test]
fn roles_are_made_listed_changed_and_deleted() {
    let mut world = world();
    world.write("aws/role/Ann", role(ANN)).unwrap();
    for path in ["aws/role", "aws/roles", "aws/role/"] {
        assert_eq!(world.list(path).unwrap(), json!(["ann", "web"]));
    }
    let before = world.read("aws/role/ANN").unwrap();
    assert_eq!(before["bound_iam_principal_arn"], json!([ANN]));
    assert_eq!((&before["auth_type"], &before["resolve_aws_unique_ids"]), (&json!("iam"), &json!(false)));
    assert_eq!((&before["bound_ami_id"], &before["role_tag"]), (&json!([]), &json!("")));
    world.write("aws/role/ann", json!({ "bound_iam_principal_arn": [ANN, WEB], "ttl": "5m" })).unwrap();
    let after = world.read("aws/role/ann").unwrap();
    assert_eq!((&after["bound_iam_principal_arn"], &after["ttl"]), (&json!([ANN, WEB]), &json!(300)));
    assert_eq!(
        (&after["role_id"], &after["token_policies"]),
        (&before["role_id"], &before["token_policies"])
    );
    world.delete("aws/role/ann").unwrap();
    world.delete("aws/role/ann").unwrap();
    assert_eq!(world.read("aws/role/ann").unwrap_err(), Error::NotFound);
    world.write("aws/role/ann", role(ANN)).unwrap();
    assert_ne!(world.read("aws/role/ann").unwrap()["role_id"], before["role_id"], "it is another role");
}

#[test]
fn what_a_role_cannot_be_is_refused() {
    let mut world = World::new();
    for (name, value) in [
        ("auth_type", json!("ec2")),
        // There is no access key to ask IAM with.
        ("resolve_aws_unique_ids", json!(true)),
        ("resolve_aws_unique_ids", Value::Null),
        ("bound_iam_principal_arn", json!([])),
        ("bound_iam_principal_arn", json!("*")),
        ("bound_iam_principal_arn", json!("arn:aws:iam::*")),
        ("bound_iam_principal_arn", json!("arn:aws:iam::123456789012:role/a*b")),
        ("bound_iam_principal_arn", json!("arn:aws:iam::123456789012:role/*/web")),
        ("bound_iam_principal_arn", json!("arn:aws:iam::123456789012:role/path/web")),
        ("bound_iam_principal_arn", json!(WEB_SESSION)),
        ("bound_iam_principal_arn", json!("arn:aws:iam::123456789012:root")),
        ("bound_iam_principal_arn", json!(vec![WEB; 257])),
        ("bound_ami_id", json!("ami-1")),
        ("bound_region", json!(["us-east-1"])),
        ("inferred_entity_type", json!("ec2_instance")),
        ("allow_instance_migration", json!(true)),
        ("role_tag", json!("x")),
        ("token_bound_cidrs", json!("zz")),
    ] {
        let mut body = role(WEB);
        if value.is_null() {
            body.as_object_mut().unwrap().remove(name);
        } else {
            body[name] = value;
        }
        assert!(matches!(world.write("aws/role/web", body.clone()), Err(Error::Invalid(_))), "{body}");
    }
    assert_eq!(world.read("aws/role/web").unwrap_err(), Error::NotFound, "none was made");
    for name in ["-a", "a/b", "a b", "é"] {
        assert_eq!(world.write(&format!("aws/role/{name}"), role(WEB)).unwrap_err(), Error::NotFound);
    }
}

const IAM: &str = "https://iam.amazonaws.com/";
/// [`WEB`] with its path, which only IAM returns.
const WEB_FULL: &str = "arn:aws:iam::123456789012:role/services/web";
const SECRET: &str = "canary-secret-key";

/// With an access key for IAM, which knows [`WEB_FULL`], and an STS that says that [`WEB_SESSION`]
/// has signed.
fn knowing() -> World {
    let mut world = World::new();
    let keys = json!({ "access_key": "AKIDEXAMPLE", "secret_key": SECRET });
    world.write("aws/config/client", keys).unwrap();
    world.elsewhere = answer(WEB_SESSION, ACCOUNT, "AROAEXAMPLE:i-1");
    world.web.insert(IAM.to_owned(), (200, entry(WEB_FULL, "AROAEXAMPLE")));
    world
}

#[test]
fn by_default_a_role_is_bound_to_the_id_behind_a_name() {
    let mut world = knowing();
    for arn in [WEB, WEB_FULL] {
        world.write("aws/role/web", json!({ "bound_iam_principal_arn": arn })).unwrap();
        let [external] = &world.asked[..] else { panic!("IAM is asked once") };
        let Task::Query(form) = &external.task else { panic!("it is posted") };
        assert_eq!(form.as_slice(), b"Action=GetRole&Version=2010-05-08&RoleName=web");
        assert!(external.headers.iter().all(|(_, value)| !value.contains(SECRET)));
        let shown = world.read("aws/role/web").unwrap();
        assert_eq!(
            (&shown["bound_iam_principal_id"], &shown["resolve_aws_unique_ids"]),
            (&json!(["AROAEXAMPLE"]), &json!(true))
        );
    }
    login(&mut world).unwrap();
    assert_eq!(world.asked.len(), 1, "STS alone");
    // Deleted, and made again under the same name.
    world.elsewhere = answer(WEB_SESSION, ACCOUNT, "AROAOTHER:i-1");
    assert_eq!(said(login(&mut world)), "the IAM principal does not belong to the role");
    world.web.insert(IAM.to_owned(), (200, entry(WEB_FULL, "AROAOTHER")));
    world.write("aws/role/web", json!({ "ttl": "5m" })).unwrap();
    assert!(world.asked.is_empty() && login(&mut world).is_err(), "nothing was said of whom it is for");
    world.write("aws/role/web", json!({ "bound_iam_principal_arn": WEB })).unwrap();
    login(&mut world).unwrap();
    let back = said(world.write("aws/role/web", json!({ "resolve_aws_unique_ids": false })));
    assert_eq!(back, "changing resolve_aws_unique_ids from true to false is not allowed");
}

#[test]
fn a_role_can_be_turned_to_ids_later() {
    let mut world = knowing();
    world.write("aws/role/web", role(WEB)).unwrap();
    assert!(world.asked.is_empty());
    world.write("aws/role/web", json!({ "resolve_aws_unique_ids": true })).unwrap();
    assert_eq!(world.read("aws/role/web").unwrap()["bound_iam_principal_id"], json!(["AROAEXAMPLE"]));
}

#[test]
fn a_path_with_a_star_is_for_all_who_iam_says_are_below_it() {
    let mut world = knowing();
    let services = "arn:aws:iam::123456789012:role/services/*";
    world.write("aws/role/web", json!({ "bound_iam_principal_arn": services })).unwrap();
    assert!(world.asked.is_empty(), "there is nobody to look up");
    let made = login(&mut world).unwrap();
    assert_eq!(world.asked.len(), 2, "STS and IAM");
    for (arn, id) in [
        ("arn:aws:iam::123456789012:role/web", "AROAEXAMPLE"),
        ("arn:aws:iam::123456789012:role/other/web", "AROAEXAMPLE"),
        ("arn:aws:iam::123456789012:role/other/services/web", "AROAEXAMPLE"),
        (WEB_FULL, "AROAOTHER"),
    ] {
        world.web.insert(IAM.to_owned(), (200, entry(arn, id)));
        assert_eq!(said(login(&mut world)), "the IAM principal does not belong to the role", "{arn} {id}");
    }
    // A principal that cannot match is not looked up.
    for (arn, account) in [
        ("arn:aws:sts::210987654321:assumed-role/web/i-1", "210987654321"),
        ("arn:aws:iam::123456789012:user/web", ACCOUNT),
    ] {
        world.elsewhere = answer(arn, account, "AROAEXAMPLE:i-1");
        assert_eq!(said(login(&mut world)), "the IAM principal does not belong to the role");
        assert_eq!(world.asked.len(), 1, "{arn}");
    }
    let renew = |world: &mut World| {
        let entry = world.identify(made.token()).unwrap().entry;
        world.plan(|ctx| renewal_terms(ctx, &entry))
    };
    renew(&mut world).unwrap();
    let others = "arn:aws:iam::123456789012:role/other/*";
    world.write("aws/role/web", json!({ "bound_iam_principal_arn": others })).unwrap();
    renew(&mut world).unwrap_err();
}

#[test]
fn a_star_for_a_whole_account_or_kind_needs_no_iam() {
    for (start, is_meant) in [("", true), ("role/", true), ("user/", false)] {
        let mut world = world();
        let body = json!({ "bound_iam_principal_arn": format!("arn:aws:iam::{ACCOUNT}:{start}*") });
        world.write("aws/role/any", body).unwrap();
        let answer = login_with(&mut world, json!({ "role": "any" }));
        assert_eq!(answer.is_ok(), is_meant, "{start}");
        assert_eq!(world.asked.len(), 1);
    }
}

#[test]
fn what_iam_does_not_say_binds_nobody() {
    let mut world = knowing();
    let good = entry(WEB_FULL, "AROAEXAMPLE");
    for (status, text, is_callers) in [
        (404, "<ErrorResponse/>".to_owned(), true),
        (403, "<ErrorResponse/>".to_owned(), false),
        (500, String::new(), false),
        (302, good.clone(), false),
        (200, String::new(), false),
        (200, "{}".to_owned(), false),
        (200, good.replace("GetRoleR", "ListRolesR"), false),
        (200, good.replace("2010-05-08", "2010-05-09"), false),
        (200, good.replace("<RoleId>", "<RoleId>AROAEVIL</RoleId><RoleId>"), false),
        (200, good.replace("<Arn>", "<Arn><b/>"), false),
        (200, format!("<?xml version=\"1.0\"?><!DOCTYPE x []>{good}"), false),
        // Another account's role of the same name, and another kind.
        (200, good.replace(ACCOUNT, "210987654321"), true),
        (200, good.replace(":role/", ":user/"), true),
        (200, good.replace("/web<", "/web2<"), true),
    ] {
        world.web.insert(IAM.to_owned(), (status, text.clone()));
        let refused = world.write("aws/role/web", json!({ "bound_iam_principal_arn": WEB })).unwrap_err();
        assert_eq!(matches!(refused, Error::Invalid(_)), is_callers, "{status} {text}: {refused}");
        assert_eq!(matches!(refused, Error::Upstream(_)), !is_callers, "{status} {text}: {refused}");
    }
    world.web.insert(IAM.to_owned(), (200, good));
    for arns in [json!("arn:aws:iam::123456789012:role/other/web"), json!(vec![WEB; 9]), json!(WEB_SESSION)] {
        let refused = world.write("aws/role/web", json!({ "bound_iam_principal_arn": arns })).unwrap_err();
        assert!(matches!(refused, Error::Invalid(_)), "{arns}: {refused}");
    }
    assert_eq!(world.read("aws/role/web").unwrap_err(), Error::NotFound, "none was made");
}

#[test]
fn iam_is_asked_once_also_when_a_minute_ends_meanwhile() {
    let mut world = knowing();
    let body = json!({ "bound_iam_principal_arn": WEB });
    let decide = |world: &mut World| world.decide(Operation::Write, "aws/role/web", &body, None).unwrap();
    let PlanOutcome::Blocked(_, Effect::Request(external)) = decide(&mut world) else {
        panic!("IAM is to be asked")
    };
    world.run(external);
    world.now_ms += 60_000;
    assert!(matches!(decide(&mut world), PlanOutcome::Ready(_)));
}

#[test]
fn the_secret_key_is_never_shown() {
    let mut world = knowing();
    let shown = world.read("aws/config/client").unwrap();
    assert_eq!(shown["access_key"], "AKIDEXAMPLE");
    assert!(!shown.to_string().contains(SECRET));
    world.write("aws/config/client", json!({ "iam_endpoint": "https://iam.example" })).unwrap();
    world.web.insert("https://iam.example/".to_owned(), (200, entry(WEB_FULL, "AROAEXAMPLE")));
    world.write("aws/role/web", json!({ "bound_iam_principal_arn": WEB })).unwrap();
    assert_eq!(world.asked[0].url, "https://iam.example/", "the key is kept, and the place is new");
}

#[test]
fn a_login_falls_with_what_it_was_decided_by() {
    for change in [
        ("aws/role/web", json!({ "bound_iam_principal_arn": ANN })),
        ("aws/config/client", json!({ "iam_server_id_header_value": "v" })),
        ("aws/config/identity", json!({ "iam_alias": "full_arn" })),
    ] {
        let mut world = world();
        let txn = planned(&mut world);
        world.write(change.0, change.1).unwrap();
        assert!(world.state.apply(&txn).is_err(), "{}", change.0);
    }
}

#[test]
fn a_token_can_be_renewed_as_long_as_its_role_is_for_its_holder() {
    let mut world = world();
    let token = login(&mut world).unwrap().token().to_owned();
    let renew = |world: &mut World| {
        let entry = world.identify(&token).unwrap().entry;
        world.plan(|ctx| renewal_terms(ctx, &entry))
    };
    renew(&mut world).unwrap();
    world.write("aws/role/web", json!({ "bound_iam_principal_arn": ANN })).unwrap();
    let unbound = Error::invalid("the role is no longer bound to this IAM principal, cannot renew");
    assert_eq!(renew(&mut world).unwrap_err(), unbound);
    world.delete("aws/role/web").unwrap();
    world.write("aws/role/web", role(WEB)).unwrap();
    assert!(!world.holds(&token), "one of the same name is another");
}

/// The transaction of a login after STS was asked.
fn planned(world: &mut World) -> conclave_proto::log::Txn {
    loop {
        match world.decide(Operation::Write, "aws/login", &signed(), None).unwrap() {
            PlanOutcome::Blocked(_, Effect::Request(external)) => world.run(external),
            PlanOutcome::Ready(plan) => return plan.txn,
            _ => panic!("neither asked nor done"),
        }
    }
}

#[test]
fn an_imported_token_is_renewed_by_the_ids_and_paths_of_an_imported_role() {
    let mut world = world();
    let auth = login(&mut world).unwrap().auth;
    let bind = |world: &mut World, arn: &str, id: &str| {
        let (table, body) =
            (world.table(), json!({ "bound_iam_principal_arn": arn, "bound_iam_principal_id": id }));
        let plan = world.plan(|ctx| {
            crate::import_aws_role(ctx, &table, "auth/aws/role/web", Payload::new(body.as_object().unwrap()))
        });
        world.state.apply(&plan.unwrap().txn).unwrap();
    };
    let [services, batch] = ["services", "batch"].map(|path| format!("arn:aws:iam::{ACCOUNT}:role/{path}/*"));
    bind(&mut world, &services, "");
    let entry = world.imported(&auth, &json!({ "canonical_arn": WEB, "client_user_id": "AROA1" }));
    for (arn, id, is_renewed) in
        [(WEB, "AROA1", true), (WEB, "AROA2", false), (&services, "", true), (&batch, "", false)]
    {
        bind(&mut world, arn, id);
        assert_eq!(
            world.plan(|ctx| crate::testing::renewal_terms(ctx, &entry)).is_ok(),
            is_renewed,
            "{arn} {id}"
        );
    }
}
