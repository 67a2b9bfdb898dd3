//! The signing algorithms of OpenBao, and the type of key that each of them needs.

use conclave_kernel::Error;
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::KeyType;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SigningAlgorithm {
    #[serde(rename = "RS256")]
    Rs256,
    #[serde(rename = "RS384")]
    Rs384,
    #[serde(rename = "RS512")]
    Rs512,
    #[serde(rename = "ES256")]
    Es256,
    #[serde(rename = "ES384")]
    Es384,
    #[serde(rename = "ES512")]
    Es512,
    #[serde(rename = "EdDSA")]
    EdDsa,
}

impl SigningAlgorithm {
    pub const ALL: [Self; 7] =
        [Self::Rs256, Self::Rs384, Self::Rs512, Self::Es256, Self::Es384, Self::Es512, Self::EdDsa];

    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::EdDsa => "EdDSA",
        }
    }

    pub fn named(name: &str) -> Result<Self, Error> {
        let found = Self::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Error::invalid(format!("unknown signing algorithm: must be one of {names}"))
        })
    }

    pub fn key_type(self) -> KeyType {
        match self {
            Self::Rs256 | Self::Rs384 | Self::Rs512 => KeyType::Rsa2048,
            Self::Es256 => KeyType::EcdsaP256,
            Self::Es384 => KeyType::EcdsaP384,
            Self::Es512 => KeyType::EcdsaP521,
            Self::EdDsa => KeyType::Ed25519,
        }
    }

    /// The hash algorithm, also for `at_hash` and `c_hash`.
    pub fn hash(self) -> HashAlgorithm {
        match self {
            Self::Rs256 | Self::Es256 => HashAlgorithm::Sha2_256,
            Self::Rs384 | Self::Es384 => HashAlgorithm::Sha2_384,
            Self::Rs512 | Self::Es512 | Self::EdDsa => HashAlgorithm::Sha2_512,
        }
    }
}
