//! The records on which the acceptance of a pending login depends: its user or role, the mount's settings, and
//! its credential. The login can be completed only while all of them are unchanged. So changing or revoking any
//! of them also ends the pending login.

use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Basis(Vec<BasisRecord>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct BasisRecord {
    #[serde(with = "hex::serde")]
    key: Vec<u8>,
    /// The revision that the record must still have. `None` if the login itself wrote the record, as when it
    /// counted the use of a secret ID. Then it is enough that the record exists.
    revision: Option<u64>,
}

impl Basis {
    /// Collects the records that `txn` requires, from the precondition at index `from` on, except those that
    /// it deletes.
    pub fn from_txn(txn: &Txn, from: usize) -> Self {
        let record = |precondition: &conclave_proto::log::Precondition| {
            let key = precondition.key.to_vec();
            match txn.writes.iter().rev().find(|write| write.key == precondition.key) {
                None => Some(BasisRecord { key, revision: Some(precondition.revision) }),
                Some(write) => write.value.as_ref().map(|_| BasisRecord { key, revision: None }),
            }
        };
        Self(txn.preconditions.iter().skip(from).filter_map(record).collect())
    }

    /// Adds the records to the preconditions of `txn`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: one of them has changed or expired. [`Error::View`].
    pub fn require(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        for BasisRecord { key, revision } in &self.0 {
            let stamp = ctx.view.stamp(key)?;
            let stamp = stamp.filter(|stamp| !stored::has_expired(stamp.expires_at_ms, ctx.now_ms));
            let current_revision = stamp.map_or(0, |stamp| stamp.revision);
            let is_unchanged = match revision {
                Some(revision) => *revision == current_revision,
                None => current_revision != 0,
            };
            if !is_unchanged {
                return Err(Error::invalid("the login is no longer valid: log in again"));
            }
            txn.require(key.clone(), current_revision);
        }
        Ok(())
    }
}
