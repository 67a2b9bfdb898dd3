//! The public keys of accounts (RFC 7517), and their thumbprints (RFC 7638).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_keys::hash::HashAlgorithm::Sha2_256;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::problem::{BAD_PUBLIC_KEY, Refusal};
use crate::x509::der::{self, OID, sequence, tlv};
use crate::x509::signature::PublicKey;

const RSA_BITS_MIN: u64 = 2_048;
/// A longer exponent makes each verification costly.
const EXPONENT_BYTES_MAX: usize = 4;
/// With the bytes of a coordinate.
const CURVES: [(&str, &str, usize); 3] =
    [("P-256", "1.2.840.10045.3.1.7", 32), ("P-384", "1.3.132.0.34", 48), ("P-521", "1.3.132.0.35", 66)];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwk {
    /// `SubjectPublicKeyInfo`.
    #[serde(with = "hex")]
    pub der: Vec<u8>,
    pub thumbprint: String,
}

fn oid(text: &str) -> Option<Vec<u8>> {
    Some(tlv(OID, &[&der::oid(text)?]))
}

impl Jwk {
    pub fn parse(jwk: &Value) -> Result<Self, Refusal> {
        Self::read(jwk).ok_or_else(|| {
            BAD_PUBLIC_KEY.because("the key must be the public part of RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519")
        })
    }

    /// The thumbprint is made from the numbers, so that a key has only one however it was spelled.
    fn read(jwk: &Value) -> Option<Self> {
        let number = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (algorithm, bytes, members) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            _ if jwk.get("d").is_some() => return None,
            ("RSA", _) => {
                let (n, e) = (number("n")?, number("e")?);
                let (n, e) = (der::without_leading_zeros(&n), der::without_leading_zeros(&e));
                if n.is_empty() || !(1..=EXPONENT_BYTES_MAX).contains(&e.len()) {
                    return None;
                }
                (
                    [oid("1.2.840.113549.1.1.1")?, vec![0x05, 0]].concat(),
                    sequence(&[&der::unsigned(n), &der::unsigned(e)]),
                    format!(r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#, text(e), text(n)),
                )
            }
            ("EC", Some(name)) => {
                let (_, curve, length) = CURVES.into_iter().find(|curve| curve.0 == name)?;
                let coordinate = |name| number(name).filter(|digits| digits.len() == length);
                let (x, y) = (coordinate("x")?, coordinate("y")?);
                (
                    [oid("1.2.840.10045.2.1")?, oid(curve)?].concat(),
                    [&[4][..], &x, &y].concat(),
                    format!(r#"{{"crv":"{name}","kty":"EC","x":"{}","y":"{}"}}"#, text(&x), text(&y)),
                )
            }
            ("OKP", Some("Ed25519")) => {
                let x = number("x")?;
                let members = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, text(&x));
                (oid("1.3.101.112")?, x, members)
            }
            _ => return None,
        };
        let key = PublicKey::parse(&sequence(&[&sequence(&[&algorithm]), &der::bits(&bytes)]))?;
        (jwk["kty"] != "RSA" || key.bits >= RSA_BITS_MIN)
            .then(|| Self { der: key.der, thumbprint: text(&Sha2_256.digest(members.as_bytes())) })
    }
}
