//! Ed25519 signing keys.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use conclave_kernel::Error;

use crate::malformed;

pub const PUBLIC_KEY_BYTES: usize = 32;

/// A private key and its public key. AWS-LC wipes it when it is dropped.
pub struct KeyPair(Ed25519KeyPair);

impl KeyPair {
    /// # Errors
    /// [`Error::Corrupt`]: the seed does not have 32 bytes.
    pub fn from_seed(seed: &[u8]) -> Result<Self, Error> {
        Ed25519KeyPair::from_seed_unchecked(seed).map(Self).map_err(|_| malformed())
    }

    pub fn public_key(&self) -> [u8; PUBLIC_KEY_BYTES] {
        self.0.public_key().as_ref().try_into().expect("all public keys have this length")
    }

    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.0.sign(message).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 8032, 7.1, test 1.
    #[test]
    fn a_seed_gives_the_key_and_the_signature_of_the_standard() {
        let seed = hex::decode("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60").unwrap();
        let pair = KeyPair::from_seed(&seed).unwrap();
        assert_eq!(
            hex::encode(pair.public_key()),
            "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
        );
        assert_eq!(
            hex::encode(pair.sign(b"")),
            "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e06522490155\
             5fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b"
        );
    }

    #[test]
    fn a_seed_of_another_length_is_refused() {
        for length in [0, 31, 33, 64] {
            assert!(KeyPair::from_seed(&vec![1; length]).is_err());
        }
    }
}
