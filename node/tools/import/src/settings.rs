//! Imports the server-wide settings from a stored source: audited headers, CORS, the autopilot and quotas.

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::importer::journal::Change;
use crate::importer::{DIFFERS, Importer, read};
use crate::json::{Texts, has_members, is_empty, lenient, object, set_members};
use crate::remainder::DEFAULT_AUDIT_HEADERS;
use crate::removal::Removal;
use crate::responses::{Feature, Headers};
use crate::stored::system::NO_UI;

const KIND: &str = "settings of the server";
const HEADERS: &str = "sys/config/auditing/request-headers";
const CORS: &str = "sys/config/cors";
const UI_HEADERS: &str = "sys/config/ui/headers";
const AUTOPILOT: &str = "sys/storage/raft/autopilot/configuration";
const QUOTAS: &str = "sys/quotas/config";

#[derive(Response)]
struct StoredCors {
    /// Vault stores this flag as a number.
    enabled: Value,
}

#[derive(Response)]
struct QuotaConfig {
    enable_rate_limit_audit_logging: bool,
    enable_rate_limit_response_headers: bool,
    rate_limit_exempt_paths: Texts,
    absolute_rate_limit_exempt_paths: Texts,
}

pub async fn import(importer: &mut Importer) -> Result<(), Failure> {
    if let Some(headers) = importer.read_if_selected(HEADERS).await? {
        let mut is_complete = true;
        for (name, body) in
            object(&headers).iter().filter(|(name, _)| !DEFAULT_AUDIT_HEADERS.contains(&name.as_str()))
        {
            is_complete &=
                import_setting(importer, &format!("{HEADERS}/{name}"), body, &|data| data.get(name).cloned())
                    .await?;
        }
        if is_complete {
            importer.settle(HEADERS);
        }
    }

    match importer.read_if_selected(CORS).await? {
        Some(cors) if is_empty(&lenient::<StoredCors>(&cors).enabled) => importer.settle(CORS),
        Some(cors) => {
            let mut body = set_members(&cors);
            body.remove("enabled");
            import_setting(importer, CORS, &body.into(), &|data| {
                lenient::<Feature>(&data).enabled.then_some(data)
            })
            .await?;
        }
        None => {}
    }

    if let Some(config) = importer.read_if_selected(UI_HEADERS).await? {
        let Headers { headers } = lenient(&config);
        let names = Vec::from_iter(headers.keys().map(String::as_str));
        importer.skip(format!("{UI_HEADERS} ({}): {NO_UI}", names.join(", ")));
    }

    if let Some(config) = importer.read_if_selected(AUTOPILOT).await? {
        let unset = json!({ "min_quorum": 0, "dead_server_last_contact_threshold": "24h0m0s", "server_stabilization_time": "0s" });
        importer.put_over(|target| has_members(target, &unset), KIND, AUTOPILOT, config).await?;
    }

    if let Some(config) = importer.read_if_selected(QUOTAS).await? {
        let config: QuotaConfig = lenient(&config);
        let exempt_paths =
            [config.rate_limit_exempt_paths.0, config.absolute_rate_limit_exempt_paths.0].concat();
        let body = json!({
            "enable_rate_limit_audit_logging": config.enable_rate_limit_audit_logging,
            "enable_rate_limit_response_headers": config.enable_rate_limit_response_headers,
            "rate_limit_exempt_paths": exempt_paths,
        });

        let limits = read(&importer.target(), Request::list("sys/quotas/rate-limit")).await;
        let has_limits = matches!(limits, Ok(Some(_)));
        let is_default = |target: &Value| {
            let target: QuotaConfig = lenient(target);
            !has_limits
                && !target.enable_rate_limit_audit_logging
                && !target.enable_rate_limit_response_headers
        };
        importer.put_over(is_default, KIND, QUOTAS, body).await?;
    }

    for folder in ["sys/quotas/lease-count", "sys/quotas/rate-limit"] {
        let names = importer.selected_names(folder).await?;
        // Only one quota may have a given path, so the old name of a renamed quota must be deleted first.
        for name in &names {
            importer.offer(folder, &format!("{folder}/{name}"));
        }
        importer.sweep_singles(folder).await?;

        for name in names {
            let path = format!("{folder}/{name}");
            if let Some(source) = importer.read_source(&path).await? {
                importer.put("quotas", &path, source).await?;
            }
        }
    }
    Ok(())
}

/// Imports an item that does not read back as it is written. `shown` extracts the item from a response.
/// Returns whether the target has the item now.
async fn import_setting(
    importer: &mut Importer,
    path: &str,
    body: &Value,
    shown: &dyn Fn(Value) -> Option<Value>,
) -> Result<bool, Failure> {
    let (_, to) = importer.servers();
    let current = async || match read(&to, Request::get(path)).await {
        Err(ImportError::Fatal(failure)) => Err(failure),
        found => Ok(found.ok().flatten().and_then(shown)),
    };

    let target = current().await?;
    match importer.detect_change(path, body, target.as_ref()).await? {
        Change::Unchanged => return Ok(true),
        Change::Conflict | Change::DeletedHere => return Ok(false),
        Change::New if !importer.overwrites && target.is_some_and(|target| !has_members(&target, body)) => {
            importer.skip(format!("{path}: {DIFFERS}"));
            return Ok(false);
        }
        Change::New | Change::Changed => {}
    }

    importer.record_intent(path, Removal::Delete(path.to_owned())).await?;
    let is_written = importer.write(KIND, path, body.clone()).await?;
    if is_written {
        importer.record_written(path, body, &current().await?.unwrap_or_default()).await?;
    }
    Ok(is_written)
}
