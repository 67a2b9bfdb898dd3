//! The engine in a cluster of one node in memory. What it signs is read back by another library, `x509-parser`.

mod acme;
mod authorities;
mod invariants;
mod issuing;
mod promises;
mod renewal;
mod revocation;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::backend::Engines;
use conclave_kernel::plan::Requester;
use conclave_kernel::time::DAY_MS;
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::KeyType;
use conclave_keys::material::Material;
use conclave_keys::pem;
use conclave_system::testing::engines::{Answer, Harness, settle_with};
use serde_json::{Value, json};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, ParsedExtension, X509Certificate};

use crate::Pki;
use crate::x509::certificate::Certificate;
use crate::x509::csr;
use crate::x509::der::{self, Element, OCTETS, OID, SEQUENCE, sequence, tlv};
use crate::x509::extension::{ALTERNATIVE_NAMES, Extension};
use crate::x509::name::{COMMON_NAME, GeneralName};
use crate::x509::signature::{Algorithm, PrivateKey};

const ENGINES: Engines = Engines(&[&Pki]);
const HOUR_MS: u64 = 3_600_000;

struct World(Harness);

/// What a CRL says.
#[derive(Debug, PartialEq)]
struct Listed {
    number: u64,
    base: Option<u64>,
    serials: Vec<String>,
    next_update_ms: u64,
}

impl World {
    /// With the empty mounts `pki` and `int`.
    fn empty() -> Self {
        let mut world = Self(Harness::new(ENGINES));
        for mount in ["pki", "int"] {
            world.post(
                &format!("sys/mounts/{mount}"),
                json!({"type": "pki", "config": {"max_lease_ttl": "87600h"}}),
            );
        }
        world
    }

    /// `pki` has a root for ten years, and the role `web`.
    fn new() -> Self {
        let mut world = Self::empty();
        world.post(
            "pki/root/generate/internal",
            json!({"common_name": "Root", "key_type": "ec", "ttl": "87600h", "issuer_name": "root"}),
        );
        world.role("pki/roles/web", json!({"allowed_domains": "example.com", "allow_subdomains": true}));
        world.wait(0);
        world
    }

    fn fork(&self) -> Self {
        let mut other = self.0.fork();
        // Else both would draw the same serial numbers.
        (0..=self.0.now_ms % 1_000).for_each(|_| other.context().rng.fill_bytes(&mut [0; 4_096]));
        Self(other)
    }

    fn send_as(&mut self, requester: Requester<'_>, method: &str, path: &str, body: &Value) -> Answer {
        self.0.send_with(&format!("{method} {path} {body}"), requester, |_| {
            panic!("no other system is changed")
        })
    }

    fn send(&mut self, method: &str, path: &str, body: &Value) -> Answer {
        self.send_as(Requester::default(), method, path, body)
    }

    #[track_caller]
    fn ok(&mut self, method: &str, path: &str, body: Value) -> Value {
        let answer = self.send(method, path, &body);
        assert!(answer.status < 300, "{method} {path}: {} {}", answer.status, answer.error);
        answer.data
    }

    #[track_caller]
    fn post(&mut self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.ok("GET", path, json!({}))
    }

    #[track_caller]
    fn refused(&mut self, path: &str, body: Value, words: &str) {
        let answer = self.send("POST", path, &body);
        assert!(
            answer.status == 400 && answer.error.contains(words),
            "{path} {body}: {} {}",
            answer.status,
            answer.error
        );
    }

    /// With P-256 keys and an hour of lifetime, unless `settings` say otherwise.
    fn role(&mut self, path: &str, settings: Value) {
        let mut role = json!({"key_type": "ec", "ttl": "1h"});
        settings.as_object().unwrap().iter().for_each(|(name, value)| role[name] = value.clone());
        self.post(path, role);
    }

    fn issue(&mut self) -> Value {
        self.post("pki/issue/web", json!({"common_name": "a.example.com"}))
    }

    fn revoke(&mut self, issued: &Value) -> Value {
        self.post("pki/revoke", json!({"serial_number": issued["serial_number"]}))
    }

    /// Gives `int` an intermediate below the root, with these fields for its signature.
    fn intermediate(&mut self, mut fields: Value) -> Value {
        fields["csr"] = self
            .post("int/intermediate/generate/internal", json!({"common_name": "Issuing", "key_type": "ec"}))
            ["csr"]
            .clone();
        fields["format"] = "pem_bundle".into();
        let signed = self.post("pki/root/sign-intermediate", fields);
        self.post("int/intermediate/set-signed", json!({"certificate": signed["certificate"]}));
        signed
    }

    /// Lets time pass, and then has the leader do its work.
    fn wait(&mut self, duration_ms: u64) {
        self.0.now_ms += duration_ms;
        settle_with(&mut self.0, |_| panic!("no other system is changed"));
        self.0.housekeep();
    }

