//! A disk for each node: a file system in a file, mounted through a loop device, whose power can be cut.
//!
//! Mounts live below a folder that only this run uses, and which is shared with the mount
//! namespaces that other programs make meanwhile: what is unmounted here must not live on in a copy
//! there, or the disk would never be read afresh.

mod cut;
pub mod damage;
mod erase;
mod freeze;
mod leftover;
mod probe;
mod tool;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};

use crate::net;
use crate::node::name;
use tool::tool;

pub use cut::Flush;
pub use erase::zero_fill;
pub use freeze::Frozen;
pub use leftover::remove_leftovers;
pub use probe::limit;

/// The directory with one folder of mounts for each run.
const MOUNTS: &str = "/run/conclave-chaos-disks";
/// Size of a node's file system; the file is sparse.
const IMAGE_BYTES: u64 = 512 * 1024 * 1024;
/// The size of a file system that has room for floods of large writes.
pub const LARGE_IMAGE_BYTES: u64 = 8 * IMAGE_BYTES;
/// Longest wait until the kernel has let go of a file system that nobody uses any more.
const RELEASE_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);
/// The file that takes up all free space while a disk is to be full.
const BALLAST: &str = "ballast";
/// Free space is taken in ever smaller pieces, down to a block.
const PIECES_BYTES: [u64; 4] = [64 << 20, 4 << 20, 256 << 10, 4 << 10];
/// The server's data directory on its disk.
const DATA: &str = "data";
/// The folder of the audit log: beside the data, so that it survives any fault in the data.
const AUDIT_DIR: &str = "audit";
/// The folder of an older copy of the data, for rollbacks.
const OLDER: &str = "older";

/// All disks of a run. Dropping it unmounts them; the images stay.
pub struct Disks {
    /// The name of the run's folder of mounts.
    run: String,
    disks: Vec<Disk>,
    /// A lock that is held while the run lives, as for its network. `None` if the disks are plain folders.
    lock: Option<File>,
}

struct Disk {
    image: PathBuf,
    mount: PathBuf,
    /// Set at each mount: `Ok` if the synced marker file survived and the unsynced one is gone, as after a real
    /// power cut. Otherwise, what went wrong.
    found: Mutex<Result<(), String>>,
}

impl Disk {
    fn new(image: PathBuf, mount: PathBuf) -> Self {
        Self { image, mount, found: Mutex::new(Ok(())) }
    }
}

impl Disks {
    /// Creates an image for each node in `folder`, and mounts it.
    pub async fn new(run: &str, nodes: usize, folder: &Path) -> anyhow::Result<Self> {
        Self::of_size(run, nodes, folder, IMAGE_BYTES).await
    }

    pub async fn of_size(run: &str, nodes: usize, folder: &Path, bytes: u64) -> anyhow::Result<Self> {
        let (run, lock) = net::take((1..).map(|number| format!("{run}-{number}")), leftover::LOCK)?;
        let base = Path::new(MOUNTS).join(&run);
        let disk = |node| Disk::new(image(folder, node), base.join(name(node)));
        let disks = Self { run, disks: (0..nodes).map(disk).collect(), lock: Some(lock) };

        std::fs::create_dir_all(&base)?;
        tool("mount", &["-t", "tmpfs", "-o", "size=1m", "conclave-chaos", text(&base)?]).await?;
        tool("mount", &["--make-shared", text(&base)?]).await?;

        for (node, disk) in disks.disks.iter().enumerate() {
            std::fs::create_dir(&disk.mount)?;
            File::create(&disk.image)?.set_len(bytes)?;
            // No blocks are reserved for root, because the server under test may run as root.
            tool("mkfs.ext4", &["-q", "-F", "-m", "0", text(&disk.image)?]).await?;
            disks.mount(node).await?;
        }
        Ok(disks)
    }

    /// Folders in `folder` instead of file systems: nothing can be cut or filled.
    pub fn plain(nodes: usize, folder: &Path) -> anyhow::Result<Self> {
        let disk = |node| Disk::new(PathBuf::new(), folder.join(name(node)));
        let disks = Self { run: String::new(), disks: (0..nodes).map(disk).collect(), lock: None };
        disks.disks.iter().try_for_each(|disk| std::fs::create_dir_all(&disk.mount))?;
        Ok(disks)
    }

