//! An encrypted message in the form that every OpenPGP program reads: a session key for one recipient (version 3), and data
//! with a modification detection code (version 1), under AES-256 (RFC 9580, sections 5.1, 5.13 and 11.5).

use aes_gcm::aes::{Aes128, Aes192, Aes256};
use aes_kw::{AesKw, KeyInit as _};
use aws_lc_rs::agreement::{PrivateKey, X25519};
use aws_lc_rs::cipher::{self, EncryptingKey, EncryptionContext, UnboundCipherKey};
use rand::CryptoRng;
use zeroize::Zeroizing;

use super::packet::{self, write_integer};
use super::public_key::{Algorithm, ECDH, Ecdh, NATIVE_POINT, Point, PublicKey, RSA};
use crate::ec;
use crate::hash::HashAlgorithm;
use crate::rsa::{self, EncryptionPadding};

// Types of packets.
const SESSION_KEY: u8 = 1;
const LITERAL_DATA: u8 = 11;
const PROTECTED_DATA: u8 = 18;

const AES_256: u8 = 9;
const BLOCK_BYTES: usize = 16;
/// Binary data without a file name or a date.
const LITERAL_HEADER: [u8; 6] = [b'b', 0, 0, 0, 0, 0];
/// The header of the packet with the SHA-1 hash that ends the data.
const DETECTION_HEADER: [u8; 2] = [0xd3, 0x14];

/// Encrypts `text` to `key`. Returns `None` if the key cannot encrypt.
pub fn encrypt(key: &PublicKey<'_>, text: &[u8], rng: &mut dyn CryptoRng) -> Option<Vec<u8>> {
    let mut session_key = Zeroizing::new([0; 32]);
    rng.fill_bytes(&mut *session_key);

    // The session key is encrypted together with its cipher's number and a checksum.
    let checksum: u16 = session_key.iter().copied().map(u16::from).sum();
    let key_block = Zeroizing::new([&[AES_256][..], &*session_key, &checksum.to_be_bytes()].concat());
    let (algorithm, encrypted) = match &key.algorithm {
        Algorithm::Rsa(public) => {
            let ciphertext = rsa::encrypt(public, EncryptionPadding::Pkcs1v15, &key_block, rng).ok()?;
            (RSA, write_integer(&ciphertext)?)
        }
        Algorithm::Ecdh(ecdh) => (ECDH, wrap(ecdh, &key.fingerprint(), &key_block, rng)?),
        Algorithm::Signing(..) | Algorithm::Unsupported => return None,
    };

    // The body of each packet begins with its version: 3 for the session key, and 1 for the data.
    let for_recipient =
        packet::write(SESSION_KEY, &[&[3][..], &key.id(), &[algorithm], &encrypted].concat())?;
    let data = packet::write(PROTECTED_DATA, &[&[1][..], &protect(&session_key, text, rng)?].concat())?;
    Some([for_recipient, data].concat())
}

/// Encrypts the session key by ECDH. Returns an ephemeral public key, followed by the session key, wrapped
/// with a key that is derived from the shared secret.
fn wrap(ecdh: &Ecdh<'_>, fingerprint: &[u8], session_key: &[u8], rng: &mut dyn CryptoRng) -> Option<Vec<u8>> {
    let (public, shared) = match ecdh.point {
        Point::Curve25519(point) => {
            let mut secret = Zeroizing::new([0; 32]);
            rng.fill_bytes(&mut *secret);
            let secret = PrivateKey::from_private_key(&X25519, &*secret).ok()?;
            let public = secret.compute_public_key().ok()?;
            ([&[NATIVE_POINT][..], public.as_ref()].concat(), ec::shared_secret(&secret, &point)?)
        }
        Point::Nist(key_type, point) => {
            let (secret, public) = ec::generate(key_type, rng);
            (public, ec::agree(key_type, &secret, point)?)
        }
    };

    // Derive the wrapping key from the shared secret and the recipient's parameters.
    let curve_id = [&[u8::try_from(ecdh.curve_id.len()).ok()?][..], ecdh.curve_id].concat();
    let parts = [
        &[0, 0, 0, 1][..],
        &shared,
        &curve_id,
        &[ECDH],
        ecdh.derivation,
        b"Anonymous Sender    ",
        fingerprint,
    ];
    let derived = Zeroizing::new(ecdh.hash.digest(&Zeroizing::new(parts.concat())));
    let key = derived.get(..ecdh.wrapping_key_bytes)?;

    // The 35 bytes of `session_key` are padded to 40, as in PKCS#5. Wrapping adds 8 more.
    let padded = Zeroizing::new([session_key, &[5; 5]].concat());
    let mut wrapped = [0; 48];
    match key.len() {
        16 => AesKw::<Aes128>::new_from_slice(key).ok()?.wrap_key(&padded, &mut wrapped).ok()?,
        24 => AesKw::<Aes192>::new_from_slice(key).ok()?.wrap_key(&padded, &mut wrapped).ok()?,
        _ => AesKw::<Aes256>::new_from_slice(key).ok()?.wrap_key(&padded, &mut wrapped).ok()?,
    };
    Some([&write_integer(&public)?[..], &[48], &wrapped].concat())
}

/// Encrypts `text` as a literal data packet, followed by its modification detection code.
fn protect(session_key: &[u8; 32], text: &[u8], rng: &mut dyn CryptoRng) -> Option<Vec<u8>> {
    // This random block does the work of an initialization vector. The format repeats its last two bytes.
    let mut random = [0; BLOCK_BYTES];
    rng.fill_bytes(&mut random);

    let literal =
        Zeroizing::new(packet::write(LITERAL_DATA, &Zeroizing::new([&LITERAL_HEADER[..], text].concat()))?);
    let hashed =
        Zeroizing::new([&random[..], &random[BLOCK_BYTES - 2..], &literal, &DETECTION_HEADER].concat());
    let mut data = [&hashed[..], &HashAlgorithm::Sha1.digest(&hashed)].concat();

    let key = EncryptingKey::cfb128(UnboundCipherKey::new(&cipher::AES_256, session_key).ok()?).ok()?;
    key.less_safe_encrypt(&mut data, EncryptionContext::Iv128([0; BLOCK_BYTES].into())).ok()?;
    Some(data)
}
