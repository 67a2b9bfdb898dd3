//! Cloudflare: the API tokens of the account that `account` names, or else those of the admin token's user.

use conclave_kernel::time::time_text;
use serde_json::{Value as Json, json};

use super::{Api, Limits, Listed, Page, checked_id, text, time_ms};

pub struct Cloudflare;

/// Returns a token's ID from the response at [`Api::test_path`]. The list does not show which token has a value.
pub fn verified_id(answer: &Json) -> Option<String> {
    checked_id(answer["result"]["id"].as_str()?)
}

impl Api for Cloudflare {
    fn title(&self) -> &'static str {
        "Cloudflare"
    }

    fn origin(&self) -> &'static str {
        "https://api.cloudflare.com"
    }

    fn base_path(&self) -> &'static str {
        "/client/v4"
    }

    fn keys_path(&self, account: &str) -> String {
        if account.is_empty() { "/user/tokens".to_owned() } else { format!("/accounts/{account}/tokens") }
    }

    fn list_path(&self, account: &str, page: &Page) -> String {
        format!("{}?include_expired=true&per_page=50&page={}", self.keys_path(account), page.number + 1)
    }

    fn test_path(&self, account: &str) -> String {
        format!("{}/verify", self.keys_path(account))
    }

    fn listed(&self, answer: &Json, _: Option<&str>) -> Option<(Vec<Listed>, bool)> {
        let listed = |token: &Json| {
            let id = checked_id(token["id"].as_str()?)?;
            Some(Listed {
                cursor: id.clone(),
                id,
                name: text(&token["name"]),
                has_value: false,
                is_deleted: false,
                is_disabled: token["status"] == "disabled",
                last_used_ms: time_ms(&token["last_used_on"]),
                limits: limits(token),
            })
        };
        Some((answer["result"].as_array()?.iter().map(listed).collect::<Option<_>>()?, true))
    }

    fn expiry(&self, lifetime_s: u64, now_ms: u64) -> (&'static str, Json) {
        ("expires_on", time_text((now_ms / 1_000).saturating_add(lifetime_s).saturating_mul(1_000)).into())
    }

    fn created<'a>(&self, answer: &'a Json) -> (&'a Json, &'a Json) {
        (&answer["result"]["id"], &answer["result"]["value"])
    }
}

fn limits(token: &Json) -> Result<Limits, String> {
    // A listed policy also has its own ID and the names of its groups, which a new token does not take.
    let policy = |policy: &Json| {
        let groups = policy["permission_groups"].as_array()?.iter().map(|group| json!({ "id": group["id"] }));
        let groups = Vec::from_iter(groups);
        Some(
            json!({ "effect": policy["effect"], "resources": policy["resources"], "permission_groups": groups }),
        )
    };
    let policies =
        token["policies"].as_array().and_then(|all| all.iter().map(policy).collect::<Option<Vec<_>>>());
    let policies = policies.ok_or("its policies are not shown")?;

    let mut limits = Limits::copied(token, &["condition"], ["issued_on", "expires_on"])?;
    limits.fields.insert("policies".to_owned(), policies.into());
    Ok(limits)
}
