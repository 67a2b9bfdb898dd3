//! The parts of a response that change by themselves. They are delivered, but never count as a change.

use serde_json::{Value as Json, json};

use super::persistence::fingerprint;

/// The fields that may differ between two reads of the same credential. The time of the last rotation is among
/// them, because each node converts it by its own clock. The schedule is too, because an operator may change it
/// without changing the credential.
pub const FIELDS: [&str; 5] =
    ["ttl", "last_vault_rotation", "rotation_period", "rotation_schedule", "rotation_window"];

/// Whether this data is a static role's account or a token's lookup, which have a countdown. The data of KV
/// must not be passed, because its fields may have any names.
pub fn is_in(data: &Json) -> bool {
    let has = |field: &str| !data[field].is_null();
    let is_static_account = has("username") && (has("rotation_period") || has("rotation_schedule"));
    let is_token_lookup = has("accessor") && has("creation_ttl");
    data["ttl"].is_number() && (is_static_account || is_token_lookup)
}

/// Returns a hash that is the same for all responses with the same secret. The rest of the envelope is left
/// out, because the request ID differs each time.
pub(super) fn digest(response: &Json, counts_down: bool) -> String {
    // A certificate of `pkiCert` and a new token are not below `data`.
    if response["data"].is_null() {
        return fingerprint(response.to_string().as_bytes());
    }

    let mut data = response["data"].clone();
    if counts_down && let Some(fields) = data.as_object_mut() {
        fields.retain(|name, _| !FIELDS.contains(&name.as_str()));
    }
    fingerprint(json!([data, response["auth"]]).to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use bytes::Bytes;

    use super::super::{Answer, Refresh};
    use super::*;

    #[test]
    fn only_what_somebody_has_changed_counts() {
        let account = json!({"username": "a", "password": "b", "rotation_period": 60, "ttl": 9});
        let static_role = json!({"request_id": "1", "data": account});
        let kv = json!({"lease_duration": 60, "data": account});
        let login = json!({"auth": {"client_token": "a"}});
        let digest =
            |body: &Json| Answer::new("p", Bytes::new(), body, SystemTime::now(), Refresh::default()).digest;

        for (response, field, counts) in [
            (&static_role, "/request_id", false),
            (&static_role, "/data/ttl", false),
            (&static_role, "/data/rotation_period", false),
            (&static_role, "/data/password", true),
            (&kv, "/data/ttl", true),
            (&login, "/auth/client_token", true),
        ] {
            let mut later = response.clone();
            *later.pointer_mut(field).unwrap() = 8.into();
            assert_eq!(digest(&later) != digest(response), counts, "{field} of {response}");
        }
    }
}
