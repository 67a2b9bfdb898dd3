use bytes::Bytes;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::{Error, Operation};
use conclave_schema::Payload;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, CustomExtension,
    DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType,
    SerialNumber, date_time_ymd,
};
use serde_json::{Value, json};

use crate::testing::World;

const UNTRUSTED: &str = "invalid certificate or no client certificate supplied";
const UNSUITABLE: &str = "no chain matching all constraints could be found for this login certificate";
const OID: [u64; 5] = [1, 2, 3, 4, 5];

/// An authority with a key of its own.
pub(super) struct Authority(pub(super) CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    pub(super) fn new(name: &str) -> Self {
        Self(
            CertifiedIssuer::self_signed(
                Self::params(name),
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            )
            .unwrap(),
        )
    }

    pub(super) fn below(&self, name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self(CertifiedIssuer::signed_by(Self::params(name), key, &self.0).unwrap())
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(super) fn der(&self) -> Bytes {
        Bytes::copy_from_slice(self.0.der())
    }

    pub(super) fn issue(&self, params: &CertificateParams) -> Bytes {
        self.issue_for(params, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
    }

    pub(super) fn issue_for(&self, params: &CertificateParams, key: &KeyPair) -> Bytes {
        Bytes::copy_from_slice(params.signed_by(key, &self.0).unwrap().der())
    }

    pub(super) fn crl(&self, serials: &[u64]) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2024, 1, 1),
            next_update: date_time_ymd(2034, 1, 1),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }
}

/// A client's certificate, valid far around the time of the tests.
pub(super) fn client(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.serial_number = Some(SerialNumber::from(7_u64));
    params.use_authority_key_identifier_extension = true;
    params
}

pub(super) fn pem(der: &Bytes) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

impl World {
    pub(super) fn role(&mut self, name: &str, body: Value) {
        self.write(&format!("cert/certs/{name}"), body).unwrap();
    }

    /// Logs in with these certificates; returns the role that accepted them.
    pub(super) fn show(&mut self, certificates: &[Bytes]) -> Result<String, String> {
        self.show_to(certificates, json!({}))
            .map(|auth| auth["metadata"]["cert_name"].as_str().unwrap().to_owned())
    }

    pub(super) fn show_to(&mut self, certificates: &[Bytes], body: Value) -> Result<Value, String> {
        self.certificates = Some(certificates.to_vec());
        self.write("cert/login", body).map(|answer| answer.auth).map_err(|error| error.to_string())
    }
}

fn refused(message: &str) -> Result<String, String> {
    Err(message.to_owned())
}

#[test]
fn ever_new_certificates_leave_nothing_behind_their_tokens() {
    let (mut world, authority) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": authority.pem() }));
    for number in 1..=5_u64 {
        let mut params = client("alice");
        params.serial_number = Some(number.into());
        let auth = world.show_to(&[authority.issue(&params)], json!({})).unwrap();
        assert_eq!(auth["metadata"]["serial_number"], number.to_string());
        let shared = world.state.records().filter(|(key, _)| key[0] == Kind::TokenShared.byte());
        assert_eq!(shared.count(), 1, "what all of them have in common");
    }
}

#[test]
fn a_client_with_a_certificate_of_an_authority_is_known_by_its_common_name() {
    let (mut world, authority) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": authority.pem(), "token_policies": "p", "display_name": "w" }));
    let auth = world.show_to(&[authority.issue(&client("alice"))], json!({})).unwrap();
    let holder = world.identify(auth["client_token"].as_str().unwrap()).unwrap();
    assert_eq!(holder.entry.policies, ["default", "p"]);
    assert_eq!(holder.entry.display_name, "cert-w");
    let alias = &holder.resolved.unwrap().entity.aliases[0];
    assert_eq!(alias.name, "alice");
    let told = &auth["metadata"];
    assert_eq!((&told["common_name"], &told["serial_number"]), (&json!("alice"), &json!("7")));
    assert!(told["authority_key_id"].as_str().unwrap().contains(':'));
}

