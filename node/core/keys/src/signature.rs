//! Signing and verifying with a key of any type, by the fastest library that can do what is asked.
//!
//! | key | in assembler | in portable Rust |
//! |---|---|---|
//! | Ed25519 | everything | |
//! | P-256, P-384 (graviola, on x86-64) | messages with SHA-256, -384 or -512 | other hashes, prehashed input |
//! | P-521 | | everything |
//! | RSA (ring) | messages with these three hashes, by PKCS#1 v1.5 or by PSS with a salt as long as the hash | other salts and hashes, prehashed input |
//!
//! **An exception to core's purity.** Graviola and ring accept no random source: ECDSA's nonce and the salt of PSS come from the
//! system, not from `Context::rng`. So a seeded run does not repeat these signatures. No decision depends on their bytes, and
//! replicas never make them, so all that is applied stays a function of the log.

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use conclave_kernel::Error;
use rand::CryptoRng;

use crate::prepared::PreparedKey;
use crate::rsa;
use crate::scheme::Scheme;

impl PreparedKey {
    /// Ed25519 signs the input as it is, whatever the scheme says.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there is no private key, or the scheme does not fit the key or the input.
    pub fn sign(&self, scheme: Scheme, input: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
        match self {
            Self::Ed25519(Some(pair), _) => Ok(pair.sign(input).to_vec()),
            Self::Ec(key) if key.has_secret() => key.sign(scheme, input, rng),
            Self::Rsa(Some(secret), _) => rsa::sign(secret, scheme, input, rng),
            _ => Err(Error::invalid("requested version for signing does not contain a private part")),
        }
    }

    /// Whether the key's holder signed the input. `None`: it does not have the form of an ECDSA signature.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the key does not sign, or the scheme does not fit it.
    pub fn verify(&self, scheme: Scheme, input: &[u8], signature: &[u8]) -> Result<Option<bool>, Error> {
        match self {
            Self::Ed25519(_, public) => {
                Ok(Some(UnparsedPublicKey::new(&ED25519, public).verify(input, signature).is_ok()))
            }
            Self::Ec(key) => key.verify(scheme, input, signature),
            Self::Rsa(_, public) => rsa::verify(public, scheme, input, signature).map(Some),
            Self::Aead(_) | Self::Hmac => {
                Err(Error::invalid("this type of key does not support verification"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;

    use super::super::ec;
    use super::super::hash::HashAlgorithm;
    use super::super::key_type::KeyType;
    use super::super::material::Material;
    use super::super::scheme::{Marshaling, Padding, Salt};
    use super::*;

    const HASHES: [HashAlgorithm; 5] = [
        HashAlgorithm::Sha1,
        HashAlgorithm::Sha2_256,
        HashAlgorithm::Sha2_384,
        HashAlgorithm::Sha2_512,
        HashAlgorithm::Sha3_256,
    ];

    /// A prehashed input goes to the portable library, a message to the tuned one: each must accept what the other made.
    fn check_both_ways(signer: &PreparedKey, verifier: &PreparedKey, plain: Scheme) {
        let mut rng = seeded(1);
        let prehashed = Scheme { prehashed: true, ..plain };
        let [signed, other] = [&b"signed"[..], b"other"].map(|text| [text.to_vec(), plain.hash.digest(text)]);
        for (scheme, input) in [plain, prehashed].into_iter().zip(&signed) {
            let signature = signer.sign(scheme, input, &mut rng).unwrap();
            for (at, scheme) in [plain, prehashed].into_iter().enumerate() {
                let verdict = |input: &[u8]| verifier.verify(scheme, input, &signature).unwrap();
                assert_eq!(
                    [verdict(&signed[at]), verdict(&other[at])],
                    [Some(true), Some(false)],
                    "{scheme:?}"
                );
            }
        }
    }

    #[test]
    fn the_libraries_for_curves_accept_each_others_signatures() {
        for key_type in [KeyType::EcdsaP256, KeyType::EcdsaP384] {
            let material = Material::of_secret(key_type, ec::generate(key_type, &mut seeded(2))).unwrap();
            let ready = PreparedKey::of(key_type, &material).unwrap();
            let public = PreparedKey::of_public(key_type, material.public()).unwrap();
            #[cfg(target_arch = "x86_64")]
            if super::super::ed25519::runs_graviola() {
                let tuned = ec::tuned::Key::new(key_type, material.secret(), material.public()).unwrap();
                assert!(
                    tuned.sign(Scheme::of_message(HashAlgorithm::Sha2_256, Marshaling::Jws), b"").is_some()
                );
            }
            for hash in HASHES {
                for marshaling in [Marshaling::Asn1, Marshaling::Jws] {
                    check_both_ways(&ready, &public, Scheme::of_message(hash, marshaling));
                }
            }
            let scheme = Scheme::of_message(HashAlgorithm::Sha2_256, Marshaling::Asn1);
            assert_eq!(ready.verify(scheme, b"signed", b"no signature").unwrap(), None);
            assert!(public.sign(scheme, b"signed", &mut seeded(3)).is_err());
        }
    }

    #[test]
    fn the_libraries_for_rsa_accept_each_others_signatures() {
        let (secret, _) = rsa::generate(KeyType::Rsa2048, &mut seeded(2)).unwrap();
        let ready =
            PreparedKey::of(KeyType::Rsa2048, &Material::of_secret(KeyType::Rsa2048, secret).unwrap())
                .unwrap();
        assert!(matches!(&ready, PreparedKey::Rsa(Some(secret), _) if secret.is_tuned()));
        for hash in HASHES {
            for padding in [Padding::Pkcs1v15, Padding::Pss(Salt::AsHash), Padding::Pss(Salt::Auto)] {
                let scheme = Scheme { padding, ..Scheme::of_message(hash, Marshaling::Asn1) };
                check_both_ways(&ready, &ready, scheme);
            }
        }
        // Verifiers elsewhere may insist on the longest salt, which is what Vault signs with.
        let with = |salt| Scheme {
            padding: Padding::Pss(salt),
            ..Scheme::of_message(HashAlgorithm::Sha2_256, Marshaling::Asn1)
        };
        let signature = ready.sign(with(Salt::Auto), b"signed", &mut seeded(3)).unwrap();
        assert_eq!(ready.verify(with(Salt::Bytes(222)), b"signed", &signature).unwrap(), Some(true));
        assert_eq!(ready.verify(with(Salt::AsHash), b"signed", &signature).unwrap(), Some(false));
    }
}