    /// The server's data directory.
    pub fn data(&self, node: usize) -> PathBuf {
        self.disks[node].mount.join(DATA)
    }

    /// The folder of the server's audit log.
    pub fn audit_dir(&self, node: usize) -> PathBuf {
        self.disks[node].mount.join(AUDIT_DIR)
    }

    /// Where a copy of the server's data directory is kept.
    pub fn older(&self, node: usize) -> PathBuf {
        self.disks[node].mount.join(OLDER)
    }

    /// Reads the node's disk afresh, as after a start of the machine. Nothing may use it any more.
    pub async fn remount(&self, node: usize) -> anyhow::Result<()> {
        let disk = &self.disks[node];
        let deadline = Instant::now() + RELEASE_MAX;
        while mounted(&disk.mount)? {
            let unmounted = tool("umount", &[text(&disk.mount)?]).await;
            if let Err(error) = unmounted {
                anyhow::ensure!(Instant::now() < deadline, "{error:#}");
            }
            tokio::time::sleep(POLL).await;
        }

        // A copy of the mount elsewhere would keep the file system as it was.
        while !tool("losetup", &["-j", text(&disk.image)?]).await?.trim().is_empty() {
            anyhow::ensure!(Instant::now() < deadline, "{} is still in use", disk.image.display());
            tokio::time::sleep(POLL).await;
        }
        self.mount(node).await
    }

    /// Removes the server's data directory for good: a power cut later does not bring it back.
    pub fn wipe(&self, node: usize) -> anyhow::Result<()> {
        match std::fs::remove_dir_all(self.data(node)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error.into()),
            Ok(()) => Ok(File::open(&self.disks[node].mount)?.sync_all()?),
        }
    }

    async fn mount(&self, node: usize) -> anyhow::Result<()> {
        let disk = &self.disks[node];
        // Another program may take the free loop device first.
        let deadline = Instant::now() + RELEASE_MAX;
        let arguments = ["-o", "loop,noatime", text(&disk.image)?, text(&disk.mount)?];
        while let Err(error) = tool("mount", &arguments).await {
            anyhow::ensure!(Instant::now() < deadline, "{error:#}");
            tokio::time::sleep(POLL).await;
        }
        self.look(node)
    }

    /// Takes all free space of the node's disk, and returns how many bytes that was.
    pub fn fill(&self, node: usize) -> anyhow::Result<u64> {
        let ballast = File::create(self.disks[node].mount.join(BALLAST))?;
        let mut taken = 0;
        for piece in PIECES_BYTES {
            while fallocate(&ballast, FallocateFlags::empty(), taken, piece).is_ok() {
                taken += piece;
            }
        }
        Ok(taken)
    }

    /// Takes so much space that a large disk fills as soon as a small one.
    pub fn shrink(&self, node: usize) -> anyhow::Result<()> {
        let ballast = File::create(self.disks[node].mount.join(BALLAST))?;
        let disk = rustix::fs::fstatvfs(&ballast)?;
        // Servers keep a sixteenth as their margin.
        let surplus = (disk.f_bavail.saturating_sub(disk.f_blocks / 16) * disk.f_frsize)
            .saturating_sub(IMAGE_BYTES / 2);
        Ok(fallocate(&ballast, FallocateFlags::empty(), 0, surplus.max(1))?)
    }

    /// Gives back what [`Disks::fill`] or [`Disks::shrink`] took.
    pub fn drain(&self, node: usize) -> anyhow::Result<()> {
        match std::fs::remove_file(self.disks[node].mount.join(BALLAST)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        if self.lock.is_some() {
            leftover::remove(&self.run);
        }
    }
}

/// Removes what the node's disk left in the run's folder.
pub fn remove(folder: &Path, node: usize) -> anyhow::Result<()> {
    let (image, plain) = (image(folder, node), folder.join(name(node)));
    if image.exists() {
        std::fs::remove_file(image)?
    } else {
        std::fs::remove_dir_all(plain)?
    }
    Ok(())
}

fn image(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("{}.ext4", name(node)))
}

fn mounted(path: &Path) -> anyhow::Result<bool> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    Ok(mounts.lines().any(|line| line.split(' ').nth(4).is_some_and(|at| Path::new(at) == path)))
}

fn text(path: &Path) -> anyhow::Result<&str> {
    path.to_str().with_context(|| format!("{} is not text", path.display()))
}
