//! A network of the run's own: one namespace a node, joined by a bridge in a namespace where the
//! clients live.
//!
//! Nothing of it is in the host's namespace, so runs do not see each other and no address of the
//! host is touched. A cut drops packets where they arrive, as in a broken network: the sender is
//! not told.

mod leftover;
mod pace;
pub mod probe;
mod rules;
mod wire;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::Context as _;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::AsyncWriteExt as _;

pub use leftover::{lock, remove_leftovers, take, unlock};
pub use pace::QUEUE;
pub use rules::Cuts;
pub use wire::Wire;

/// Where `ip netns` keeps names of namespaces.
const NAMESPACES: &str = "/run/netns";
/// First part of the name of every namespace of every run.
const PREFIX: &str = "chaos";
/// The firewall's table in each node's namespace.
const TABLE: &str = "chaos";
/// The network of each run; it exists in the run's namespaces only. The clients have the last address.
const NETWORK: [u8; 3] = [10, 213, 77];
const CLIENTS: u8 = 254;
const PREFIX_BITS: u8 = 16;
/// The third byte of the addresses at which nodes reach each other. Each relocation takes the next value.
const HOMES: std::ops::Range<u8> = 100..200;

/// A run's network namespaces. Dropping this value removes them, with whatever still runs in them.
pub struct Net {
    run: String,
    nodes: usize,
    links: tokio::sync::Mutex<Links>,
    /// How often all nodes have moved.
    moves: AtomicU8,
    /// Held while the run lives: a process that can lock it knows that this run is gone.
    _lock: Arc<File>,
}

/// What is cut now, and how many packets each fault's cuts have dropped, by the fault's id.
#[derive(Default)]
struct Links {
    cuts: BTreeMap<u64, Cuts>,
    dropped: BTreeMap<u64, u64>,
    /// The wires of the nodes that are far away.
    wires: BTreeMap<usize, wire::Wired>,
    /// Whether any link was changed since all links were last mended.
    touched: bool,
}

impl Net {
    pub fn new(nodes: usize) -> anyhow::Result<Self> {
        let (run, lock) = leftover::take((std::process::id()..).map(|number| number.to_string()), "")?;
        let net = Self {
            run,
            nodes,
            links: tokio::sync::Mutex::default(),
            moves: AtomicU8::new(0),
            _lock: Arc::new(lock),
        };
        net.build()?;
        Ok(net)
    }

