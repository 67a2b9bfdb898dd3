//! Long wires: a node's link with delay, jitter, reordering and doubled packets, both ways.
//!
//! Few kernels of virtual machines have netem, so the packets go through a program, VDE's
//! wirefilter: the node's port leaves the network's bridge for one of its own, and between the two
//! lies the wire.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::{Net, ip};

/// How long VDE's programs may take to start.
const READY_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

/// The effects of a wire on each packet.
#[derive(Debug, Clone, Copy)]
pub struct Wire {
    pub delay_ms: u64,
    /// Packets take up to this much less or more time, and so overtake each other.
    pub jitter_ms: u64,
    /// The percentage of packets that arrive twice.
    pub doubled: u64,
}

/// VDE's programs for one node. They end when this is dropped.
pub struct Wired {
    _switch: Child,
    _filter: Child,
    folder: PathBuf,
}

impl Net {
    /// Puts a wire between the node and all others, clients included, unless there is one.
    pub async fn lengthen(&self, node: usize, wire: Wire) -> anyhow::Result<()> {
        let mut links = self.links.lock().await;
        links.touched = true;
        if links.wires.contains_key(&node) {
            return Ok(());
        }

        let hub = self.hub();
        let [port, own, near, far] = names(node);
        for tap in [&near, &far] {
            ip(&["netns", "exec", &hub, "ip", "tuntap", "add", tap, "mode", "tap"])?;
        }
        ip(&["-n", &hub, "link", "add", &own, "type", "bridge"])?;
        ip(&["-n", &hub, "link", "set", &near, "master", &own, "up"])?;
        ip(&["-n", &hub, "link", "set", &own, "up"])?;

        let folder = std::env::temp_dir().join(format!("{hub}-{port}"));
        let wired = self.start_wire(&folder, &near, &far, wire).await;
        let wired = wired.with_context(|| format!("no wire for {port}"));
        let moved = wired.and_then(|wired| {
            ip(&["-n", &hub, "link", "set", &far, "master", "br0", "up"])?;
            ip(&["-n", &hub, "link", "set", &port, "master", &own])?;
            Ok(wired)
        });

        match moved {
            Ok(wired) => drop(links.wires.insert(node, wired)),
            Err(error) => {
                self.unplug(node);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Puts the node into the site of the node `first`. The nodes of a site share one wire, which their clients do not pass.
    pub async fn place(&self, node: usize, first: usize, wire: Wire) -> anyhow::Result<()> {
        self.lengthen(first, wire).await?;
        let (hub, [port, ..], [_, site, ..]) = (self.hub(), names(node), names(first));
        let (clients, own) = (self.clients_address().to_string(), self.address(node).to_string());
        let mac = format!("02:00:00:00:00:{first:02x}");

        ip(&["-n", &hub, "link", "set", &site, "address", &mac])?;
        ip(&["-n", &hub, "link", "set", &port, "master", &site])?;
        ip(&["-n", &hub, "route", "add", &own, "dev", &site, "src", &clients])?;
        // The neighbour entry is fixed, because every bridge would answer for the clients' address.
        ip(&["-n", &self.space(node), "neighbour", "replace", &clients, "lladdr", &mac, "dev", "eth0"])
    }

    /// Removes the node's wire, and returns how many packets went through it.
    pub async fn shorten(&self, node: usize) -> anyhow::Result<u64> {
        let mut links = self.links.lock().await;
        let Some(wired) = links.wires.remove(&node) else { return Ok(0) };
        let [port, _, near, _] = names(node);
        let listing =
            Command::new("ip").args(["-n", &self.hub(), "-s", "-j", "link", "show", &near]).output().await?;
        ip(&["-n", &self.hub(), "link", "set", &port, "master", "br0"])?;
        drop(wired);
        self.unplug(node);
        Ok(packets(&listing.stdout))
    }

    /// Removes whatever exists of the wire.
    pub(super) fn unplug(&self, node: usize) {
        let [port, own, near, far] = names(node);
        drop(ip(&["-n", &self.hub(), "link", "set", &port, "master", "br0"]));
        for device in [own, near, far] {
            drop(ip(&["-n", &self.hub(), "link", "delete", &device]));
        }
    }

    async fn start_wire(&self, folder: &Path, near: &str, far: &str, wire: Wire) -> anyhow::Result<Wired> {
        drop(std::fs::remove_dir_all(folder));
        // Both programs read commands from standard input, and end when it closes.
        let start = |program: &str, arguments: &[&str]| {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &self.hub(), program]).args(arguments).kill_on_drop(true);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().with_context(|| format!("cannot run {program}"))
        };

        let socket = folder.to_str().context("a folder whose name is text")?;
        let switch = start("vde_switch", &["--hub", "--tap", near, "--sock", socket])?;
        let ready = async {
            while !folder.join("ctl").exists() {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout(READY_MAX, ready).await.context("vde_switch does not answer")?;

        let delay = format!("{}+{}", wire.delay_ms, wire.jitter_ms);
        let (plugs, doubled) = (format!("{socket}:tap://{far}"), wire.doubled.to_string());
        let mut arguments = vec!["-v", &plugs, "-d", &delay, "-D", &doubled];
        // With `--nofifo`, wirefilter would shuffle the packets of a burst even without jitter.
        arguments.extend((wire.jitter_ms > 0).then_some("--nofifo"));
        let filter = start("wirefilter", &arguments)?;
        Ok(Wired { _switch: switch, _filter: filter, folder: folder.to_owned() })
    }
}

impl Drop for Wired {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

/// The node's port, the bridge of its own, and the taps at both ends of the wire: the one at the node first.
fn names(node: usize) -> [String; 4] {
    ["n", "br", "near", "far"].map(|name| format!("{name}{}", node + 1))
}

/// The packets that a device has received and sent.
fn packets(listing: &[u8]) -> u64 {
    let listing: Value = serde_json::from_slice(listing).unwrap_or_default();
    let count = |way: &str| listing[0]["stats64"][way]["packets"].as_u64().unwrap_or(0);
    count("rx") + count("tx")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_counted_by_ip() {
        let listing = br#"[{"ifname":"near1","stats64":{"rx":{"packets":3},"tx":{"packets":4}}}]"#;
        assert_eq!(packets(listing), 7);
        assert_eq!(packets(b""), 0);
    }
}
