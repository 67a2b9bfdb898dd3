//! Each rule with its error, and the choices where OpenSSL and OpenBao disagree.

use conclave_tls::{Usage, explain_to_holder, find_issuer};
use rustls::pki_types::UnixTime;

use crate::draft::{Chain, Draft, ENCODINGS};

/// The lines of each certificate, from the root down, with ` > ` between them.
fn drafts(text: &str) -> Vec<Draft> {
    text.split(" > ")
        .enumerate()
        .map(|(at, lines)| Draft::new(&format!("O=Shop/CN={at}"), at, lines))
        .collect()
}

/// An empty `fault`: it is accepted.
#[track_caller]
fn expect(drafts: &[Draft], fault: &str) {
    let error = Chain::of(drafts, Usage::Client).verify().err().unwrap_or_default();
    assert!(error.contains(fault) && error.is_empty() == fault.is_empty(), "{drafts:?}: {error:?}");
}

#[test]
fn limits_bind_the_trusted_authority_and_intermediates_alike() {
    for (chain, fault) in [
        ("ca 0 > ca", ""),
        ("ca 0 > ca > no-ca", "path length"),
        ("ca 1 > ca 5 > no-ca", ""),
        ("ca 1 > ca 5 > ca > no-ca", "path length"),
        ("ca > ca > ca > ca > ca > ca > ca > ca > no-ca", ""),
        ("ca; ku sign,crl > no-ca", "lacks keyCertSign"),
        ("ca; ku cert > ku encipher", ""),
        ("ca; eku server > ca; eku any > eku client", "which has the wrong extended key usage"),
        ("ca; eku any > eku client", ""),
        ("ca; !unknown > no-ca", "unknown critical"),
        ("ca; ca 0 > no-ca", "malformed"),
        ("ca; nc > no-ca", "malformed"),
        ("ca; expired > no-ca", "expired at"),
        ("ca > v1 > no-ca", "is not an authority"),
        ("ca; !inhibit-any; !inhibit-mapping > !policy", ""),
        ("ca > ca; !demand-policy > no-ca", "requireExplicitPolicy"),
        ("ca; nc +dns:a > ca; nc +dns:b > san dns:b", "not permitted"),
        ("ca; nc +dns:a > ca; san dns:b > san dns:a", "not permitted"),
        ("ca; !nc +dir:O=Shop > eku any", "extended key usage"),
        ("ca; !nc +dir:O=Shop > ku cert", "digitalSignature"),
    ] {
        expect(&drafts(chain), fault);
        expect(&drafts(&format!("ca > {chain}")), fault);
    }
    expect(&drafts("v1 > v1"), "");
}

#[test]
fn every_kind_of_name_is_constrained() {
    // Whether the base permits the name, and whether it excludes it.
    for (base, name, permits, excludes) in [
        ("dns:a.example", "dns:*.A.example", true, true),
        ("dns:a.example", "dns:ba.example", false, false),
        ("dns:.a.example", "dns:a.example", false, false),
        ("dns:a.example", "dns:*.example", false, true),
        ("dns:a.example", "dns:a.example.", false, true),
        ("dns:a.example", "uri:urn:a", true, false),
        ("ip:10.0.0.0/9", "ip:10.127.0.1", true, true),
        ("ip:10.0.0.0/9", "ip:10.128.0.1", false, false),
        ("ip:10.0.0.0/9", "ip:::ffff:10.0.0.1", false, true),
        ("ip:::/0", "ip:10.0.0.1", false, false),
        ("uri:a.example", "uri:spiffe://ann:x@A.example:1/b:c", true, true),
        ("uri:a.example", "uri:spiffe://a.example:1@b.example", false, false),
        ("uri:a.example", "uri:spiffe://b.example?@a.example", false, false),
        ("uri:a.example", "uri:spiffe://b.a.example", false, true),
        ("uri:a.example", "uri:spiffe://%61.example", false, true),
        ("uri:a.example", "uri:urn:b://a.example", false, true),
        ("mail:example", "mail:ann@a.example", false, true),
        ("mail:.example", "mail:ann@a.example", true, true),
        ("mail:a.example", "utf8-mail:zoë@a.example", true, true),
        ("mail:ann@a.example", "mail:ann@A.example", true, true),
        ("mail:ann@a.example", "mail:Ann@a.example", false, false),
        ("mail:ann@a.example", "mail:\"ann\"@a.example", false, true),
        ("dir:O=~ SHOP", "dir:O=Shop/OU=Web", true, true),
        ("dir:O=Sho", "dns:a.example", false, false),
        ("other:a", "other:a", false, true),
    ] {
        for (sign, is_refused) in [('+', !permits), ('-', excludes)] {
            for critical in ["", "!"] {
                let fault = if is_refused { "may not certify" } else { "" };
                expect(&drafts(&format!("ca; {critical}nc {sign}{base} > san {name}")), fault);
            }
        }
    }
}

