//! The errors of settings and of calls. None contains a secret, or more of a service's answer than its status and a short code.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conclave_cloud::http::{Answer, code};
use zeroize::Zeroizing;

/// A setting that is missing or invalid. `message` is printed after the setting's `key`, and never contains its
/// value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key} {message}")]
pub struct SettingError {
    pub key: String,
    pub message: String,
}

impl SettingError {
    pub(crate) fn new(key: &str, message: impl Into<String>) -> Self {
        Self { key: key.to_owned(), message: message.into() }
    }
}

/// Why a call failed, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KmsError(String);

impl KmsError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }

    /// Returns the error for a refused call. `hint` is specific to the service. Busy servers and redirects
    /// get a general hint instead.
    pub(crate) fn refused(
        server: &str,
        doing: &str,
        answer: &Answer,
        reason: Option<String>,
        hint: &str,
    ) -> Self {
        let hint = match answer.status {
            300..400 => "redirects are not followed: configure the address that serves the key",
            429 | 500.. => "it is busy, sealed or down: see its own status",
            _ => hint,
        };
        let reason = code(reason).map(|reason| format!(" {reason}")).unwrap_or_default();
        Self(format!("{server} refused to {doing}: {}{reason}: {hint}", answer.status))
    }

    pub(crate) fn malformed(server: &str, field: &str) -> Self {
        Self(format!(
            "{server} answered without a valid {field}: check that the configured address is correct"
        ))
    }

    pub(crate) fn damaged() -> Self {
        Self::new("the wrapped key is damaged, or was made by another kind of seal")
    }
}

impl From<conclave_cloud::Error> for KmsError {
    fn from(error: conclave_cloud::Error) -> Self {
        Self(error.to_string())
    }
}

/// Decodes the bytes at a JSON pointer of a response, in either alphabet of base64.
pub fn decode_field(server: &str, answer: &Answer, pointer: &str) -> Result<Zeroizing<Vec<u8>>, KmsError> {
    let text = Zeroizing::new(answer.text(pointer).unwrap_or_default());
    let standard = text.trim_end_matches('=').bytes().map(|byte| match byte {
        b'-' => b'+',
        b'_' => b'/',
        other => other,
    });
    let bytes = STANDARD_NO_PAD.decode(Zeroizing::new(standard.collect::<Vec<_>>())).ok();
    bytes
        .filter(|bytes| !bytes.is_empty())
        .map(Zeroizing::new)
        .ok_or_else(|| KmsError::malformed(server, &pointer[1..]))
}
