//! What a member tells the others about where its data comes from, after a start.

use conclave_runtime::blocking::run_blocking;
use serde::{Deserialize, Serialize};

use crate::certificates::tls::Dates;
use crate::cluster::Cluster;
use crate::membership::{discovery, outside_mark};
use crate::node::Node;
use crate::recovery::stamp::Stamp;

#[derive(Default, Serialize, Deserialize)]
pub struct Origin {
    /// Whether the member knows that the cluster is no older copy of itself, or is held for that. Then the other
    /// fields are not set.
    pub is_examined: bool,
    /// Whether the member was started from a copy of a data directory.
    pub is_copy: bool,
    /// The last index in its log when it started, and the highest index that its marks outside have.
    pub last_index: u64,
    pub marked_index: u64,
}

impl Origin {
    pub async fn of(node: &Node, cluster: &Cluster) -> Self {
        if cluster.cold_start.is_examined() {
            return Self { is_examined: true, ..Self::default() };
        }

        let config = &node.config;
        let (stamp, marked_index) =
            run_blocking(|| (Stamp::load(&config.data_dir), outside_mark::index(config, cluster.cluster_id)));
        let is_copy = match stamp {
            Some(stamp) => {
                stamp.shows_copy(&node.address()) || has_running_original(node, cluster, &stamp).await
            }
            None => false,
        };
        Self { is_examined: false, is_copy, last_index: cluster.cold_start.last_index, marked_index }
    }
}

/// Whether this member also runs at the address that it has moved from.
async fn has_running_original(node: &Node, cluster: &Cluster, stamp: &Stamp) -> bool {
    if stamp.cluster_addr == node.address().cluster_addr {
        return false;
    }
    let answer = discovery::ask(&node.config, &node.tls, &stamp.api_addr, Dates::Ignored).await;
    answer.is_ok_and(|other| other.node_id == cluster.node_id && other.cluster_addr == stamp.cluster_addr)
}
