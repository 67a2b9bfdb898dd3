//! Another signer of JWTs, whose keys are derived from numbers: there is nothing to store.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde_json::{Value, json};

/// The audience of the signer's JWTs.
const AUDIENCE: &str = "chaos";
/// JWTs are valid for a day before and after their issue, which covers every run, because they do not test
/// time.
const DAY_S: i64 = 24 * 3_600;
/// The prefix of an Ed25519 key in its usual form (RFC 8410).
const KEY_HEADER: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

pub struct Signer(Ed25519KeyPair);

impl Signer {
    pub fn new(key: u64) -> Self {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&key.to_be_bytes());
        Self(Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed"))
    }

    /// Settings of a mount that trusts this signer, and no other.
    pub fn settings(&self) -> Value {
        let key = [&KEY_HEADER[..], self.0.public_key().as_ref()].concat();
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", BASE64.encode(&key));
        json!({"jwt_validation_pubkeys": [pem]})
    }

    pub fn token(&self, subject: &str) -> String {
        let now_s = jiff::Timestamp::now().as_second();
        let claims = json!({"sub": subject, "aud": AUDIENCE, "nbf": now_s - DAY_S, "exp": now_s + DAY_S});
        let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
        let signed = format!("{}.{}", part(&json!({"alg": "EdDSA", "typ": "JWT"})), part(&claims));
        let signature = BASE64URL_NOPAD.encode(self.0.sign(signed.as_bytes()).as_ref());
        format!("{signed}.{signature}")
    }
}

/// A role that accepts every trusted token, and whose logins last for `lasts`.
pub fn role(lasts: &str) -> Value {
    json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": [AUDIENCE], "token_ttl": lasts})
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};

    use super::*;

    #[test]
    fn a_token_is_signed_with_the_key_that_the_settings_name() {
        let signer = Signer::new(7);
        let settings = signer.settings();
        let pem = settings["jwt_validation_pubkeys"][0].as_str().unwrap();
        let key = BASE64.decode(pem.lines().nth(1).unwrap().as_bytes()).unwrap();
        let token = signer.token("ann");
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).unwrap();
        let verify = |key: &[u8]| UnparsedPublicKey::new(&ED25519, key).verify(signed.as_bytes(), &signature);
        assert!(verify(&key[KEY_HEADER.len()..]).is_ok());
        assert!(verify(Signer::new(8).0.public_key().as_ref()).is_err());
    }
}
