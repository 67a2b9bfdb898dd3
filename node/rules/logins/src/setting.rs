//! Helpers that convert single values between requests, records and responses.

use conclave_kernel::Error;
use zeroize::Zeroizing;

/// Replaces `setting` if the request gives a value for it.
pub fn update<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}

/// Returns the value of a required field. An empty string counts as missing.
pub fn required<T: AsRef<str>>(given: Option<T>, name: &str) -> Result<T, Error> {
    given.filter(|text| !text.as_ref().is_empty()).ok_or_else(|| Error::invalid(format!("missing {name}")))
}

/// Trims whitespace from a secret, because clients that read a secret from a file may send its trailing
/// newline too.
pub fn trimmed(secret: &str) -> Zeroizing<String> {
    Zeroizing::new(secret.trim().to_owned())
}

/// Converts a list to strings, or to `None` if it is empty. Vault's responses have `null` for some empty
/// lists.
pub fn null_if_empty<T: ToString>(list: &[T]) -> Option<Vec<String>> {
    (!list.is_empty()).then(|| list.iter().map(T::to_string).collect())
}
