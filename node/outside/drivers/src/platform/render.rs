//! The environment variables of a service at Render. They are written one by one, because the call that writes several
//! deletes all others.

use conclave_cloud::http::Method;
use conclave_kernel::platform::{Deployments, Evidence, KeyChange, Listing, PlatformError, RemoteKey};
use conclave_kernel::time::parse_time;
use serde_json::json;

use super::api::{Api, PAGES_MAX};

const PAGE_SIZE: &str = "100";

pub async fn list(api: &Api<'_>) -> Result<Listing, PlatformError> {
    let mut listing = Listing::new();
    let mut cursor = None::<String>;
    for _ in 0..PAGES_MAX {
        let mut query = vec![("limit", PAGE_SIZE)];
        query.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
        let answer = api.get(&["env-vars"], &query).await?;
        let rows = api.items(&answer)?;
        for variable in rows.iter().map(|row| &row["envVar"]) {
            let evidence = variable["value"]
                .as_str()
                .map_or(Evidence::Nothing, |text| Evidence::Value(text.to_owned().into()));
            listing.insert(
                api.text(&variable["key"])?.to_owned(),
                RemoteKey { evidence, ..RemoteKey::default() },
            );
        }

        // Only an empty page proves the end.
        let Some(last) = rows.last() else { return Ok(listing) };
        cursor = Some(api.text(&last["cursor"])?.to_owned());
    }
    Err(api.incomplete())
}

pub async fn change(api: &Api<'_>, batch: &[KeyChange]) -> Result<(), PlatformError> {
    for KeyChange { name, value } in batch {
        let path = ["env-vars", name.as_str()];
        match value {
            Some(value) => drop(api.send(Method::PUT, &path, &[], json!({ "value": value.as_str() })).await?),
            None => api.delete(&path).await?,
        }
    }
    Ok(())
}

pub async fn deployments(api: &Api<'_>) -> Result<Option<Deployments>, PlatformError> {
    let Some(answer) = api.find(&["deploys"], &[("limit", PAGE_SIZE)]).await? else {
        return Ok(None);
    };
    let rows = api.items(&answer)?;
    let mut seen = Deployments { is_empty: rows.is_empty(), ..Deployments::default() };
    for deploy in rows.iter().map(|row| &row["deploy"]) {
        let created_ms = parse_time(api.text(&deploy["createdAt"])?).ok_or_else(|| api.unexpected())?;
        let status = api.text(&deploy["status"])?;
        if status != "canceled" && !status.ends_with("_failed") {
            seen.newest_ms = seen.newest_ms.max(created_ms);
        }
        if status == "live" {
            seen.live_ms = seen.live_ms.max(created_ms);
        }
    }
    Ok(Some(seen))
}

/// Deploys the last build again, so that no new code goes live.
pub async fn deploy(api: &Api<'_>) -> Result<(), PlatformError> {
    api.send(Method::POST, &["deploys"], &[], json!({ "deployMode": "deploy_only" })).await.map(drop)
}
