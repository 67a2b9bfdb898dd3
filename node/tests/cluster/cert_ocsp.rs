//! Logins by certificates with an OCSP check: the responder is a real one, OpenSSL's.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rcgen::{ExtendedKeyUsagePurpose, KeyPair};
use serde_json::{Value, json};

use super::cert_login::{Authority, Holder, authority, client, issue, post};
use super::harness::{Cluster, eventually, free_port};
use super::leases::bent;
use super::suite::Suite;

/// The authority's database of its certificates 1 and 2; it knows no others.
const VALID: &str = "V\t491231235959Z\t\t01\tunknown\t/CN=x\n";
const REVOKED: &str = "R\t491231235959Z\t240101000000Z\t02\tunknown\t/CN=x\n";
const REVOKED_SINCE: &str = "R\t491231235959Z\t240101000000Z\t01\tunknown\t/CN=x\n";
const LOGIN: &str = "auth/cert/login";

/// Ends with the test.
struct Responder {
    process: Child,
    url: String,
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ended = self.process.kill();
        let _reaped = self.process.wait();
    }
}

/// A responder's settings: the authority it answers for, and its own identity.
struct Office<'a> {
    authority: &'a Authority,
    /// Its certificate and its key.
    signer: (String, &'a KeyPair),
    noted: String,
    /// The offset of its clock.
    clock: Option<&'a str>,
}

impl<'a> Office<'a> {
    fn of(authority: &'a Authority) -> Self {
        let signer = (authority.pem(), authority.key());
        Self { authority, signer, noted: format!("{VALID}{REVOKED}"), clock: None }
    }

    fn by(authority: &'a Authority, holder: &'a Holder) -> Self {
        Self { signer: (holder.certificate.clone(), &holder.key), ..Self::of(authority) }
    }

