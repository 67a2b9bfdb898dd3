//! Searches for many byte strings at once, at a speed that hardly depends on their number.
//!
//! Each needle has an *anchor* of eight bytes, which is four overlapping *grams* of five. Wherever the needle stands, one of them begins at
//! a multiple of four. So only every fourth position is looked up, in bit filters. An automaton for thousands of long needles would not
//! fit into the processor's cache.

use std::collections::HashMap;

use zeroize::Zeroizing;

const GRAM_BYTES: usize = 5;
const STRIDE: usize = 4;
pub const NEEDLE_BYTES_MIN: usize = GRAM_BYTES + STRIDE - 1;
/// A longer needle is cut to this length, and so is found by its beginning.
pub const NEEDLE_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of candidates that are compared when choosing a needle's anchor.
const ANCHORS_MAX: usize = 64;
/// The sizes of the two filters in bits, as powers of 2. The coarse filter is sized for the processor's
/// first-level cache, and the fine one for the second level.
const COARSE: u32 = 18;
const FINE: u32 = 23;

struct Needle {
    bytes: Zeroizing<Vec<u8>>,
    /// The number that a search reports for this needle.
    owner: usize,
}

pub struct Index {
    coarse: Vec<u64>,
    fine: Vec<u64>,
    /// Maps the hash of a gram to the needles that have the gram in their anchor, with its offset in each.
    grams: HashMap<u64, Vec<(usize, usize)>>,
    needles: Vec<Needle>,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            coarse: vec![0; 1 << (COARSE - 6)],
            fine: vec![0; 1 << (FINE - 6)],
            grams: HashMap::new(),
            needles: Vec::new(),
        }
    }
}

impl Index {
    /// Adds a needle, for which searches will report `owner`. Ignores a needle that is too short.
    pub fn add(&mut self, needle: &[u8], owner: usize) {
        let needle = &needle[..needle.len().min(NEEDLE_BYTES_MAX)];

        // Choose an anchor that will rarely match by chance. Keys often share a prefix, and files are full of
        // words and of repeated bytes.
        let cost = |anchor: &[u8]| {
            let shared = anchor.windows(GRAM_BYTES).filter(|gram| has(&self.fine, FINE, hash(gram))).count();
            let repeated = anchor.windows(2).filter(|pair| pair[0] == pair[1]).count();
            (shared + repeated, anchor.iter().filter(|byte| byte.is_ascii_lowercase()).count())
        };
        let anchors = needle.windows(NEEDLE_BYTES_MIN).enumerate().step_by(needle.len() / ANCHORS_MAX + 1);
        let Some((start, anchor)) = anchors.min_by_key(|(_, anchor)| cost(anchor)) else { return };

        for (offset, gram) in anchor.windows(GRAM_BYTES).map(hash).enumerate() {
            for (filter, size) in [(&mut self.coarse, COARSE), (&mut self.fine, FINE)] {
                let bit = (gram >> (64 - size)) as usize;
                filter[bit / 64] |= 1 << (bit % 64);
            }
            self.grams.entry(gram).or_default().push((self.needles.len(), start + offset));
        }
        self.needles.push(Needle { bytes: needle.to_vec().into(), owner });
    }

    /// Calls `found` with the offset and the owner of each needle in `text`.
    pub fn search(&self, text: &[u8], mut found: impl FnMut(usize, usize)) {
        let mut at = 0;
        while let Some(rest) = text.get(at..) {
            at += self.skip(rest);
            let Some(gram) = text.get(at..at + GRAM_BYTES) else { return };
            for &(number, offset) in self.grams.get(&hash(gram)).into_iter().flatten() {
                let needle = &self.needles[number];
                if at >= offset && text[at - offset..].starts_with(&needle.bytes) {
                    found(at - offset, needle.owner);
                }
            }
            at += STRIDE;
        }
    }

    /// Returns how many leading bytes of `text` the filters rule out. Most of the time is spent here. The
    /// function is not inlined, because the loop stays in registers when it is kept apart from its caller.
    #[inline(never)]
    fn skip(&self, text: &[u8]) -> usize {
        // Slices of a constant length need no bounds checks in the loop.
        let coarse = &self.coarse[..1 << (COARSE - 6)];
        let fine = &self.fine[..1 << (FINE - 6)];

        let mut rest = text;
        while let Some(word) = rest.first_chunk() {
            let gram = hash_of_word(*word);
            if has(coarse, COARSE, gram) && has(fine, FINE, gram) {
                break;
            }
            rest = &rest[STRIDE..];
        }
        text.len() - rest.len()
    }
}

fn hash(gram: &[u8]) -> u64 {
    let mut word = [0; 8];
    word[..GRAM_BYTES].copy_from_slice(gram);
    hash_of_word(word)
}

/// Hashes the first five bytes of `word`. The other three do not count, because the factor ends in three zero
/// bytes.
#[inline]
fn hash_of_word(word: [u8; 8]) -> u64 {
    u64::from_le_bytes(word).wrapping_mul(0x9e37_79b9_7f00_0000)
}

/// Whether the bit for `hash` is set in a filter of 2 to the power of `size` bits.
#[inline]
fn has(filter: &[u64], size: u32, hash: u64) -> bool {
    let bit = (hash >> (64 - size)) as usize;
    filter[bit / 64] & (1 << (bit % 64)) != 0
}
