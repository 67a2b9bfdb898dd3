//! `sys/rekey/backup`: the encrypted key shares of a rekey, for holders who did not get theirs.
//!
//! Each share can be decrypted only with its holder's PGP key, so the cluster still cannot put a quorum together.

use std::collections::BTreeMap;

use conclave_api::cluster::ceremony::KeyShareBackup;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Operation, Plan, Reply, stored};
use conclave_keys::pgp::Recipient;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::{Caller, Ceremony, Seal, rekey};
use crate::seal::handout::Handout;

/// The stored backup. The shares are listed by their holders' fingerprints.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Backup {
    nonce: String,
    keys: BTreeMap<String, Vec<String>>,
    keys_base64: BTreeMap<String, Vec<String>>,
}

impl Backup {
    pub(super) fn new(nonce: &str, holders: &[Recipient], handout: &Handout) -> Self {
        let by_holder = |shares: &[String]| {
            let mut all = BTreeMap::<String, Vec<String>>::new();
            for (holder, share) in holders.iter().zip(shares) {
                all.entry(holder.fingerprint.clone()).or_default().push(share.clone());
            }
            all
        };
        Self {
            nonce: nonce.to_owned(),
            keys: by_holder(&handout.hex),
            keys_base64: by_holder(&handout.base64),
        }
    }

    /// Replaces the stored backup with this one.
    pub(super) fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        stored::put(ctx, txn, &plain_key(Kind::RekeyBackup), "", self, 0)
    }
}

/// Reads or deletes the backup.
///
/// A read also shows the backup of new shares that are not valid yet. That backup replaces the stored one
/// only once its shares are valid: a cancelled rekey must not cost the backup of the valid shares.
pub(super) fn handle(
    ctx: &Context<'_>,
    ceremony: &Ceremony<'_>,
    seal: &Seal,
) -> Result<Plan<KeyShareBackup>, Error> {
    let unverified = rekey::unverified_backup(ctx, seal)?;
    let key = plain_key(Kind::RekeyBackup);
    match (&ceremony.caller, ceremony.operation) {
        (Caller::Keeper, _) => Err(Error::Denied),
        (_, Operation::Read) => {
            let kept = stored::load::<Backup>(ctx.view, ctx.barrier, &key, ctx.now_ms)?;
            let backup = unverified.or(kept.map(|kept| kept.value));
            let Backup { nonce, keys, keys_base64 } =
                backup.ok_or_else(|| Error::invalid("no backed-up keys found"))?;
            Ok(Reply::of(&KeyShareBackup { nonce, keys, keys_base64 }).into())
        }
        (_, Operation::Delete) if unverified.is_some() => Err(Error::invalid(
            "the backed-up keys are not verified yet: finish or cancel the rekey, then delete the backup",
        )),
        (_, Operation::Delete) => {
            let mut txn = Txn::default();
            if let Some(stamp) = ctx.view.stamp(&key)? {
                txn.require(key.clone(), stamp.revision);
                txn.delete(key);
            }
            Ok(Plan { txn, reply: Reply::no_content() })
        }
        _ => Err(Error::Unsupported),
    }
}
