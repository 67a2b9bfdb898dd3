//! The hashes that signatures, HMACs and the key wrapping of imports are made with.

use aws_lc_rs::{digest, hmac as mac};
use conclave_kernel::Error;
use conclave_schema::Deferred;
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::{Digest as _, Sha3_224, Sha3_256, Sha3_384, Sha3_512};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashAlgorithm {
    /// The input is signed without hashing: only for PKCS#1 v1.5.
    None,
    Sha1,
    Sha2_224,
    Sha2_256,
    Sha2_384,
    Sha2_512,
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

const NAMES: [(&str, HashAlgorithm); 10] = [
    ("none", HashAlgorithm::None),
    ("sha1", HashAlgorithm::Sha1),
    ("sha2-224", HashAlgorithm::Sha2_224),
    ("sha2-256", HashAlgorithm::Sha2_256),
    ("sha2-384", HashAlgorithm::Sha2_384),
    ("sha2-512", HashAlgorithm::Sha2_512),
    ("sha3-224", HashAlgorithm::Sha3_224),
    ("sha3-256", HashAlgorithm::Sha3_256),
    ("sha3-384", HashAlgorithm::Sha3_384),
    ("sha3-512", HashAlgorithm::Sha3_512),
];

/// Runs an expression with RustCrypto's type `$digest` of a hash algorithm.
macro_rules! with_digest {
    ($algorithm:expr, $digest:ident => $run:expr, none => $none:expr) => {
        match $algorithm {
            HashAlgorithm::None => $none,
            HashAlgorithm::Sha1 => {
                type $digest = sha1::Sha1;
                $run
            }
            HashAlgorithm::Sha2_224 => {
                type $digest = sha2::Sha224;
                $run
            }
            HashAlgorithm::Sha2_256 => {
                type $digest = sha2::Sha256;
                $run
            }
            HashAlgorithm::Sha2_384 => {
                type $digest = sha2::Sha384;
                $run
            }
            HashAlgorithm::Sha2_512 => {
                type $digest = sha2::Sha512;
                $run
            }
            HashAlgorithm::Sha3_224 => {
                type $digest = sha3::Sha3_224;
                $run
            }
            HashAlgorithm::Sha3_256 => {
                type $digest = sha3::Sha3_256;
                $run
            }
            HashAlgorithm::Sha3_384 => {
                type $digest = sha3::Sha3_384;
                $run
            }
            HashAlgorithm::Sha3_512 => {
                type $digest = sha3::Sha3_512;
                $run
            }
        }
    };
}
pub(crate) use with_digest;

impl HashAlgorithm {
    /// Returns the hash algorithm that a request names: in the path after the key's name, or else in the
    /// first of `fields` that is set. The default is SHA-256.
    pub fn of(in_path: &str, fields: [&Deferred<String>; 2]) -> Result<Self, Error> {
        let mut named = in_path.to_owned();
        for field in fields {
            if named.is_empty() {
                named = field.get()?;
            }
        }

        if named.is_empty() {
            return Ok(Self::Sha2_256);
        }
        Self::named(&named).ok_or_else(|| {
            let names: Vec<&str> = NAMES.iter().map(|(name, _)| *name).collect();
            Error::invalid(format!("invalid hash algorithm: there are {}", names.join(", ")))
        })
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        NAMES.iter().find(|(known, _)| *known == name).map(|(_, algorithm)| *algorithm)
    }

    pub(crate) fn aws_lc(self) -> Option<&'static digest::Algorithm> {
        match self {
            Self::None | Self::Sha3_224 => None,
            Self::Sha1 => Some(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            Self::Sha2_224 => Some(&digest::SHA224),
            Self::Sha2_256 => Some(&digest::SHA256),
            Self::Sha2_384 => Some(&digest::SHA384),
            Self::Sha2_512 => Some(&digest::SHA512),
            Self::Sha3_256 => Some(&digest::SHA3_256),
            Self::Sha3_384 => Some(&digest::SHA3_384),
            Self::Sha3_512 => Some(&digest::SHA3_512),
        }
    }

    pub fn digest(self, input: &[u8]) -> Vec<u8> {
        match self.aws_lc() {
            Some(algorithm) => digest::digest(algorithm, input).as_ref().to_vec(),
            None if self == Self::Sha3_224 => Sha3_224::digest(input).to_vec(),
            None => input.to_vec(),
        }
    }

    /// # Errors
    /// [`Error::Invalid`]: the algorithm is `none`.
    pub fn hmac(self, key: &[u8], input: &[u8]) -> Result<Vec<u8>, Error> {
        let aws_lc = |algorithm| Ok(mac::sign(&mac::Key::new(algorithm, key), input).as_ref().to_vec());
        macro_rules! sha3 {
            ($digest:ty) => {{
                let mut mac =
                    SimpleHmac::<$digest>::new_from_slice(key).expect("an HMAC takes keys of any length");
                mac.update(input);
                Ok(mac.finalize().into_bytes().to_vec())
            }};
        }
        match self {
            Self::None => Err(Error::invalid("an HMAC needs a hash algorithm")),
            Self::Sha1 => aws_lc(mac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            Self::Sha2_224 => aws_lc(mac::HMAC_SHA224),
            Self::Sha2_256 => aws_lc(mac::HMAC_SHA256),
            Self::Sha2_384 => aws_lc(mac::HMAC_SHA384),
            Self::Sha2_512 => aws_lc(mac::HMAC_SHA512),
            Self::Sha3_224 => sha3!(Sha3_224),
            Self::Sha3_256 => sha3!(Sha3_256),
            Self::Sha3_384 => sha3!(Sha3_384),
            Self::Sha3_512 => sha3!(Sha3_512),
        }
    }
}
