//! Earlier releases computed with the `rsa` crate, so each library must accept what the other has made.

use conclave_kernel::crypto::testing::seeded;
use rand::Rng as _;

use super::*;
use crate::hash::HashAlgorithm::{
    Sha1, Sha2_224, Sha2_256, Sha2_384, Sha2_512, Sha3_224, Sha3_256, Sha3_384, Sha3_512,
};
use crate::jose::testing::rsa_key;
use crate::scheme::Marshaling;

const PSS: Padding = Padding::Pss(Salt::Auto);

/// One key as it is used, and as if AWS-LC had refused it.
fn both_libraries(key: &RsaKey) -> ([Secret; 2], [Public; 2]) {
    let (secret, public) = (|| Secret::new(&key.secret).unwrap(), || Public::new(&key.public).unwrap());
    ([secret(), Secret { aws_lc: None, ..secret() }], [public(), Public { aws_lc: None, ..public() }])
}

fn scheme(hash: HashAlgorithm, padding: Padding) -> Scheme {
    Scheme { padding, ..Scheme::of_message(hash, Marshaling::Asn1) }
}

#[test]
fn the_libraries_accept_each_others_signatures() {
    let (secrets, publics) = both_libraries(&generate(2_048).unwrap());
    for hash in [Sha1, Sha2_224, Sha2_256, Sha2_384, Sha2_512, Sha3_224, Sha3_256, Sha3_384, Sha3_512] {
        for scheme in [scheme(hash, Padding::Pkcs1v15), scheme(hash, PSS)] {
            for (secret, public) in secrets.iter().zip(publics.iter().rev()) {
                let signature = sign(secret, scheme, b"signed", &mut seeded(1)).unwrap();
                let prehashed = Scheme { prehashed: true, ..scheme };
                assert_eq!(
                    verify(public, prehashed, &hash.digest(b"signed"), &signature),
                    Ok(true),
                    "{scheme:?}"
                );
                assert_eq!(verify(public, scheme, b"other", &signature), Ok(false), "{scheme:?}");
            }
        }
    }
}

/// Verifiers elsewhere may insist on the longest salt, which is what Vault signs with.
#[test]
fn a_salt_has_the_length_that_was_asked_for_and_auto_verifies_any() {
    let ([secret, _], publics) = both_libraries(&rsa_key());
    let with = |salt| scheme(Sha2_256, Padding::Pss(salt));
    for (salt, bytes) in [(Salt::Auto, 222), (Salt::AsHash, 32), (Salt::Bytes(7), 7)] {
        let signature = sign(&secret, with(salt), b"signed", &mut seeded(1)).unwrap();
        for public in &publics {
            let verdicts = [Salt::Auto, Salt::Bytes(bytes), Salt::Bytes(bytes - 1)]
                .map(|salt| verify(public, with(salt), b"signed", &signature).unwrap());
            assert_eq!(verdicts, [true, true, false], "{bytes}");
        }
    }
    for wrong in [with(Salt::Bytes(223)), Scheme { prehashed: true, ..with(Salt::Auto) }] {
        assert!(matches!(sign(&secret, wrong, b"signed", &mut seeded(1)), Err(Error::Invalid(_))));
    }
}

#[test]
fn the_libraries_decrypt_each_others_ciphertexts() {
    let ((secrets, publics), rng) = (both_libraries(&rsa_key()), &mut seeded(1));
    for (secret, public) in secrets.iter().zip(publics.iter().rev()) {
        for hash in [Sha1, Sha2_224, Sha2_256, Sha2_384, Sha2_512] {
            let sealed = encrypt_oaep(public, hash, b"text", rng).unwrap();
            assert_eq!(*decrypt_oaep(secret, hash, &sealed, rng).unwrap(), b"text");
        }
        for (padding, longest) in [(EncryptionPadding::Oaep, 190), (EncryptionPadding::Pkcs1v15, 245)] {
            for text in [vec![], vec![7; longest]] {
                let sealed = encrypt(public, padding, &text, rng).unwrap();
                assert_eq!(*decrypt(secret, padding, &sealed, rng).unwrap(), text);
            }
            assert!(encrypt(public, padding, &vec![7; longest + 1], rng).is_err());
            let is_rejected_implicitly = decrypt(secret, padding, &[1; 256], rng).is_some();
            assert_eq!(is_rejected_implicitly, padding == EncryptionPadding::Pkcs1v15);
        }
    }
}

#[test]
fn the_defaults_run_in_aws_lc_and_the_rest_is_blinded() {
    let (([secret, _], [public, _]), rng) = (both_libraries(&rsa_key()), &mut seeded(1));
    let sealed = encrypt(&public, EncryptionPadding::Oaep, b"text", rng).unwrap();
    decrypt(&secret, EncryptionPadding::Oaep, &sealed, rng).unwrap();
    for padding in [PSS, Padding::Pkcs1v15] {
        sign(&secret, scheme(Sha2_256, padding), b"signed", rng).unwrap();
    }
    assert!(secret.fallback.get().is_none());

    // None of these has another use for random bytes.
    let is_blinded = |operation: &dyn Fn(&mut dyn CryptoRng)| {
        let mut rng = seeded(2);
        operation(&mut rng);
        rng.next_u64() != seeded(2).next_u64()
    };
    for padding in [Padding::Pkcs1v15, Padding::Pss(Salt::Bytes(0))] {
        assert!(is_blinded(&|rng| drop(sign(&secret, scheme(Sha1, padding), b"signed", rng))));
    }
    assert!(is_blinded(&|rng| drop(decrypt(&secret, EncryptionPadding::Pkcs1v15, &[1; 256], rng))));
    assert!(is_blinded(&|rng| drop(decrypt_oaep(&secret, Sha2_224, &[1; 256], rng))));
}
