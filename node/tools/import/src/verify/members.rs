//! Compares two responses by what they mean. The values of secrets are compared more strictly, in `secrets.rs`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::Regex;
use serde_json::Value;

use super::findings::{Verdict, expect};
use crate::json::{is_empty, object, text, texts, trimmed_items, unix_ms};
use crate::logins::capped_ttl;
use crate::policy_names;
use crate::stored::fields::to_list;
use crate::stored::login_fields::policies;

/// Members that have no effect for a client, or that repeat another under an older name.
const IGNORED: &str = "id namespace_id namespace_path last_vault_rotation ocsp_max_retries ocsp_cache_size \
                       role_cache_size disable_automated_rotation local_secret_ids schema bound_cidr_list status";

/// Matches a password in a URL, or in `key=value` pairs. Servers differ in which of these they mask.
static PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"password\s*=\s*('(\\.|[^'])*'|[^\s&]*)|:[^:/@]*@").expect("it is a valid expression")
});

/// Compares the members in `names`, which are separated by spaces. If `names` is empty, compares all members
/// of the source except the ignored ones.
pub fn compare(source: &Value, target: &Value, names: &str) -> Verdict {
    let mut names: Vec<&str> = names.split_whitespace().collect();
    if names.is_empty() {
        names.extend(object(source).keys().map(String::as_str));
        names.retain(|name| !IGNORED.split(' ').any(|ignored| ignored == *name));
    }
    names.retain(|name| meaning(source, name) != meaning(target, name));
    expect(names.is_empty(), &format!("it differs in {}", names.join(", ")))
}

/// Returns a member in a form for comparison, without the details that have no effect.
fn meaning(item: &Value, name: &str) -> Value {
    let value = &item[name];
    normalize(&match name {
        // Invalid names are compared as their stand-ins. If the source has a policy of such a name, that is
        // reported as a difference of its own.
        "policies" | "token_policies" | "identity_policies" => {
            policies(&texts(&to_list(value)).filter_map(policy_names::usable).collect())
        }
        // The older name is returned only if it was used.
        "period" | "explicit_max_ttl" | "bound_cidrs" if is_empty(value) => {
            item[format!("token_{name}")].clone()
        }
        "ttl" | "token_ttl" => capped_ttl(item, name).unwrap_or(value).clone(),
        "connection_url" => {
            PASSWORD.replace_all(&percent_decode_str(text(value)).decode_utf8_lossy(), "").into()
        }
        // Only this server records the ID of the GitHub account.
        "metadata" if item["mount_type"] == "github" => Value::Null,
        // This field applies only to RSA issuers, for which 256 is the default.
        "signature_bits" if *value == 256 => Value::Null,
        "algorithm_signer" if value == "default" => Value::Null,
        "token_type" if value == "default-service" => Value::Null,
        _ => value.clone(),
    })
}

/// Normalizes a value: all empty values become null, times get this server's precision, and lists are sorted
/// and lose their blank items.
fn normalize(value: &Value) -> Value {
    match value {
        _ if is_empty(value) => Value::Null,
        Value::String(text) => unix_ms(text).map_or_else(|| text.trim_end_matches('\n').into(), Value::from),
        // Old versions of Vault have one length for each type of SSH key, instead of a list.
        Value::Array(list) if list.len() == 1 && list[0].is_number() => normalize(&list[0]),
        Value::Array(list) => {
            let texts = BTreeSet::from_iter(trimmed_items(list).map(|item| normalize(&item).to_string()));
            if texts.is_empty() { Value::Null } else { texts.into_iter().collect() }
        }
        Value::Object(members) => {
            members.iter().map(|(name, value)| (name.clone(), normalize(value))).collect()
        }
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_spelling_may_differ() {
        for (source, target, is_same) in [
            (json!(["a", "b"]), json!(["b", "a"]), true),
            (json!([]), json!(null), true),
            (json!([""]), json!([]), true),
            (json!([" a", ""]), json!(["a"]), true),
            (json!("2026-01-01T01:00:00.1234+01:00"), json!("2026-01-01T00:00:00.123Z"), true),
            (json!(["a"]), json!(["a", "b"]), false),
            (json!(["10.0.0.0/8"]), json!(null), false),
            (json!(null), json!(true), false),
            (json!({ "a": "" }), json!({ "a": "", "permit-pty": "" }), false),
        ] {
            let verdict = compare(&json!({ "x": source }), &json!({ "x": target, "more": 1 }), "");
            assert_eq!(verdict.is_ok(), is_same, "{source} {target}");
        }
    }
}
