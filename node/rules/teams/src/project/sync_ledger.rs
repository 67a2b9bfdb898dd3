//! The keys that syncs have written. Each has a record of its own, below its destination and not below its sync. So no
//! record grows with the number of keys, and two syncs cannot own one name.

use std::collections::BTreeMap;

use conclave_kernel::crypto::Kind;
use conclave_kernel::platform::Destination;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::sync_record::LiveSync;

const AREA: &str = "keys";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The ID of the sync that has written the key.
    pub owner: String,
    /// The keyed hash of the name of the environment's secret that the key comes from.
    pub secret: String,
    /// The keyed hash of the value that was written last, or `None` while the outcome of a change is unknown.
    pub hash: Option<String>,
    /// The platform's stamp after that write, once it was seen.
    pub stamp: Option<String>,
    /// Whether somebody else has changed the key since.
    pub is_drifted: bool,
}

/// The entries of one destination, as one sync sees them.
pub struct Ledger {
    address: String,
    pub own: BTreeMap<String, Entry>,
    /// The IDs of the syncs that own the other keys.
    others: BTreeMap<String, String>,
}

/// Returns the text that identifies a destination. Platforms ignore the case of names, or allow only lower case.
pub fn address(destination: &Destination) -> String {
    let Destination { target, api_url, .. } = destination;
    format!("{} {api_url} {target}", target.platform_name()).to_lowercase()
}

impl Ledger {
    pub fn load(ctx: &Context<'_>, id: &str, destination: &Destination) -> Result<Self, Error> {
        let mut ledger =
            Self { address: address(destination), own: BTreeMap::new(), others: BTreeMap::new() };
        let prefix = ctx.barrier.key(Kind::SyncLedger, [AREA, ledger.address.as_str()]);
        stored::each_below(ctx.view, ctx.barrier, &prefix, 0, |name, entry: Entry| {
            if entry.owner == id {
                ledger.own.insert(name.to_owned(), entry);
            } else {
                ledger.others.insert(name.to_owned(), entry.owner);
            }
            Ok(())
        })?;
        Ok(ledger)
    }

    /// Whether another sync, which still runs, owns the key.
    pub fn is_taken(&self, ctx: &Context<'_>, name: &str) -> Result<bool, Error> {
        let Some(owner) = self.others.get(name) else { return Ok(false) };
        Ok(LiveSync::require(ctx, &mut Txn::default(), owner)?.is_some())
    }

    /// Returns the keyed hash of a key's value.
    pub fn hash(&self, ctx: &Context<'_>, name: &str, value: &str) -> String {
        ctx.barrier.content_digest(["synced value", self.address.as_str(), name, value])
    }

    fn key(&self, ctx: &Context<'_>, name: &str) -> Vec<u8> {
        ctx.barrier.key(Kind::SyncLedger, [AREA, self.address.as_str(), name])
    }

    /// Writes the sync's entry for a key, or with `None`, removes it. Does nothing if the entry is as wanted.
    pub fn set(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        name: &str,
        entry: Option<&Entry>,
    ) -> Result<(), Error> {
        if self.own.get(name) == entry {
            return Ok(());
        }

        // Another sync may claim the same name at the same time.
        let key = self.key(ctx, name);
        txn.require(key.clone(), ctx.view.get(&key)?.map_or(0, |record| record.revision));
        match entry {
            Some(entry) => stored::put(ctx, txn, &key, name, entry, 0)?,
            None => txn.delete(key),
        }
        Ok(())
    }

    pub fn clear(&self, ctx: &Context<'_>, txn: &mut Txn) {
        for name in self.own.keys() {
            txn.delete(self.key(ctx, name));
        }
    }

    pub fn drifted(&self) -> Vec<String> {
        self.own.iter().filter(|(_, entry)| entry.is_drifted).map(|(name, _)| name.clone()).collect()
    }
}
