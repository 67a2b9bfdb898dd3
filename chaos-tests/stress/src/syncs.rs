//! Slow and hung disks: servers start through `delay_syncs.c`, which holds their syncs back.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;

/// A delay that outlasts every fault.
pub const HUNG: Duration = Duration::from_secs(1_000_000);
const PROGRAM: &str = "delay-syncs";

pub struct Syncs {
    folder: PathBuf,
    /// The delay rules, by node and fault. If several rules match a file, the longest delay applies.
    rules: Mutex<BTreeMap<(usize, u64), String>>,
}

impl Syncs {
    /// Compiles the wrapper into `folder`.
    pub fn new(folder: &Path) -> anyhow::Result<Self> {
        let source = folder.join(PROGRAM).with_extension("c");
        std::fs::write(&source, include_str!("delay_syncs.c"))?;
        let output = Command::new("cc").arg(&source).arg("-o").arg(folder.join(PROGRAM)).output();
        let output = output.context("slow disks need a C compiler: run 'make setup'")?;
        anyhow::ensure!(output.status.success(), "cc: {}", String::from_utf8_lossy(&output.stderr));
        std::fs::remove_file(source)?;
        Ok(Self { folder: folder.to_owned(), rules: Mutex::default() })
    }

    /// Returns the words to put before the node's command line.
    pub fn wrapper(&self, node: usize) -> [OsString; 3] {
        [self.folder.join(PROGRAM), self.file(node, "delays"), self.file(node, "held")].map(Into::into)
    }

    /// Delays each sync of the node by `delay`. With `below`, delays only the files in that folder, which
    /// needs root.
    pub fn delay(
        &self,
        node: usize,
        fault: u64,
        delay: Duration,
        below: Option<&Path>,
    ) -> anyhow::Result<()> {
        let rule = format!("{}:{}\n", delay.as_millis(), below.unwrap_or(Path::new("")).display());
        self.rules.lock().insert((node, fault), rule);
        self.publish(node)
    }

    /// Ends the fault's delay, also for syncs that are already waiting.
    pub fn release(&self, node: usize, fault: u64) -> anyhow::Result<()> {
        self.rules.lock().remove(&(node, fault));
        self.publish(node)
    }

    /// How many of the node's syncs were held back so far.
    pub fn held(&self, node: usize) -> u64 {
        std::fs::metadata(self.file(node, "held")).map_or(0, |metadata| metadata.len())
    }

    /// Replaces the node's file of rules atomically, because the wrapper reads it at any time.
    fn publish(&self, node: usize) -> anyhow::Result<()> {
        let rules = self.rules.lock();
        let text: String = rules.range((node, 0)..(node + 1, 0)).map(|(_, rule)| rule.as_str()).collect();
        let new = self.file(node, "delays-new");
        std::fs::write(&new, text)?;
        Ok(std::fs::rename(new, self.file(node, "delays"))?)
    }

    fn file(&self, node: usize, extension: &str) -> PathBuf {
        self.folder.join(format!("n{}.{extension}", node + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_below_the_folder_hangs_until_it_is_released() {
        let (hung, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let syncs = Syncs::new(other.path()).unwrap();
        let sync = |path: &Path| {
            let [program, arguments @ ..] = syncs.wrapper(0);
            Command::new(program).args(arguments).arg("sync").arg(path).spawn().unwrap()
        };
        syncs.delay(0, 1, HUNG, Some(&hung.path().canonicalize().unwrap())).unwrap();
        let mut waiting = sync(hung.path());
        while syncs.held(0) == 0 {
            assert_eq!(waiting.try_wait().unwrap(), None);
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(sync(other.path()).wait().unwrap().success());
        assert_eq!((waiting.try_wait().unwrap(), syncs.held(0)), (None, 1));
        syncs.release(0, 1).unwrap();
        assert!(waiting.wait().unwrap().success());
    }
}
