//! Roles, and the certificates that they give.

use conclave_access::identity::{self, Selector};
use conclave_kernel::PlanOutcome;
use conclave_kernel::backend::Engine as _;
use conclave_kernel::effect::Effect;
use conclave_kernel::{Operation, Query, Request};
use conclave_schema::Payload;

use super::*;
use crate::x509::extension::{self, KeyUsage};

fn allows(world: &mut World, requester: Requester<'_>, name: &str) -> bool {
    let csr = world.csr(
        "",
        &[if name.contains('@') { GeneralName::Email(name.to_owned()) } else { dns(name) }],
        &[],
    );
    let answer = world.send_as(requester, "POST", "pki/sign/r", &json!({"csr": csr}));
    assert!(
        answer.status == 200 || answer.error.contains("not allowed") || answer.error.contains("malformed"),
        "{}",
        answer.error
    );
    answer.status == 200
}

#[test]
fn a_role_allows_its_names_and_no_others() {
    let mut world = World::new();
    let domain = |more: &str| json!({"allowed_domains": "example.com,web-*.test", more: true});
    for (mut role, good, bad) in [
        (json!({}), "localhost a@localhost", "example.com a.localhost *.localhost"),
        (
            json!({"allowed_domains": [""], "allow_subdomains": true, "allow_bare_domains": true, "allow_localhost": false}),
            "",
            "a. example.com localhost",
        ),
        (
            domain("allow_bare_domains"),
            "example.com EXAMPLE.com a@example.com",
            "a.example.com *.example.com *example.com web-1.test",
        ),
        (
            domain("allow_subdomains"),
            "a.example.com a.b.Example.com *.example.com a*.example.com a@b.example.com",
            "example.com aexample.com .example.com a.example.com.evil.org a.*.example.com **.example.com a_b.example.com \
             a@*.example.com evil.org\0.example.com a@evil.org@b.example.com a..example.com",
        ),
        (domain("allow_glob_domains"), "web-1.test web-a.b.test", "example.com web.test web-1.test.org"),
        (json!({"allow_any_name": true, "allow_wildcard_certificates": false}), "a.b", "*.b a*.b a_b"),
        (json!({"allow_any_name": true, "enforce_hostnames": false}), "a_b *", "a\0b a\nb ä.b"),
    ] {
        role["require_cn"] = false.into();
        world.role("pki/roles/r", role.clone());
        for (names, expected) in [(good, true), (bad, false)] {
            for name in names.split(' ').filter(|name| !name.is_empty()) {
                assert_eq!(allows(&mut world, Requester::default(), name), expected, "{role} {name:?}");
            }
        }
    }
}

#[test]
fn empty_lists_of_a_role_allow_nothing() {
    let mut world = World::new();
    for (field, value) in [
        ("uri_sans", "spiffe://a/b"),
        ("other_sans", "1.2.3;UTF8:a"),
        ("user_ids", "a"),
        ("serial_number", "1"),
    ] {
        world.refused(
            "pki/issue/web",
            json!({"common_name": "a.example.com", field: value}),
            "not allowed by this role",
        );
    }
}

#[test]
fn a_value_of_an_identity_is_never_a_pattern_or_a_list() {
    let mut world = World::new();
    let role = json!({
        "allowed_domains": "{{identity.entity.metadata.host}}", "allowed_domains_template": true, "require_cn": false,
        "allow_bare_domains": true, "allow_glob_domains": true, "allow_subdomains": true, "enforce_hostnames": false,
    });
    world.role("pki/roles/r", role);
    for (host, name, expected) in [
        ("a.test", "a.test", true),
        ("a.test", "b.test", false),
        ("*", "b.test", false),
        ("a.test,b.test", "b.test", false),
        ("", "b.", false),
    ] {
        let body = json!({"metadata": {"host": host}});
        let ctx = &mut world.0.context();
        let plan =
            identity::entity::write(ctx, Selector::Any, Payload::new(body.as_object().unwrap())).unwrap();
        world.0.view.apply(&plan.txn).unwrap();
        let entity: Value = serde_json::from_slice(&plan.reply.data.unwrap()).unwrap();
        let requester = Requester { entity_id: entity["id"].as_str().unwrap(), ..Requester::default() };
        assert_eq!(allows(&mut world, requester, name), expected, "{host} {name}");
    }
    assert!(!allows(&mut world, Requester::default(), "{{identity.entity.metadata.host}}"));
}

