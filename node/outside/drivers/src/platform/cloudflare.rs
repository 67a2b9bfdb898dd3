//! The secrets of a Cloudflare Worker. Each change deploys a new version of it. Cloudflare shows neither values nor
//! times, so a value that somebody changes there goes unnoticed.

use conclave_cloud::http::Method;
use conclave_kernel::platform::{KeyChange, Listing, PlatformError, RemoteKey};
use serde_json::{Map, Value, json};

use super::api::Api;

pub const BATCH_MAX: usize = 100;
const SECRET: &str = "secret_text";
const VARIABLES: [&str; 4] = [SECRET, "secret_key", "plain_text", "json"];

pub async fn list(api: &Api<'_>) -> Result<Listing, PlatformError> {
    let secrets = api.get(&["secrets"], &[]).await?;
    // Secrets share their names with plain variables, databases and all other bindings.
    let settings = api.find(&["settings"], &[]).await?.unwrap_or_default();
    let others = settings["result"]["bindings"].as_array().into_iter().flatten();

    let mut listing = Listing::new();
    for binding in api.items(&secrets["result"])?.iter().chain(others) {
        let kind = binding["type"].as_str().unwrap_or(SECRET);
        let remote = RemoteKey {
            obstacle: (kind != SECRET).then_some("a variable or another binding"),
            is_uncounted: !VARIABLES.contains(&kind),
            ..RemoteKey::default()
        };
        listing.insert(api.text(&binding["name"])?.to_owned(), remote);
    }
    Ok(listing)
}

pub async fn change(api: &Api<'_>, batch: &[KeyChange]) -> Result<(), PlatformError> {
    let field = |KeyChange { name, value }: &KeyChange| {
        let secret =
            value.as_ref().map(|value| json!({ "name": name, "text": value.as_str(), "type": SECRET }));
        (name.clone(), Value::from(secret))
    };
    let secrets: Map<String, Value> = batch.iter().map(field).collect();
    api.send(Method::PATCH, &["secrets-bulk"], &[], json!({ "secrets": secrets })).await.map(drop)
}

/// Says what to do about one of Cloudflare's codes.
pub fn advice(code: &str) -> Option<&'static str> {
    match code {
        // The sync must not deploy that version, which somebody holds back on purpose.
        "10214" | "10215" => Some("the Worker's newest version is not deployed. The sync goes on once it is"),
        "10053" => Some("another binding of the Worker has the name of a key"),
        _ => None,
    }
}
