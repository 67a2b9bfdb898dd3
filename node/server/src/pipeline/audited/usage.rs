//! The data in the audit records of a guarded key's use. They never have a query, a header or a body.

use std::sync::LazyLock;

use conclave_proto::frames::RequestHead;
use serde::Serialize;

use super::Trace;

/// A longer method, host or path is cut.
const TEXT_BYTES_MAX: usize = 1024;

/// The members that are recorded in clear.
pub(super) static PLAIN_KEYS: LazyLock<[String; 4]> =
    LazyLock::new(|| ["key", "method", "host", "path"].map(str::to_owned));

#[derive(Serialize)]
pub(super) struct Use {
    /// The key's name, unless the request is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    method: String,
    host: String,
    path: String,
    /// The provider's status, once it has responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
}

impl Trace {
    pub fn note_use(&self, head: &RequestHead, key: Option<&str>) {
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        *self.usage.lock() = Some(Box::new(Use {
            key: key.map(str::to_owned),
            method: cut(&head.method),
            host: cut(&head.host),
            path: cut(head.target.split(['?', '#']).next().unwrap_or_default()),
            status: None,
        }));
    }

    pub fn note_provider_status(&self, status: u16) {
        if let Some(usage) = self.usage.lock().as_mut() {
            usage.status = Some(status);
        }
    }

    /// Returns the data as JSON, if the request uses a guarded key.
    pub(super) fn usage_json(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self.usage.lock().as_ref()?).ok()
    }
}
