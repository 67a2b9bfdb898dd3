//! OpenAI: each new key belongs to a service account of its own, in the project that `account` names.

use serde_json::Value as Json;

use super::{Api, Limits, Listed, Page, checked_id, text, time_ms};

/// OpenAI does not show a key's permissions. So the present key posts an empty request to each of these paths, which changes
/// nothing. An unrestricted key is told that the request is invalid, and a restricted one that it lacks a scope.
pub const PROBED_PATHS: [&str; 3] = ["/files", "/fine_tuning/jobs", "/responses"];
pub const RESTRICTED: &str = "the key has restricted permissions, which OpenAI does not show, so they cannot be copied: \
    rotate it by a webhook";

pub struct OpenAi;

/// Whether the response to a probe shows that the key is restricted.
pub fn lacks_scope(status: u16, body: &[u8]) -> bool {
    matches!(status, 401 | 403) && String::from_utf8_lossy(body).contains("scope")
}

impl Api for OpenAi {
    fn title(&self) -> &'static str {
        "OpenAI"
    }

    fn origin(&self) -> &'static str {
        "https://api.openai.com"
    }

    fn base_path(&self) -> &'static str {
        "/v1"
    }

    fn keys_path(&self, account: &str) -> String {
        format!("/organization/projects/{account}/service_accounts")
    }

    fn list_path(&self, account: &str, page: &Page) -> String {
        let after = if page.after.is_empty() { String::new() } else { format!("&after={}", page.after) };
        format!("/organization/projects/{account}/api_keys?limit=100{after}")
    }

    fn test_path(&self, _: &str) -> String {
        "/models".to_owned()
    }

    fn listed(&self, answer: &Json, present: Option<&str>) -> Option<(Vec<Listed>, bool)> {
        let listed = |key: &Json| {
            let account = &key["owner"]["service_account"];
            let cursor = checked_id(key["id"].as_str()?)?;
            Some(Listed {
                id: account["id"].as_str().map_or(Some(cursor.clone()), checked_id)?,
                cursor,
                name: text(&account["name"]),
                has_value: present.is_some_and(|value| is_redaction(&key["redacted_value"], value)),
                is_deleted: !key["deleted_at"].is_null(),
                is_disabled: key["status"] == "inactive" || key["owner_project_access"] == "inactive",
                last_used_ms: time_ms(&key["last_used_at"]),
                limits: limits(key),
            })
        };
        Some((
            answer["data"].as_array()?.iter().map(listed).collect::<Option<_>>()?,
            answer["has_more"] != false,
        ))
    }

    fn expiry(&self, lifetime_s: u64, _: u64) -> (&'static str, Json) {
        ("expires_in_seconds", lifetime_s.into())
    }

    fn created<'a>(&self, answer: &'a Json) -> (&'a Json, &'a Json) {
        (&answer["id"], &answer["api_key"]["value"])
    }
}

/// Whether `shown` is `value` with dots or stars in its middle.
fn is_redaction(shown: &Json, value: &str) -> bool {
    let shown = shown.as_str().unwrap_or_default();
    let ends = shown.split_once(['.', '*']).zip(shown.rsplit_once(['.', '*']));
    ends.is_some_and(|((start, _), (_, end))| {
        !end.is_empty() && value.starts_with(start) && value.ends_with(end)
    })
}

fn limits(key: &Json) -> Result<Limits, String> {
    // A new service account is a member of the project.
    let owner = &key["owner"];
    let role = owner["service_account"]["role"].as_str().or(owner["user"]["role"].as_str());
    if role.is_some_and(|role| !matches!(role, "member" | "owner")) {
        return Err("its owner has a custom role".to_owned());
    }

    let mut limits = Limits::copied(key, &["spend_limit"], ["created_at", "expires_at"])?;
    if let Some(Json::Object(limit)) = limits.fields.get_mut("spend_limit") {
        limit.retain(|name, _| matches!(name.as_str(), "currency" | "interval" | "threshold_amount"));
    }
    Ok(limits)
}
