//! The types of keys, and what each of them can do.

use conclave_kernel::Error;
use conclave_schema::Choice;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
pub enum KeyType {
    #[serde(rename = "aes256-gcm96")]
    #[api(rename = "aes256-gcm96")]
    Aes256Gcm,
    #[serde(rename = "aes128-gcm96")]
    #[api(rename = "aes128-gcm96")]
    Aes128Gcm,
    #[serde(rename = "chacha20-poly1305")]
    #[api(rename = "chacha20-poly1305")]
    ChaCha20Poly1305,
    #[serde(rename = "xchacha20-poly1305")]
    #[api(rename = "xchacha20-poly1305")]
    XChaCha20Poly1305,
    #[serde(rename = "ed25519")]
    #[api(rename = "ed25519")]
    Ed25519,
    #[serde(rename = "ecdsa-p256")]
    #[api(rename = "ecdsa-p256")]
    EcdsaP256,
    #[serde(rename = "ecdsa-p384")]
    #[api(rename = "ecdsa-p384")]
    EcdsaP384,
    #[serde(rename = "ecdsa-p521")]
    #[api(rename = "ecdsa-p521")]
    EcdsaP521,
    #[serde(rename = "rsa-2048")]
    #[api(rename = "rsa-2048")]
    Rsa2048,
    #[serde(rename = "rsa-3072")]
    #[api(rename = "rsa-3072")]
    Rsa3072,
    #[serde(rename = "rsa-4096")]
    #[api(rename = "rsa-4096")]
    Rsa4096,
    #[serde(rename = "hmac")]
    #[api(rename = "hmac")]
    Hmac,
}

/// The family of a key type, for code that differs by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Encrypts with a shared key, and authenticates associated data.
    Aead,
    Ed25519,
    Ec,
    Rsa,
    Hmac,
}

use self::KeyType as K;

impl KeyType {
    pub const ALL: [Self; 12] = [
        K::Aes128Gcm,
        K::Aes256Gcm,
        K::ChaCha20Poly1305,
        K::XChaCha20Poly1305,
        K::Ed25519,
        K::EcdsaP256,
        K::EcdsaP384,
        K::EcdsaP521,
        K::Rsa2048,
        K::Rsa3072,
        K::Rsa4096,
        K::Hmac,
    ];

    /// Returns the name of the key's curve, if it is one of NIST's.
    pub fn curve(self) -> Option<&'static str> {
        match self {
            K::EcdsaP256 => Some("P-256"),
            K::EcdsaP384 => Some("P-384"),
            K::EcdsaP521 => Some("P-521"),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        Choice::name(self)
    }

    pub fn named(name: &str) -> Result<Self, Error> {
        Self::from_name(name).ok_or_else(Self::unknown)
    }

    /// Returns the error for a name that no key type has.
    pub fn unknown() -> Error {
        Error::invalid(format!("unknown key type: there are {}", Self::ALL.map(Self::name).join(", ")))
    }

    /// Returns the number that identifies this type in OpenBao's key backups.
    pub fn number(self) -> u64 {
        match self {
            K::Aes256Gcm => 0,
            K::EcdsaP256 => 1,
            K::Ed25519 => 2,
            K::Rsa2048 => 3,
            K::Rsa4096 => 4,
            K::ChaCha20Poly1305 => 5,
            K::EcdsaP384 => 6,
            K::EcdsaP521 => 7,
            K::Aes128Gcm => 8,
            K::Rsa3072 => 9,
            K::Hmac => 10,
            K::XChaCha20Poly1305 => 11,
        }
    }

    pub fn family(self) -> Family {
        match self {
            K::Aes128Gcm | K::Aes256Gcm | K::ChaCha20Poly1305 | K::XChaCha20Poly1305 => Family::Aead,
            K::Ed25519 => Family::Ed25519,
            K::EcdsaP256 | K::EcdsaP384 | K::EcdsaP521 => Family::Ec,
            K::Rsa2048 | K::Rsa3072 | K::Rsa4096 => Family::Rsa,
            K::Hmac => Family::Hmac,
        }
    }

    pub fn encrypts(self) -> bool {
        matches!(self.family(), Family::Aead | Family::Rsa)
    }

    pub fn signs(self) -> bool {
        matches!(self.family(), Family::Ed25519 | Family::Ec | Family::Rsa)
    }

    /// Whether a separate key can be derived for each context.
    pub fn derives(self) -> bool {
        matches!(self.family(), Family::Aead | Family::Ed25519)
    }

    /// Whether the key has a public half. Everyone who may read the key gets that half.
    pub fn is_asymmetric(self) -> bool {
        self.signs()
    }

    /// Returns the length in bytes of a symmetric key, an Ed25519 seed or an RSA modulus. Returns 0 for ECDSA
    /// and HMAC keys.
    pub fn key_bytes(self) -> usize {
        match self {
            K::Aes128Gcm => 16,
            K::Aes256Gcm | K::ChaCha20Poly1305 | K::XChaCha20Poly1305 | K::Ed25519 => 32,
            K::Rsa2048 => 256,
            K::Rsa3072 => 384,
            K::Rsa4096 => 512,
            K::EcdsaP256 | K::EcdsaP384 | K::EcdsaP521 | K::Hmac => 0,
        }
    }

    /// Like [`KeyType::steps`], for an operation with the public key. That costs about the same on curves,
    /// and much less with RSA.
    pub fn public_steps(self) -> usize {
        if self.family() == Family::Rsa { self.steps() / 25 } else { self.steps() }
    }

    /// Returns the measured cost of one operation with the private or shared key, in steps of
    /// [`View::spend`](conclave_kernel::view::View::spend). One step is about two microseconds.
    pub fn steps(self) -> usize {
        match self {
            K::Aes128Gcm | K::Aes256Gcm | K::ChaCha20Poly1305 | K::XChaCha20Poly1305 | K::Hmac => 1,
            K::Ed25519 => 15,
            K::EcdsaP256 => 100,
            K::EcdsaP384 => 300,
            K::EcdsaP521 => 600,
            K::Rsa2048 => 1_000,
            K::Rsa3072 => 3_000,
            K::Rsa4096 => 6_000,
        }
    }
}
