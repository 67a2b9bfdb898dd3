//! libsodium's sealed boxes, in which GitHub takes values: X25519 with a key that is used once, and XSalsa20-Poly1305.
//!
//! The libraries that have the whole construction would bring second versions of our curve and hash libraries, or new
//! features of them. The wire tests open these boxes with libsodium itself.

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit as _;
use salsa20::cipher::consts::U10;
use salsa20::cipher::{KeyIvInit as _, StreamCipher as _};
use salsa20::{XSalsa20, hsalsa};
use zeroize::Zeroizing;

pub const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 24;

/// Encrypts a message to the owner of a public key. Returns `None` if the key is unusable, as one of low order is.
pub fn seal(recipient: &[u8; KEY_BYTES], message: &[u8]) -> Option<Vec<u8>> {
    let private = PrivateKey::generate(&X25519).ok()?;
    let public = private.compute_public_key().ok()?;
    let derive = |shared: &[u8]| {
        let key = hsalsa::<U10>(shared.try_into().map_err(drop)?, &Default::default());
        Ok(Zeroizing::new(key.0))
    };
    let key = agreement::agree(&private, UnparsedPublicKey::new(&X25519, recipient), (), derive).ok()?;

    let mut hasher = blake2b_simd::Params::new().hash_length(NONCE_BYTES).to_state();
    let nonce = hasher.update(public.as_ref()).update(recipient).finalize();
    let mut cipher = XSalsa20::new_from_slices(&*key, nonce.as_bytes()).ok()?;

    // The first bytes of the stream are the key of the tag.
    let mut tag_key = Zeroizing::new([0; KEY_BYTES]);
    cipher.apply_keystream(&mut *tag_key);
    let mut ciphertext = message.to_vec();
    cipher.apply_keystream(&mut ciphertext);
    let tag = Poly1305::new_from_slice(&*tag_key).ok()?.compute_unpadded(&ciphertext);
    Some([public.as_ref(), &tag[..], &ciphertext[..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_would_give_everybody_the_shared_secret_is_refused() {
        assert_eq!(seal(&[0; KEY_BYTES], b"value"), None);
        assert_ne!(seal(&[9; KEY_BYTES], b"value").unwrap(), seal(&[9; KEY_BYTES], b"value").unwrap());
    }
}