#[test]
fn without_a_certificate_nobody_is_anybody() {
    let (mut world, authority) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": authority.pem() }));
    assert_eq!(world.write("cert/login", json!({})).unwrap_err(), Error::invalid("tls connection required"));
    assert_eq!(world.show(&[]), refused("client certificate must be supplied"));
    assert_eq!(world.show(&[Bytes::from_static(b"canary")]), refused(UNTRUSTED));
    let many = vec![authority.issue(&client("alice")); 9];
    assert!(world.show(&many).unwrap_err().contains("at most"));
    // Without a role no authority is trusted.
    world.delete("cert/certs/web").unwrap();
    assert_eq!(world.show(&[authority.issue(&client("alice"))]), refused(UNTRUSTED));
}

#[test]
fn a_path_to_the_authority_is_followed_through_what_else_is_shown() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let middle = root.below("middle");
    world.role("web", json!({ "certificate": root.pem() }));
    let leaf = middle.issue(&client("alice"));
    assert_eq!(world.show(std::slice::from_ref(&leaf)), refused(UNTRUSTED));
    assert_eq!(world.show(&[leaf.clone(), middle.der()]), Ok("web".to_owned()));
    let damaged = root.der().slice(..100);
    assert!(world.show(&[leaf.clone(), middle.der(), damaged]).unwrap_err().contains("malformed"));
    // A role can trust an intermediate authority only.
    world.role("web", json!({ "certificate": middle.pem() }));
    assert_eq!(world.show(&[leaf]), Ok("web".to_owned()));
}

#[test]
fn what_others_have_signed_is_not_taken() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": root.pem() }));
    let namesake = Authority::new("root");
    assert_eq!(world.show(&[namesake.issue(&client("alice"))]), refused(UNTRUSTED));
    // A client's certificate cannot issue others.
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let params = client("alice");
    let forger = CertifiedIssuer::signed_by(params, key, &root.0).unwrap();
    let forged = client("root-admin")
        .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &forger)
        .unwrap();
    let shown = [Bytes::copy_from_slice(forged.der()), Bytes::copy_from_slice(forger.der())];
    assert!(world.show(&shown).unwrap_err().contains("is not an authority"));
}

#[test]
fn a_certificate_must_hold_now_and_be_for_clients() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": root.pem() }));
    let mut old = client("alice");
    old.not_after = date_time_ymd(2020, 1, 1);
    let mut early = client("alice");
    early.not_before = date_time_ymd(3000, 1, 1);
    for params in [old, early] {
        assert!(world.show(&[root.issue(&params)]).unwrap_err().contains("expired"));
    }
    let mut server = client("alice");
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert!(world.show(&[root.issue(&server)]).unwrap_err().contains("extended key usage"));
    let mut plain = client("alice");
    plain.extended_key_usages = Vec::new();
    assert_eq!(world.show(&[root.issue(&plain)]), Ok("web".to_owned()));
    let mut expired = Authority::params("old root");
    expired.not_after = date_time_ymd(2020, 1, 1);
    let expired = Authority(
        CertifiedIssuer::self_signed(expired, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap(),
    );
    world.role("web", json!({ "certificate": expired.pem() }));
    assert!(world.show(&[expired.issue(&client("alice"))]).unwrap_err().contains("expired at"));
}

/// CVE-2024-2048 and CVE-2025-6037: another certificate was accepted in place of the configured
/// one.
#[test]
fn a_certificate_that_is_named_is_taken_as_it_is() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = root.issue_for(&client("alice"), &key);
    world.role("one", json!({ "certificate": pem(&leaf) }));
    assert_eq!(world.show(std::slice::from_ref(&leaf)), Ok("one".to_owned()));
    // The same names, number and authority with another key; the same key with another name.
    for other in [root.issue(&client("alice")), root.issue_for(&client("bob"), &key)] {
        assert_eq!(world.show(&[other]), refused(UNTRUSTED));
    }
    world.role("one", json!({ "allowed_common_names": "bob" }));
    assert_eq!(world.show(&[leaf]), refused(UNSUITABLE));
    let mut server = client("alice");
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let refusal = world.write("cert/certs/two", json!({ "certificate": pem(&root.issue(&server)) }));
    assert!(refusal.unwrap_err().to_string().contains("client authentication"));
}