    fn csr(&mut self, common_name: &str, names: &[GeneralName], more: &[Extension]) -> String {
        let ctx = &mut self.0.context();
        let key =
            PrivateKey::new(KeyType::EcdsaP256, Material::generate(ctx, KeyType::EcdsaP256, 0).unwrap());
        let subject =
            der::list(SEQUENCE, (!common_name.is_empty()).then(|| COMMON_NAME.encode(common_name).unwrap()));
        let mut extensions = more.to_vec();
        if !names.is_empty() {
            extensions.push(Extension::new(
                ALTERNATIVE_NAMES,
                false,
                der::list(SEQUENCE, names.iter().map(GeneralName::der)),
            ));
        }
        pem::write(
            csr::LABEL,
            &csr::create(ctx, &key, Algorithm::for_key(key.key_type, 0, false), &subject, &extensions)
                .unwrap(),
        )
    }

    /// The CRL at a path below an issuer, which must have signed it.
    #[track_caller]
    fn crl(&mut self, issuer: &str, path: &str) -> Listed {
        let by = der_of(&self.get(issuer)["certificate"]);
        let der = pem::crl(self.get(&format!("{issuer}/{path}"))["crl"].as_str().unwrap()).unwrap();
        let (rest, crl) = CertificateRevocationList::from_der(&der).unwrap();
        assert!(rest.is_empty());
        crl.verify_signature(parsed(&by).public_key()).unwrap();
        let base = crl.extensions().iter().find(|extension| extension.oid.to_id_string() == "2.5.29.27");
        let mut serials: Vec<String> =
            crl.iter_revoked_certificates().map(|entry| entry.raw_serial_as_string()).collect();
        serials.sort();
        Listed {
            number: crl.crl_number().unwrap().try_into().unwrap(),
            base: base.map(|base| Element::whole(base.value).unwrap().number().unwrap()),
            serials,
            next_update_ms: crl.next_update().unwrap().timestamp().cast_unsigned() * 1_000,
        }
    }

    #[track_caller]
    fn root_crl(&mut self) -> Listed {
        self.crl("pki/issuer/root", "crl")
    }

    fn ask_ocsp(&mut self, mount: &str, request: &[u8]) -> (u16, Vec<u8>) {
        let answer =
            self.send("GET", &format!("{mount}/ocsp/{}", URL_SAFE_NO_PAD.encode(request)), &json!({}));
        (answer.status, answer.raw.unwrap().bytes)
    }

    /// `good`, `revoked` or `unknown`.
    #[track_caller]
    fn status(&mut self, mount: &str, issued: &Value) -> &'static str {
        let (_, response) = self.ask_ocsp(mount, &ocsp_request(issued));
        let bytes = der::sequence_in(der::sequence_in(&response).unwrap()[1].content).unwrap()[1].content;
        let content = der::sequence_in(bytes).unwrap()[0].children(SEQUENCE).unwrap();
        match content[2].children(SEQUENCE).unwrap()[0].children(SEQUENCE).unwrap()[1].tag {
            0x80 => "good",
            0xa1 => "revoked",
            _ => "unknown",
        }
    }
}

fn ocsp_request(issued: &Value) -> Vec<u8> {
    let [own, by] =
        ["certificate", "issuing_ca"].map(|field| Certificate::parse(&der_of(&issued[field])).unwrap());
    let hash = |bytes: &[u8]| tlv(OCTETS, &[&HashAlgorithm::Sha1.digest(bytes)]);
    let algorithm = sequence(&[&tlv(OID, &[&der::oid("1.3.14.3.2.26").unwrap()]), &[5, 0]]);
    let id = sequence(&[&algorithm, &hash(&by.subject), &hash(&by.public_key.bytes), &own.serial.der()]);
    (0..4).fold(id, |inner, _| sequence(&[&inner]))
}

/// The first certificate in a text.
fn der_of(text: &Value) -> Vec<u8> {
    pem::certificates(text.as_str().unwrap()).remove(0)
}

fn parsed(der: &[u8]) -> X509Certificate<'_> {
    let (rest, certificate) = X509Certificate::from_der(der).unwrap();
    assert!(rest.is_empty());
    assert!(
        certificate
            .extensions()
            .iter()
            .all(|extension| !matches!(extension.parsed_extension(), ParsedExtension::ParseError { .. }))
    );
    certificate
}

/// Checks that each certificate of an answer is signed by the next, and returns the length of its chain.
#[track_caller]
fn verified_chain(issued: &Value) -> usize {
    let mut all = vec![der_of(&issued["certificate"])];
    all.extend(issued["ca_chain"].as_array().unwrap().iter().map(der_of));
    all.dedup();
    assert_eq!(all[1], der_of(&issued["issuing_ca"]));
    for pair in all.windows(2) {
        let (own, by) = (parsed(&pair[0]), parsed(&pair[1]));
        assert!(own.issuer().as_raw() == by.subject().as_raw() && by.is_ca());
        own.verify_signature(Some(by.public_key())).unwrap();
    }
    all.len() - 1
}

fn serials_of<'v>(issued: impl IntoIterator<Item = &'v Value>) -> Vec<String> {
    let mut serials: Vec<String> =
        issued.into_iter().map(|one| one["serial_number"].as_str().unwrap().to_owned()).collect();
    serials.sort();
    serials
}

fn dns(name: &str) -> GeneralName {
    GeneralName::Dns(name.to_owned())
}
