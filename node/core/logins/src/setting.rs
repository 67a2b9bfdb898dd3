//! Single values, on their way from a request to a record, and from there to a response.

use conclave_kernel::Error;
use zeroize::Zeroizing;

/// A setting that the request does not have keeps its value.
pub fn update<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}

/// An empty text counts as missing.
pub fn required<T: AsRef<str>>(given: Option<T>, name: &str) -> Result<T, Error> {
    given.filter(|text| !text.as_ref().is_empty()).ok_or_else(|| Error::invalid(format!("missing {name}")))
}

/// Clients that read a secret from a file may send its trailing newline too.
pub fn trimmed(secret: &str) -> Zeroizing<String> {
    Zeroizing::new(secret.trim().to_owned())
}

/// For the lists that Vault shows as `null` while they are empty.
pub fn null_if_empty<T: ToString>(list: &[T]) -> Option<Vec<String>> {
    (!list.is_empty()).then(|| list.iter().map(T::to_string).collect())
}
