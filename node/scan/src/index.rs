//! Searches for many byte strings at once, at a speed that hardly depends on their number.
//!
//! Each needle has an *anchor* of eight bytes, which is four overlapping *grams* of five. Wherever the needle stands, one of them begins at
//! a multiple of four. So only every fourth position is looked up, in a bit filter. An automaton for thousands of long needles would not
//! fit into the processor's cache.

use std::collections::HashMap;

use zeroize::Zeroizing;

const GRAM_BYTES: usize = 5;
const STRIDE: usize = 4;
pub const NEEDLE_BYTES_MIN: usize = GRAM_BYTES + STRIDE - 1;
/// A longer needle is found by its beginning.
pub const NEEDLE_BYTES_MAX: usize = 8 * 1024;
/// So many anchors are compared for a needle.
const ANCHORS_MAX: usize = 64;
/// The filter has 2 to the power of this many words, which is 256 KiB.
const FILTER_BITS: u32 = 15;

struct Needle {
    bytes: Zeroizing<Vec<u8>>,
    owner: usize,
}

pub struct Index {
    filter: Vec<u64>,
    /// By the hash of a gram: the needles that have it in their anchor, and its offset in each.
    grams: HashMap<u64, Vec<(usize, usize)>>,
    needles: Vec<Needle>,
}

impl Default for Index {
    fn default() -> Self {
        Self { filter: vec![0; 1 << FILTER_BITS], grams: HashMap::new(), needles: Vec::new() }
    }
}

impl Index {
    /// Ignores a needle that is too short.
    pub fn add(&mut self, needle: &[u8], owner: usize) {
        let needle = &needle[..needle.len().min(NEEDLE_BYTES_MAX)];
        // Keys often share a prefix, and files are full of words and of repeated bytes.
        let cost = |anchor: &[u8]| {
            let shared = anchor.windows(GRAM_BYTES).filter(|gram| self.may_have(hash(gram))).count();
            let repeated = anchor.windows(2).filter(|pair| pair[0] == pair[1]).count();
            (shared + repeated, anchor.iter().filter(|byte| byte.is_ascii_lowercase()).count())
        };
        let anchors = needle.windows(NEEDLE_BYTES_MIN).enumerate().step_by(needle.len() / ANCHORS_MAX + 1);
        let Some((start, anchor)) = anchors.min_by_key(|(_, anchor)| cost(anchor)) else { return };
        for (offset, gram) in anchor.windows(GRAM_BYTES).map(hash).enumerate() {
            let (word, bits) = filter_bits(gram);
            self.filter[word] |= bits;
            self.grams.entry(gram).or_default().push((self.needles.len(), start + offset));
        }
        self.needles.push(Needle { bytes: needle.to_vec().into(), owner });
    }

    #[inline]
    fn may_have(&self, gram: u64) -> bool {
        let (word, bits) = filter_bits(gram);
        self.filter[word] & bits == bits
    }

    /// Calls `found` with the offset and the owner of each needle in `text`.
    pub fn search(&self, text: &[u8], mut found: impl FnMut(usize, usize)) {
        let mut at = 0;
        while let Some(gram) = text.get(at..at + GRAM_BYTES).map(hash) {
            if self.may_have(gram) {
                for &(number, offset) in self.grams.get(&gram).into_iter().flatten() {
                    let needle = &self.needles[number];
                    if at >= offset && text[at - offset..].starts_with(&needle.bytes) {
                        found(at - offset, needle.owner);
                    }
                }
            }
            at += STRIDE;
        }
    }
}

#[inline]
fn hash(gram: &[u8]) -> u64 {
    let low = u32::from_le_bytes([gram[0], gram[1], gram[2], gram[3]]);
    (u64::from(low) | u64::from(gram[4]) << 32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Two bits in one word.
#[inline]
fn filter_bits(hash: u64) -> (usize, u64) {
    ((hash >> (64 - FILTER_BITS)) as usize, 1 << (hash >> 43 & 63) | 1 << (hash >> 37 & 63))
}
