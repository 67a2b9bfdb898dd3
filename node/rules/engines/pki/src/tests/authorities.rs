//! Roots, intermediates and their chains, and the calls of the clients that manage them.

use super::*;

#[test]
fn consul_sets_up_its_authorities() {
    let mut world = World::empty();
    assert_eq!(
        ["none", "pki"].map(|mount| world.send("GET", &format!("{mount}/ca/pem"), &json!({})).status),
        [404, 204]
    );
    let fields = json!({"common_name": "pri-1.vault.ca.1.consul", "uri_sans": "spiffe://1.consul", "key_type": "ec", "key_bits": 256});
    world.post("pki/root/generate/internal", fields.clone());
    world.role("int/roles/leaf", json!({"key_type": "any", "allow_any_name": true, "allowed_uri_sans": "spiffe://*", "no_store": true, "require_cn": false}));
    for round in 0..2 {
        let request = world.post("int/intermediate/generate/internal", fields.clone());
        let body = json!({"csr": request["csr"], "use_csr_values": true, "format": "pem_bundle", "max_path_length": 0, "ttl": "24h"});
        let signed = world.post("pki/root/sign-intermediate", body);
        let imported =
            world.send("POST", "int/intermediate/set-signed", &json!({"certificate": signed["certificate"]}));
        assert_eq!(
            imported.warnings.iter().any(|warning| warning.contains("default issuer is unchanged")),
            round == 1
        );
        let (id, _) = imported.data["mapping"]
            .as_object()
            .unwrap()
            .iter()
            .find(|(_, key)| **key == request["key_id"])
            .unwrap();
        let mut config = world.get("int/config/issuers");
        config["default"] = id.as_str().into();
        world.post("int/config/issuers", config);
        let csr = world.csr("", &[GeneralName::Uri("spiffe://1.consul/svc/web".to_owned())], &[]);
        let issued = world.post("int/sign/leaf", json!({"csr": csr, "ttl": "1h"}));
        assert_eq!(
            (verified_chain(&issued), der_of(&issued["issuing_ca"])),
            (2, der_of(&signed["certificate"]))
        );
        world.refused(
            "int/root/sign-intermediate",
            json!({"csr": csr, "common_name": "Deeper"}),
            "max path length of zero",
        );
    }
}

#[test]
fn cert_manager_sends_only_texts_and_spire_gets_a_list() {
    let mut world = World::new();
    let csr = world.csr("a.example.com", &[dns("a.example.com")], &[]);
    let body = json!({
        "csr": csr, "common_name": "a.example.com", "alt_names": "", "ip_sans": "", "uri_sans": "", "ttl": "2160h0m0s",
        "exclude_cn_from_sans": "true",
    });
    for path in ["pki/sign/web", "pki/sign-verbatim"] {
        assert_eq!(verified_chain(&world.post(path, body.clone())), 1);
    }
    let signed = world.post(
        "pki/root/sign-intermediate",
        json!({"csr": csr, "common_name": "SPIRE", "organization": "SPIFFE", "country": "US", "ttl": "3600"}),
    );
    assert_eq!(verified_chain(&signed), 1);
    assert_eq!(parsed(&der_of(&signed["certificate"])).subject().to_string(), "C=US, O=SPIFFE, CN=SPIRE");
}

#[test]
fn terraform_reads_back_what_it_wrote() {
    let mut world = World::empty();
    let root = world.post(
        "pki/issuers/generate/root/internal",
        json!({"common_name": "Root", "key_type": "rsa", "key_bits": 2048}),
    );
    let path = format!("pki/issuer/{}", root["issuer_id"].as_str().unwrap());
    let text =
        String::from_utf8(world.send("GET", &format!("{path}/pem"), &json!({})).raw.unwrap().bytes).unwrap();
    assert_eq!(parsed(&der_of(&text.into())).raw_serial_as_string(), root["serial_number"]);
    world.ok("PATCH", &path, json!({"issuer_name": "a"}));
    let patched = world.ok(
        "PATCH",
        &path,
        json!({"revocation_signature_algorithm": "sha384withrsapss", "manual_chain": ["self"]}),
    );
    assert_eq!(
        (&patched["issuer_name"], &patched["revocation_signature_algorithm"]),
        (&json!("a"), &json!("SHA384WithRSAPSS"))
    );
    assert_eq!(world.get(&path), patched);
    world.ok("DELETE", &path, json!({}));
    let missing = world.send("GET", &format!("{path}/pem"), &json!({}));
    assert_eq!((missing.status, missing.error.as_str()), (500, "unable to find PKI issuer for reference"));
}