    fn open(&self, dir: &Path, port: u16, more: &[&str]) -> Responder {
        let folder = tempfile::tempdir_in(dir).expect("a folder").keep();
        let file = |name: &str, text: &str| {
            let path = folder.join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let mut process = Command::new("openssl")
            .args(["ocsp", "-port", &port.to_string()])
            .arg("-index")
            .arg(file("index.txt", &self.noted))
            .arg("-CA")
            .arg(file("ca.pem", &self.authority.pem()))
            .arg("-rsigner")
            .arg(file("signer.pem", &self.signer.0))
            .arg("-rkey")
            .arg(file("key.pem", &self.signer.1.serialize_pem()))
            .args(more)
            .envs(self.clock.map(bent).into_iter().flatten())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("openssl is missing: run `make setup`");
        let mut said = String::new();
        let mut output = BufReader::new(process.stdout.take().expect("it is piped"));
        output.read_line(&mut said).expect("it says that it accepts");
        assert!(said.starts_with("ACCEPT"), "{said}");
        Responder { process, url: format!("http://127.0.0.1:{port}") }
    }
}

fn certificate(authority: &Authority, name: &str, number: u64) -> Holder {
    issue(authority, name, ExtendedKeyUsagePurpose::ClientAuth, Some(number))
}

async fn start(authority: &Authority) -> Cluster {
    let cluster = Cluster::start(3);
    cluster.call(0, "POST", "sys/auth/cert", json!({ "type": "cert" })).await.expect(204);
    let role = json!({ "certificate": authority.pem(), "ocsp_enabled": true });
    cluster.call(1, "POST", "auth/cert/certs/web", role).await.expect(204);
    cluster
}

async fn ask(cluster: &Cluster, url: &str, fail_open: bool) {
    let role = json!({ "ocsp_servers_override": url, "ocsp_fail_open": fail_open });
    cluster.call(1, "POST", "auth/cert/certs/web", role).await.expect(204);
}

#[tokio::test]
async fn a_revoked_certificate_logs_in_nowhere_and_renews_nothing() {
    if Suite::Basic.is_skipped() {
        return;
    }
    let authority = authority();
    let cluster = start(&authority).await;
    let (alice, bob, carol) = (
        client(&cluster, &certificate(&authority, "alice", 1)),
        client(&cluster, &certificate(&authority, "bob", 2)),
        client(&cluster, &certificate(&authority, "carol", 3)),
    );
    let (dir, port) = (cluster.dir.path(), free_port());
    let responder = Office::of(&authority).open(dir, port, &[]);
    let mut token = String::new();
    for fail_open in [false, true] {
        ask(&cluster, &responder.url, fail_open).await;
        for node in 0..3 {
            let (status, answer) = post(&cluster, &alice, node, LOGIN, "").await;
            assert_eq!((status, &answer["warnings"]), (200, &Value::Null), "{answer}");
            token = answer["auth"]["client_token"].as_str().expect("a token").to_owned();
            for refused in [&bob, &carol] {
                let (status, answer) = post(&cluster, refused, node, LOGIN, "").await;
                assert_eq!(status, 400, "{answer}");
            }
        }
    }
    let renew = "auth/token/renew-self";
    assert_eq!(post(&cluster, &alice, 1, renew, &token).await.0, 200);
    drop(responder);
    let noted = REVOKED_SINCE.to_owned();
    let _responder = Office { noted, ..Office::of(&authority) }.open(dir, port, &[]);
    for node in 0..3 {
        // An answer without an expiry is used for a moment only.
        eventually("the certificate is revoked", async || {
            post(&cluster, &alice, node, LOGIN, "").await.0 == 400
        })
        .await;
        assert_eq!(post(&cluster, &alice, node, renew, &token).await.0, 400);
    }
}

#[tokio::test]
async fn an_unverifiable_certificate_is_accepted_only_with_ocsp_fail_open() {
    if Suite::Basic.is_skipped() {
        return;
    }
    let authority = authority();
    let cluster = start(&authority).await;
    let alice = client(&cluster, &certificate(&authority, "alice", 1));
    let dir = cluster.dir.path();
    let namesake = self::authority();
    let delegate = |usage| issue(&authority, "responder", usage, None);
    let (speaker, other) =
        (delegate(ExtendedKeyUsagePurpose::OcspSigning), delegate(ExtendedKeyUsagePurpose::ClientAuth));
    let signer = (namesake.pem(), namesake.key());
    for (office, more, why) in [
        (Office::by(&authority, &speaker), &["-nmin", "5"][..], None),
        (Office::by(&authority, &other), &["-nmin", "5"], Some("not signed by its issuer")),
        (Office { signer, ..Office::of(&authority) }, &["-nmin", "5"], Some("not signed by its issuer")),
        (Office::of(&authority), &["-badsig"], Some("not signed by its issuer")),
        (Office { clock: Some("-2h"), ..Office::of(&authority) }, &["-nmin", "60"], Some("out of date")),
    ] {
        let responder = office.open(dir, free_port(), more);
        ask(&cluster, &responder.url, false).await;
        for node in 0..3 {
            let (status, answer) = post(&cluster, &alice, node, LOGIN, "").await;
            let message = answer["errors"][0].as_str().unwrap_or_default();
            assert_eq!(status, if why.is_some() { 400 } else { 200 }, "{why:?}: {answer}");
            assert!(message.contains(why.unwrap_or_default()), "{why:?}: {message}");
        }
    }
    let nobody = format!("http://127.0.0.1:{}/canary", free_port());
    for (fail_open, expected) in [(false, 400), (true, 200)] {
        ask(&cluster, &nobody, fail_open).await;
        for node in 0..3 {
            let (status, answer) = post(&cluster, &alice, node, LOGIN, "").await;
            assert_eq!(status, expected, "{answer}");
            let told = answer.to_string();
            assert!(told.contains("does not answer") && !told.contains("canary"), "{told}");
        }
    }
}
