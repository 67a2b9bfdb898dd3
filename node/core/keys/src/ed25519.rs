//! Ed25519 keys that sign.
//!
//! Where the processor allows it, graviola signs: its arithmetic is the formally verified assembler of s2n-bignum, as in
//! AWS-LC, and takes half the time. Ed25519 is deterministic, so both libraries make the same signatures.

use conclave_kernel::Error;
use ed25519_dalek::Signer as _;

use crate::malformed;

pub const PUBLIC_KEY_BYTES: usize = 32;
pub const SIGNATURE_BYTES: usize = 64;

/// A private key and its public key. Both libraries wipe it when it is dropped.
pub struct KeyPair(Library);

enum Library {
    Dalek(ed25519_dalek::SigningKey),
    #[cfg(target_arch = "x86_64")]
    Graviola(graviola::signing::eddsa::Ed25519SigningKey),
}

impl KeyPair {
    /// # Errors
    /// [`Error::Corrupt`]: the seed does not have 32 bytes.
    pub fn from_seed(seed: &[u8]) -> Result<Self, Error> {
        #[cfg(target_arch = "x86_64")]
        if runs_graviola() {
            let key = graviola::signing::eddsa::Ed25519SigningKey::from_bytes(seed);
            return key.map(|key| Self(Library::Graviola(key))).map_err(|_| malformed());
        }
        Self::portable(seed)
    }

    fn portable(seed: &[u8]) -> Result<Self, Error> {
        let key = ed25519_dalek::SigningKey::try_from(seed);
        key.map(|key| Self(Library::Dalek(key))).map_err(|_| malformed())
    }

    pub fn public_key(&self) -> [u8; PUBLIC_KEY_BYTES] {
        match &self.0 {
            Library::Dalek(key) => key.verifying_key().to_bytes(),
            #[cfg(target_arch = "x86_64")]
            Library::Graviola(key) => key.public_key().as_bytes(),
        }
    }

    pub fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_BYTES] {
        match &self.0 {
            Library::Dalek(key) => key.sign(message).to_bytes(),
            #[cfg(target_arch = "x86_64")]
            Library::Graviola(key) => key.sign(message),
        }
    }
}

/// Whether this processor has all instructions that graviola asks for: it panics without them.
#[cfg(target_arch = "x86_64")]
pub(crate) fn runs_graviola() -> bool {
    use std::is_x86_feature_detected as has;
    has!("aes")
        && has!("pclmulqdq")
        && has!("ssse3")
        && has!("bmi1")
        && has!("bmi2")
        && has!("adx")
        && has!("avx")
        && has!("avx2")
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    /// Ring is the third opinion, and the only one where the other two are the same library.
    #[test]
    fn all_libraries_make_the_same_keys_and_signatures() {
        let mut rng = StdRng::seed_from_u64(25_519);
        // Every place at which a message can end in SHA-512's blocks, three times.
        for length in 0..384 {
            let (mut seed, mut message) = ([0; 32], vec![0; length]);
            match length {
                0 => {}
                1 => seed.fill(0xff),
                _ => rng.fill_bytes(&mut seed),
            }
            rng.fill_bytes(&mut message);
            let expected = Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
            for pair in [KeyPair::from_seed(&seed).unwrap(), KeyPair::portable(&seed).unwrap()] {
                assert_eq!(pair.public_key(), expected.public_key().as_ref(), "{length}");
                assert_eq!(pair.sign(&message), expected.sign(&message).as_ref(), "{length}");
            }
        }
    }

    #[test]
    fn a_seed_of_another_length_is_refused() {
        for length in [0, 31, 33, 64] {
            assert!(KeyPair::from_seed(&vec![1; length]).is_err());
            assert!(KeyPair::portable(&vec![1; length]).is_err());
        }
    }
}
