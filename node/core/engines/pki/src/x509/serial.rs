//! Serial numbers of certificates. Each has one spelling, so that no request can miss a revocation by another.

use conclave_kernel::Context;
use serde::{Deserialize, Serialize};

use super::der::{self, Element};

/// The limit of RFC 5280, and the length of those that are made here.
const BYTES: usize = 20;
/// Other authorities have issued longer ones.
const READ_BYTES_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial(#[serde(with = "hex")] Vec<u8>);

impl Serial {
    /// Random, so that nodes need no counter in common.
    pub fn random(ctx: &mut Context<'_>) -> Self {
        let mut digits = vec![0; BYTES];
        // Positive and of full length, with an even spread over the first byte, by which lists find their pages.
        while !(1..0x80).contains(&digits[0]) {
            ctx.rng.fill_bytes(&mut digits);
            digits[0] &= 0x7f;
        }
        Self(digits)
    }

    pub fn of_digits(digits: &[u8]) -> Option<Self> {
        let digits = der::without_leading_zeros(digits);
        (1..=READ_BYTES_MAX).contains(&digits.len()).then(|| Self(digits.to_vec()))
    }

    pub fn of_element(element: Element<'_>) -> Option<Self> {
        Self::of_digits(element.magnitude()?)
    }

    /// Hex, with colons, hyphens or nothing between the bytes.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.trim().replace([':', '-'], "");
        Self::of_digits(&hex::decode(if digits.len() % 2 == 1 { format!("0{digits}") } else { digits }).ok()?)
    }

    pub fn der(&self) -> Vec<u8> {
        der::unsigned(&self.0)
    }

    pub fn text(&self) -> String {
        with_colons(&self.0)
    }
}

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