#[test]
fn a_chain_has_both_paths_after_cross_signing_unless_one_is_chosen() {
    let mut world = World::new();
    world.intermediate(json!({"ttl": "24h"}));
    world.role("int/roles/r", json!({}));
    let (old, new) = (
        world.get("pki/issuer/root"),
        world.post("pki/root/rotate/internal", json!({"common_name": "New", "key_type": "ec"})),
    );
    let crossed = world.post("pki/issuer/next/sign-self-issued", json!({"certificate": old["certificate"]}));
    let bundle =
        format!("{}\n{}", crossed["certificate"].as_str().unwrap(), new["certificate"].as_str().unwrap());
    let ids =
        world.post("int/issuers/import/cert", json!({"pem_bundle": bundle}))["imported_issuers"].clone();
    let chain = world.post("int/issue/r", json!({"common_name": "localhost"}))["ca_chain"].clone();
    let pem = |text: &serde_json::Value| text.as_str().unwrap().trim().to_owned();
    assert_eq!(
        Vec::from_iter(chain.as_array().unwrap()[1..].iter().map(pem)),
        [&old, &crossed, &new].map(|link| pem(&link["certificate"]))
    );
    world.ok("PATCH", "int/issuer/default", json!({"manual_chain": ["self", ids[0], ids[1]]}));
    assert_eq!(verified_chain(&world.post("int/issue/r", json!({"common_name": "localhost"}))), 3);

    // The same key and name under the new root: one issuer to verifiers, with one CRL.
    let csr = world.post("int/intermediate/cross-sign", json!({"common_name": "Issuing"}))["csr"].clone();
    let signed = world.post("pki/issuer/next/sign-intermediate", json!({"csr": csr, "ttl": "24h"}));
    let id = world.post("int/intermediate/set-signed", json!({"certificate": signed["certificate"]}))["imported_issuers"][0].clone();
    let issued = world.post("int/issue/r", json!({"common_name": "localhost"}));
    world.post("int/revoke", json!({"serial_number": issued["serial_number"]}));
    assert_eq!(
        world.crl(&format!("int/issuer/{}", id.as_str().unwrap()), "crl").serials,
        serials_of([&issued])
    );
}

#[test]
fn name_constraints_are_written_and_respected() {
    let mut world = World::new();
    let signed = world.intermediate(json!({
        "ttl": "24h", "permitted_dns_domains": "example.com", "excluded_dns_domains": "secret.example.com",
        "permitted_ip_ranges": "10.0.0.0/8", "permitted_uri_domains": ".example.com", "permitted_email_addresses": "example.com",
    }));
    assert_eq!(
        parsed(&der_of(&signed["certificate"]))
            .name_constraints()
            .unwrap()
            .unwrap()
            .value
            .permitted_subtrees
            .as_ref()
            .unwrap()
            .len(),
        4
    );
    world.role("int/roles/r", json!({"allow_any_name": true, "allowed_uri_sans": "*"}));
    for (field, good, bad) in [
        (
            "alt_names",
            "example.com,a.example.com,*.a.example.com,a@example.com",
            "aexample.com a.secret.example.com *.example.com a@b.example.com",
        ),
        ("ip_sans", "10.1.1.1", "11.0.0.1 ::1"),
        ("uri_sans", "spiffe://a.example.com/x", "spiffe://example.com/x urn:a:b"),
    ] {
        world.post("int/issue/r", json!({"common_name": "example.com", field: good}));
        bad.split(' ').for_each(|name| {
            world.refused(
                "int/issue/r",
                json!({"common_name": "example.com", field: name}),
                "name constraints",
            )
        });
    }
}

#[test]
fn an_authority_moves_with_its_key_and_nothing_else_is_imported() {
    let mut world = World::empty();
    let root = world.post(
        "pki/root/generate/exported",
        json!({"common_name": "Root", "key_type": "ed25519", "format": "pem_bundle"}),
    );
    assert!(
        !world.0.view.contains(b"Root")
            && !world.0.view.contains(root["serial_number"].as_str().unwrap().as_bytes())
    );
    world.refused(
        "int/issuers/import/cert",
        json!({"pem_bundle": root["certificate"]}),
        "private keys found",
    );
    let imported = world.post("int/config/ca", json!({"pem_bundle": root["certificate"]}));
    assert_eq!(
        world.post("int/config/ca", json!({"pem_bundle": root["certificate"]}))["existing_keys"],
        imported["imported_keys"]
    );
    world.role("int/roles/r", json!({}));
    let issued = world.post("int/issue/r", json!({"common_name": "localhost"}));
    assert_eq!(verified_chain(&issued), 1);
    world.refused("int/issuers/import/cert", json!({"pem_bundle": issued["certificate"]}), "not of a CA");
    let encrypted = root["certificate"].as_str().unwrap().replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    world.refused("int/config/ca", json!({"pem_bundle": encrypted}), "decrypt it");
    assert!(world.send("DELETE", "int/key/default", &json!({})).error.contains("Key in Use"));
}

