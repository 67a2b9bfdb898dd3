//! What takes time or a restore to show of the ACME server. `node/tests/wire/acme_server.py` has the protocol.

use std::net::IpAddr;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::due::{self, Step};
use conclave_kernel::external_call::ExternalResponse;
use conclave_kernel::{Operation, PlanOutcome, Query, Request};
use conclave_keys::jose::testing::{Signer, encode};
use conclave_keys::pem;
use conclave_proto::log::Txn;
use conclave_system::dispatch;
use serde_json::{Map, Value, json};

use super::{DAY_MS, ENGINES, HOUR_MS, HashAlgorithm, World, der_of, dns, parsed};

const URL: &str = "https://ca.example/v1/pki";
const NAME: &str = "a.example.com";

struct Response {
    status: u16,
    body: Value,
    location: String,
    nonce: String,
}

struct Client {
    key: Signer,
    url: String,
    from: IpAddr,
}

fn enabled() -> World {
    let mut world = World::new();
    world.post("pki/config/cluster", json!({"path": URL}));
    world.post("pki/config/acme", json!({"enabled": true, "default_directory_policy": "role:web"}));
    world
}

fn send(
    world: &mut World,
    operation: Operation,
    url: &str,
    raw_body: &[u8],
    from: Option<IpAddr>,
) -> Response {
    world.0.now_ms += 1;
    let (table, query, body) = (world.0.table(), Query::default(), Map::new());
    let (mount, path) = table.resolve(url.strip_prefix("https://ca.example/v1/").unwrap()).unwrap();
    let headers = [("content-type".to_owned(), "application/jose+json".to_owned())];
    let request = Request {
        raw_body,
        headers: &headers,
        from,
        engines: ENGINES,
        ..Request::new(operation, path, &query, &body)
    };
    let Ok(PlanOutcome::Ready(plan)) = dispatch::open(&mut world.0.context(), mount, &request) else {
        panic!("{url}")
    };
    world.0.view.apply(&plan.txn).unwrap();
    let header =
        |name: &str| plan.reply.headers.iter().find(|header| header.0 == name).map(|header| header.1.clone());
    let bytes = plan.reply.raw.as_ref().map(|raw| raw.bytes.clone()).unwrap_or_default();
    Response {
        status: plan.reply.status,
        body: serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into()),
        location: header("location").unwrap_or_default(),
        nonce: header("replay-nonce").unwrap(),
    }
}

fn nonce(world: &mut World) -> String {
    send(world, Operation::Read, &format!("{URL}/acme/new-nonce"), &[], None).nonce
}

fn alive(world: &World) -> usize {
    let records = world.0.view.records();
    records.filter(|(_, record)| record.expires_at_ms == 0 || record.expires_at_ms > world.0.now_ms).count()
}

impl Client {
    fn register(world: &mut World, host: u8) -> Self {
        let mut client = Self { key: Signer::p256(), url: String::new(), from: [10, 0, 0, host].into() };
        client.url = client.post(world, &format!("{URL}/acme/new-account"), &json!({})).location;
        client
    }

    fn post_with(&self, world: &mut World, nonce: &str, url: &str, payload: &Value) -> Response {
        let mut header = json!({"alg": "ES256", "nonce": nonce, "url": url});
        match self.url.as_str() {
            "" => header["jwk"] = self.key.jwk(""),
            url => header["kid"] = url.into(),
        }
        let token =
            self.key.sign(&header, &if payload.is_null() { String::new() } else { payload.to_string() });
        let parts: Vec<_> = token.split('.').collect();
        let body = json!({"protected": parts[0], "payload": parts[1], "signature": parts[2]}).to_string();
        send(world, Operation::Write, url, body.as_bytes(), Some(self.from))
    }

    fn post(&self, world: &mut World, url: &str, payload: &Value) -> Response {
        let nonce = nonce(world);
        self.post_with(world, &nonce, url, payload)
    }

    fn read(&self, world: &mut World, url: &Value) -> Value {
        self.post(world, url.as_str().unwrap(), &Value::Null).body
    }

    fn order(&self, world: &mut World, count: usize) -> Response {
        let names = (1..count).map(|number| format!("n{number}.example.com")).chain([NAME.to_owned()]);
        let identifiers: Vec<_> = names.map(|name| json!({"type": "dns", "value": name})).collect();
        self.post(world, &format!("{URL}/acme/new-order"), &json!({"identifiers": identifiers}))
    }