#[test]
fn a_subject_is_constrained_unless_an_authority_certifies_its_next_key() {
    let root = Draft::new("CN=root", 0, "ca; nc +dir:O=Shop,+mail:a.example,+dns:a.example");
    for (middle, leaf, fault) in [
        ("CN=root", "O=Shop/CN=b.example/E=ann@a.example", ""),
        ("CN=middle", "O=Shop", r#""middle" is not permitted by the name constraints of "root""#),
        ("CN=root", "CN=root", "not permitted"),
        ("CN=root", "O=Shop/E=ann@b.example", r#""ann@b.example" is not permitted"#),
    ] {
        expect(&[root.clone(), Draft::new(middle, 1, "ca"), Draft::new(leaf, 2, "")], fault);
    }
    expect(
        &[Draft::new("CN=root", 0, "ca 0"), Draft::new("CN=root", 1, "ca"), Draft::new("CN=a", 2, "")],
        "path length",
    );
}

#[test]
fn a_responder_needs_its_purpose_but_its_authority_does_not() {
    let is_valid = |text| Chain::of(&drafts(text), Usage::OcspSigning).verify().is_ok();
    assert_eq!(
        ["ca; eku client > eku ocsp", "ca > eku any", "ca > no-ca"].map(is_valid),
        [true, false, false]
    );
}

#[test]
fn one_valid_path_is_enough_and_only_a_holder_learns_a_fault() {
    let [bad, good] =
        ["ca 0 > ca; ku crl > no-ca", "ca > ca > no-ca"].map(|text| Chain::of(&drafts(text), Usage::Client));
    let shown = [bad.shown[1].clone(), good.shown[1].clone()];
    let trusted = [bad.trusted, good.trusted].concat();
    let find = |leaf: &[u8], trusted| {
        find_issuer(leaf, &shown, trusted, Usage::Client, UnixTime::now())
            .map_err(|error| explain_to_holder(&error))
    };
    assert_eq!(find(&good.shown[0], &trusted), Ok(shown[1].as_ref()));
    assert!(find(&good.shown[0], &trusted[..1]).unwrap_err().unwrap().contains("path length"));
    let forged = Draft::new("CN=a", 2, "expired").signed_by(&Draft::new("O=Shop/CN=1", 3, ""));
    assert_eq!(find(&forged, &trusted[..1]), Err(None));
}

#[test]
fn a_spare_certificate_must_be_well_formed_and_not_hide_a_path_that_go_refuses() {
    for (root, spare, place, fault) in [
        ("ca", "ca -1", 2, "malformed"),
        ("ca", "ca; !unknown", 1, ""),
        ("ca; !nc +dir:O=Shop", "ca; ku crl", 1, "keyCertSign"),
        ("ca; !nc +dir:O=Shop", "ca; ku crl", 2, ""),
        ("ca; !nc +dir:O=Shop", "ca; expired", 1, ""),
    ] {
        let path = drafts(&format!("{root} > ca > no-ca"));
        let mut chain = Chain::of(&path, Usage::Client);
        chain.shown.insert(place, Draft::new(&path[1].subject, 1, spare).signed_by(&path[0]));
        let error = chain.verify().err().unwrap_or_default();
        assert!(error.contains(fault) && error.is_empty() == fault.is_empty(), "{root}, {spare}: {error:?}");
    }
}

#[test]
fn an_algorithm_has_several_encodings_but_its_parameters_must_be_true() {
    for encoding in 0..ENCODINGS + 2 {
        // The root signs with ECDSA, and the intermediate with RSA.
        let mut path = drafts("ca > ca > no-ca");
        path.iter_mut().for_each(|draft| draft.encoding = encoding);
        expect(&path, if encoding < ENCODINGS { "" } else { "an algorithm that is not accepted" });
    }
}

#[test]
fn work_is_bounded() {
    let peers: Vec<_> = (0..6).map(|key| Draft::new("CN=peer", key, "ca")).collect();
    let mut mesh = Chain::of(&drafts("ca > no-ca"), Usage::Client);
    mesh.shown.extend(peers.iter().flat_map(|one| peers.iter().map(|other| one.signed_by(other))));
    mesh.trusted = vec![mesh.shown[1].clone()];
    assert!(mesh.verify().unwrap_err().contains("too many possible paths"));
    for (count, fault) in [(500, ""), (3000, "too many names")] {
        let [bases, names] = ["-dns:a.example,", "dns:b.example,"].map(|one| one.repeat(count));
        expect(&drafts(&format!("ca; nc {bases} > san {names}")), fault);
    }
}