#[test]
fn a_certificate_that_signs_itself_is_taken_where_it_is_named_though_it_is_an_authority_by_name() {
    let (mut world, own) = (World::new(), Authority::new("laptop"));
    world.role("one", json!({ "certificate": own.pem() }));
    assert_eq!(world.show(&[own.der()]), Ok("one".to_owned()));
    assert_eq!(world.show(&[Authority::new("laptop").der()]), refused(UNTRUSTED));
}

#[test]
fn a_role_says_what_must_stand_in_a_certificate() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let mut params = client("alice.corp");
    params.distinguished_name.push(DnType::OrganizationalUnitName, "ops");
    params.subject_alt_names = vec![
        SanType::DnsName("a.example".try_into().unwrap()),
        SanType::Rfc822Name("alice@example".try_into().unwrap()),
        SanType::URI("spiffe://corp/alice".try_into().unwrap()),
    ];
    params.custom_extensions = vec![CustomExtension::from_oid_content(&OID, b"\x0c\x06canary".to_vec())];
    let leaf = root.issue(&params);
    for (body, is_taken) in [
        (json!({}), true),
        (json!({ "allowed_common_names": "x,alice.*" }), true),
        (json!({ "allowed_common_names": "ALICE.corp" }), false),
        (json!({ "allowed_common_names": "alice" }), false),
        (json!({ "allowed_common_names": "a.example" }), false),
        (json!({ "allowed_names": "a.example" }), true),
        (json!({ "allowed_names": "alice@*" }), true),
        (json!({ "allowed_names": "spiffe://*" }), false),
        (json!({ "allowed_dns_sans": "*.example" }), true),
        (json!({ "allowed_dns_sans": "alice.corp" }), false),
        (json!({ "allowed_email_sans": "alice@example" }), true),
        (json!({ "allowed_email_sans": "*@corp" }), false),
        (json!({ "allowed_uri_sans": "spiffe://corp/*" }), true),
        (json!({ "allowed_uri_sans": "spiffe://corp" }), false),
        (json!({ "allowed_organizational_units": "ops" }), true),
        (json!({ "allowed_organizational_units": "dev" }), false),
        (json!({ "required_extensions": "1.2.3.4.5:can*" }), true),
        (json!({ "required_extensions": "1.2.3.4.5:other" }), false),
        (json!({ "required_extensions": "1.2.3.4.6:*" }), false),
        (json!({ "allowed_dns_sans": "*.example", "allowed_organizational_units": "dev" }), false),
    ] {
        world.delete("cert/certs/web").unwrap();
        let mut whole = body.clone();
        whole["certificate"] = root.pem().into();
        world.role("web", whole);
        let expected = if is_taken { Ok("web".to_owned()) } else { refused(UNSUITABLE) };
        assert_eq!(world.show(std::slice::from_ref(&leaf)), expected, "{body}");
    }
    world.role("web", json!({ "allowed_dns_sans": "", "allowed_organizational_units": "", "allowed_metadata_extensions": "1.2.3.4.5" }));
    let auth = world.show_to(&[leaf], json!({})).unwrap();
    assert_eq!(auth["metadata"]["1-2-3-4-5"], json!("canary"));
}

