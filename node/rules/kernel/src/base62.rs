//! The alphabet of letters and digits that tokens, IDs and secrets are made of.

use rand::CryptoRng;
use zeroize::Zeroizing;

pub const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Returns a random string of this many characters, each of them equally likely.
pub fn random(characters: usize, rng: &mut dyn CryptoRng) -> String {
    /// The largest multiple of 62 that fits into a byte. Bytes from this value on are discarded, because they
    /// would favour the first characters.
    const UNBIASED_END: u8 = 248;

    let mut text = String::with_capacity(characters);
    let mut bytes = Zeroizing::new(vec![0; characters]);
    while text.len() < characters {
        let drawn = &mut bytes[..characters - text.len()];
        rng.fill_bytes(drawn);
        let unbiased = drawn.iter().filter(|byte| **byte < UNBIASED_END);
        text.extend(unbiased.map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()])));
    }
    text
}
