//! What the broker is asked: requests to the HTTP API of its management plugin. Each is one text: method, path below `/api/`, and
//! body. All of them can be repeated.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::role::Role;

/// Encoded in a path: everything but letters, digits and the signs that mean nothing there.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Makes the user before their permissions: the broker refuses those of nobody.
pub fn create(username: &str, password: &str, role: &Role) -> Vec<Zeroizing<String>> {
    let put = |path: &[&str], body: Value| Zeroizing::new(format!("PUT {} {body}", joined(path)));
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

/// The user's permissions go with them.
///
/// The broker may still be about to create the user, by a request that nobody waits for any more, and would answer that there is
/// nobody to delete. So their password is taken away first: this change comes after the earlier one.
pub fn delete(username: &str) -> Vec<Zeroizing<String>> {
    let path = joined(&["users", username]);
    let without_login = json!({ "password_hash": "", "tags": "" });
    vec![Zeroizing::new(format!("PUT {path} {without_login}")), Zeroizing::new(format!("DELETE {path}"))]
}

fn joined(segments: &[&str]) -> String {
    let encoded = segments.iter().map(|segment| utf8_percent_encode(segment, ENCODED).to_string());
    encoded.collect::<Vec<_>>().join("/")
}
