//! Returns the free pages of glibc's heap to the system.
//!
//! RocksDB allocates its cached blocks on that heap, in the arena of whichever thread reads them. By itself,
//! glibc shrinks an arena only from its end, so each arena stays near the largest size that it ever had, and
//! together they grow for hours.

use std::time::Duration;

const TRIM_INTERVAL: Duration = Duration::from_secs(10);

pub async fn keep_trimmed() {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        let _cancelled_at_shutdown = tokio::task::spawn_blocking(trim).await;
    }
}

#[expect(unsafe_code, reason = "no dependency has a safe wrapper of this function")]
fn trim() {
    // SAFETY: `malloc_trim` takes no pointer, releases only free pages, and locks each arena itself.
    unsafe { libc::malloc_trim(0) };
}