#[test]
fn each_type_of_key_gets_the_usages_that_it_can_have() {
    let mut world = World::new();
    world.role("pki/roles/r", json!({"key_type": "any", "allow_any_name": true}));
    for (key_type, bits, label, usage) in [
        ("rsa", 0, "RSA PRIVATE", "Digital Signature, Key Encipherment"),
        ("ec", 0, "EC PRIVATE", "Digital Signature, Key Agreement"),
        ("ec", 384, "EC PRIVATE", "Digital Signature, Key Agreement"),
        ("ec", 521, "EC PRIVATE", "Digital Signature, Key Agreement"),
        ("ed25519", 0, "PRIVATE", "Digital Signature"),
    ] {
        let issued = world
            .post("pki/issue/r", json!({"common_name": "a.test", "key_type": key_type, "key_bits": bits}));
        assert_eq!(verified_chain(&issued), 1);
        assert_eq!(
            parsed(&der_of(&issued["certificate"])).key_usage().unwrap().unwrap().value.to_string(),
            usage
        );
        assert!(issued["private_key"].as_str().unwrap().starts_with(&format!("-----BEGIN {label} KEY")));
        // The key is read back, and is that of the certificate.
        world.post(
            "pki/revoke-with-key",
            json!({"serial_number": issued["serial_number"], "private_key": issued["private_key"]}),
        );
    }
    world.role("pki/roles/r", json!({"allow_any_name": true, "key_usage": "KeyEncipherment,CertSign"}));
    world.refused("pki/issue/r", json!({"common_name": "a.test"}), "none of the usages");
}

#[test]
fn an_rsa_key_is_asked_for_only_when_all_else_is_in_order() {
    let mut world = World::new();
    world.role("pki/roles/r", json!({"key_type": "rsa", "key_bits": 3072}));
    let (table, query) = (world.0.table(), Query::default());
    let mut decide = |name: &str| {
        let body = json!({"common_name": name});
        Pki.handle(
            &mut world.0.context(),
            table.find("pki/").unwrap(),
            &Request::new(Operation::Write, "issue/r", &query, body.as_object().unwrap()),
        )
    };
    assert!(
        matches!(decide("localhost"), Ok(PlanOutcome::Blocked(txn, Effect::RsaKey { bits: 3_072 })) if txn.is_empty())
    );
    assert!(decide("example.org").is_err());
}

#[test]
fn a_lifetime_is_within_those_of_the_role_and_the_issuer() {
    let mut world = World::new();
    world.intermediate(json!({"ttl": "10h"}));
    world.role("int/roles/r", json!({"max_ttl": "20h"}));
    let hours = |world: &mut World, ttl: &str| {
        let issued = world.post("int/issue/r", json!({"common_name": "localhost", "ttl": ttl}));
        (issued["expiration"].as_u64().unwrap() * 1_000 - world.0.now_ms).div_ceil(HOUR_MS)
    };
    assert_eq!([hours(&mut world, ""), hours(&mut world, "2h0m0s")], [1, 2]);
    world.refused(
        "int/issue/r",
        json!({"common_name": "localhost", "ttl": "11h"}),
        "beyond the expiration of the CA",
    );
    world.refused(
        "int/issue/r",
        json!({"common_name": "localhost", "not_after": "2001-01-01T00:00:00Z"}),
        "in the past",
    );
    for (behavior, expected) in [("permit", 20), ("truncate", 10)] {
        world.ok("PATCH", "int/issuer/default", json!({"leaf_not_after_behavior": behavior}));
        assert_eq!(hours(&mut world, "30h"), expected);
    }
    world.wait(10 * HOUR_MS);
    world.refused("int/issue/r", json!({"common_name": "localhost"}), "has expired");

    world.ok("PATCH", "pki/issuer/root", json!({"leaf_not_after_behavior": "permit"}));
    let forever = json!({"common_name": "a.example.com", "not_after": "9999-12-31T23:59:59Z"});
    assert_eq!(world.post("pki/issue/web", forever.clone())["expiration"], der::FOREVER_S);
    for bound in ["forbid", "ttl-limited", "2099-01-01T00:00:00Z"] {
        world.ok("PATCH", "pki/roles/web", json!({"not_after_bound": bound}));
        world.refused("pki/issue/web", forever.clone(), "not_after_bound");
    }
}

