//! Freezes a node's file system. A process that writes to it cannot even be killed, so it must thaw however the harness ends.

use std::process::Stdio;

use anyhow::Context as _;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::{Disks, mounted};

/// Prints a line when the disk is frozen, and thaws it when its standard input closes.
const SCRIPT: &str =
    r#"trap '' HUP INT TERM PIPE; fsfreeze -f "$0" || exit; echo; read -r _; fsfreeze -u "$0""#;

pub struct Frozen(Child);

impl Disks {
    pub async fn freeze(&self, node: usize) -> anyhow::Result<Frozen> {
        let mount = &self.disks[node].mount;
        // For a plain folder, `fsfreeze` would freeze the machine's own file system.
        anyhow::ensure!(mounted(mount)?, "{} is no disk of its own", mount.display());

        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT]).arg(mount).process_group(0);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        child.stdout.take().context("sh has no output")?.read_u8().await.context("fsfreeze failed")?;
        Ok(Frozen(child))
    }
}

impl Frozen {
    pub async fn thaw(&mut self) -> anyhow::Result<()> {
        drop(self.0.stdin.take());
        anyhow::ensure!(self.0.wait().await?.success(), "a disk is still frozen: thaw it with 'fsfreeze -u'");
        Ok(())
    }
}
