//! The environment variables of a Vercel project, for one of its environments.
//!
//! One record can serve several environments. Such a record is never overwritten or deleted: it only loses the sync's
//! environment, so the others keep their value. A record for one git branch is another variable, and is left alone.

use std::collections::BTreeSet;

use conclave_cloud::http::{Method, code};
use conclave_kernel::platform::{
    Deployments, Evidence, KeyChange, Listing, PlatformError, RemoteKey, VercelRecord,
};
use serde_json::{Value, json};

use super::api::{Api, PAGES_MAX};

pub const BATCH_MAX: usize = 1_000;

pub async fn list(api: &Api<'_>, project: &str, environment: &str) -> Result<Listing, PlatformError> {
    let mut listing = Listing::new();
    let mut until = None::<String>;
    for _ in 0..PAGES_MAX {
        let query = Vec::from_iter(until.as_deref().map(|until| ("until", until)));
        let answer = api.get(&["v10", "projects", project, "env"], &query).await?;
        if environment == "production" && answer["hiddenProductionEnvCount"].as_u64() > Some(0) {
            return Err("Vercel hides variables of production from this token: use one of a member"
                .to_owned()
                .into());
        }
        for record in api.items(&answer["envs"])? {
            if let Some(remote) = remote_key(api, record, environment)? {
                listing.insert(api.text(&record["key"])?.to_owned(), remote);
            }
        }

        until = match &answer["pagination"]["next"] {
            Value::Null => return Ok(listing),
            Value::String(next) => Some(next.clone()),
            next => Some(next.to_string()),
        };
    }
    Err(api.incomplete())
}

/// Describes a record, if it serves all deployments of `environment`.
fn remote_key(api: &Api<'_>, record: &Value, environment: &str) -> Result<Option<RemoteKey>, PlatformError> {
    let targets = match &record["target"] {
        Value::Array(targets) => targets.as_slice(),
        single => std::slice::from_ref(single),
    };
    let (own, others): (Vec<_>, Vec<_>) =
        targets.iter().filter_map(Value::as_str).partition(|name| *name == environment);
    let has_text = |field: &str| record[field].as_str().is_some_and(|text| !text.is_empty());
    if own.is_empty() || has_text("gitBranch") {
        return Ok(None);
    }

    let has_custom = record["customEnvironmentIds"].as_array().is_some_and(|ids| !ids.is_empty());
    let is_shared = has_custom || !others.is_empty();
    let is_managed = has_text("configurationId") || record["system"] == true || record["type"] == "system";
    Ok(Some(RemoteKey {
        evidence: match &record["updatedAt"] {
            Value::Null => Evidence::Nothing,
            time => Evidence::Stamp(time.to_string()),
        },
        obstacle: is_managed.then_some("a variable of an integration or of the system"),
        is_uncounted: false,
        record: Some(VercelRecord {
            id: api.text(&record["id"])?.to_owned(),
            is_sensitive: record["type"] == "sensitive",
            other_environments: is_shared.then(|| others.into_iter().map(str::to_owned).collect()),
        }),
    }))
}

/// Makes a batch that has only writes, or only deletions.
pub async fn change(
    api: &Api<'_>,
    (project, environment): (&str, &str),
    batch: &[KeyChange],
    listing: &Listing,
) -> Result<(), PlatformError> {
    let mut writes = Vec::new();
    let mut deleted_ids = Vec::new();
    for KeyChange { name, value } in batch {
        let mut record = listing.get(name).and_then(|remote| remote.record.as_ref());
        if let Some(VercelRecord { id, other_environments: Some(others), .. }) = record {
            let path = ["v9", "projects", project, "env", id.as_str()];
            api.send(Method::PATCH, &path, &[], json!({ "target": others })).await?;
            record = None;
        }

        let Some(value) = value else {
            deleted_ids.extend(record.map(|record| record.id.as_str()));
            continue;
        };
        // A record cannot become sensitive or stop being so, and development has no sensitive records.
        let is_sensitive = record.map_or(environment != "development", |record| record.is_sensitive);
        let kind = if is_sensitive { "sensitive" } else { "encrypted" };
        writes.push(json!({ "key": name, "value": value.as_str(), "type": kind, "target": [environment] }));
    }

    if !deleted_ids.is_empty() {
        api.send(Method::DELETE, &["v1", "projects", project, "env"], &[], json!({ "ids": deleted_ids }))
            .await?;
    }
    if writes.is_empty() {
        return Ok(());
    }
    let answer = api
        .send(Method::POST, &["v10", "projects", project, "env"], &[("upsert", "true")], writes.into())
        .await?;
    match answer["failed"].as_array() {
        Some(failed) if !failed.is_empty() => Err(partial_failure(batch, failed)),
        _ => Ok(()),
    }
}

/// Returns the error for a successful response that lists keys which have failed.
fn partial_failure(batch: &[KeyChange], failed: &[Value]) -> PlatformError {
    let names = BTreeSet::from_iter(batch.iter().map(|change| change.name.as_str()));
    let name_of = |failure: &Value| {
        let mut named = ["envVarKey", "key"].into_iter().filter_map(|field| failure["error"][field].as_str());
        named.find_map(|name| names.get(name).copied())
    };
    let refused: Option<BTreeSet<&str>> = failed.iter().map(name_of).collect();
    let code =
        code(failed[0]["error"]["code"].as_str().map(str::to_owned)).unwrap_or_else(|| "no code".to_owned());

    let Some(refused) = refused else {
        let reason = format!("Vercel has refused {} of the keys ({code})", failed.len());
        return PlatformError { reason, is_uncertain: true, ..PlatformError::default() };
    };
    PlatformError {
        reason: format!("Vercel has refused {} ({code})", Vec::from_iter(refused.iter().copied()).join(", ")),
        written: names.difference(&refused).map(|name| (*name).to_owned()).collect(),
        ..PlatformError::default()
    }
}

pub async fn deployments(api: &Api<'_>, project: &str) -> Result<Option<Deployments>, PlatformError> {
    let query = [("projectId", project), ("target", "production"), ("limit", "100")];
    let Some(answer) = api.find(&["v7", "deployments"], &query).await? else { return Ok(None) };
    let rows = api.items(&answer["deployments"])?;
    let mut seen = Deployments { is_empty: rows.is_empty(), ..Deployments::default() };
    for deployment in rows {
        let created_ms = deployment["created"].as_u64().ok_or_else(|| api.unexpected())?;
        let state = api.text(&deployment["readyState"])?;
        if !matches!(state, "ERROR" | "CANCELED" | "DELETED") {
            seen.newest_ms = seen.newest_ms.max(created_ms);
        }
        // A staged deployment serves nobody yet, and a rolling one only some.
        let serves_all = !matches!(deployment["readySubstate"].as_str(), Some("STAGED" | "ROLLING"));
        if state == "READY" && serves_all {
            seen.live_ms = seen.live_ms.max(created_ms);
        }
    }
    Ok(Some(seen))
}
