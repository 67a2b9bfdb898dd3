//! The requests of `conclave dev` to its nodes, and how it waits for them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_api::cluster::init::{SealStatus, UnsealRequest};
use conclave_api::cluster::members::{ClusterMembers, MemberRole};
use conclave_client::{Client, Error, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use tokio::time::Instant;

use super::cluster_file::Node;
use super::process::Servers;

/// Time limit for each step of a start.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for one request; a node that is starting may accept it and not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The health of a node, from the status code of `sys/health`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Serving,
    Sealed,
    NotInitialized,
    /// Not reachable, or its certificate is not from this cluster.
    Unreachable,
}

/// Returns a client of one node. Each call reads the CA certificate, because initialising the cluster replaces it.
pub fn client(node: &Node, ca_cert: &Path, token: Option<&str>) -> Result<Client, Error> {
    let mut builder =
        Client::builder().address(&node.api_addr).ca_cert(ca_cert).timeout(REQUEST_TIMEOUT).rounds_max(1);
    builder = match token {
        Some(token) => builder.token(token),
        // A node that was stopped for weeks may have an expired certificate, and gets a valid one only once
        // it is unsealed.
        None => builder.ignore_certificate_dates(certificate_has_expired(node)),
    };
    builder.build()
}

fn certificate_has_expired(node: &Node) -> bool {
    let file = std::fs::read(authority_of(node).with_file_name("node.pem")).unwrap_or_default();
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(&file) else { return false };
    pem.parse_x509().is_ok_and(|certificate| !certificate.validity().is_valid())
}

/// Returns the path of a node's CA certificate.
pub fn authority_of(node: &Node) -> PathBuf {
    node.data_dir.join("tls").join("ca.pem")
}

pub async fn health(node: &Node, ca_cert: &Path) -> Health {
    // A client for an expired certificate ignores all dates, so its success does not show that the CA is valid. Look at the
    // certificate before the request, because the node may renew it meanwhile.
    let has_expired = certificate_has_expired(node);
    let Ok(client) = client(node, ca_cert, None) else { return Health::Unreachable };
    match client.send(Request::get("sys/health").any_status()).await.map(|answer| answer.status()) {
        Ok(200 | 429) if !has_expired => Health::Serving,
        Ok(501) => Health::NotInitialized,
        Ok(503) => Health::Sealed,
        Ok(_) | Err(_) => Health::Unreachable,
    }
}

/// Polls until `done` returns true, and fails if a server exits meanwhile.
pub async fn wait_until(
    what: &str,
    nodes: &[Node],
    servers: &mut Servers,
    mut done: impl AsyncFnMut() -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        servers.check(nodes)?;
        if done().await {
            return Ok(());
        }

        if Instant::now() >= deadline {
            let logs: Vec<_> = nodes.iter().map(|node| node.log.display().to_string()).collect();
            let seconds = STEP_TIMEOUT.as_secs();
            return Err(Failure::refused(format!(
                "timed out after {seconds} s, waiting until {what}; see {}",
                logs.join(", ")
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Submits unseal keys until the node is unsealed. Fewer keys may be needed, because a peer may unseal the node meanwhile.
pub async fn unseal(client: &Client, keys: &[String]) -> Result<(), Failure> {
    for key in keys {
        let request = UnsealRequest { key: key.clone().into(), ..UnsealRequest::default() };
        let answer = client.send(Request::put("sys/unseal", request.to_body()).once()).await?;
        if !SealStatus::from_json(answer.data())?.sealed {
            return Ok(());
        }
    }
    Err(Failure::refused("the node is still sealed after all unseal keys"))
}

/// Counts the members that have reached their intended role, as a voter or as a learner. Returns 0 if the request fails.
pub async fn settled_members(client: &Client) -> usize {
    let Ok(answer) = client.send(Request::get("sys/cluster/members")).await else { return 0 };
    let Ok(cluster) = ClusterMembers::from_json(answer.data()) else { return 0 };
    cluster
        .members
        .iter()
        .filter(|member| (member.role != MemberRole::Learner) == member.is_meant_to_vote())
        .count()
}
