//! Guarded keys: keys that programs can use, but that nobody can read.
//!
//! The secret stores a *placeholder* as the key's value. A program sends that placeholder in a header, and a node
//! replaces it by the real value if the request goes to the key's [`Destination`].

mod destination;
mod filling;
mod presets;
mod rule;

use conclave_schema::{Request, Response};

pub use self::destination::{Destination, normalize_host};
pub use self::filling::{Filled, Outgoing, Refusal};
pub use self::presets::{PRESETS, Preset};

/// Stands in a placeholder between the provider's prefix and the ID.
const PLACEHOLDER_MARK: &str = "conclave-";
/// Length of a placeholder's ID, in hexadecimal digits.
const ID_DIGITS: usize = 32;

/// Where a guarded key may be sent, as a request asks for it.
#[derive(Clone, Default, Request)]
#[api(client)]
pub struct GuardRequest {
    /// A provider whose hosts, headers and paths are known, such as `openai`. Other fields replace the preset's, except for `deny`.
    pub preset: String,
    /// The exact hosts. Without a port, 443 is meant.
    pub hosts: Vec<String>,
    /// The headers that may carry the key. Default: `Authorization`.
    pub headers: Vec<String>,
    /// Only these requests, such as `GET /v1/*`. The method may be `*`, and `+` stands for one segment of the path.
    #[api(paths)]
    pub allow: Vec<String>,
    /// Never these requests.
    #[api(paths)]
    pub deny: Vec<String>,
}

/// A key whose value contains the placeholder of a guarded key.
#[derive(Clone, Debug, Default, Response)]
pub struct GuardedKey {
    pub key: String,
    /// Empty for a caller who may not read the values.
    #[api(omit_empty)]
    pub placeholder: String,
    /// The secret that has the guarded key itself, as `kv get` takes it.
    #[api(omit_empty)]
    pub owner: String,
    /// The key's name in `owner`.
    #[api(omit_empty)]
    pub owner_key: String,
    /// The API path at which the key is used.
    #[api(omit_empty)]
    pub use_path: String,
    /// When the value was last given.
    pub set_time: String,
    /// The hour in which the key was last used.
    #[api(omit_empty)]
    pub last_used_time: String,
    #[api(flatten)]
    pub destination: Destination,
}

/// Makes the placeholder for a key with this destination. `id` must have at least 32 hexadecimal digits.
pub fn new_placeholder(destination: &Destination, id: &str) -> String {
    let prefix = destination.preset().map_or("", |preset| preset.prefix);
    format!("{prefix}{PLACEHOLDER_MARK}{id:.ID_DIGITS$}")
}

/// Whether a text has the form of a placeholder.
pub fn is_placeholder(text: &str) -> bool {
    text.rsplit_once(PLACEHOLDER_MARK).is_some_and(|(prefix, id)| {
        (prefix.is_empty() || PRESETS.iter().any(|preset| preset.prefix == prefix))
            && id.len() == ID_DIGITS
            && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// A quick test that passes for every text with a placeholder in it, and for few others.
pub fn may_have_placeholder(text: &str) -> bool {
    text.contains(PLACEHOLDER_MARK)
}

/// Says that a copy of secrets lacks these guarded keys.
pub fn left_out_warning(keys: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    format!(
        "Guarded keys are left out, because nobody can read or copy their values: {}",
        conclave_proto::key_name::list(keys)
    )
}
