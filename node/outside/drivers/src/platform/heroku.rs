//! The config vars of a Heroku app. Each change restarts the app, so all changes are one call.

use std::time::Duration;

use conclave_cloud::http::Method;
use conclave_kernel::platform::{Evidence, KeyChange, Listing, PlatformError, RemoteKey};
use serde_json::{Map, Value};

use super::api::Api;

/// The pause between two looks at a release whose command runs.
const RELEASE_PAUSE: Duration = Duration::from_secs(10);

pub async fn list(api: &Api<'_>) -> Result<Listing, PlatformError> {
    // While a release command runs, Heroku shows the values from before that release.
    let releases = api.get(&["releases"], &[]).await?;
    if api.items(&releases)?.iter().any(|release| release["status"] == "pending") {
        let reason = "Heroku shows old values until its pending release has ended".to_owned();
        return Err(PlatformError { retry_after: Some(RELEASE_PAUSE), ..reason.into() });
    }

    let Value::Object(variables) = api.get(&["config-vars"], &[]).await? else {
        return Err(api.unexpected());
    };
    let remote = |value| {
        // A caller who may not see the values gets null.
        let evidence = match value {
            Value::String(text) => Evidence::Value(text.into()),
            _ => Evidence::Nothing,
        };
        RemoteKey { evidence, ..RemoteKey::default() }
    };
    Ok(variables.into_iter().map(|(name, value)| (name, remote(value))).collect())
}

pub async fn change(api: &Api<'_>, batch: &[KeyChange]) -> Result<(), PlatformError> {
    let field =
        |change: &KeyChange| (change.name.clone(), Value::from(change.value.as_deref().map(String::as_str)));
    let body: Map<String, Value> = batch.iter().map(field).collect();
    api.send(Method::PATCH, &["config-vars"], &[], body.into()).await.map(drop)
}