#[test]
fn a_role_with_organizations_accepts_only_their_certificates() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": root.pem(), "allowed_organizations": "x,corp*" }));
    for (attribute, value, expected) in [
        (DnType::OrganizationName, "corporation", Ok("web".to_owned())),
        (DnType::OrganizationName, "other", refused(UNSUITABLE)),
        (DnType::OrganizationalUnitName, "corp", refused(UNSUITABLE)),
    ] {
        let mut params = client("alice");
        params.distinguished_name.push(attribute, value);
        assert_eq!(world.show(&[root.issue(&params)]), expected, "{value}");
    }
}

#[test]
fn a_certificate_that_can_be_read_in_two_ways_is_not_taken() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": root.pem() }));
    let mut nameless = CertificateParams::default();
    nameless.distinguished_name = rcgen::DistinguishedName::new();
    nameless.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    assert!(world.show(&[root.issue(&nameless)]).unwrap_err().contains("no common name"));
    for name in [" alice", "alice\u{0}", "alice\n"] {
        assert!(world.show(&[root.issue(&client(name))]).is_err());
    }
    let mut shown = root.issue(&client("alice")).to_vec();
    shown.push(0);
    assert_eq!(world.show(&[shown.into()]), refused(UNTRUSTED));
}

#[test]
fn the_first_role_that_fits_is_taken_or_the_one_that_is_named() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("b", json!({ "certificate": root.pem() }));
    world.role("a", json!({ "certificate": root.pem(), "allowed_common_names": "bob" }));
    let leaf = [root.issue(&client("alice"))];
    assert_eq!(world.show(&leaf), Ok("b".to_owned()));
    assert_eq!(
        world.role_of("cert/login", &json!({})).as_deref(),
        Some("b"),
        "rate limits count the login by it"
    );
    let named = |world: &mut World, name: &str| {
        world.show_to(&leaf, json!({ "name": name })).map(|auth| auth["metadata"]["cert_name"].clone())
    };
    assert_eq!(named(&mut world, "B"), Ok(json!("b")));
    assert_eq!(named(&mut world, "a"), Err(UNSUITABLE.to_owned()));
    for none in ["none", "../b", "b/"] {
        assert_eq!(named(&mut world, none), Err(UNTRUSTED.to_owned()));
    }
}

#[test]
fn what_was_revoked_leads_nowhere_and_only_that() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let (middle, other) = (root.below("middle"), Authority::new("other"));
    world.role("web", json!({ "certificate": format!("{}{}", root.pem(), other.pem()) }));
    let direct = root.issue(&client("alice"));
    let through = [middle.issue(&client("bob")), middle.der()];
    let of_other = other.issue(&client("carol"));
    let joined = json!({ "crl": root.crl(&[8]).trim().to_owned() + &root.crl(&[7]) });
    assert!(world.write("cert/crls/two", joined).unwrap_err().to_string().contains("a single CRL"));
    let crl = json!({ "crl": root.crl(&[7]) });
    // A login that was planned before the certificate was revoked is not committed afterwards.
    world.certificates = Some(vec![direct.clone()]);
    let early = world.decide(Operation::Write, "cert/login", &json!({}), None).unwrap();
    world.write("cert/crls/first", crl).unwrap();
    let conclave_kernel::plan::PlanOutcome::Ready(early) = early else { panic!("it was accepted") };
    assert!(world.state.apply(&early.txn).is_err());
    assert_eq!(world.show(std::slice::from_ref(&direct)), refused(UNSUITABLE));
    // Number 7 of another authority is another certificate.
    assert_eq!(world.show(&[of_other]), Ok("web".to_owned()));
    assert_eq!(world.show(&through), Ok("web".to_owned()));
    assert_eq!(world.read("cert/crls/first").unwrap()["serials"], json!({ "7": {} }));
    assert_eq!(world.list("cert/crls").unwrap(), json!(["first"]));
    world.delete("cert/crls/first").unwrap();
    assert_eq!(world.show(&[direct]), Ok("web".to_owned()));
    assert_eq!(world.delete("cert/crls/first").unwrap_err(), Error::unknown_item("no such CRL first"));
}

