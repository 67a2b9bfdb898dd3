//! Builds requests to the HTTP API of the broker's management plugin. Each request is one text: the method,
//! the path below `/api/`, and the body. All requests are idempotent.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::role::Role;

/// The characters that are percent-encoded in a path: all but letters, digits and `-_.~`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Returns the requests that create a user. The user comes first, because the broker refuses permissions for
/// an unknown user.
pub fn create(username: &str, password: &str, role: &Role) -> Vec<Zeroizing<String>> {
    let put = |path: &[&str], body: Value| Zeroizing::new(format!("PUT {} {body}", encode_path(path)));
    let mut requests = vec![put(&["users", username], json!({ "password": password, "tags": role.tags }))];
    for (vhost, allowed) in &role.vhosts {
        requests.push(put(&["permissions", vhost, username], json!(allowed)));
    }
    for (vhost, exchanges) in &role.vhost_topics {
        for (exchange, allowed) in exchanges {
            let allowed = json!({ "exchange": exchange, "write": allowed.write, "read": allowed.read });
            requests.push(put(&["topic-permissions", vhost, username], allowed));
        }
    }
    requests
}

/// Returns the requests that delete a user. The broker deletes the user's permissions with the user.
///
/// An abandoned request to create the user may still be running, and the broker would then answer that there
/// is no user to delete. So the user's password is removed first, because that write is ordered after the
/// creation.
pub fn delete(username: &str) -> Vec<Zeroizing<String>> {
    let path = encode_path(&["users", username]);
    let without_login = json!({ "password_hash": "", "tags": "" });
    vec![Zeroizing::new(format!("PUT {path} {without_login}")), Zeroizing::new(format!("DELETE {path}"))]
}

fn encode_path(segments: &[&str]) -> String {
    let encoded = segments.iter().map(|segment| utf8_percent_encode(segment, ENCODED).to_string());
    encoded.collect::<Vec<_>>().join("/")
}
