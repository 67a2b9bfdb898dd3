//! How far a new cluster is with its `initialize` blocks: a record from its first transaction until all is done.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::stored::{self, Stored};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use crate::cluster::Cluster;
use crate::config::formation::initialize::History;

/// Begins the ids of these requests, as the audit log shows them.
pub const REQUEST_ID_PREFIX: &str = "initialize-";

#[derive(Serialize, Deserialize)]
pub struct Progress {
    /// Kept so that any leader can go on, and revoke it in the end. Nobody else ever sees it.
    pub root_token: String,
    /// The founder's configuration had requests. A leader whose own has none must not take that for the end.
    pub has_steps: bool,
    /// The requests that are done.
    pub done: History,
    /// What keeps the next request from succeeding. Unauthenticated clients may read it.
    pub trouble: Option<String>,
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.root_token.zeroize();
    }
}

impl Progress {
    /// `None`: all is done, or this node is sealed.
    pub fn load(cluster: &Cluster) -> Result<Option<Stored<Self>>, Error> {
        let Some(unsealed) = cluster.seal.unsealed() else { return Ok(None) };
        cluster.optimistic_now(|view, _| stored::load(view, &unsealed.barrier, &key(), 0))
    }

    /// Stores it in place of the record at `revision`; 0: there is none.
    pub fn txn(&self, ctx: &mut Context<'_>, revision: u64) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        txn.require(key(), revision);
        stored::put(ctx, &mut txn, &key(), "", self, 0)?;
        Ok(txn)
    }

    pub fn finish(revision: u64) -> Txn {
        let mut txn = Txn::default();
        txn.require(key(), revision);
        txn.delete(key());
        txn
    }
}

fn key() -> Vec<u8> {
    plain_key(Kind::Initialization)
}