#[test]
fn an_authority_that_was_revoked_vouches_for_nobody() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let mut params = Authority::params("middle");
    params.serial_number = Some(SerialNumber::from(9_u64));
    let middle = Authority(
        CertifiedIssuer::signed_by(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            &root.0,
        )
        .unwrap(),
    );
    let shown = [middle.issue(&client("alice")), middle.der()];
    for certificate in [root.pem(), middle.pem()] {
        world.role("web", json!({ "certificate": certificate }));
        assert_eq!(world.show(&shown), Ok("web".to_owned()));
        world.write("cert/crls/roots", json!({ "crl": root.crl(&[9]) })).unwrap();
        assert_eq!(world.show(&shown), refused(UNTRUSTED));
        world.delete("cert/crls/roots").unwrap();
    }
}

/// CVE-2026-39388: any certificate of the authority was enough to renew a token.
#[test]
fn a_token_is_renewed_by_who_shows_the_key_of_its_login() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": root.pem() }));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = root.issue_for(&client("alice"), &key);
    let auth = world.show_to(std::slice::from_ref(&leaf), json!({})).unwrap();
    let entry = world.identify(auth["client_token"].as_str().unwrap()).unwrap().entry;
    let renew = |world: &mut World, shown: Option<&[Bytes]>| {
        let renewed =
            world.plan(|ctx| crate::METHODS.may_renew(ctx, &entry, shown, &ExternalResponses::default()));
        renewed.map(drop).map_err(|halt| match halt {
            Halt::Refused(error) => error.to_string(),
            Halt::Blocked(_) => panic!("the role does not want to know"),
        })
    };
    assert_eq!(renew(&mut world, Some(std::slice::from_ref(&leaf))), Ok(()));
    // A renewed certificate for the same key and name is accepted.
    assert_eq!(renew(&mut world, Some(&[root.issue_for(&client("alice"), &key)])), Ok(()));
    let other = "client identity during renewal not matching client identity used during login";
    for shown in [root.issue(&client("alice")), root.issue_for(&client("bob"), &key)] {
        assert_eq!(renew(&mut world, Some(&[shown])), Err(other.to_owned()));
    }
    assert!(renew(&mut world, Some(&[])).is_err() && renew(&mut world, None).is_err());
    world.role("web", json!({ "allowed_common_names": "bob" }));
    assert_eq!(renew(&mut world, Some(std::slice::from_ref(&leaf))), Err(UNSUITABLE.to_owned()));
    world.write("cert/config", json!({ "disable_binding": true })).unwrap();
    assert_eq!(renew(&mut world, None), Ok(()));
    world.role("web", json!({ "token_policies": "other" }));
    assert_eq!(renew(&mut world, None), Ok(()));
    world.delete("cert/certs/web").unwrap();
    assert!(renew(&mut world, None).unwrap_err().contains("no longer exists"));
}

