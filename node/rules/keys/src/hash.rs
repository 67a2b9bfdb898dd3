//! The hashes that signatures, HMACs and the key wrapping of imports are made with.

use aws_lc_rs::{digest, hmac as mac};
use conclave_kernel::Error;
use conclave_schema::{Choice, Deferred, OneOf};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::{Digest as _, Sha3_224, Sha3_256, Sha3_384, Sha3_512};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum HashAlgorithm {
    Sha1,
    #[api(rename = "sha2-224")]
    Sha2_224,
    #[api(rename = "sha2-256")]
    Sha2_256,
    #[api(rename = "sha2-384")]
    Sha2_384,
    #[api(rename = "sha2-512")]
    Sha2_512,
    #[api(rename = "sha3-224")]
    Sha3_224,
    #[api(rename = "sha3-256")]
    Sha3_256,
    #[api(rename = "sha3-384")]
    Sha3_384,
    #[api(rename = "sha3-512")]
    Sha3_512,
    /// The input is signed without hashing: only for PKCS#1 v1.5.
    None,
}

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
    pub fn of(in_path: &str, fields: [&Deferred<OneOf<Self>>; 2]) -> Result<Self, Error> {
        let mut given = OneOf::from_text(in_path);
        for field in fields {
            if given.is_empty() {
                given = field.get()?;
            }
        }

        given.known_or(Self::Sha2_256).ok_or_else(|| {
            let hashes = Self::ALL.iter().filter(|hash| **hash != Self::None);
            let names: Vec<&str> = hashes.map(|hash| hash.name()).collect();
            Error::invalid(format!("invalid hash algorithm: there are none, {}", names.join(", ")))
        })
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
