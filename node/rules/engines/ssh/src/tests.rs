//! The engine in a cluster of one node in memory. OpenSSH itself judges it in `node/tests/wire/ssh.py`.

use conclave_access::identity::{self, Selector};
use conclave_kernel::backend::Engines;
use conclave_kernel::plan::Requester;
use conclave_schema::Payload;
use conclave_system::testing::engines::{Answer, Harness, settle_with};
use serde_json::{Value, json};
use ssh_key::{Certificate, PrivateKey, PublicKey};

use crate::Ssh;

const ENGINES: Engines = Engines(&[&Ssh]);

fn send(harness: &mut Harness, entity_id: &str, path: &str, body: Value) -> Answer {
    let requester = Requester { entity_id, ..Requester::default() };
    harness.send_with(&format!("POST ssh/{path} {body}"), requester, |_| panic!("no other system is changed"))
}

#[track_caller]
fn post(harness: &mut Harness, path: &str, body: Value) -> Value {
    let answer = send(harness, "", path, body);
    assert!(answer.status < 300, "{path}: {}", answer.error);
    answer.data
}

fn role(harness: &mut Harness, mut settings: Value) {
    (settings["key_type"], settings["allow_user_certificates"], settings["allow_host_certificates"]) =
        ("ca".into(), true.into(), true.into());
    post(harness, "roles/r", settings);
}

