//! Letters and digits, as tokens, ids and secrets are made of them.

use rand::CryptoRng;
use zeroize::Zeroizing;

pub const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Random characters, each equally likely.
pub fn random(characters: usize, rng: &mut dyn CryptoRng) -> String {
    /// The largest multiple of 62 that a byte can hold: what is above would favour the first characters.
    const FAIR: u8 = 248;
    let mut text = String::with_capacity(characters);
    let mut bytes = Zeroizing::new(vec![0; characters]);
    while text.len() < characters {
        let drawn = &mut bytes[..characters - text.len()];
        rng.fill_bytes(drawn);
        let fair = drawn.iter().filter(|byte| **byte < FAIR);
        text.extend(fair.map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()])));
    }
    text
}
