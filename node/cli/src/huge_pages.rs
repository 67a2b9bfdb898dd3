//! Keeps transparent huge pages out of a process that lives long and needs little memory.
//!
//! The allocator asks for them, which is good for a server. For an agent they more than double the heap.

use std::io;

use parking_lot::Mutex;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use tokio::process::{Child, Command};

/// This process has disabled them itself. Locked while the setting changes, which is that of all threads.
static ARE_AVOIDED: Mutex<bool> = Mutex::new(false);

/// From now on this process gets none. Where the system refuses that, it only takes more memory.
pub fn avoid() {
    let mut are_avoided = ARE_AVOIDED.lock();
    if transparent_huge_pages_are_disabled() == Ok(false) && disable_transparent_huge_pages(true).is_ok() {
        *are_avoided = true;
    }
}

/// Starts a command with the setting that this process was started with: it would inherit the one of [`avoid`].
///
/// # Errors
/// It cannot be started.
pub fn spawn(command: &mut Command) -> io::Result<Child> {
    let are_avoided = ARE_AVOIDED.lock();
    if !*are_avoided {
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
        let _unchanged = ARE_AVOIDED.lock();
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));
    }
}
