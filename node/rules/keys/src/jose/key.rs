//! Public keys, as JWKs (RFC 7517) and in the forms of X.509. The type of the key decides which algorithms it
//! can verify. If a token's header chose the algorithm, an attacker could sign tokens with a public RSA key as
//! an HMAC secret.

use ::rsa::{BoxedUint, PrivateKey};
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{PublicKey as RsaPublicKey, PublicKeyComponents};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::Error;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::PublicKey;
use zeroize::Zeroizing;

use super::algorithm::Algorithm;
use crate::hash::HashAlgorithm;
use crate::key_type::{Family, KeyType};
use crate::material::Material;
use crate::prepared::PreparedKey;
use crate::{ec, ed25519, malformed, without_leading_zeros};

/// Longest public exponent of RSA, in bytes: a longer one makes each verification costly.
const EXPONENT_BYTES_MAX: usize = 4;
/// The first byte of a point that has both coordinates.
const UNCOMPRESSED: u8 = 4;
const CURVES: [KeyType; 3] = [KeyType::EcdsaP256, KeyType::EcdsaP384, KeyType::EcdsaP521];
const OID_ED25519: &str = "1.3.101.112";
const NO_KEY: &str = "data does not contain any valid public keys";

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The key's type. An RSA key of a size that has no type of its own counts as `Rsa4096`.
    key_type: KeyType,
    public: Vec<u8>,
}

impl Key {
    /// Wraps one of the cluster's own public keys, in the form that [`Material`] stores.
    pub fn new(key_type: KeyType, public: &[u8]) -> Self {
        Self { key_type, public: public.to_vec() }
    }