#[test]
fn a_csr_cannot_make_itself_an_authority_or_choose_the_issuer() {
    let mut world = World::new();
    world.post("pki/root/rotate/internal", json!({"common_name": "Other", "key_type": "ec"}));
    let usage = KeyUsage::from_names(&["DigitalSignature".to_owned()])
        .extension(conclave_keys::key_type::Family::Ec, true)
        .unwrap()
        .unwrap();
    let own = Extension::new(&der::oid("1.2.3.4").unwrap(), false, vec![5, 0]);
    let csr = world.csr("a.example.com", &[], &[extension::authority_constraints(None), usage, own]);
    for (path, has_own) in [("pki/sign/web", false), ("pki/sign-verbatim/web", true)] {
        let der = der_of(&world.post(path, json!({"csr": csr, "issuer_ref": "next"}))["certificate"]);
        let certificate = parsed(&der);
        assert!(!certificate.is_ca() && !certificate.key_usage().unwrap().unwrap().value.key_cert_sign());
        assert_eq!(certificate.issuer().to_string(), "CN=Root");
        assert_eq!(
            certificate.extensions().iter().any(|extension| extension.oid.to_id_string() == "1.2.3.4"),
            has_own
        );
    }
}

#[test]
fn malformed_and_huge_requests_are_refused() {
    let mut world = World::new();
    let good = pem::request(&world.csr("a.example.com", &[dns("b.example.com")], &[])).unwrap();
    for at in 0..good.len() {
        let mut changed = good.clone();
        changed[at] ^= 0x81;
        for wrong in [&changed[..], &good[..at]] {
            crate::fuzzing::parse(&world.0.context(), wrong);
            assert!(csr::Csr::from_der(&world.0.context(), wrong).is_err(), "{at}");
        }
    }
    let many: Vec<_> = (0..1_001).map(|number| dns(&format!("{number}.example.com"))).collect();
    let twice = Extension::new(ALTERNATIVE_NAMES, false, sequence(&[&dns("example.org").der()]));
    for (csr, words) in [
        (String::new(), "is empty"),
        ("x".to_owned(), "no data"),
        (pem::write(csr::LABEL, &vec![0x30; 70_000]), "at most"),
        (world.csr("a.example.com", &many, &[]), "at most"),
        (world.csr("a.example.com", &many[..1], &[twice]), "could not be parsed"),
    ] {
        world.refused("pki/sign/web", json!({"csr": csr}), words);
    }
}

#[test]
fn subjects_stay_within_rfc_5280() {
    let mut world = World::new();
    let long = format!("{}.example.com", "a".repeat(60));
    let der = der_of(&world.post("pki/issue/web", json!({"common_name": long}))["certificate"]);
    assert!(
        parsed(&der).subject().iter().next().is_none()
            && parsed(&der).subject_alternative_name().unwrap().unwrap().critical
    );
    world.refused("pki/issue/web", json!({"common_name": long, "exclude_cn_from_sans": true}), "at most 64");
    world.ok("PATCH", "pki/roles/web", json!({"cn_validations": "email"}));
    world.refused("pki/issue/web", json!({"common_name": long}), "common name not allowed");
    assert!(
        world.0.plan(r#"POST pki/roles/r {"country":"Germany"}"#).unwrap().reply.warnings[0]
            .contains("two letters")
    );
    world.role("pki/roles/r", json!({"allow_any_name": true, "require_cn": false, "country": "DE", "ou": "a,b", "allowed_user_ids": "*"}));
    let issued = world.post("pki/issue/r", json!({"common_name": "bücher.test", "user_ids": "7"}));
    let certificate = Certificate::parse(&der_of(&issued["certificate"])).unwrap();
    assert!(parsed(&certificate.der).subject().to_string().starts_with("C=DE, OU=a, OU=b, CN=bücher.test, "));
    assert!(certificate.names() == [dns("xn--bcher-kva.test")]);
    world.role("pki/roles/r", json!({"require_cn": false}));
    world.refused("pki/issue/r", json!({}), "no name");
}

#[test]
fn certificates_are_listed_in_pages_and_leave_by_themselves() {
    let mut world = World::new();
    let lasting = world.0.view.lasting();
    let mut all = serials_of(&Vec::from_iter((0..12).map(|_| world.issue())));
    assert_eq!(world.0.view.lasting(), lasting);
    let root = world.ok("LIST", "pki/issuers", json!({}))["key_info"]
        .as_object()
        .unwrap()
        .values()
        .next()
        .unwrap()
        .clone();
    all.extend(serials_of([&root]));
    all.sort();
    let mut paged: Vec<String> = Vec::new();
    while let Some(page) = world
        .send(
            "LIST",
            &format!("pki/certs?limit=5&after={}", paged.last().map_or("", |last| last)),
            &json!({}),
        )
        .data["keys"]
        .as_array()
    {
        paged.extend(page.iter().map(|serial| serial.as_str().unwrap().to_owned()));
    }
    assert_eq!(paged, all);
    world.wait(74 * HOUR_MS);
    assert_eq!(world.ok("LIST", "pki/certs/detailed", json!({}))["keys"], json!([root["serial_number"]]));
    assert_eq!(world.get("pki/tidy-status")["state"], "Finished");
}

#[test]
fn what_ends_soon_is_listed_unless_it_is_replaced_or_revoked() {
    let mut world = World::new();
    let mut issue = |name: &str, ttl: &str| {
        world.post("pki/issue/web", json!({"common_name": format!("{name}.example.com"), "ttl": ttl}))
    };
    let [second, first, replaced, _, revoked] =
        [issue("a", "3h"), issue("b", "2h"), issue("c", "1h"), issue("c", "100h"), issue("d", "1h")];
    world.revoke(&revoked);
    let mut listed = |query: &str| {
        let rows = world.get(&format!("pki/expiring?{query}"))["certificates"].clone();
        Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row["serial_number"].clone()))
    };
    assert_eq!(listed("within=24h"), [first["serial_number"].clone(), second["serial_number"].clone()]);
    assert_eq!(listed("within=24h&include_replaced=true&limit=1"), [replaced["serial_number"].clone()]);
}