/// With an issuer, and the role `r` for anybody.
fn harness() -> Harness {
    let mut harness = Harness::new(ENGINES);
    harness.send(r#"POST sys/mounts/ssh {"type":"ssh"}"#);
    post(&mut harness, "config/ca", json!({"key_type": "ed25519"}));
    role(
        &mut harness,
        json!({"allowed_users": "*", "allowed_domains": "*", "default_user": "a", "ttl": "1h"}),
    );
    harness
}

/// `None`: it is refused.
fn issue(harness: &mut Harness, entity_id: &str, mut body: Value) -> Option<Certificate> {
    body["key_type"] = "ed25519".into();
    let answer = send(harness, entity_id, "issue/r", body);
    assert!([200, 400].contains(&answer.status), "{}", answer.error);
    Some(Certificate::from_openssh(answer.data["signed_key"].as_str()?.trim()).unwrap())
}

fn is_listed(harness: &mut Harness, certificate: &Certificate) -> bool {
    let answer = harness.send("GET ssh/krl");
    assert_eq!(answer.status, 200);
    answer.raw.unwrap().bytes.windows(8).any(|bytes| bytes == certificate.serial().to_be_bytes())
}

#[test]
fn each_type_of_key_signs_and_comes_back_from_its_export() {
    let mut harness = harness();
    for (key_type, bits) in [("ed25519", 0), ("ec", 256), ("ec", 384), ("ec", 521), ("rsa", 2_048)] {
        let made = post(&mut harness, "issue/r", json!({"key_type": key_type, "key_bits": bits}));
        let public = PrivateKey::from_openssh(made["private_key"].as_str().unwrap())
            .unwrap()
            .public_key()
            .to_openssh()
            .unwrap();
        let issuer = post(
            &mut harness,
            "config/ca",
            json!({"private_key": made["private_key"], "public_key": public}),
        );
        assert_eq!(issuer["public_key"], public, "the key reads back as it was written");
        let signed = post(&mut harness, "sign/r", json!({"public_key": public, "valid_principals": "b, a"}));
        let certificate = Certificate::from_openssh(signed["signed_key"].as_str().unwrap().trim()).unwrap();
        let trusted = PublicKey::from_openssh(issuer["public_key"].as_str().unwrap().trim()).unwrap();
        assert_eq!(certificate.signature_key(), trusted.key_data());
        assert!((certificate.valid_after()..certificate.valid_before()).contains(&(harness.now_ms / 1_000)));
        // A revocation checks the signature. The byte that is changed is one of the nonce.
        let mut changed = certificate.to_bytes().unwrap();
        changed[50] ^= 1;
        for (presented, is_taken) in
            [(&Certificate::from_bytes(&changed).unwrap(), false), (&certificate, true)]
        {
            let answer =
                send(&mut harness, "", "revoke", json!({"signed_key": presented.to_openssh().unwrap()}));
            assert_eq!(answer.status < 300, is_taken, "{key_type} {bits}: {}", answer.error);
        }
        assert_eq!(
            (certificate.valid_principals(), certificate.valid_before() - certificate.valid_after()),
            (&["a", "b"].map(String::from)[..], 3_630)
        );
        for wrong in [signed["signed_key"].clone(), "x".into(), public[..public.len() - 8].into()] {
            assert_eq!(send(&mut harness, "", "sign/r", json!({"public_key": wrong})).status, 400);
        }
    }
}

#[test]
fn empty_lists_and_empty_principals_mean_nobody() {
    let mut harness = harness();
    for (settings, body, expected) in [
        (json!({}), json!({}), false),
        (json!({}), json!({"valid_principals": "root"}), false),
        (json!({"allowed_users": "*"}), json!({"valid_principals": " , "}), false),
        (json!({"allowed_users": "a,*"}), json!({"valid_principals": "root"}), false),
        (json!({"allowed_users": "a"}), json!({"valid_principals": ["a,root"]}), false),
        (json!({"allow_empty_principals": true}), json!({}), true),
        (
            json!({"allow_empty_principals": true, "default_user": "{{identity.entity.name}}", "default_user_template": true}),
            json!({}),
            false,
        ),
        (
            json!({"allowed_users": "a"}),
            json!({"valid_principals": "a", "extensions": {"permit-pty": ""}}),
            false,
        ),
        (json!({"allow_subdomains": true}), json!({"cert_type": "host", "valid_principals": "a."}), false),
        (
            json!({"allowed_domains": "b.c", "allow_subdomains": true}),
            json!({"cert_type": "host", "valid_principals": "a.b.c"}),
            true,
        ),
        (
            json!({"allowed_domains": "b.c", "allow_subdomains": true}),
            json!({"cert_type": "host", "valid_principals": "a.b.c,ab.c"}),
            false,
        ),
        (
            json!({"allowed_domains": "b.c", "allow_subdomains": true}),
            json!({"cert_type": "host", "valid_principals": "b.c"}),
            false,
        ),
        (
            json!({"allowed_users": "a", "max_ttl": "1h"}),
            json!({"valid_principals": "a", "ttl": "2h"}),
            false,
        ),
        (
            json!({"allowed_users": "a", "allowed_user_key_lengths": {"rsa": [4096]}}),
            json!({"valid_principals": "a"}),
            false,
        ),
    ] {
        role(&mut harness, settings.clone());
        assert_eq!(issue(&mut harness, "", body.clone()).is_some(), expected, "{settings} {body}");
    }
}

#[test]
fn a_value_of_an_identity_is_one_principal() {
    let mut harness = harness();
    let template = "{{identity.entity.metadata.user}}";
    role(
        &mut harness,
        json!({"allowed_users": template, "allowed_users_template": true, "default_user": template, "default_user_template": true}),
    );
    for (user, wanted, expected) in [
        ("ann", None, true),
        ("ann", Some("root"), false),
        ("ann,root", Some("root"), false),
        ("ann,root", None, false),
        ("*", Some("*"), false),
    ] {
        let (ctx, body) = (&mut harness.context(), json!({"metadata": {"user": user}}));
        let plan =
            identity::entity::write(ctx, Selector::Any, Payload::new(body.as_object().unwrap())).unwrap();
        harness.view.apply(&plan.txn).unwrap();
        let entity: Value = serde_json::from_slice(&plan.reply.data.unwrap()).unwrap();
        let body = wanted.map_or(json!({}), |name| json!({"valid_principals": name}));
        assert_eq!(
            issue(&mut harness, entity["id"].as_str().unwrap(), body).is_some(),
            expected,
            "{user} {wanted:?}"
        );
    }
}

#[test]
fn a_request_cannot_shed_the_options_of_its_role() {
    let mut harness = harness();
    for allowed in ["", "*"] {
        role(
            &mut harness,
            json!({"allowed_users": "a", "default_user": "a", "allowed_critical_options": allowed, "default_critical_options": {"force-command": "backup"}}),
        );
        assert!(issue(&mut harness, "", json!({"critical_options": {"force-command": "sh"}})).is_none());
        let certificate =
            issue(&mut harness, "", json!({"critical_options": {"source-address": "10.0.0.1"}})).unwrap();
        assert_eq!(
            Vec::from_iter(certificate.critical_options().keys()),
            ["force-command", "source-address"]
        );
    }
}

#[test]
fn revoked_certificates_are_listed_until_they_have_ended() {
    let mut harness = harness();
    let [first, second, kept] = [(); 3].map(|()| issue(&mut harness, "", json!({})).unwrap());
    post(&mut harness, "revoke", json!({"serial_number": format!("00{:X}", first.serial())}));
    let lasting = harness.view.lasting();
    post(&mut harness, "revoke", json!({"signed_key": second.to_openssh().unwrap()}));
    assert_eq!([&first, &second, &kept].map(|one| is_listed(&mut harness, one)), [true, true, false]);
    harness.send("DELETE ssh/config/ca");
    assert!(is_listed(&mut harness, &first));
    assert_eq!(
        send(&mut harness, "", "revoke", json!({"signed_key": kept.to_openssh().unwrap()})).status,
        400
    );
    harness.now_ms += 26 * 3_600_000;
    assert!(!is_listed(&mut harness, &first) && harness.view.lasting() == lasting);
}

#[test]
fn the_user_certificates_of_one_person_are_revoked_and_a_restore_does_not_undo_it() {
    let mut harness = harness();
    let mut own = vec![issue(&mut harness, "ann", json!({})).unwrap()];
    let mut restored = harness.fork();
    own.extend((0..9).map(|_| issue(&mut harness, "ann", json!({})).unwrap()));
    let others = [("bob", json!({})), ("ann", json!({"cert_type": "host", "valid_principals": "h"}))]
        .map(|(who, body)| issue(&mut harness, who, body).unwrap());
    post(&mut harness, "revoke", json!({"entity_id": "ann"}));
    assert_eq!(harness.housekeep(), 3);

    restored.merge(&harness);
    for harness in [&mut harness, &mut restored] {
        assert!(
            own.iter().all(|one| is_listed(harness, one))
                && !others.iter().any(|one| is_listed(harness, one))
        );
        assert_eq!(send(harness, "", "revoke", json!({"entity_id": "bob"})).status, 202);
        harness.housekeep();
        assert!(is_listed(harness, &others[0]));
    }
}

#[test]
fn a_password_works_once_and_ends_with_its_lease() {
    let mut harness = harness();
    post(
        &mut harness,
        "roles/o",
        json!({"key_type": "otp", "default_user": "u", "cidr_list": "10.0.0.0/8", "exclude_cidr_list": "10.9.0.0/16"}),
    );
    for body in [
        json!({"ip": "11.0.0.1"}),
        json!({"ip": "::ffff:10.9.0.1"}),
        json!({"ip": "10.0.0.1", "username": "root"}),
    ] {
        assert_eq!(send(&mut harness, "", "creds/o", body).status, 400);
    }
    let password = post(&mut harness, "creds/o", json!({"ip": "10.0.0.1"}))["key"].clone();
    assert!(!harness.view.contains(password.as_str().unwrap().as_bytes()));
    // Two hosts ask at once, at two nodes.
    let [first, second] =
        [(); 2].map(|()| harness.plan(&format!("POST ssh/verify {}", json!({"otp": password}))).unwrap());
    assert_eq!(
        serde_json::from_slice::<Value>(&first.reply.data.unwrap()).unwrap(),
        json!({"username": "u", "ip": "10.0.0.1", "role_name": "o"})
    );
    assert!(harness.view.apply(&first.txn).is_ok() && harness.view.apply(&second.txn).is_err());

    let requester =
        Requester { owner: "gone", expires_at_ms: harness.now_ms + 1_000, ..Requester::default() };
    let password = harness
        .send_with(r#"POST ssh/creds/o {"ip":"10.0.0.1"}"#, requester, |_| panic!("nothing is changed"))
        .data["key"]
        .clone();
    harness.now_ms += 1_000;
    settle_with(&mut harness, |_| panic!("no other system is changed"));
    assert_eq!(send(&mut harness, "", "verify", json!({"otp": password})).error, "OTP not found");
    assert_eq!(
        post(&mut harness, "verify", json!({"otp": "verify-echo-request"}))["message"],
        "verify-echo-response"
    );
}

#[test]
fn a_restore_keeps_a_deleted_issuer_deleted_and_its_replacement_in_use() {
    let mut harness = harness();
    let mut restored = harness.fork();
    harness.send("DELETE ssh/config/ca");
    let new = post(&mut harness, "config/ca", json!({"key_type": "ed25519"}));
    assert!(restored.merge(&harness).warnings.iter().any(|warning| warning.contains("stays deleted")));
    assert_eq!(restored.send("GET ssh/trust").data["public_keys"], new["public_key"]);
    assert_eq!(post(&mut restored, "issue/r", json!({"key_type": "ed25519"}))["issuer_id"], new["issuer_id"]);
}

#[test]
fn an_issuer_that_only_an_exact_restore_has_removed_comes_back() {
    let mut kept = harness();
    let mut exact = kept.fork();
    let new = post(&mut kept, "config/ca", json!({"key_type": "ed25519"}));
    post(&mut exact, "issuer/default", json!({"issuer_name": "first"}));
    kept.merge(&exact);
    assert_eq!(kept.send("GET ssh/config/ca").data, new);
}