    /// Reads the first PEM section of `text`: a public key or a certificate.
    ///
    /// # Errors
    /// An error message: there is no key of a supported type.
    pub fn of_pem(text: &str) -> Result<Self, &'static str> {
        match <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()).next() {
            Some(Ok((SectionKind::PublicKey, der))) => Self::from_der(&der),
            Some(Ok((SectionKind::Certificate, der))) => {
                let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| NO_KEY)?;
                Self::from_der(certificate.public_key().raw)
            }
            _ => Err(NO_KEY),
        }
    }

    /// Like [`Key::of_pem`], but reads a `SubjectPublicKeyInfo` in DER.
    pub fn from_der(der: &[u8]) -> Result<Self, &'static str> {
        let Ok(([], info)) = SubjectPublicKeyInfo::from_der(der) else { return Err(NO_KEY) };
        let key = match info.parsed() {
            Ok(PublicKey::RSA(key)) => return Self::rsa(key.modulus, key.exponent),
            _ if info.algorithm.algorithm.to_id_string() == OID_ED25519 => {
                Self::ed25519(&info.subject_public_key.data)
            }
            _ => CURVES
                .into_iter()
                .find_map(|key_type| Some(Self { key_type, public: ec::public_in(key_type, der)? })),
        };
        key.ok_or("a key must be RSA, ECDSA on P-256, P-384 or P-521, or Ed25519")
    }

    /// Parses a public JWK. Returns `None` if it is malformed, weak, or of an unsupported type.
    pub fn from_jwk(jwk: &Value) -> Option<Self> {
        let number = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => Self::rsa(&number("n")?, &number("e")?).ok(),
            ("EC", curve) => {
                let key_type = CURVES.into_iter().find(|key_type| key_type.curve() == curve)?;
                let coordinate =
                    |name| number(name).filter(|bytes| bytes.len() == ec::scalar_bytes(key_type));
                Some(Self {
                    key_type,
                    public: [vec![UNCOMPRESSED], coordinate("x")?, coordinate("y")?].concat(),
                })
            }
            ("OKP", Some("Ed25519")) => Self::ed25519(&number("x")?),
            _ => None,
        }
    }

    /// Builds this key's pair from the private members of a JWK. Returns `None` if they are malformed or
    /// belong to another key, or if an RSA key is not of 2048, 3072 or 4096 bits.
    pub fn pair_from_jwk(&self, jwk: &Value) -> Option<Material> {
        let bytes = |name: &str| {
            let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok()?);
            (1..=self.public.len()).contains(&bytes.len()).then_some(bytes)
        };

        let material = match self.key_type.family() {
            Family::Rsa => {
                let number = |name| bytes(name).map(|bytes| BoxedUint::from_be_slice_vartime(&bytes));
                let primes = vec![number("p")?, number("q")?];
                let key =
                    PrivateKey::from_components(number("n")?, number("e")?, number("d")?, primes).ok()?;
                Material::imported(self.key_type, &crate::rsa::secret_der(&key).ok()?)?
            }
            _ => Material::of_secret(self.key_type, bytes("d")?).ok()?,
        };

        if material.public() == self.public { Some(material) } else { None }
    }

    /// Returns the public key in the form that [`Key::new`] takes.
    pub fn bytes(&self) -> &[u8] {
        &self.public
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self, &'static str> {
        let [n, e] = [modulus, exponent].map(without_leading_zeros);
        let modulus_bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        let key_type = match modulus_bits {
            2_048 => KeyType::Rsa2048,
            3_072 => KeyType::Rsa3072,
            2_049..=8_192 => KeyType::Rsa4096,
            // Shorter keys can be broken, and longer ones cost too much.
            _ => return Err("an RSA key must have 2048 to 8192 bits"),
        };
        if e.len() > EXPONENT_BYTES_MAX {
            return Err("the exponent of an RSA key is too large");
        }
        Ok(Self::new(key_type, PublicKeyComponents { n, e }.as_der().map_err(|_| NO_KEY)?.as_ref()))
    }

    pub(super) fn ed25519(bytes: &[u8]) -> Option<Self> {
        if bytes.len() != ed25519::PUBLIC_KEY_BYTES {
            return None;
        }
        Some(Self::new(KeyType::Ed25519, bytes))
    }

    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// Encodes the key as `SubjectPublicKeyInfo`.
    pub fn to_der(&self) -> Result<Vec<u8>, Error> {
        Material::of_public(&self.public).public_der(self.key_type)
    }

    /// Encodes the key as a JWK with only the required members, in alphabetical order. [`Key::thumbprint`]
    /// relies on that.
    pub fn to_jwk(&self) -> Result<Value, Error> {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        Ok(match self.key_type.family() {
            Family::Ed25519 => json!({ "crv": "Ed25519", "kty": "OKP", "x": text(&self.public) }),
            Family::Ec => {
                let coordinates = self.public.get(1..).ok_or_else(malformed)?;
                let (x, y) = coordinates.split_at(coordinates.len() / 2);
                json!({ "crv": self.key_type.curve(), "kty": "EC", "x": text(x), "y": text(y) })
            }
            _ => {
                let key = RsaPublicKey::from_der(&self.public).map_err(|_| malformed())?;
                let PublicKeyComponents { n, e } = PublicKeyComponents::<Vec<u8>>::from(&key);
                json!({ "e": text(&e), "kty": "RSA", "n": text(&n) })
            }
        })
    }

    /// Computes the key's thumbprint (RFC 7638). It is made from the key's numbers, so that a key has one
    /// thumbprint however its JWK was spelled.
    pub fn thumbprint(&self) -> Result<String, Error> {
        Ok(URL_SAFE_NO_PAD.encode(HashAlgorithm::Sha2_256.digest(self.to_jwk()?.to_string().as_bytes())))
    }

    /// Whether the algorithm is for this type of key.
    pub fn supports(&self, algorithm: Algorithm) -> bool {
        let required = algorithm.key_type();
        (required.family(), required.curve()) == (self.key_type.family(), self.key_type.curve())
    }

    /// Whether `signature` is a valid signature of `message` by this key. Returns `false` if `algorithm` is
    /// for another type of key.
    pub fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        self.supports(algorithm)
            && PreparedKey::of_public(self.key_type, &self.public)
                .is_ok_and(|key| key.verify(algorithm.scheme(), message, signature) == Ok(Some(true)))
    }
}
