//! `conclave login` and `conclave auth`.

use super::{Outcome, run};

const LOGGED_IN: &str = r#"{"request_id":"r","data":null,"auth":{"client_token":"s.new","accessor":"a",
    "lease_duration":3600,"renewable":true,"policies":["default"]}}"#;

#[test]
fn auth_mounts_are_kept_as_vault_spells_it() {
    let mounts = r#"{"request_id":"r","data":{"people/":{"type":"userpass","accessor":"auth_userpass_1",
        "description":"d"}}}"#;
    for (line, step, expect) in [
        (
            "auth enable -path=people -description=d userpass",
            ("POST sys/auth/people {\"description\":\"d\",\"type\":\"userpass\"}", 204, ""),
            "Success! Enabled userpass auth method at: people/\n",
        ),
        (
            "auth enable approle",
            ("POST sys/auth/approle {\"type\":\"approle\"}", 204, ""),
            "Success! Enabled approle auth method at: approle/\n",
        ),
        (
            "auth disable people/",
            ("DELETE sys/auth/people", 204, ""),
            "Success! Disabled the auth method (if it existed) at: people/\n",
        ),
        (
            "auth tune -max-lease-ttl=30m people",
            ("POST sys/auth/people/tune {\"max_lease_ttl\":\"30m\"}", 204, ""),
            "Success! Tuned the auth method at: people/\n",
        ),
        (
            "auth list",
            ("GET sys/auth", 200, mounts),
            "Path       Type        Accessor           Description\n\
             ----       ----        --------           -----------\n\
             people/    userpass    auth_userpass_1    d\n",
        ),
    ] {
        assert_eq!(run(line, &[step]), Outcome { code: 0, text: expect.to_owned() }, "{line}");
    }
}

#[test]
fn a_login_shows_the_new_token_or_prints_it_alone() {
    let step = ("PUT auth/people/login/bob {\"password\":\"x\"}", 200, LOGGED_IN);
    let line = "login -method=userpass -path=people username=bob password=x";
    let shown = run(&format!("{line} -no-store"), &[step]);
    assert!(
        shown.text.contains("was not stored") && shown.text.contains("\ntoken              s.new\n"),
        "{shown:?}"
    );
    assert_eq!(run(&format!("{line} -token-only"), &[step]), Outcome { code: 0, text: "s.new".to_owned() });
    let quiet = run(&format!("{line} -no-store -no-print"), &[step]);
    assert_eq!(quiet, Outcome { code: 0, text: "Success! You are now authenticated.\n".to_owned() });
    let looked_up = r#"{"request_id":"r","data":{"accessor":"a","ttl":60}}"#;
    let by_token = run("login -no-store s.mine", &[("GET auth/token/lookup-self", 200, looked_up)]);
    assert_eq!(by_token.code, 0, "{by_token:?}");
}

#[test]
fn a_login_by_a_token_of_another_sends_what_it_is_given() {
    let step = ("PUT auth/jwt/login {\"jwt\":\"x.y.z\",\"role\":\"app\"}", 200, LOGGED_IN);
    assert_eq!(run("login -method=jwt -token-only role=app jwt=x.y.z", &[step]).text, "s.new");
    let step = ("PUT auth/k8s/login {\"jwt\":\"x\",\"role\":\"app\"}", 200, LOGGED_IN);
    assert_eq!(run("login -method=kubernetes -path=k8s -token-only role=app jwt=x", &[step]).code, 0);
}

