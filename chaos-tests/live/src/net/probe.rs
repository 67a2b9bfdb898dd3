//! Checks that this machine has the programs and rights that the network needs.

use std::process::{Command, Stdio};

use anyhow::Context as _;

use super::{PREFIX, ip};

/// Programs the network is made with, and the Debian package of each.
const TOOLS: &[(&str, &str)] = &[
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("tc", "iproute2"),
    ("vde_switch", "vde-switch"),
    ("wirefilter", "vde-wirefilter"),
];

/// Fails with the first missing requirement, if there is one.
pub fn requirements() -> anyhow::Result<()> {
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "the run needs root: it makes network namespaces and firewall rules in them"
    );

    for (tool, package) in TOOLS {
        let found = Command::new(tool)
            .arg("--help")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        anyhow::ensure!(found.is_ok(), "the program '{tool}' is missing: apt-get install {package}");
    }

    // The namespace is not named like a run's, or another run would remove it as the remains of a dead run.
    let space = format!("{PREFIX}-probe-{}", std::process::id());
    ip(&["netns", "add", &space]).context("network namespaces cannot be made here")?;
    ip(&["netns", "delete", &space])
}
