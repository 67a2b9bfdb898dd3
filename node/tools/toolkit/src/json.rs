//! Reads the JSON of responses.

pub use conclave_proto::variable::text as variable_text;
use conclave_schema::Response;
use serde_json::{Map, Value, json};

/// Returns the fields of an object, or an empty map for any other value.
pub fn object(value: &Value) -> &Map<String, Value> {
    static NONE: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
    value.as_object().unwrap_or(&NONE)
}

/// Like [`Response::from_json`], but a member or an item of an unexpected type counts as absent.
///
/// Vault, OpenBao and their plugins differ in details, and one unexpected member must not make the client
/// lose a token or miss a renewal.
pub fn lenient<T: Response>(json: &Value) -> T {
    T::from_json(json).unwrap_or_else(|_| {
        let pruned = prune(json, &|part| T::from_json(&part).is_ok());
        T::from_json(&pruned.unwrap_or_default()).expect("members are read independently, and null is empty")
    })
}

/// Returns the parts of `json` that `fits` accepts. Each part is tried alone, at its place in an otherwise
/// empty response.
fn prune(json: &Value, fits: &dyn Fn(Value) -> bool) -> Option<Value> {
    match json {
        _ if fits(json.clone()) => Some(json.clone()),
        Value::Object(members) if fits(json!({})) => {
            let kept = members.iter().filter_map(|(name, member)| {
                Some((name.clone(), prune(member, &|part| fits(json!({ name: part })))?))
            });
            Some(kept.collect())
        }
        Value::Array(items) if fits(json!([])) => {
            Some(items.iter().filter_map(|item| prune(item, &|part| fits(json!([part])))).collect())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use conclave_api::token::Envelope;

    use super::*;

    #[test]
    fn an_odd_member_costs_no_other() {
        for odd in [json!(null), json!(-1), json!(0.5), json!("x"), json!([{}]), json!({"a": [1]})] {
            let auth = json!({"client_token": "t", "policies": ["root", odd], "metadata": odd, "lease_duration": odd});
            let envelope: Envelope = lenient(&json!({"auth": auth, "renewable": true, "wrap_info": odd}));
            assert!(envelope.renewable, "{odd}");
            let auth = envelope.auth.unwrap();
            assert_eq!(*auth.client_token, "t");
            assert_eq!(auth.lease_duration, 0);
            assert_eq!(auth.policies.unwrap()[0], "root");
            assert!(lenient::<Envelope>(&odd).auth.is_none());
        }
    }
}
