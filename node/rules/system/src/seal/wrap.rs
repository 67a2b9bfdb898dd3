//! How the seal encrypts one key by another.
//!
//! ```text
//! by a key:          [1][nonce][ciphertext and tag]
//! to its public key: [2][encapsulated key][ciphertext and tag]
//! ```
//!
//! The second form is for key shares: no node keeps their key, yet they must open a new root key.

use conclave_kernel::Error;
use conclave_kernel::crypto::{
    KEY_BYTES, NONCE_BYTES, RECIPIENT_BYTES, Recipient, RootKey, TAG_BYTES, cipher, decrypt_in_place,
    derive_key, encrypt_in_place,
};
use rand::CryptoRng;
use zeroize::Zeroizing;

pub(super) const WRAP_FORMAT: u8 = 1;
const PUBLIC_FORMAT: u8 = 2;
pub(super) const WRAPPED_BYTES: usize = 1 + NONCE_BYTES + KEY_BYTES + TAG_BYTES;
pub(super) const PUBLIC_WRAPPED_BYTES: usize = 1 + RECIPIENT_BYTES + KEY_BYTES + TAG_BYTES;

type Key = [u8; KEY_BYTES];

pub fn wrap_key(key: &Key, by: &Key, context: &[u8], rng: &mut dyn CryptoRng) -> Vec<u8> {
    let mut nonce = [0; NONCE_BYTES];
    rng.fill_bytes(&mut nonce);

    let mut wrapped = Vec::with_capacity(WRAPPED_BYTES);
    wrapped.push(WRAP_FORMAT);
    wrapped.extend_from_slice(&nonce);
    wrapped.extend_from_slice(key);
    encrypt_in_place(&cipher(&wrapping_key(by)), &nonce, context, &mut wrapped, 1 + NONCE_BYTES);
    wrapped
}

pub(super) fn public_key(key: &Key) -> Recipient {
    Recipient::from_seed(&seed(key))
}

pub(super) fn wrap_to(
    key: &Key,
    to: &Recipient,
    context: &[u8],
    rng: &mut dyn CryptoRng,
) -> Result<Vec<u8>, Error> {
    Ok([vec![PUBLIC_FORMAT], to.seal(context, key, rng)?].concat())
}

/// Unwraps a key in either form. Returns `None` if it does not open with `by` and `context`.
pub(super) fn unwrap_key(by: &Key, context: &[u8], wrapped: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    match wrapped.split_first()? {
        (&WRAP_FORMAT, rest) => {
            let (nonce, text) = rest.split_first_chunk::<NONCE_BYTES>()?;
            let mut plain = Zeroizing::new(text.to_vec());
            decrypt_in_place(&cipher(&wrapping_key(by)), nonce, context, &mut plain).ok()?;
            Some(plain)
        }
        (&PUBLIC_FORMAT, rest) => Recipient::open(&seed(by), context, rest),
        _ => None,
    }
}

pub fn unwrap_root_key(by: &Key, context: &[u8], wrapped: &[u8]) -> Option<RootKey> {
    RootKey::from_bytes(&unwrap_key(by, context, wrapped)?).ok()
}

fn wrapping_key(key: &Key) -> Zeroizing<Key> {
    derive_key(key, "root-key-wrap", b"")
}

fn seed(key: &Key) -> Zeroizing<Key> {
    derive_key(key, "root-key-recipient", b"")
}
