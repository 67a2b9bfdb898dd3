//! Collects key shares until the threshold is reached.
//!
//! Every share is checked on its own when it is submitted: an error names the share, and earlier
//! shares stay. Progress lives in one node's memory only; it is never replicated and ends with the
//! process.

use std::fmt;

use conclave_kernel::Error;
use conclave_kernel::crypto::RootKey;
use rand::CryptoRng;

use super::config::SealConfig;
use super::shamir::{self, Share};

/// Length of the nonce that identifies an attempt.
const NONCE_BYTES: usize = 16;

/// Where an attempt stands after a share was taken.
#[derive(Debug)]
pub enum Progress {
    /// More shares are needed.
    Waiting { threshold: u8, progress: u8, nonce: String },
    /// The root key, verified against the cluster's commitment.
    Unsealed(RootKey),
}

/// One attempt to unseal, or to prove a quorum of share holders. Ends with [`Progress::Unsealed`]
/// and can then be used again.
pub struct UnsealProgress {
    config: SealConfig,
    shares: Vec<Share>,
    /// Identifies the attempt. Empty until a share is submitted.
    nonce: String,
}

impl UnsealProgress {
    /// Starts an attempt. Start a new one when the configuration has changed, so that shares of an older
    /// split are refused with an error that names them.
    pub fn new(config: SealConfig) -> Self {
        // Allocate all at once: a vector that grows leaves copies of its shares in freed memory.
        let shares = Vec::with_capacity(usize::from(config.threshold()));
        Self { config, shares, nonce: String::new() }
    }

    /// Returns the number of distinct valid shares that were submitted so far.
    pub fn progress(&self) -> u8 {
        u8::try_from(self.shares.len()).expect("fewer than the threshold, which is one byte")
    }

    /// Returns the nonce that identifies the attempt. It is empty until a share is submitted.
    pub fn nonce(&self) -> &str {
        &self.nonce
    }

    pub fn config(&self) -> &SealConfig {
        &self.config
    }

    /// Forgets the shares given so far.
    pub fn reset(&mut self) {
        self.shares.clear();
        self.nonce.clear();
    }

    /// Takes one share, as base64 or hexadecimal text. A share that was submitted before does not count
    /// again.
    ///
    /// # Errors
    /// [`Error::Invalid`]: which share is wrong and why; the shares given before stay.
    /// [`Error::Corrupt`]: all shares are right but the wrapped root key is not; the attempt ends.
    pub fn submit(&mut self, text: &str, rng: &mut dyn CryptoRng) -> Result<Progress, Error> {
        let slot = self
            .config
            .share_slot()
            .ok_or_else(|| Error::invalid("this cluster has no key shares: it unseals automatically"))?;
        let share = slot.recognise(text)?;
        let threshold = slot.threshold;

        if self.shares.is_empty() {
            let mut nonce = [0; NONCE_BYTES];
            rng.fill_bytes(&mut nonce);
            self.nonce = uuid::Builder::from_random_bytes(nonce).into_uuid().to_string();
        }
        if self.shares.iter().all(|given| given.number() != share.number()) {
            self.shares.push(share);
        }

        if self.shares.len() < usize::from(threshold) {
            return Ok(Progress::Waiting { threshold, progress: self.progress(), nonce: self.nonce.clone() });
        }

        let key = shamir::combine(&self.shares, threshold, rng);
        self.reset();
        let root_key = self.config.unseal_with_share_key(&key?).ok_or_else(|| {
            Error::Corrupt(
                "the key shares are right, but the wrapped root key does not open with them".to_owned(),
            )
        })?;
        Ok(Progress::Unsealed(root_key))
    }
}

impl fmt::Debug for UnsealProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UnsealProgress({} of {})", self.shares.len(), self.config.threshold())
    }
}

#[cfg(test)]
mod tests;