#[test]
fn a_revoked_issuer_is_on_its_parents_crl_and_issues_no_more() {
    let mut world = World::new();
    let csr =
        world.post("pki/intermediate/generate/internal", json!({"common_name": "Issuing", "key_type": "ec"}))
            ["csr"]
            .clone();
    let signed = world.post("pki/root/sign-intermediate", json!({"csr": csr}));
    let id = world.post("pki/intermediate/set-signed", json!({"certificate": signed["certificate"]}))["imported_issuers"][0].clone();
    let path = format!("pki/issuer/{}", id.as_str().unwrap());
    world.refused("pki/revoke", json!({"serial_number": signed["serial_number"]}), "its own CRL");
    world.post(&format!("{path}/revoke"), json!({}));
    assert_eq!((world.root_crl().serials, world.status("pki", &signed)), (serials_of([&signed]), "revoked"));
    world.refused(&path, json!({"usage": "issuing-certificates"}), "it is revoked");
    world.post(&path, json!({}));
    world.refused(
        &format!("{path}/issue/web"),
        json!({"common_name": "a.example.com"}),
        "does not have the usage",
    );
}

#[test]
fn an_imported_issuer_keeps_its_id_and_its_place_as_the_default() {
    let mut world = World::empty();
    let [old, new] = ["old", "new"]
        .map(|name| world.post("pki/root/generate/exported", json!({"common_name": name, "key_type": "ec"})));
    let import = |root: &Value, id: &Value| json!({"pem_bundle": root["certificate"], "issuer_id": id});
    world.refused("int/issuers/import/cert", import(&old, &json!("default")), "UUID");
    world.post("int/issuers/import/cert", import(&old, &old["issuer_id"]));
    world.refused("int/issuers/import/cert", import(&new, &old["issuer_id"]), "another issuer");
    world.post("int/issuers/import/cert", import(&new, &new["issuer_id"]));
    world.post("int/config/issuers", json!({"default": new["issuer_id"]}));
    for root in [&old, &new] {
        world.post("int/keys/import", json!({"pem_bundle": root["private_key"]}));
    }
    assert_eq!(
        world.get("int/issuer/default")["certificate"].as_str().map(str::trim),
        new["certificate"].as_str()
    );
}

#[test]
fn a_bundle_that_cannot_be_read_is_refused_with_what_to_do() {
    let mut world = World::empty();
    for (label, advice) in
        [("ENCRYPTED PRIVATE KEY", "openssl pkey"), ("PKCS7", "openssl pkcs7"), ("OTHER", "PEM")]
    {
        let bundle = format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        world.refused("pki/config/ca", json!({"pem_bundle": bundle}), advice);
    }
}

#[test]
fn spaces_in_the_urls_of_active_directory_are_encoded() {
    let mut world = World::new();
    world.refused(
        "pki/config/urls",
        json!({"ocsp_servers": "http://a.test/x http://b.test/y"}),
        "invalid URL",
    );
    world.post("pki/config/urls", json!({"crl_distribution_points": ["ldap:///CN=My CA,CN=CDP?x"]}));
    assert!(
        String::from_utf8_lossy(&der_of(&world.issue()["certificate"]))
            .contains("ldap:///CN=My%20CA,CN=CDP?x")
    );
}

#[test]
fn an_authority_keeps_the_encoding_of_its_name_when_it_is_issued_again() {
    let fields = json!({"common_name": "Root", "organization": "Example, Inc.", "key_ref": "k"});
    let subject = |issued: Value| parsed(&der_of(&issued["certificate"])).subject().to_string();
    for (path, expected) in [("root", "O=Example, O=Inc., CN=Root"), ("keys", "O=Inc. + O=Example, CN=Root")]
    {
        let (mut world, mut request) = (World::new(), fields.clone());
        (request["key_type"], request["key_name"]) = ("ec".into(), "k".into());
        world.post(&format!("int/{path}/generate/internal"), request.clone());
        assert_eq!(subject(world.post("int/root/generate/existing", fields.clone())), expected);
        request["csr"] = world.post("int/intermediate/cross-sign", fields.clone())["csr"].clone();
        assert_eq!(subject(world.post("pki/root/sign-intermediate", request)), expected);
    }
}
