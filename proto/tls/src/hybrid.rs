//! X25519MLKEM768 (draft-ietf-tls-ecdhe-mlkem), of ring's X25519 and libcrux's formally verified ML-KEM.
//!
//! Both choose their instructions at run time and have portable code, so the group exists on every processor.
//! In key shares and in the secret, the part of ML-KEM comes first.

use libcrux_ml_kem::mlkem768::{self, MlKem768Ciphertext, MlKem768PrivateKey, MlKem768PublicKey};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup, ring};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};
use zeroize::Zeroizing;

const ENCAPSULATION_KEY_BYTES: usize = 1184;
const CIPHERTEXT_BYTES: usize = 1088;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

#[derive(Debug)]
pub struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    /// The client's side.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let classical = X25519.start()?;
        let (private_key, public_key) = mlkem768::generate_key_pair(*random()?).into_parts();
        let share = [public_key.as_ref(), classical.pub_key()].concat();
        Ok(Box::new(Offer { classical, private_key, share }))
    }

    /// The server's side.
    fn start_and_complete(&self, share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, classical) = share.split_first_chunk::<ENCAPSULATION_KEY_BYTES>().ok_or(INVALID_SHARE)?;
        let key = MlKem768PublicKey::from(key);
        if !mlkem768::validate_public_key(&key) {
            return Err(INVALID_SHARE);
        }
        let classical = X25519.start_and_complete(classical)?;
        let (ciphertext, secret) = mlkem768::encapsulate(&key, *random()?);
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_ref(), &classical.pub_key].concat(),
            secret: joined(Zeroizing::new(secret), &classical.secret),
        })
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// A client's keys for one handshake.
struct Offer {
    classical: Box<dyn ActiveKeyExchange>,
    private_key: MlKem768PrivateKey,
    share: Vec<u8>,
}

impl ActiveKeyExchange for Offer {
    fn complete(self: Box<Self>, share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, classical) = share.split_first_chunk::<CIPHERTEXT_BYTES>().ok_or(INVALID_SHARE)?;
        let classical = self.classical.complete(classical)?;
        let secret = mlkem768::decapsulate(&self.private_key, &MlKem768Ciphertext::from(ciphertext));
        Ok(joined(Zeroizing::new(secret), &classical))
    }

    /// The X25519 key is offered by itself too, for servers without the group.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((NamedGroup::X25519, self.classical.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, share: &[u8]) -> Result<SharedSecret, Error> {
        self.classical.complete(share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

fn random<const BYTES: usize>() -> Result<Zeroizing<[u8; BYTES]>, Error> {
    let mut bytes = Zeroizing::new([0; BYTES]);
    ring::default_provider().secure_random.fill(&mut *bytes)?;
    Ok(bytes)
}

fn joined(post_quantum: Zeroizing<[u8; 32]>, classical: &SharedSecret) -> SharedSecret {
    [&post_quantum[..], classical.secret_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_one_secret_that_depends_on_both_parts() {
        let agree = |changed: Option<usize>| {
            let client = X25519MlKem768.start().unwrap();
            let mut server = X25519MlKem768.start_and_complete(client.pub_key()).unwrap();
            assert_eq!((client.pub_key().len(), server.pub_key.len()), (1216, 1120));
            if let Some(at) = changed {
                server.pub_key[at] ^= 1;
            }
            let own = client.complete(&server.pub_key).unwrap();
            let (own, other) = (own.secret_bytes(), server.secret.secret_bytes());
            [own[..32] == other[..32], own[32..] == other[32..]]
        };
        assert_eq!(agree(None), [true, true]);
        assert_eq!(agree(Some(0)), [false, true]);
        assert_eq!(agree(Some(CIPHERTEXT_BYTES)), [true, false]);
    }

    #[test]
    fn malformed_shares_are_refused() {
        let offered = X25519MlKem768.start().unwrap().pub_key().to_vec();
        let answered = X25519MlKem768.start_and_complete(&offered).unwrap().pub_key;
        let malformed = |share: &[u8]| {
            let post_quantum = &share[..share.len() - 32];
            // The last has the point of order one, whose secret is zero.
            [vec![], post_quantum.to_vec(), [share, &[0]].concat(), [post_quantum, &[0; 32]].concat()]
        };
        let beyond_the_modulus = [&[0xff; 3], &offered[3..]].concat();
        for share in malformed(&offered).into_iter().chain([beyond_the_modulus]) {
            assert_eq!(X25519MlKem768.start_and_complete(&share).err(), Some(INVALID_SHARE));
        }
        for share in malformed(&answered) {
            assert_eq!(X25519MlKem768.start().unwrap().complete(&share).err(), Some(INVALID_SHARE));
        }
    }
}
