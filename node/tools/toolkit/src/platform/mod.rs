//! The client's code that differs between Unix and Windows. The modules `unix` and `windows` both define the names that are
//! exported here, except for `Group`.
//!
//! The agent, `conclave dev` and `kv edit` exist only on Unix, so they call the system directly.

mod masked_output;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use self::system::child::Child;
pub use self::system::files::{
    cache_folder, config_folder, create_private_file, create_private_folder, create_private_folders,
    disk_bytes, git_path, home_folder, is_executable, is_literal_path, is_planted, make_private,
    open_to_append, path_from_git, prepare_cache, runtime_folders, script_text, set_executable, sync_folder,
    to_utf8, write_private,
};
pub use self::system::guard::Guard;
pub use self::system::listeners::Listeners;
pub use self::system::{
    ERASE_LINE, HOME_VARIABLE, KEYBOARD, OWN_VALUE_EXAMPLE, SCREEN, SHELL_LINE_EXAMPLE, USER_VARIABLES,
    browser, environment_limits, forbid_core_dumps, git_shell, quote_for_shell, replace_process,
    variable_identity, with_large_stack,
};
#[cfg(unix)]
use self::unix as system;
#[cfg(unix)]
pub use self::unix::group::Group;
#[cfg(windows)]
use self::windows as system;
