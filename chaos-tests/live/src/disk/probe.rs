//! Whether this machine lets file systems be mounted from files, and their power be cut.

use tokio::sync::OnceCell;

use super::{Disks, Flush};

/// The reason why disk faults cannot be exercised, or `None` if they can. A disk made for the
/// purpose is used to try them.
pub async fn limit() -> Option<String> {
    // Tests ask at the same time, and would break each other's disk.
    static FOUND: OnceCell<Option<String>> = OnceCell::const_new();
    FOUND.get_or_init(probe).await.clone()
}

async fn probe() -> Option<String> {
    let run = format!("{}-probe", std::process::id());
    let folder = std::env::temp_dir().join(format!("conclave-chaos-{run}"));
    let tried = attempt(&run, &folder).await;
    drop(std::fs::remove_dir_all(folder));
    tried.err().map(|error| {
        format!(
            "no disks of the nodes' own, so no power cuts, full disks and I/O errors: {error:#} (it needs root, loop \
             devices, ext4, and the packages mount, e2fsprogs and perl-base)"
        )
    })
}

async fn attempt(run: &str, folder: &std::path::Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder)?;
    let disks = Disks::new(run, 1, folder).await?;
    disks.cut(&[0], Flush::Nothing).await?;
    disks.remount(0).await?;
    disks.was_cut(0).map_err(anyhow::Error::msg)
}
