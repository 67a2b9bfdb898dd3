//! Finding the others again when this node's addresses have changed, and perhaps all of theirs.
//!
//! The node sends its address to every member that it reaches, and gets theirs. If some have moved too, any
//! one member at its new address is enough: `join_addr` or `retry_join` names it. Once there is a leader, each node has its
//! addresses written into the membership (`membership/task/replica.rs`), and this task falls idle.

use std::convert::Infallible;
use std::time::Duration;

use conclave_proto::peer::{KnownAddress, KnownAddresses};
use conclave_schema::Response;
use futures::future::join_all;
use serde::Deserialize;
use tokio::time::Instant;

use crate::certificates::LiveTls;
use crate::certificates::tls::Dates;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::config::Config;
use crate::membership::config::Target;
use crate::membership::member_api::{self, MemberApiError};
use crate::raft::PeerError;
use crate::raft::roster::Access;

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(250);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// How long a member may take to answer, on a new connection over a long link.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The answer of `sys/cluster/address`.
#[derive(Deserialize, Response)]
pub struct MemberAddress {
    pub node_id: u64,
    pub cluster_addr: String,
    #[serde(default)]
    pub sealed: bool,
}

/// Searches for the other members whenever this node's address differs from the one in the membership. Never
/// returns. `own_addr` gives the address of this node's cluster port.
pub async fn run(
    config: &Config,
    tls: &LiveTls,
    cluster: &Cluster,
    own_addr: impl Fn() -> String,
) -> Infallible {
    let mut last_logged = String::new();
    let mut pace = Pace::new(cluster, PAUSE, IDLE_PERIOD);
    loop {
        let own_addr = own_addr();
        if !cluster.fence.is_fenced() && address_has_changed(&own_addr, cluster) {
            let outcome = round(config, tls, cluster, &own_addr).await;
            let reason = outcome.err().unwrap_or_default();
            if !reason.is_empty() && reason != last_logged {
                tracing::warn!(
                    reason,
                    "this node's address has changed, and not all other members are found"
                );
            }
            last_logged = reason;
            pace.stay_active();
        }
        pace.wait().await;
    }
}

/// Whether the membership lists this node at an address other than `own_addr`.
fn address_has_changed(own_addr: &str, cluster: &Cluster) -> bool {
    let known = cluster.raft().roster().node(cluster.node_id);
    known.is_some_and(|known| known.cluster_addr != own_addr)
}

/// Exchanges addresses with all others. The error message says why some are not found.
async fn round(config: &Config, tls: &LiveTls, cluster: &Cluster, own_addr: &str) -> Result<(), String> {
    let this_node = cluster.node_id;
    let roster = cluster.raft().roster();
    roster.note_own_address(this_node, own_addr, cluster.book.starts());

    let known = roster.known_addresses();
    let others = known.addresses.iter().map(|address| address.node_id).filter(|other| *other != this_node);
    let exchanges = others.map(|other| {
        let known = known.clone();
        let deadline = Instant::now() + TIMEOUT;
        async move {
            match cluster.peers.exchange_addresses(other, known, deadline).await {
                Ok(theirs) => {
                    roster.hear_addresses(theirs, Some(other), this_node);
                    true
                }
                // A refusal also shows that the member was reached at this address.
                Err(PeerError::Refused(_)) => true,
                Err(_) => false,
            }
        }
    });
    if join_all(exchanges).await.into_iter().all(|answered| answered) {
        return Ok(());
    }

    // Some members have moved too. Look for any one of them at the configured API addresses.
    let listed = config.formation.listed.iter().map(Target::url);
    let urls = config.join.iter().map(|join| join.addr.as_str()).chain(listed);
    let found = join_all(urls.map(|url| find(config, tls, cluster, url))).await;
    found.into_iter().reduce(Result::or).unwrap_or_else(|| {
        Err("set join_addr to the API URL of any member at its new address, and restart this node".to_owned())
    })
}

/// Learns the cluster address of the member whose API is at `url`.
async fn find(config: &Config, tls: &LiveTls, cluster: &Cluster, url: &str) -> Result<(), String> {
    let this_node = cluster.node_id;
    let roster = cluster.raft().roster();
    let found = ask(config, tls, url, Dates::Ignored).await.map_err(|error| format!("{url}: {error}"))?;
    if found.node_id == this_node {
        return Err(format!(
            "{url} is this node itself: set join_addr to another member, or wait until the other members \
             find this node"
        ));
    }
    if roster.access(found.node_id) != Access::Member {
        return Err(format!(
            "{url}: the node there is not a member that this node knows: set another address"
        ));
    }

    let address = KnownAddress { node_id: found.node_id, cluster_addr: found.cluster_addr, starts: 0 };
    // This answer needs no proof, because the node that it names is authenticated when it is dialled.
    roster.hear_addresses(KnownAddresses { addresses: vec![address] }, None, this_node);
    Ok(())
}

/// Asks the node whose API is at `address` for its identity, and for the address of its cluster port.
///
/// # Errors
/// `MemberApiError`: no node of this node's cluster answers there.
pub async fn ask(
    config: &Config,
    tls: &LiveTls,
    address: &str,
    dates: Dates,
) -> Result<MemberAddress, MemberApiError> {
    let tls = tls.api_client(dates)?;
    let answer = member_api::ask(config, address, "sys/cluster/address", tls, None, TIMEOUT).await?;
    serde_json::from_value(answer).map_err(|error| MemberApiError::Unreachable(error.to_string()))
}
