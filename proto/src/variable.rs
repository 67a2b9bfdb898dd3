//! Which keys of a secret can be environment variables. The server checks a change by the same rule by which
//! `conclave run` starts a command.

use serde_json::Value as Json;
use zeroize::Zeroizing;

/// Maximum size of `NAME=value` with its closing NUL, in bytes: Linux's limit with pages of 4 KiB, from execve(2).
pub const BYTES_MAX: usize = 128 * 1024;

/// Begins the marker that stands in the place of a leaked value. Programs must not get a marker as a value.
pub const ERASED_PREFIX: &str = "ErasedAsLeaked";

/// Why a key cannot be an environment variable. The text quotes no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    #[error("its name is empty, or has a '=' or a NUL character")]
    Name,
    #[error("its value has a NUL character")]
    Nul,
    #[error("it is larger than {} KiB", .bytes_max / 1024)]
    TooLarge { bytes_max: usize },
}

/// Describes a variable that has a marker in the place of a leaked value. Returns `None` for any other.
pub fn describe_erased(name: &str, value: &str) -> Option<String> {
    let name = crate::key_name::shown(name);
    value
        .contains(ERASED_PREFIX)
        .then(|| format!("{name} needs a new value, because its value has leaked and was erased"))
}

/// Returns the number of bytes that a variable takes in an environment.
pub fn size(name: &str, value: &str) -> usize {
    name.len() + value.len() + "=\0".len()
}

/// Checks that an environment whose variables have at most `bytes_max` bytes each can hold this one.
///
/// # Errors
/// The reason why the environment cannot hold the variable.
pub fn check(name: &str, value: &str, bytes_max: usize) -> Result<(), Unfit> {
    if name.is_empty() || name.contains(['=', '\0']) {
        return Err(Unfit::Name);
    }
    if value.contains('\0') {
        return Err(Unfit::Nul);
    }
    if size(name, value) > bytes_max {
        return Err(Unfit::TooLarge { bytes_max });
    }
    Ok(())
}

/// Like [`check`], for a field of a secret and the limit that holds on every Linux machine.
///
/// # Errors
/// The reason why the field cannot be a variable.
pub fn check_field(name: &str, value: &Json) -> Result<(), Unfit> {
    match value {
        Json::String(text) => check(name, text, BYTES_MAX),
        other => check(name, &Zeroizing::new(text(other)), BYTES_MAX),
    }
}

/// Formats a field as the value of an environment variable.
pub fn text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// Whether a field is a text of nothing but white space.
pub fn is_blank(value: &Json) -> bool {
    value.as_str().is_some_and(|text| text.trim().is_empty())
}
