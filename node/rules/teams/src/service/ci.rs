//! What services in GitHub Actions and GitLab CI have in common: a JWT role that is bound to a branch or a tag.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use serde_json::{Value, json};

pub const TAGS: &str = "refs/tags/";

/// The restrictions on who may log in, by the field names of the request.
pub type Bound = BTreeMap<String, String>;

/// Whether `text` is a numeric ID as the platforms write it in their tokens: without leading zeros.
pub fn is_id(text: &str) -> bool {
    !text.starts_with('0') && text.parse::<u64>().is_ok()
}

/// Returns the full Git reference of the branch or tag, such as `refs/heads/main`.
pub fn reference(bound: &Bound) -> Option<String> {
    let branch = bound.get("branch");
    match bound.get("tag").or(branch.filter(|name| name.starts_with(TAGS))) {
        Some(tag) => Some(format!("{TAGS}{}", tag.trim_start_matches(TAGS))),
        None => branch.map(|name| format!("refs/heads/{}", name.trim_start_matches("refs/heads/"))),
    }
}

pub fn check_reference(bound: &Bound) -> Result<(), Error> {
    let is_name = |name: &str| !name.starts_with("refs/") && !name.split('/').any(str::is_empty);
    if bound.contains_key("branch") && bound.contains_key("tag") {
        Err(Error::invalid("a job runs for a branch or for a tag: add a service for each"))
    } else if reference(bound).is_some_and(|full| !full.splitn(3, '/').nth(2).is_some_and(is_name)) {
        Err(Error::invalid("name a branch, such as main, or a tag, such as v1 or v*"))
    } else {
        Ok(())
    }
}

pub fn allowed_events(bound: &Bound) -> impl Iterator<Item = &str> {
    bound.get("allow_events").into_iter().flat_map(|events| events.split(',')).map(str::trim)
}

/// Builds the JWT role for a CI service. Claims whose value is null are left out, and so are not checked.
pub fn role(bound: &Bound, audience: &str, mut claims: BTreeMap<&str, Value>) -> Value {
    claims.retain(|_, value| !value.is_null());
    json!({
        "role_type": "jwt",
        "user_claim": "sub",
        "bound_audiences": [audience],
        "bound_claims": claims,
        // Only a tag can contain a `*`.
        "bound_claims_type": if bound.contains_key("tag") { "glob" } else { "string" },
    })
}