    /// Orders a certificate and responds to its challenge. Returns the order, and the key authorization.
    fn respond(&self, world: &mut World) -> (Value, String) {
        let order = self.order(world, 1).body;
        let challenge = self.read(world, &order["authorizations"][0])["challenges"][0].clone();
        self.post(world, challenge["url"].as_str().unwrap(), &json!({}));
        let jwk = self.key.jwk("");
        let members = format!(r#"{{"crv":"P-256","kty":"EC","x":{},"y":{}}}"#, jwk["x"], jwk["y"]);
        let thumbprint = encode(HashAlgorithm::Sha2_256.digest(members.as_bytes()));
        (order, format!("{}.{thumbprint}", challenge["token"].as_str().unwrap()))
    }

    /// Returns the lifetime of the certificate, in hours.
    fn finish(&self, world: &mut World, (order, proof): &(Value, String)) -> i64 {
        world.0.settle(|_| unreachable!(), |_| Ok(ExternalResponse::of_file(proof.clone().into_bytes())));
        let csr = encode(pem::request(&world.csr("", &[dns(NAME)], &[])).unwrap());
        let order = self.post(world, order["finalize"].as_str().unwrap(), &json!({"csr": csr})).body;
        assert_eq!(order["status"], "valid", "{order}");
        let der = der_of(&self.read(world, &order["certificate"]));
        let validity = parsed(&der).validity().clone();
        (validity.not_after.timestamp() - validity.not_before.timestamp()) / 3_600
    }

    fn certify(&self, world: &mut World) -> i64 {
        let begun = self.respond(world);
        self.finish(world, &begun)
    }
}

#[test]
fn a_nonce_is_taken_once_through_floods_and_restores_and_its_records_are_bounded() {
    let mut world = enabled();
    let client = Client::register(&mut world, 1);
    let takes = |world: &mut World, nonce: &str| {
        client.post_with(world, nonce, &client.url, &Value::Null).status == 200
    };
    let (before, mut backup) = (world.0.view.len(), world.fork());
    let nonces: Vec<_> = (0..200).map(|_| nonce(&mut world)).collect();
    assert_eq!(world.0.view.len(), before);
    assert!(nonces.iter().all(|nonce| takes(&mut world, nonce)));
    assert!(!nonces.iter().any(|nonce| takes(&mut world, nonce)));
    // Tests have two buckets.
    assert!(
        world.0.view.len() <= before + 2
            && world.0.view.records().all(|(_, record)| record.sealed.len() < 4_096)
    );

    let mut marker = Txn::default();
    marker.put(plain_key(Kind::RestoreMarker), vec![1]);
    backup.0.view.apply(&marker).unwrap();
    assert!(!takes(&mut backup, &nonces[199]));
    let (old, fresh) = (nonce(&mut backup), nonce(&mut backup));
    assert!(takes(&mut backup, &fresh));
    backup.0.now_ms += HOUR_MS;
    assert!(!takes(&mut backup, &old));
}

#[test]
fn all_expires_but_an_account_that_has_had_a_certificate() {
    let mut world = enabled();
    // The records of events expire too.
    world.0.now_ms += HOUR_MS;
    let before = alive(&world);
    let (idle, working) = (Client::register(&mut world, 1), Client::register(&mut world, 1));
    working.certify(&mut world);
    idle.order(&mut world, 3);
    idle.respond(&mut world);
    // The order has expired by the time that its challenge is looked at.
    world.0.now_ms += 31 * DAY_MS;
    world.0.settle(|_| unreachable!(), |_| unreachable!());
    assert_eq!(alive(&world), before + 2, "the account and its key");
    assert_eq!(idle.order(&mut world, 1).body["type"], "urn:ietf:params:acme:error:accountDoesNotExist");

    world.post("pki/config/auto-tidy", json!({"tidy_acme": true}));
    working.certify(&mut world);
    world.0.now_ms += 31 * DAY_MS;
    assert_eq!(alive(&world), before);
}

#[test]
fn strangers_have_a_budget_by_address_and_together_that_working_clients_do_not_need() {
    let mut world = enabled();
    let working = Client::register(&mut world, 0);
    working.certify(&mut world);
    let mut refunded = world.fork();
    let next = Client::register(&mut refunded, 0);
    let sizes = [100; 19].into_iter().chain([95, 1]);
    assert_eq!(sizes.take_while(|size| next.order(&mut refunded, *size).status == 201).count(), 20);
    let mut flood = |host: u8| {
        let client = Client::register(&mut world, host);
        (0..25).take_while(|_| client.order(&mut world, 100).status == 201).count()
    };
    assert_eq!((0..12).map(&mut flood).collect::<Vec<_>>(), [19, 19, 19, 19, 19, 19, 19, 19, 19, 19, 9, 0]);
    working.certify(&mut world);
    assert_eq!((0..60).take_while(|_| working.order(&mut world, 100).status == 201).count(), 50);
    world.0.now_ms += HOUR_MS;
    assert_eq!(Client::register(&mut world, 99).order(&mut world, 100).status, 201);
}

#[test]
fn the_next_leader_repeats_a_validation_whose_answer_was_lost() {
    let mut world = enabled();
    let client = Client::register(&mut world, 1);
    let begun = client.respond(&mut world);
    let entry = due::next(&world.0.context(), None).unwrap().unwrap();
    let Step::Blocked(intent, _) = world.0.decide_due(&entry, None) else { panic!("nothing is asked") };
    world.0.view.apply(&intent).unwrap();
    assert!(due::next(&world.0.context(), None).unwrap().is_none());
    world.0.now_ms += 2 * due::ANSWER_MS_MAX;
    client.finish(&mut world, &begun);
    world.0.now_ms += DAY_MS;
    assert!(due::next(&world.0.context(), None).unwrap().is_none());
}

#[test]
fn a_lifetime_is_within_those_of_the_role_the_settings_and_the_issuer() {
    let mut world = enabled();
    let client = Client::register(&mut world, 1);
    assert_eq!(client.certify(&mut world), 1);
    world.role("pki/roles/web", json!({"allow_any_name": true, "ttl": "8760h"}));
    assert_eq!(client.certify(&mut world), 90 * 24);
    world.0.now_ms += 87_590 * HOUR_MS;
    assert_eq!(client.certify(&mut world), 10);
}
