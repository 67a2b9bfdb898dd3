//! Issuers that renew themselves, and the findings about those that do not.

use conclave_kernel::backend::Engine as _;

use super::*;

fn findings(world: &mut World) -> Vec<String> {
    let table = world.0.table();
    Pki.findings(&world.0.context(), &table, table.find("int/").unwrap())
        .unwrap()
        .into_iter()
        .map(|finding| finding.problem)
        .collect()
}

fn count(world: &mut World, what: &str) -> usize {
    world.ok("LIST", &format!("int/{what}"), json!({}))["keys"].as_array().unwrap().len()
}

/// With an intermediate for 20 days that renews itself, and a role for certificates of 5 days.
fn renewing() -> (World, Value) {
    let mut world = World::new();
    let signed =
        world.intermediate(json!({"ttl": "480h", "auto_renew": true, "permitted_dns_domains": "localhost"}));
    world.ok("PATCH", "int/issuer/default", json!({"issuer_name": "issuing"}));
    world.role("int/roles/r", json!({"ttl": "120h", "issuer_ref": "issuing"}));
    (world, signed)
}

#[test]
fn an_issuer_renews_itself_and_no_role_fails() {
    for has_own_urls in [false, true] {
        let (mut world, _) = renewing();
        let url =
            if has_own_urls { "http://a.test/issuer/{{issuer_id}}/crl/der" } else { "http://a.test/crl" };
        world.post("int/config/urls", json!({"crl_distribution_points": url, "enable_templating": true}));
        let (mut signers, mut issued) = (Vec::new(), Vec::new());
        for _ in 0..45 {
            world.wait(DAY_MS);
            issued.push(world.post("int/issue/r", json!({"common_name": "localhost"})));
            assert_eq!((verified_chain(&issued[issued.len() - 1]), findings(&mut world)), (2, Vec::new()));
            signers
                .push(Certificate::parse(&der_of(&world.get("int/issuer/default")["certificate"])).unwrap());
            // The oldest that is still valid may be of the previous issuer.
            assert_eq!(world.status("int", &issued[issued.len().saturating_sub(5)]), "good");
        }
        signers.dedup_by_key(|signer| signer.der.clone());
        assert_eq!(signers.len(), 5);
        assert!(signers.iter().all(|signer| parsed(&signer.der).name_constraints().unwrap().is_some()));
        assert!(
            signers
                .iter()
                .all(|signer| signer.scope() == signers[0].scope() && signer.key_id() == signers[0].key_id())
        );
        world.post("int/revoke", json!({"serial_number": issued[39]["serial_number"]}));
        assert_ne!(issued[39]["issuing_ca"], issued[44]["issuing_ca"]);
        assert_eq!(world.crl("int/issuer/default", "crl").serials, serials_of([&issued[39]]));
        // The root, the current issuer and the previous one.
        assert_eq!([count(&mut world, "issuers"), count(&mut world, "keys")], [3, 1]);
    }
}

#[test]
fn renewal_needs_the_consent_of_the_parent_and_ends_with_it() {
    let mut world = World::new();
    world.intermediate(json!({"ttl": "480h"}));
    assert!(
        world
            .send("PATCH", "int/issuer/default", &json!({"auto_renew": true}))
            .error
            .contains("has signed with auto_renew")
    );
    assert!(
        Pki.sudo_reason("issuer/a/sign-intermediate", json!({"auto_renew": "true"}).as_object().unwrap())
            .is_some()
    );

    // Before the successor is made, and while it waits.
    for (days, issuers) in [(1, 2), (10, 3)] {
        let (mut world, signed) = renewing();
        world.wait(days * DAY_MS);
        world.revoke(&signed);
        world.wait(4 * DAY_MS);
        world.wait(4 * DAY_MS);
        assert_eq!(der_of(&world.get("int/issuer/issuing")["certificate"]), der_of(&signed["certificate"]));
        assert_eq!(count(&mut world, "issuers"), issuers);
        assert!(findings(&mut world)[0].contains("is revoked"));
    }
}

#[test]
fn the_doctor_names_an_issuer_that_its_parent_has_revoked() {
    let mut world = World::new();
    let signed = world.intermediate(json!({"ttl": "8760h"}));
    assert_eq!(findings(&mut world), Vec::<String>::new());
    world.ok("DELETE", "int/issuer/default", json!({}));
    world.revoke(&signed);
    world.post("int/intermediate/set-signed", json!({"certificate": signed["certificate"]}));
    assert!(findings(&mut world)[0].contains("at int/ is revoked at pki/"));
    world.ok("PATCH", "int/issuer/default", json!({"usage": "read-only,crl-signing,ocsp-signing"}));
    assert_eq!(findings(&mut world), Vec::<String>::new());
}

#[test]
fn a_renewal_stays_within_its_parent() {
    let mut world = World::empty();
    let root = world
        .post("pki/root/generate/internal", json!({"common_name": "Root", "key_type": "ec", "ttl": "600h"}));
    world.intermediate(json!({"ttl": "480h", "auto_renew": true}));
    world.role("int/roles/r", json!({"ttl": "24h"}));
    let from_s = root["expiration"].as_i64().unwrap() - 24 * 3_600;
    assert_eq!(world.get("int/expiring")["roles"][0]["fails_from"], der::time_text(from_s));
    (0..20).for_each(|_| world.wait(DAY_MS));
    assert_eq!(
        Certificate::parse(&der_of(&world.get("int/issuer/default")["certificate"])).unwrap().not_after_s,
        root["expiration"]
    );
    assert_eq!(count(&mut world, "issuers"), 3);
    assert!(findings(&mut world)[0].contains("its parent expires too soon"));
}

#[test]
fn the_doctor_names_the_moment_at_which_a_role_begins_to_fail() {
    let mut world = World::new();
    let end_s = world.intermediate(json!({"ttl": "2400h"}))["expiration"].as_i64().unwrap();
    world.role("int/roles/long", json!({"ttl": "960h"}));
    world.role("int/roles/short", json!({}));
    world.wait(29 * DAY_MS);
    assert_eq!(findings(&mut world), Vec::<String>::new());
    world.wait(2 * DAY_MS);
    let from_s = end_s - 960 * 3_600;
    assert!(
        findings(&mut world)[0]
            .ends_with(&format!("These roles will fail: long from {}", der::time_text(from_s)))
    );
    assert_eq!(world.get("int/expiring")["roles"][0]["fails_from"], der::time_text(from_s));
    world.0.now_ms = from_s.cast_unsigned() * 1_000;
    world.post("int/issue/long", json!({"common_name": "localhost"}));
    world.wait(1_000);
    world.refused("int/issue/long", json!({"common_name": "localhost"}), "beyond the expiration");
}
