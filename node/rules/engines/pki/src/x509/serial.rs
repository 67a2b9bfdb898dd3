//! Serial numbers of certificates. Each has one canonical form, so that a request cannot miss a revocation by
//! spelling the number differently.

use conclave_access::certificate_status::{SERIAL_BYTES, tag_serial};
use conclave_kernel::Context;
use conclave_kernel::credential::Maker;
use serde::{Deserialize, Serialize};

use super::der::{self, Element};

/// Maximum length of a parsed serial number. Other CAs have issued longer ones than RFC 5280 allows.
const READ_BYTES_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial(#[serde(with = "hex")] Vec<u8>);

impl Serial {
    /// Generates a serial number. It is random, so that nodes need no shared counter. For `maker` and
    /// `is_held`, see [`tag_serial`].
    pub fn random(ctx: &mut Context<'_>, maker: &Maker, is_held: bool) -> Self {
        let mut digits = [0; SERIAL_BYTES];
        // The number must be positive and of full length. Its first byte is evenly distributed, because lists
        // are paged by that byte.
        while !(1..0x80).contains(&digits[0]) {
            ctx.rng.fill_bytes(&mut digits);
            digits[0] &= 0x7f;
        }
        tag_serial(ctx, &mut digits, maker, is_held);
        Self(digits.to_vec())
    }

    /// Makes a serial number from its big-endian bytes. Returns `None` if there are none or too many.
    pub fn from_bytes(digits: &[u8]) -> Option<Self> {
        let digits = der::without_leading_zeros(digits);
        (1..=READ_BYTES_MAX).contains(&digits.len()).then(|| Self(digits.to_vec()))
    }

    pub fn from_element(element: Element<'_>) -> Option<Self> {
        Self::from_bytes(element.magnitude()?)
    }

    /// Parses hex, with colons, hyphens or nothing between the bytes.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.trim().replace([':', '-'], "");
        let digits = if digits.len() % 2 == 1 { format!("0{digits}") } else { digits };
        Self::from_bytes(&hex::decode(digits).ok()?)
    }

    pub fn parse_decimal(text: &str) -> Option<Self> {
        const DIGITS_MAX: usize = 80;
        if !(1..=DIGITS_MAX).contains(&text.len()) {
            return None;
        }

        // For each digit, multiply the big-endian number by ten and add the digit.
        let mut bytes = [0_u8; DIGITS_MAX / 2];
        for digit in text.chars() {
            let mut carry = digit.to_digit(10)?;
            for byte in bytes.iter_mut().rev() {
                carry += u32::from(*byte) * 10;
                *byte = carry as u8;
                carry >>= 8;
            }
        }
        Self::from_bytes(&bytes)
    }

    pub fn der(&self) -> Vec<u8> {
        der::integer_from_bytes(&self.0)
    }

    pub fn text(&self) -> String {
        with_colons(&self.0)
    }
}

/// Formats bytes in hex, with a colon between each two.
pub fn with_colons(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 3);
    for (at, digit) in hex::encode(bytes).chars().enumerate() {
        if at > 0 && at % 2 == 0 {
            text.push(':');
        }
        text.push(digit);
    }
    text
}