#[test]
fn a_login_shows_the_second_factor_that_is_demanded() {
    let waiting = r#"{"request_id":"r","auth":{"client_token":"","mfa_requirement":{"mfa_request_id":"w",
        "mfa_constraints":{"e":{"any":[{"type":"totp","id":"m","uses_passcode":true,"name":"phone"}]},
        "f":{"any":[{"type":"totp","id":"m","uses_passcode":true,"name":"phone"}]}}}}}"#;
    let validate = "PUT sys/mfa/validate {\"mfa_payload\":{\"m\":[\"123456\"]},\"mfa_request_id\":\"w\"}";
    for (line, first) in [
        (
            "login -token-only -method=userpass username=bob password=x passcode=123456",
            "PUT auth/userpass/login/bob {\"password\":\"x\"}",
        ),
        ("login -token-only -method=cert name=web passcode=123456", "PUT auth/cert/login {\"name\":\"web\"}"),
        ("login -token-only -method=jwt jwt=x passcode=123456", "PUT auth/jwt/login {\"jwt\":\"x\"}"),
        (
            "login -token-only -method=kubernetes -path=k8s role=app jwt=x passcode=123456",
            "PUT auth/k8s/login {\"jwt\":\"x\",\"role\":\"app\"}",
        ),
        (
            "login -token-only -method=approle role_id=r secret_id=s passcode=123456",
            "PUT auth/approle/login {\"role_id\":\"r\",\"secret_id\":\"s\"}",
        ),
    ] {
        let outcome = run(line, &[(first, 200, waiting), (validate, 200, LOGGED_IN)]);
        assert_eq!(outcome, Outcome { code: 0, text: "s.new".to_owned() }, "{line}");
    }
}

#[test]
fn a_login_without_a_token_fails() {
    let nothing = r#"{"request_id":"r","auth":{"client_token":"","accessor":""}}"#;
    for (line, asked) in [
        ("login -method=jwt jwt=x", "PUT auth/jwt/login {\"jwt\":\"x\"}"),
        ("login -method=approle role_id=r", "PUT auth/approle/login {\"role_id\":\"r\"}"),
        ("login -method=cert", "PUT auth/cert/login {}"),
        (
            "login -method=userpass username=bob password=x",
            "PUT auth/userpass/login/bob {\"password\":\"x\"}",
        ),
    ] {
        // A response with an empty token must be neither reported as a success nor stored.
        let outcome = run(&format!("{line} -token-only"), &[(asked, 200, nothing)]);
        assert!(outcome.code == 2 && outcome.text.contains("no token"), "{line}: {outcome:?}");
    }
    assert_eq!(run("login token=", &[]).code, 1);
}

#[test]
fn invalid_login_options_are_a_usage_error_and_a_wrong_password_is_a_refusal() {
    for line in [
        "login -method=radius username=bob password=x",
        "login -method=userpass password=x",
        "login -method=userpass username=a/b password=x",
        "login -method=userpass username=bob password=x other=y",
        "login -method=cert other=y",
        "login -method=approle secret_id=s",
        "login -method=oidc other=y",
        "login -method=aws other=y",
        "login -method=aws aws_access_key_id=AKIA",
        "login -method=aws aws_secret_access_key=x",
        "login -method=aws aws_security_token=x",
        "login a b",
    ] {
        assert_eq!(run(line, &[]).code, 1, "{line}");
    }
    let no = (
        "PUT auth/userpass/login/bob {\"password\":\"x\"}",
        400,
        r#"{"errors":["invalid username or password"]}"#,
    );
    let refused = run("login -method=userpass username=bob password=x", &[no]);
    assert!(refused.code == 2 && refused.text.contains("invalid username or password"), "{refused:?}");
}

#[test]
fn a_second_factor_is_not_reported_as_removed_if_its_group_cannot_be_read() {
    let mounts = r#"{"request_id":"r","data":{"userpass/":{"type":"userpass","accessor":"acc"}}}"#;
    let lookup = r#"POST identity/lookup/entity {"alias_mount_accessor":"acc","alias_name":"bob"}"#;
    let remove = |status: u16, body: &'static str| {
        let script = [
            ("GET sys/auth", 200, mounts),
            ("GET auth/userpass/users/bob", 200, r#"{"request_id":"r","data":{}}"#),
            (lookup, 200, r#"{"request_id":"r","data":{"id":"e-1"}}"#),
            ("GET identity/group/name/totp", status, body),
        ];
        run("auth totp -remove bob", &script)
    };

    let without_group = remove(404, r#"{"errors":[]}"#);
    assert_eq!(without_group.code, 0, "{without_group:?}");

    let denied = remove(403, r#"{"errors":["permission denied"]}"#);
    assert!(denied.code == 2 && denied.text.contains("permission denied"), "{denied:?}");
}