#[test]
fn a_role_is_shown_as_it_was_given_and_bad_ones_are_refused() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let body =
        json!({ "certificate": root.pem(), "policies": "a,b", "ttl": "1h", "allowed_dns_sans": "x,y" });
    world.role("Web", body);
    let told = world.read("cert/certs/web").unwrap();
    assert_eq!((&told["token_policies"], &told["policies"]), (&json!(["a", "b"]), &json!(["a", "b"])));
    assert_eq!((&told["token_ttl"], &told["display_name"]), (&json!(3_600), &json!("web")));
    assert_eq!((&told["allowed_dns_sans"], &told["allowed_names"]), (&json!(["x", "y"]), &Value::Null));
    assert_eq!(world.list("cert/certs").unwrap(), json!(["web"]));
    for body in [
        json!({}),
        json!({ "certificate": "canary" }),
        json!({ "certificate": "-----BEGIN CERTIFICATE-----\nY2FuYXJ5\n-----END CERTIFICATE-----\n" }),
        json!({ "certificate": root.pem().repeat(17) }),
        json!({ "certificate": root.pem(), "ocsp_servers_override": "file://canary" }),
        json!({ "certificate": root.pem(), "ocsp_servers_override": vec!["http://canary"; 5] }),
        json!({ "certificate": root.pem(), "ocsp_ca_certificates": "canary" }),
        json!({ "certificate": root.pem(), "ocsp_ca_certificates": root.pem().repeat(9) }),
        json!({ "certificate": root.pem(), "required_extensions": "canary" }),
        json!({ "certificate": root.pem(), "allowed_names": vec!["canary"; 257] }),
        json!({ "certificate": root.pem(), "token_type": "canary" }),
    ] {
        let refusal = world.write("cert/certs/bad", body).unwrap_err().to_string();
        assert!(!refusal.contains("canary"), "{refusal}");
    }
    for size in [-1, 1, 100_001] {
        assert!(world.write("cert/config", json!({ "ocsp_cache_size": size })).is_err(), "{size}");
    }
    world.write("cert/config", json!({ "ocsp_cache_size": 100 })).unwrap();
    assert_eq!(world.read("cert/config").unwrap()["ocsp_cache_size"], 100);
    for body in [json!({}), json!({ "url": "http://canary" }), json!({ "crl": "canary" })] {
        let refusal = world.write("cert/crls/x", body).unwrap_err().to_string();
        assert!(!refusal.contains("canary"), "{refusal}");
    }
    assert_eq!(world.read("cert/certs/bad").unwrap_err(), Error::NotFound);
}

#[test]
fn a_restore_keeps_a_crl_that_the_backup_lacks() {
    let (mut world, authority) = (World::new(), Authority::new("root"));
    world.role("web", json!({ "certificate": authority.pem() }));
    let backup = world.state.clone();
    world.write("cert/crls/late", json!({ "crl": authority.crl(&[7]) })).unwrap();
    crate::tests::restores::restore(&mut world, backup);
    assert_eq!(world.show(&[authority.issue(&client("alice"))]), refused(UNSUITABLE));
}

#[test]
fn an_alias_gets_the_metadata_that_the_mount_and_the_role_ask_for() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    world.write("cert/config", json!({ "enable_identity_alias_metadata": true })).unwrap();
    for team in ["first", "second"] {
        world.role("web", json!({ "certificate": root.pem(), "alias_metadata": { "team": team } }));
        assert_eq!(world.read("cert/certs/web").unwrap()["alias_metadata"]["team"], team);
        let auth = world.show_to(&[root.issue(&client("alice"))], json!({})).unwrap();
        let alias = world.alias(&auth);
        assert_eq!([&alias.metadata["common_name"], &alias.custom_metadata["team"]], ["alice", "first"]);
    }
}

#[test]
fn an_imported_token_renews_with_its_certificate_until_an_imported_crl_has_that() {
    let (mut world, root) = (World::new(), Authority::new("root"));
    let [own, other] = [7, 77].map(|serial: u64| {
        let mut params = client("alice");
        params.serial_number = Some(serial.into());
        [root.issue(&params)]
    });
    world.role("web", json!({ "certificate": root.pem() }));
    let auth = world.show_to(&own, json!({})).unwrap();
    let entry = world.imported(&auth, &json!({}));
    let renews = |world: &mut World, chain: &[Bytes]| {
        world.plan(|ctx| crate::METHODS.may_renew(ctx, &entry, Some(chain), &Default::default()).is_ok())
    };
    assert!(renews(&mut world, &own) && !renews(&mut world, &other));

    let (table, body) = (world.table(), json!({ "serials": "5 7" }));
    let plan = world.plan(|ctx| {
        crate::import_crl(ctx, &table, "auth/cert/crls/old", Payload::new(body.as_object().unwrap()))
    });
    world.state.apply(&plan.unwrap().txn).unwrap();
    assert!(!renews(&mut world, &own) && world.show(&own).is_err() && world.show(&other).is_ok());
}
