//! How far a new cluster has got with its `initialize` blocks. The record exists from the cluster's first
//! transaction until all requests are done.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::stored::{self, Stored};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use crate::cluster::Cluster;
use crate::membership::config::initialize::History;

/// The prefix of these requests' ids in the audit log.
pub const REQUEST_ID_PREFIX: &str = "initialize-";

#[derive(Serialize, Deserialize)]
pub struct Progress {
    /// The root token, kept so that any leader can continue, and revoke the token at the end. Nobody else
    /// ever sees it.
    pub root_token: String,
    /// Whether the founder's configuration had requests. If so, a leader whose own configuration has none
    /// must not conclude that all are done.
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
    /// Loads the record. Returns `None` if initialization is done or this node is sealed.
    pub fn load(cluster: &Cluster) -> Result<Option<Stored<Self>>, Error> {
        let Some(unsealed) = cluster.seal.unsealed() else { return Ok(None) };
        cluster.optimistic_now(|view, _| stored::load(view, &unsealed.barrier, &key(), 0))
    }

    /// Plans to store this progress in place of the record at `revision`, which is 0 if there is no record
    /// yet.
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
