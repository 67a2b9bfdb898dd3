//! Authenticated encryption with a shared key. As in OpenBao, a ciphertext consists of the nonce, the
//! encrypted text and the tag.

use aws_lc_rs::aead::{
    AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey,
};
use chacha20poly1305::aead::{Aead as _, KeyInit as _, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use conclave_kernel::Error;
use zeroize::Zeroizing;

use crate::key_type::KeyType;

const XNONCE_BYTES: usize = 24;

/// A key that is ready for use.
pub enum Cipher {
    AwsLc(Box<LessSafeKey>),
    XChaCha20(Box<XChaCha20Poly1305>),
}

impl Cipher {
    /// # Errors
    /// [`Error::Corrupt`]: the key is not as long as its type says.
    pub fn new(key_type: KeyType, key: &[u8]) -> Result<Self, Error> {
        let malformed = || Error::Corrupt("a key is malformed".to_owned());
        let algorithm = match key_type {
            KeyType::Aes128Gcm => &AES_128_GCM,
            KeyType::Aes256Gcm => &AES_256_GCM,
            KeyType::ChaCha20Poly1305 => &CHACHA20_POLY1305,
            _ => {
                let cipher = XChaCha20Poly1305::new_from_slice(key).map_err(|_| malformed())?;
                return Ok(Self::XChaCha20(Box::new(cipher)));
            }
        };
        let key = UnboundKey::new(algorithm, key).map_err(|_| malformed())?;
        Ok(Self::AwsLc(Box::new(LessSafeKey::new(key))))
    }

    pub fn nonce_bytes(&self) -> usize {
        match self {
            Self::AwsLc(_) => NONCE_LEN,
            Self::XChaCha20(_) => XNONCE_BYTES,
        }
    }

    /// Encrypts `text`, and returns the nonce, ciphertext and tag. `nonce` must have [`Cipher::nonce_bytes`]
    /// bytes, and must never be used twice with one key unless the plaintext is also the same.
    ///
    /// # Errors
    /// [`Error::TooLarge`]: the text is longer than the cipher takes.
    pub fn seal(&self, nonce: &[u8], associated: &[u8], text: &[u8]) -> Result<Vec<u8>, Error> {
        let too_large = || Error::TooLarge("the plaintext is too long for one encryption".to_owned());
        match self {
            Self::AwsLc(key) => {
                let mut sealed = Vec::with_capacity(nonce.len() + text.len() + key.algorithm().tag_len());
                sealed.extend_from_slice(nonce);
                sealed.extend_from_slice(text);
                let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| too_large())?;
                let tag =
                    key.seal_in_place_separate_tag(nonce, Aad::from(associated), &mut sealed[NONCE_LEN..]);
                sealed.extend_from_slice(tag.map_err(|_| too_large())?.as_ref());
                Ok(sealed)
            }
            Self::XChaCha20(cipher) => {
                let extended_nonce = XNonce::try_from(nonce).map_err(|_| too_large())?;
                let sealed = cipher.encrypt(&extended_nonce, Payload { msg: text, aad: associated });
                Ok([nonce, &sealed.map_err(|_| too_large())?].concat())
            }
        }
    }

    /// Decrypts `sealed`. Returns `None` if it was not made with this key and this associated data.
    pub fn open(&self, associated: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, rest) = sealed.split_at_checked(self.nonce_bytes())?;
        match self {
            Self::AwsLc(key) => {
                let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
                let mut text = Zeroizing::new(rest.to_vec());
                let length = key.open_in_place(nonce, Aad::from(associated), &mut text).ok()?.len();
                text.truncate(length);
                Some(text)
            }
            Self::XChaCha20(cipher) => {
                let nonce = XNonce::try_from(nonce).ok()?;
                cipher.decrypt(&nonce, Payload { msg: rest, aad: associated }).ok().map(Zeroizing::new)
            }
        }
    }
}
