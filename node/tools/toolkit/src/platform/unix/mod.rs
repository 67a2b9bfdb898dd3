//! Linux and macOS.

pub mod child;
pub mod files;
pub mod group;
pub mod guard;
pub mod listeners;
mod pipe;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::shell;

/// The variable that names the user's home folder.
pub const HOME_VARIABLE: &str = "HOME";
/// The variables that may have the user's name.
pub const USER_VARIABLES: &[&str] = &["LOGNAME", "USER"];
/// The device from which a person's answers are read while standard input is redirected.
pub const KEYBOARD: &str = "/dev/tty";
/// The device that shows text to a person, even if the output is redirected.
pub const SCREEN: &str = "/dev/tty";
pub const ERASE_LINE: &str = "\r\x1b[K";
/// An example for hints, which shows how to run a command line through a shell.
pub const SHELL_LINE_EXAMPLE: &str = "sh -c 'LINE'";
/// An example for hints, which shows how to set a variable for one command.
pub const OWN_VALUE_EXAMPLE: &str = "env NAME=VALUE COMMAND";

const PAGE_BYTES_MAX: usize = 64 * 1024;

/// Runs the program's work on a stack of the size that is usual on Unix.
pub fn with_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    work()
}

/// Quotes `word` if necessary, for the shell that people use on this system.
pub fn quote_for_shell(word: &str) -> String {
    shell::quote_for_sh(word)
}

/// Returns a command that opens the URL in its next argument.
pub fn browser() -> Command {
    let mut opener = Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    // Without a display, `xdg-open` may start a text browser. Outside the terminal's foreground process group,
    // that browser can neither read the keyboard nor change the terminal's settings. The crate `webbrowser` would
    // give it the terminal, and wait for it.
    opener.process_group(0);
    opener
}

/// Returns a command for the `sh` that runs git's hooks.
pub fn git_shell() -> Command {
    Command::new("sh")
}

pub fn forbid_core_dumps() -> io::Result<()> {
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}

/// Returns the most bytes that one environment variable may take, and that all of them may take.
pub fn environment_limits() -> (usize, usize) {
    // These are Linux's limits, from execve(2). macOS has no limit for one variable.
    let page_bytes = if cfg!(target_os = "linux") { page_size::get() } else { PAGE_BYTES_MAX };
    let one_max = 32 * page_bytes.min(PAGE_BYTES_MAX);
    let stack = getrlimit(Resource::Stack).current.and_then(|bytes| usize::try_from(bytes).ok());
    let all_max = (stack.unwrap_or(usize::MAX) / 4).clamp(one_max, 6 << 20);
    (one_max, all_max)
}

/// Returns a text that is equal for two names if the system takes them for the same variable.
pub fn variable_identity(name: &str) -> String {
    name.to_owned()
}

/// Runs `command` in place of this process. Returns only if it cannot be started.
pub async fn replace_process(command: &mut Command, variables: &[(String, String)]) -> io::Error {
    // After `exec`, signals and the exit code need no forwarding.
    command.envs(variables.iter().map(|(name, value)| (name, value))).exec()
}
