//! Bodies of requests that an operator sends to a node: how a new cluster is to be sealed, when
//! keys rotate, and the PGP keys that shares are encrypted to.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::Context;
use conclave_keys::pgp::Recipient;
use conclave_schema::Payload;
use conclave_server::membership::routes::init;
use conclave_server::seal::routes::keys;
use conclave_system::seal::shamir::check_split;
use conclave_system::seal::{self, SealConfig, StaticKey};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Map, Value};

use super::{check_refusal, first_line, object};
use crate::canary;
use crate::sealing::{BARRIER, CLUSTER};
use crate::state::{START_MS, State};

static STATIC_KEY: LazyLock<StaticKey> =
    LazyLock::new(|| StaticKey::new("fuzz", &[9; 32]).expect("a name and 32 bytes"));

/// Fuzzes an operator's requests. The first line is the endpoint (`init`, `init static` or `rotate`), and the
/// body follows.
pub fn bodies(input: &[u8]) {
    let (endpoint, body) = first_line(input);
    let mut body = match object(body) {
        Ok(body) => body,
        Err(failure) => return check_refusal(&failure),
    };
    canary::plant(&mut body, &[]);
    match endpoint {
        b"init" => initialize(&body, None),
        b"init static" => initialize(&body, Some(STATIC_KEY.clone())),
        _ => rotate(&body),
    }
}

/// Every body that the endpoint accepts must be one that the rules can apply.
fn initialize(body: &Map<String, Value>, static_key: Option<StaticKey>) {
    let automatic = static_key.is_some();
    let mut parameters = match init::sealing(Payload::new(body), automatic) {
        Ok(sealing) => sealing.parameters,
        Err(failure) => return check_refusal(&failure),
    };
    parameters.slots.extend(static_key.map(Into::into));
    if let Err(failure) = init::Recipients::of(body, parameters.shares, automatic, START_MS) {
        return check_refusal(&failure);
    }

    let (shares, threshold) = (parameters.shares, parameters.threshold);
    assert!(check_split(shares, threshold).is_ok() || (automatic && (shares, threshold) == (0, 0)));
    let mut rng = StdRng::seed_from_u64(9);
    let made = seal::initialize(&parameters, CLUSTER, START_MS, &mut rng).expect("the parameters are good");
    assert_eq!(made.shares.len(), usize::from(shares));
    let stored = SealConfig::from_bytes(&made.config.to_bytes());
    assert_eq!(stored.as_ref(), Ok(&made.config));
    if automatic {
        assert!(made.config.unseal_with(&STATIC_KEY).is_ok());
    }
}

/// Fuzzes a PGP key file, armoured or binary. Encrypting to an accepted key must succeed, because a rekey
/// must not fail at its last share.
pub fn pgp_key(input: &[u8]) {
    let text = String::from_utf8(input.to_vec()).unwrap_or_else(|_| BASE64.encode(input));
    let body = Map::from_iter([("pgp_key".to_owned(), text.into())]);
    match Recipient::in_field(&body, "pgp_key", START_MS) {
        Ok(Some(recipient)) => {
            recipient.encrypt(b"a share", &mut StdRng::seed_from_u64(11)).expect("it was accepted");
        }
        Ok(None) => assert!(input.is_empty()),
        Err(error) => check_refusal(&error.into()),
    }
}

fn rotate(body: &Map<String, Value>) {
    let mut state = State::default();
    let mut rng = StdRng::seed_from_u64(10);
    let mut context =
        Context { view: &state, barrier: &BARRIER, now_ms: START_MS, agreed_ms: START_MS, rng: &mut rng };
    let txn = match keys::plan_config(&mut context, Payload::new(body)) {
        Ok(txn) => txn,
        Err(failure) => return check_refusal(&failure),
    };

    state.commit(txn);
    let context =
        Context { view: &state, barrier: &BARRIER, now_ms: START_MS, agreed_ms: START_MS, rng: &mut rng };
    let (rotation, _) = keys::Rotation::load(&context).expect("it was just stored");
    assert!(!rotation.is_due(0, START_MS, START_MS), "a fresh key is due at once");
    keys::describe(&rotation);
}
