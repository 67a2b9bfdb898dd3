//! Proves that the process which asks for the root key is the one that answers at a member's address.
//!
//! A copy of a member's disk has that member's key for the cluster port. So the caller also sends a secret that exists
//! only in its memory. The unsealed member dials the address, and compares the secret with the hash that it gets there.

use conclave_proto::peer::{DataReport, UnsealRequest};
use sha2::{Digest as _, Sha256};

pub struct Ticket([u8; 32]);

impl Default for Ticket {
    fn default() -> Self {
        Self(rand::random())
    }
}

impl Ticket {
    pub fn request(&self) -> UnsealRequest {
        UnsealRequest { ticket: self.0.to_vec().into() }
    }

    pub fn sha256(&self) -> Vec<u8> {
        Sha256::digest(self.0).to_vec()
    }

    /// Whether the process that has sent `ticket` is the one that has given `report`.
    pub fn matches(ticket: &[u8], report: &DataReport) -> bool {
        Sha256::digest(ticket)[..] == report.ticket_sha256[..]
    }
}
