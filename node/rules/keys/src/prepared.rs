//! A key that is parsed once, for many operations. `signature.rs` signs and verifies with it.

use conclave_kernel::Error;

use crate::aead::Cipher;
use crate::ed25519::KeyPair;
use crate::key_type::{Family, KeyType};
use crate::material::Material;
use crate::{ec, rsa};

/// A parsed key, ready for operations.
pub enum PreparedKey {
    Aead(Cipher),
    /// The key pair if the private key is known, and the public key.
    Ed25519(Option<Box<KeyPair>>, Vec<u8>),
    Ec(Box<ec::Key>),
    /// The private key if it is known, and the public key.
    Rsa(Option<Box<rsa::Secret>>, Box<rsa::Public>),
    Hmac,
}

impl PreparedKey {
    /// Prepares a key that only verifies, from a public key in the form that [`Material`] stores.
    pub fn of_public(key_type: KeyType, public: &[u8]) -> Result<Self, Error> {
        Self::of(key_type, &Material::of_public(public))
    }

    pub fn of(key_type: KeyType, material: &Material) -> Result<Self, Error> {
        Ok(match key_type.family() {
            Family::Aead => Self::Aead(Cipher::new(key_type, material.secret())?),
            Family::Ed25519 => {
                let pair =
                    if material.has_secret() { Some(KeyPair::from_seed(material.secret())?) } else { None };
                Self::Ed25519(pair.map(Box::new), material.public().to_vec())
            }
            Family::Ec => Self::Ec(Box::new(ec::Key::new(key_type, material.secret(), material.public())?)),
            Family::Hmac => Self::Hmac,
            Family::Rsa => {
                let secret =
                    if material.has_secret() { Some(rsa::Secret::new(material.secret())?) } else { None };
                Self::Rsa(secret.map(Box::new), Box::new(rsa::Public::new(material.public())?))
            }
        })
    }
}
