//! The implementation for Windows. The purpose of each item is documented at the item of the same name in `unix`.

pub mod child;
pub mod files;
pub mod guard;
pub mod listeners;
mod pipe;

use std::io;
use std::process::Command;

use self::child::Child;
use crate::shell;

/// `HOME` is ignored, because only some programs set it, and git's hooks must find the token of a login in
/// PowerShell.
pub const HOME_VARIABLE: &str = "USERPROFILE";
pub const USER_VARIABLES: &[&str] = &["USERNAME"];
pub const KEYBOARD: &str = "CONIN$";
pub const SCREEN: &str = "CONOUT$";
/// Overwrites 79 columns, because the classic console shows escape sequences as text.
pub const ERASE_LINE: &str = concat!(
    "\r",
    "                                        ",
    "                                       ",
    "\r"
);
pub const SHELL_LINE_EXAMPLE: &str = "cmd /c 'LINE'";
pub const OWN_VALUE_EXAMPLE: &str = "cmd /c 'set NAME=VALUE&& COMMAND'";

const STACK_BYTES: usize = 8 << 20;
/// Windows allows 32,767 characters, and no character takes less than a byte.
const VARIABLE_BYTES_MAX: usize = 32 * 1024;
/// Windows has no limit for the whole environment, so that of Linux is used.
const ENVIRONMENT_BYTES_MAX: usize = 6 << 20;

/// Runs `work` on another thread, because the main thread has a stack of only 1 or 2 MiB.
pub fn with_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let outcome = thread.expect("a new process can start a thread").join();
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

pub fn quote_for_shell(word: &str) -> String {
    shell::quote_for_powershell(word)
}

pub fn browser() -> Command {
    // Unlike `cmd /c start`, this does not interpret the `&` and `%` of a URL.
    let mut browser = Command::new(files::system_program("rundll32.exe"));
    browser.arg("url.dll,FileProtocolHandler");
    browser
}

/// Returns a command that starts git's `sh` through a git alias. Git for Windows keeps `sh` off the PATH, and an alias
/// gets the same PATH as hooks do.
pub fn git_shell() -> Command {
    let mut git = Command::new("git");
    git.args(["-c", "alias.conclave-sh=!sh", "conclave-sh"]);
    git
}

/// Does nothing, because only an administrator's settings of Windows Error Reporting decide on dumps.
pub fn forbid_core_dumps() -> io::Result<()> {
    Ok(())
}

pub fn environment_limits() -> (usize, usize) {
    (VARIABLE_BYTES_MAX, ENVIRONMENT_BYTES_MAX)
}

pub fn variable_identity(name: &str) -> String {
    name.to_uppercase()
}

/// Runs `command` as a child and exits with its code, because Windows cannot replace a process.
pub async fn replace_process(command: &mut Command, variables: &[(String, String)]) -> io::Error {
    match Child::start(command, variables, None) {
        Ok(child) => match child.exit_alike().await {},
        Err(error) => error,
    }
}
