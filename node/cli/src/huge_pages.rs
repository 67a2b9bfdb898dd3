//! Keeps transparent huge pages out of a process that lives long and needs little memory.
//!
//! The allocator asks for them, which is good for a server. For an agent they more than double the heap.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::process::{Child, Command};

/// This process has disabled them itself.
static ARE_AVOIDED: AtomicBool = AtomicBool::new(false);

/// From now on this process gets none. Where the system refuses that, it only takes more memory.
pub fn avoid() {
    if transparent_huge_pages_are_disabled() == Ok(false) && disable_transparent_huge_pages(true).is_ok() {
        ARE_AVOIDED.store(true, Ordering::Relaxed);
    }
}

/// Starts a command with the setting that this process was started with: it would inherit the one of [`avoid`].
///
/// # Errors
/// It cannot be started.
pub fn spawn(command: &mut Command) -> io::Result<Child> {
    if !ARE_AVOIDED.load(Ordering::Relaxed) {
        return command.spawn();
    }
    disable_transparent_huge_pages(false)?;
    let child = command.spawn();
    let _only_memory = disable_transparent_huge_pages(true);
    child
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[tokio::test]
    async fn a_command_has_huge_pages_as_this_process_had_them() {
        let setting =
            |status: &str| status.lines().find(|line| line.starts_with("THP_enabled")).map(str::to_owned);
        let own = || setting(&std::fs::read_to_string("/proc/self/status").unwrap());
        let before = own();
        avoid();
        let child = spawn(Command::new("cat").arg("/proc/self/status").stdout(Stdio::piped())).unwrap();
        let told = child.wait_with_output().await.unwrap().stdout;
        assert_eq!(setting(&String::from_utf8(told).unwrap()), before);
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));
    }
}
