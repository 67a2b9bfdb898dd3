//! The key shares that were submitted so far.

use conclave_kernel::Error;
use serde::{Deserialize, Serialize};

use super::super::config::SealConfig;
use super::super::shamir::{SetId, Share};

/// The numbers of the submitted shares of one split. Holds no share.
///
/// The default stands for a cluster that has no shares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SubmittedShares {
    #[serde(with = "hex")]
    set_id: SetId,
    numbers: Vec<u8>,
}

impl SubmittedShares {
    /// Returns an empty set for the current shares of `config`.
    pub(super) fn empty_for(config: &SealConfig) -> Result<Self, Error> {
        let slot = config.share_slot().ok_or_else(no_shares)?;
        Ok(Self { set_id: slot.set_id, numbers: Vec::new() })
    }

    pub(super) fn count(&self) -> u8 {
        u8::try_from(self.numbers.len()).expect("each number is one byte and there once")
    }

    /// Whether these are shares of the split that opens `config`, and not of an earlier one.
    pub(super) fn belong_to(&self, config: &SealConfig) -> bool {
        config.share_slot().map(|slot| slot.set_id).unwrap_or_default() == self.set_id
    }

    /// Records one of the current shares of `config`, and returns whether the threshold is reached.
    /// `repeated` is the error message for a share that was submitted before.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the share is wrong. The message says which share and why.
    pub(super) fn take(&mut self, config: &SealConfig, text: &str, repeated: &str) -> Result<bool, Error> {
        let share = recognise(config, text)?;
        if self.numbers.contains(&share.number()) {
            return Err(Error::invalid(repeated));
        }
        self.numbers.push(share.number());
        Ok(self.count() >= config.threshold())
    }
}

/// Parses a share, which must be one of those that open `config`.
///
/// # Errors
/// [`Error::Invalid`]: the share is wrong. The message says which share and why.
pub(super) fn recognise(config: &SealConfig, text: &str) -> Result<Share, Error> {
    config.share_slot().ok_or_else(no_shares)?.recognise(text)
}

fn no_shares() -> Error {
    Error::invalid(
        "this cluster has no key shares: it unseals automatically. A token with sudo makes recovery keys: \
         conclave operator rekey -target=recovery -init -verify",
    )
}
