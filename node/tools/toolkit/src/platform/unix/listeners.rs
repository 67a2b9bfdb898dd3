//! Finds the ports on which a child listens. A server that has been restarted is ready only once it listens again.

use std::collections::BTreeSet;
use std::fs;

use super::group::Group;

/// The state `TCP_LISTEN`, as `/proc/net/tcp` shows it.
const LISTENING: &str = "0A";

/// The listening sockets of a child and its descendants.
pub struct Listeners(pub(super) Group);

impl Listeners {
    /// Counts the TCP ports. It finds none without Linux's `/proc`, or if the processes belong to another user.
    pub fn count_ports(&mut self) -> usize {
        let mut open_files = BTreeSet::new();
        for id in self.0.ids() {
            let descriptors = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
            open_files.extend(descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()));
        }

        let mut ports = BTreeSet::new();
        for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
            for line in fs::read_to_string(table).unwrap_or_default().lines() {
                if let [_, address, _, LISTENING, _, _, _, _, _, inode, ..] =
                    Vec::from_iter(line.split_whitespace())[..]
                    && open_files.contains(std::path::Path::new(&format!("socket:[{inode}]")))
                {
                    ports.extend(address.rsplit_once(':').map(|(_, port)| port.to_owned()));
                }
            }
        }
        ports.len()
    }
}
