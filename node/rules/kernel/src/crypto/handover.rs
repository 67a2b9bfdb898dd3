//! Seals data for a cluster whose keys are not available, with HPKE (RFC 9180) and a public key that the
//! cluster's backups carry.
//!
//! A cluster that restores another cluster's backup gives up its own keys for those of the backup. Nobody has
//! these keys until the other cluster's key shares are entered. So data that must outlive the restore, such
//! as the cluster's CA and its register of nodes, is sealed to the backup's public key.

use std::fmt;

use hpke::aead::AesGcm256;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable as _, Kem as _, OpModeR, OpModeS, Serializable as _};
use rand::CryptoRng;
use zeroize::Zeroizing;

use super::{Barrier, ClusterId, KEY_BYTES};
use crate::error::Error;

type Kem = X25519HkdfSha256;

/// Bytes of a [`Recipient`].
pub const RECIPIENT_BYTES: usize = 32;

const DOMAIN: &[u8] = b"conclave/handover/";

/// The public key of a cluster or of a set of key shares, to which data can be sealed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient(<Kem as hpke::Kem>::PublicKey);

impl Recipient {
    /// Returns the public key of the key pair that is derived from `seed`.
    pub fn from_seed(seed: &[u8; KEY_BYTES]) -> Self {
        Self(Kem::derive_keypair(seed).1)
    }

    /// Opens data that was sealed to [`Recipient::from_seed`]. Returns `None` if the data is damaged, or was
    /// sealed for another key or context.
    pub fn open(seed: &[u8; KEY_BYTES], context: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (encapsulated, text) = sealed.split_at_checked(RECIPIENT_BYTES)?;
        let encapsulated = <Kem as hpke::Kem>::EncappedKey::from_bytes(encapsulated).ok()?;
        let (private, _) = Kem::derive_keypair(seed);
        hpke::single_shot_open::<AesGcm256, HkdfSha256, Kem>(
            &OpModeR::Base,
            &private,
            &encapsulated,
            DOMAIN,
            text,
            context,
        )
        .map(Zeroizing::new)
        .ok()
    }

    /// # Errors
    /// [`Error::Invalid`]: the bytes are not a public key.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let malformed = |_| Error::invalid("the public key of the backup is malformed");
        <Kem as hpke::Kem>::PublicKey::from_bytes(bytes).map(Self).map_err(malformed)
    }

    pub fn to_bytes(&self) -> [u8; RECIPIENT_BYTES] {
        self.0.to_bytes().into()
    }

    /// Seals `payload` so that only the recipient can open it, bound to `context`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: nothing can be sealed to this key.
    pub fn seal(
        &self,
        context: &[u8],
        payload: &[u8],
        mut rng: &mut dyn CryptoRng,
    ) -> Result<Vec<u8>, Error> {
        let sealed = hpke::single_shot_seal_with_rng::<AesGcm256, HkdfSha256, Kem>(
            &OpModeS::Base,
            &self.0,
            DOMAIN,
            payload,
            context,
            &mut rng,
        );
        let (encapsulated, text) =
            sealed.map_err(|_| Error::invalid("nothing can be sealed to the backup's public key"))?;
        Ok([encapsulated.to_bytes().as_slice(), &text].concat())
    }
}

impl Barrier {
    /// Returns the public key to which others seal data for the holders of this keyring. It changes only with
    /// the root key.
    pub fn recipient(&self) -> Recipient {
        Recipient::from_seed(&self.keyring().renewed_sub_key("handover"))
    }

    /// Opens data that the cluster `from` has sealed to [`Barrier::recipient`].
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the data is damaged, comes from another cluster, or was sealed for another
    /// keyring.
    pub fn open_handed_over(&self, from: &ClusterId, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        Recipient::open(&self.keyring().renewed_sub_key("handover"), from, sealed).ok_or_else(|| {
            Error::Corrupt("the data of the former cluster does not open with this keyring".to_owned())
        })
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.to_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Keyring;
    use super::super::testing::seeded;
    use super::*;

    #[test]
    fn only_who_has_the_keyring_opens_what_is_handed_over_and_nothing_else() {
        let rng = &mut seeded(1);
        let keyring = Keyring::generate(rng, 1);
        let rotated = keyring.rotate(rng, 2).unwrap();
        let recipient = Barrier::new([1; 16], keyring).recipient();
        let again = Recipient::from_bytes(&recipient.to_bytes()).unwrap();
        let sealed = again.seal(&[2; 16], b"canary", rng).unwrap();
        assert!(!sealed.windows(6).any(|window| window == b"canary"));

        let later = Barrier::new([1; 16], rotated);
        assert_eq!(later.open_handed_over(&[2; 16], &sealed).unwrap().as_slice(), b"canary");
        assert!(later.open_handed_over(&[3; 16], &sealed).is_err());
        let other = Barrier::new([1; 16], Keyring::generate(rng, 1));
        assert!(other.open_handed_over(&[2; 16], &sealed).is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(later.open_handed_over(&[2; 16], &changed).is_err(), "{at}");
            assert!(later.open_handed_over(&[2; 16], &sealed[..at]).is_err(), "{at}");
        }
    }
}