    fn build(&self) -> anyhow::Result<()> {
        let hub = self.hub();
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "set", "lo", "up"])?;
        ip(&["-n", &hub, "link", "add", "br0", "type", "bridge"])?;
        ip(&["-n", &hub, "address", "add", &own(address(CLIENTS)), "dev", "br0"])?;
        ip(&["-n", &hub, "link", "set", "br0", "up"])?;

        for node in 0..self.nodes {
            let (space, port) = (self.space(node), format!("n{}", node + 1));
            ip(&["netns", "add", &space])?;
            ip(&["-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &space])?;
            ip(&["-n", &hub, "link", "set", &port, "master", "br0", "up"])?;
            ip(&["-n", &space, "link", "set", "lo", "up"])?;
            ip(&["-n", &space, "address", "add", &own(self.address(node)), "dev", "eth0"])?;
            ip(&["-n", &space, "address", "add", &own(self.home(node)), "dev", "eth0"])?;
            ip(&["-n", &space, "link", "set", "eth0", "up"])?;
        }
        Ok(())
    }

    /// Moves this thread, and all that it starts from now on, to where the clients live.
    pub fn enter(&self) -> anyhow::Result<()> {
        let space = File::open(Path::new(NAMESPACES).join(self.hub()))?;
        move_into_link_name_space(std::os::fd::AsFd::as_fd(&space), Some(LinkNameSpaceType::Network))
            .context("cannot enter the clients' network namespace: the run needs root")
    }

    /// The run's number, part of every name it makes.
    pub fn run(&self) -> &str {
        &self.run
    }

    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Returns the address of the clients, and of the servers that are not nodes.
    pub fn clients_address(&self) -> Ipv4Addr {
        address(CLIENTS)
    }

    /// Returns the address at which clients reach the node. It never changes.
    pub fn address(&self, node: usize) -> Ipv4Addr {
        node_address(node)
    }

    /// Returns the address at which the other nodes reach the node now.
    pub fn home(&self, node: usize) -> Ipv4Addr {
        let moves = self.moves.load(Ordering::Relaxed) % (HOMES.end - HOMES.start);
        let [first, second, _, last] = node_address(node).octets();
        Ipv4Addr::new(first, second, HOMES.start + moves, last)
    }

    /// Gives every node another address. The old one belongs to no node any more.
    pub fn relocate(&self) -> anyhow::Result<()> {
        let before: Vec<_> = (0..self.nodes).map(|node| self.home(node)).collect();
        self.moves.fetch_add(1, Ordering::Relaxed);
        for (node, before) in before.into_iter().enumerate() {
            let space = self.space(node);
            ip(&["-n", &space, "address", "add", &own(self.home(node)), "dev", "eth0"])?;
            ip(&["-n", &space, "address", "delete", &own(before), "dev", "eth0"])?;
        }
        Ok(())
    }

    /// Returns a command that runs `program` in the node's namespace. `ip` execs it, so the child's process ID is
    /// the program's.
    pub fn command(&self, node: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.space(node)]).arg(program);
        command
    }

    /// Adds the cuts of one fault.
    pub async fn cut(&self, fault: u64, cuts: Cuts) -> anyhow::Result<()> {
        let mut links = self.links.lock().await;
        links.touched = true;
        self.count(&mut links).await?;
        links.cuts.insert(fault, cuts);
        self.apply(&links.cuts).await
    }

    /// Removes the cuts of one fault, and returns how many packets they dropped.
    pub async fn mend(&self, fault: u64) -> anyhow::Result<u64> {
        let mut links = self.links.lock().await;
        self.count(&mut links).await?;
        links.cuts.remove(&fault);
        self.apply(&links.cuts).await?;
        Ok(links.dropped.remove(&fault).unwrap_or(0))
    }

    pub async fn mend_all(&self) -> anyhow::Result<()> {
        let mut links = self.links.lock().await;
        if !links.touched {
            return Ok(());
        }

        links.cuts.clear();
        links.dropped.clear();
        for node in std::mem::take(&mut links.wires).into_keys() {
            self.unplug(node);
        }
        for node in 0..self.nodes {
            self.quicken(node).await?;
        }

        self.apply(&links.cuts).await?;
        links.touched = false;
        Ok(())
    }

    async fn apply(&self, cuts: &BTreeMap<u64, Cuts>) -> anyhow::Result<()> {
        for node in 0..self.nodes {
            let text = rules::ruleset(TABLE, node, cuts, node_address);
            let mut command = tokio::process::Command::from(self.command(node, Path::new("nft")));
            command.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
            let mut child = command.spawn().context("cannot run nft")?;
            let mut input = child.stdin.take().context("nft has no standard input")?;
            input.write_all(text.as_bytes()).await?;
            drop(input);

            let output = child.wait_with_output().await?;
            let said = String::from_utf8_lossy(&output.stderr);
            anyhow::ensure!(output.status.success(), "nft refused the rules: {}", said.trim());
        }
        Ok(())
    }

    /// Adds up the packets that were dropped since the rules were last written, because writing resets the
    /// counters.
    async fn count(&self, links: &mut Links) -> anyhow::Result<()> {
        for node in 0..self.nodes {
            let mut command = tokio::process::Command::from(self.command(node, Path::new("nft")));
            let output = command.args(["list", "ruleset"]).output().await?;
            let listing = String::from_utf8_lossy(&output.stdout);
            for fault in links.cuts.keys() {
                *links.dropped.entry(*fault).or_default() += rules::dropped(&listing, *fault);
            }
        }
        Ok(())
    }

    fn hub(&self) -> String {
        format!("{PREFIX}-{}-hub", self.run)
    }

    fn space(&self, node: usize) -> String {
        format!("{PREFIX}-{}-n{}", self.run, node + 1)
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        leftover::remove(&self.run);
    }
}

fn node_address(node: usize) -> Ipv4Addr {
    address(u8::try_from(node + 1).expect("a cluster has fewer nodes than a network addresses"))
}

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], last)
}

/// An address with its prefix length, as an interface is given it.
fn own(address: Ipv4Addr) -> String {
    format!("{address}/{PREFIX_BITS}")
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments).output().context("cannot run ip: install iproute2")?;
    let said = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "ip {}: {}", arguments.join(" "), said.trim());
    Ok(())
}

/// The names of all namespaces on this machine, including those of other programs.
fn names() -> Vec<String> {
    let Ok(folder) = std::fs::read_dir(PathBuf::from(NAMESPACES)) else { return Vec::new() };
    folder.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
}
