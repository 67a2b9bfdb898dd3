//! The signature algorithms of JWS (RFC 7518 and 8037), for logins, identity tokens and ACME. All are asymmetric.

use serde::{Deserialize, Serialize};

use crate::hash::HashAlgorithm::{self, Sha2_256, Sha2_384, Sha2_512};
use crate::key_type::KeyType::{self, EcdsaP256, EcdsaP384, EcdsaP521, Ed25519, Rsa2048};
use crate::scheme::{Marshaling, Padding, Salt, Scheme};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    #[serde(rename = "EdDSA")]
    EdDsa,
}

impl Algorithm {
    pub const ALL: [Self; 10] = [
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
        Self::Es512,
        Self::EdDsa,
    ];

    /// Returns the algorithm's name, key type and hash.
    fn row(self) -> (&'static str, KeyType, HashAlgorithm) {
        match self {
            Self::Rs256 => ("RS256", Rsa2048, Sha2_256),
            Self::Rs384 => ("RS384", Rsa2048, Sha2_384),
            Self::Rs512 => ("RS512", Rsa2048, Sha2_512),
            Self::Ps256 => ("PS256", Rsa2048, Sha2_256),
            Self::Ps384 => ("PS384", Rsa2048, Sha2_384),
            Self::Ps512 => ("PS512", Rsa2048, Sha2_512),
            Self::Es256 => ("ES256", EcdsaP256, Sha2_256),
            Self::Es384 => ("ES384", EcdsaP384, Sha2_384),
            Self::Es512 => ("ES512", EcdsaP521, Sha2_512),
            Self::EdDsa => ("EdDSA", Ed25519, Sha2_512),
        }
    }

    /// Looks up an algorithm by its case-sensitive name. `none` is not an algorithm in any spelling.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the type of key that the algorithm needs. For RSA, this is the smallest size that is allowed.
    pub fn key_type(self) -> KeyType {
        self.row().1
    }

    /// Returns the algorithm's hash, which OpenID Connect also uses for `at_hash` and `c_hash`.
    pub fn hash(self) -> HashAlgorithm {
        self.row().2
    }

    pub fn scheme(self) -> Scheme {
        let is_pss = matches!(self, Self::Ps256 | Self::Ps384 | Self::Ps512);
        let padding = if is_pss { Padding::Pss(Salt::AsHash) } else { Padding::Pkcs1v15 };
        Scheme { padding, ..Scheme::of_message(self.hash(), Marshaling::Jws) }
    }
}
