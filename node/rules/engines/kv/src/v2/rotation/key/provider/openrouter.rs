//! OpenRouter: keys are known by their SHA-256 hashes, in the workspace that `account` names or else in the default one.

use conclave_kernel::time::time_text;
use conclave_keys::hash::HashAlgorithm;
use serde_json::{Value as Json, json};

use super::{Api, Limits, Listed, Page, checked_id, text, time_ms};

const COPIED: [&str; 6] =
    ["limit", "limit_reset", "include_byok_in_limit", "creator_user_id", "workspace_id", "tags"];

pub struct OpenRouter;

/// Returns the path of a page of the list that says which guardrails restrict which keys.
pub fn assignments_path(page: &Page) -> String {
    format!("/guardrails/assignments/keys?limit=100&offset={}", page.offset)
}

/// Reads a page of that list. Returns the guardrails of the key with this hash, the page's length and the list's.
pub fn guardrails(answer: &Json, hash: &str) -> Option<(Vec<String>, usize, u64)> {
    let page = answer["data"].as_array()?;
    let own = page.iter().filter(|assignment| assignment["key_hash"] == hash);
    let ids =
        own.map(|assignment| checked_id(assignment["guardrail_id"].as_str()?)).collect::<Option<_>>()?;
    Some((ids, page.len(), answer["total_count"].as_u64()?))
}

/// Returns the path and the body that put a key under a guardrail.
pub fn assignment(guardrail: &str, hash: &str) -> (String, Json) {
    (format!("/guardrails/{guardrail}/assignments/keys"), json!({ "key_hashes": [hash] }))
}

impl Api for OpenRouter {
    fn title(&self) -> &'static str {
        "OpenRouter"
    }

    fn origin(&self) -> &'static str {
        "https://openrouter.ai"
    }

    fn base_path(&self) -> &'static str {
        "/api/v1"
    }

    fn keys_path(&self, _: &str) -> String {
        "/keys".to_owned()
    }

    fn list_path(&self, account: &str, page: &Page) -> String {
        let workspace = if account.is_empty() { String::new() } else { format!("&workspace_id={account}") };
        format!("/keys?include_disabled=true&include_expired=true&offset={}{workspace}", page.offset)
    }

    fn test_path(&self, _: &str) -> String {
        "/key".to_owned()
    }

    fn listed(&self, answer: &Json, present: Option<&str>) -> Option<(Vec<Listed>, bool)> {
        let hash = present.map(|value| hex::encode(HashAlgorithm::Sha2_256.digest(value.as_bytes())));
        let listed = |key: &Json| {
            let id = checked_id(key["hash"].as_str()?)?;
            Some(Listed {
                has_value: hash.as_ref() == Some(&id),
                cursor: id.clone(),
                id,
                name: text(&key["name"]),
                is_deleted: false,
                is_disabled: key["disabled"] == true,
                last_used_ms: time_ms(&key["last_used_at"]),
                limits: limits(key),
            })
        };
        Some((answer["data"].as_array()?.iter().map(listed).collect::<Option<_>>()?, true))
    }

    fn expiry(&self, lifetime_s: u64, now_ms: u64) -> (&'static str, Json) {
        ("expires_at", time_text((now_ms / 1_000).saturating_add(lifetime_s).saturating_mul(1_000)).into())
    }

    fn created<'a>(&self, answer: &'a Json) -> (&'a Json, &'a Json) {
        (&answer["data"]["hash"], &answer["key"])
    }
}

fn limits(key: &Json) -> Result<Limits, String> {
    let mut limits = Limits::copied(key, &COPIED, ["created_at", "expires_at"])?;
    if let Some(user) = key["external_user"].as_str() {
        limits.fields.insert("external".to_owned(), json!({ "user": user }));
    }

    // A limit that is never reset is a budget, and a rotation must not fill it up again. OpenRouter counts in millionths.
    if key["limit_reset"].is_null()
        && let Some(remaining) = key["limit_remaining"].as_f64()
    {
        limits.fields.insert("limit".to_owned(), json!((remaining.max(0.0) * 1e6).floor() / 1e6));
    }
    Ok(limits)
}
