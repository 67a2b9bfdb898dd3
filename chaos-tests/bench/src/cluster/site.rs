//! Clusters whose links are long from the start, or whose disks can be slowed.

use std::ffi::OsString;
use std::path::Path;

use anyhow::Context as _;
use conclave_stress::syncs::Syncs;
use serde_json::json;
use tokio::task::JoinSet;

use super::{Audit, Cluster, NODES, Node, Tls, free_port};
use crate::process::Process;
use crate::relay::Link;
use crate::say;

/// The links and disks around the nodes. A site must outlive its cluster.
#[derive(Default)]
pub struct Site {
    pub link: Option<Link>,
    pub syncs: Option<Syncs>,
    pub relays: JoinSet<()>,
}

impl Site {
    /// The port at which other nodes reach a node's `port`.
    pub(super) async fn port_for_peers(&mut self, port: u16) -> anyhow::Result<u16> {
        match self.link.clone() {
            Some(link) => link.relay(port, &mut self.relays).await,
            None => Ok(port),
        }
    }

    pub(super) async fn join_address(&mut self, node: &Node) -> anyhow::Result<String> {
        let (host, port) = node.address.rsplit_once(':').context("an address has a port")?;
        Ok(format!("{host}:{}", self.port_for_peers(port.parse()?).await?))
    }

    pub(super) fn wrapper(&self, node: usize) -> Vec<OsString> {
        self.syncs.iter().flat_map(|syncs| syncs.wrapper(node)).collect()
    }
}

impl Cluster {
    /// Starts OpenBao at this site with default settings, but without TLS for clients.
    pub async fn openbao_at(program: &Path, site: &mut Site) -> anyhow::Result<Self> {
        Self::start_openbao(program, Audit::Off, Tls::Off, site).await
    }

    /// Starts Conclave in the same way. One node is initialised, and the others join it.
    pub async fn conclave_at(program: &Path, site: &mut Site) -> anyhow::Result<Self> {
        Self::voters_at(NODES, program, site).await
    }

    pub async fn voters_at(count: usize, program: &Path, site: &mut Site) -> anyhow::Result<Self> {
        say(format_args!("starting Conclave's nodes: {count}"));
        let mut cluster = Self::empty("Conclave")?;
        cluster.add_conclave_node(program, site, &[]).await?;
        cluster.initialise().await?;

        let mut invitations = Vec::new();
        for _ in 1..count {
            invitations.push(cluster.invitation(site).await?);
        }
        for [member, token] in &invitations {
            cluster.add_conclave_node(program, site, &[member, token]).await?;
        }
        cluster.complete().await?;
        Ok(cluster)
    }

    /// Starts one more node, and returns its index before it has joined.
    pub async fn add_non_voter(&mut self, program: &Path, site: &mut Site) -> anyhow::Result<usize> {
        let [member, token] = self.invitation(site).await?;
        self.add_conclave_node(program, site, &[&member, &token, "CONCLAVE_NON_VOTER=true"]).await?;
        Ok(self.nodes.len() - 1)
    }

    /// Returns the environment variables with which a node joins.
    async fn invitation(&self, site: &mut Site) -> anyhow::Result<[String; 2]> {
        let member = site.join_address(&self.nodes[0]).await?;
        let answer = self.api(0).put("sys/cluster/join-token", &json!({})).await?.json()?;
        let token = answer["data"]["token"].as_str().context("no join token in the answer")?;
        Ok([format!("CONCLAVE_JOIN_ADDR={member}"), format!("CONCLAVE_JOIN_TOKEN={token}")])
    }

    async fn add_conclave_node(
        &mut self,
        program: &Path,
        site: &mut Site,
        variables: &[&str],
    ) -> anyhow::Result<()> {
        let name = format!("n{}", self.nodes.len() + 1);
        let (api, cluster) = (free_port()?, free_port()?);
        let (address, data) = (format!("http://127.0.0.1:{api}"), self.folder.path().join(&name));
        let flags = format!(
            "server --tls-disable --node-name {name} --api-listen 127.0.0.1:{api} --api-addr {address} \
             --cluster-listen 127.0.0.1:{cluster} --cluster-addr 127.0.0.1:{} --data-dir",
            site.port_for_peers(cluster).await?
        );

        let mut line = site.wrapper(self.nodes.len());
        line.extend(["env"].iter().chain(variables).map(OsString::from));
        line.push(program.into());
        line.extend(flags.split(' ').map(OsString::from));
        line.push(data.clone().into());
        let process = Process::start(line, &data.with_extension("log"))?;
        self.nodes.push(Node { name, address, process });
        Ok(())
    }
}