#[test]
fn a_search_finds_every_certificate_of_a_name_with_its_state() {
    let mut world = World::new();
    let [expired, revoked, valid] = ["1h", "100h", "17520h"].map(|ttl| {
        world.wait(1_000);
        world.post("pki/issue/web", json!({"common_name": "api.example.com", "ttl": ttl}))
    });
    world.revoke(&revoked);
    world.wait(2 * HOUR_MS);

    let mut found = |query: &str| {
        let rows = world.get(&format!("pki/certs/search?{query}"))["certificates"].take();
        Vec::from_iter(
            rows.as_array().unwrap().iter().map(|row| [row["serial_number"].clone(), row["state"].clone()]),
        )
    };
    let all = [(valid, "valid"), (revoked, "revoked"), (expired, "expired")]
        .map(|(issued, state)| [issued["serial_number"].clone(), json!(state)]);
    assert_eq!(found("search=API.example"), all);
    assert_eq!(found("state=revoked"), all[1..2]);
    assert_eq!(found(&format!("search={}", all[2][0].as_str().unwrap().replace(':', ""))), all[2..]);
}

#[test]
fn paths_without_a_token_only_read() {
    let mut world = World::new();
    let issued = world.issue();
    world.post("pki/config/crl", json!({"auto_rebuild": true}));
    world.revoke(&issued);
    let before =
        world.0.view.records().map(|(key, record)| (key.clone(), record.revision)).collect::<Vec<_>>();
    // ACME writes without a token, for requests that an account has signed: see `acme.rs`.
    for row in crate::api::endpoints::ENDPOINTS.iter().filter(|row| row.open) {
        // As in Vault, it names the IDs of keys.
        if row.pattern == "issuers" {
            assert!(row.operations().eq([Operation::List]));
            assert!(!world.send("LIST", "pki/issuers", &json!({})).data_text.contains("PRIVATE"));
            continue;
        }
        assert!(
            row.operations().all(|operation| operation == Operation::Read) || row.pattern == "ocsp",
            "{}",
            row.pattern
        );
        let path = row
            .pattern
            .replace("{issuer_ref}", "root")
            .replace("{serial}", issued["serial_number"].as_str().unwrap());
        let answer = world.send("GET", &format!("pki/{path}"), &json!({}));
        assert!(answer.status == 200 || path.starts_with("ocsp"), "{path}");
        assert!(!answer.data_text.contains("PRIVATE") && !answer.data_text.contains("key_id"), "{path}");
    }
    assert!(world.0.view.records().map(|(key, record)| (key.clone(), record.revision)).eq(before));
}

#[test]
fn a_csr_with_only_impossible_usages_gets_the_usual_ones() {
    let mut world = World::new();
    let encipherment = Extension::new(crate::x509::extension::KEY_USAGE, true, vec![3, 2, 4, 0x30]);
    let csr = world.csr("a.example.com", &[], &[encipherment]);
    let signed = der_of(&world.post("pki/sign-verbatim", json!({"csr": csr, "ttl": "1h"}))["certificate"]);
    assert_eq!(
        parsed(&signed).key_usage().unwrap().unwrap().value.to_string(),
        "Digital Signature, Key Agreement"
    );
}
