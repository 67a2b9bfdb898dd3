//! Reports the source's data that its API does not return, with advice on how to migrate each kind.

use conclave_client::{ErrorCode, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::importer::Importer;
use crate::json::{is_empty, lenient, object};
use crate::mounts::Mount;
use crate::responses::{Headers, Listing};
use crate::stored::system::NO_UI;

/// Maximum number of names in one line of the report.
const NAMES_MAX: usize = 10;
/// Headers that Vault writes to audit logs without being told to.
pub const DEFAULT_AUDIT_HEADERS: [&str; 3] = ["correlation-id", "user-agent", "x-correlation-id"];

pub const AUDIT_DEVICES: &str = "audit devices name files and addresses of the other server: enable them here with 'conclave audit enable'";
pub const TOKENS: &str = "tokens cannot be read, nor their cubbyholes and wrapped responses: clients log in again, and \
    tokens that were made by hand are created again with conclave token create";
const SAME_WAY: &str = "read them there, and write them to the same path here";
const MFA: &str = "the secrets of devices cannot be read: set up login MFA again here, and enrol its users. Until then, \
                   the logins that need it are not imported";
const PLUGINS: &str = "this server runs no plugins: keep using the other server for their mounts";
const SENTINEL: &str =
    "this server has no Sentinel policies, so they restrict nothing here: write ACL policies instead";
const EXTERNAL_KEYS: &str = "this server uses no keys of other systems: keep using the other server for them";

/// A kind of data that is not imported.
pub struct NotImported {
    request: fn(String) -> Request,
    path: &'static str,
    /// Extracts the names of the items from a response. If there are none, nothing is reported.
    found: fn(&Value) -> Vec<String>,
    advice: &'static str,
}

impl NotImported {
    pub const fn list(path: &'static str, advice: &'static str) -> Self {
        Self { request: Request::list, path, found: |data| lenient::<Listing>(data).keys.0, advice }
    }

    const fn read(path: &'static str, found: fn(&Value) -> Vec<String>, advice: &'static str) -> Self {
        Self { request: Request::get, path, found, advice }
    }
}

const ALL: &[NotImported] = &[
    NotImported::read("sys/audit", |data| object(data).keys().cloned().collect(), AUDIT_DEVICES),
    NotImported::read("sys/config/auditing/request-headers", added_audit_headers, SAME_WAY),
    NotImported::read("sys/config/cors", |data| set_fields(data, &["allowed_origins"]), SAME_WAY),
    NotImported::read(
        "sys/config/control-group",
        |data| set_fields(data, &["max_ttl"]),
        "this server has no control groups: use login MFA",
    ),
    NotImported::list(
        "sys/config/oauth-resource-server",
        "this server accepts no OAuth tokens: let these clients log in by auth/jwt",
    ),
    NotImported::list("sys/config/ui/custom-messages", NO_UI),
    NotImported::list("sys/config/ui/headers", NO_UI),
    NotImported::list("sys/external-keys/configs", EXTERNAL_KEYS),
    NotImported::list("sys/managed-keys/awskms", EXTERNAL_KEYS),
    NotImported::list("sys/managed-keys/azurekeyvault", EXTERNAL_KEYS),
    NotImported::list("sys/managed-keys/gcpckms", EXTERNAL_KEYS),
    NotImported::list("sys/managed-keys/pkcs11", EXTERNAL_KEYS),
    NotImported::list("sys/mfa/method", MFA),
    NotImported::list("identity/mfa/method", MFA),
    NotImported::list("identity/mfa/login-enforcement", MFA),
    NotImported::list(
        "sys/namespaces",
        "this server has no namespaces: keep using the other server for them",
    ),
    NotImported::read("sys/plugins/catalog", external_plugins, PLUGINS),
    NotImported::list("sys/policies/egp", SENTINEL),
    NotImported::list("sys/policies/rgp", SENTINEL),
    NotImported::read(
        "sys/quotas/config",
        |data| set_fields(data, &["enable_rate_limit_audit_logging", "enable_rate_limit_response_headers"]),
        SAME_WAY,
    ),
    NotImported::list("sys/quotas/lease-count", SAME_WAY),
    NotImported::list("sys/quotas/rate-limit", SAME_WAY),
    NotImported::read("sys/rotate/config", |data| set_fields(data, &["interval"]), SAME_WAY),
    NotImported::list(
        "sys/storage/raft/snapshot-auto/config",
        "set up backup schedules here: they have their own destinations and keys",
    ),
    NotImported::list(
        "sys/workflows/manage",
        "this server has no workflows: let their clients send the requests themselves",
    ),
    NotImported::list(
        "agent-registry/registration/id",
        "this server has no agent registry: restrict agents by their entities' policies",
    ),
];

/// Returns the names in `fields` that are set in `data`.
fn set_fields(data: &Value, fields: &[&str]) -> Vec<String> {
    fields.iter().filter(|field| !is_empty(&data[field])).map(|field| (*field).to_owned()).collect()
}

fn added_audit_headers(response: &Value) -> Vec<String> {
    let names = lenient::<Headers>(response).headers.into_iter().map(|(name, _)| name);
    names.filter(|name| !DEFAULT_AUDIT_HEADERS.contains(&name.as_str())).collect()
}

#[derive(Response)]
struct PluginCatalog {
    detailed: Vec<Plugin>,
}

#[derive(Response)]
struct Plugin {
    name: String,
    builtin: bool,
}

fn external_plugins(catalog: &Value) -> Vec<String> {
    let plugins = lenient::<PluginCatalog>(catalog).detailed.into_iter();
    plugins.filter(|plugin| !plugin.builtin).map(|plugin| plugin.name).collect()
}

/// Reports the tokens and the server-wide data that a running source has.
pub async fn report_server(importer: &mut Importer) -> Result<(), Failure> {
    if importer.selection.selects("auth/token") {
        importer.skip(format!("auth/token: {TOKENS}"));
    }
    report(importer, "", ALL).await
}

/// Reports the keys of a TOTP mount, whose secrets a running source does not return.
pub async fn report_totp_keys(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let keys = NotImported::list(
        "keys",
        "the secrets of TOTP keys cannot be read: write each key here with its url, or generate a new one and \
         enrol its user again",
    );
    report(importer, &mount.path, &[keys]).await
}

/// Reports the leases of a mount whose engine creates users in another system.
pub async fn report_leases(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let leases = NotImported::list(
        "sys/leases/lookup",
        "the users that the other server has created are dropped only by its leases: keep it running until they have expired, or \
         revoke them there",
    );
    if importer.selection.selects(&mount.path) {
        probe(importer, &format!("{}/{}creds/", leases.path, mount.path), &leases).await?;
    }
    Ok(())
}

/// Reports each selected kind of data that the source has below `base`.
pub async fn report(importer: &mut Importer, base: &str, kinds: &[NotImported]) -> Result<(), Failure> {
    for kind in kinds {
        let path = format!("{base}{}", kind.path);
        if importer.selection.selects(&path) {
            probe(importer, &path, kind).await?;
        }
    }
    Ok(())
}

/// Reports a kind of data if the source has any at `path`, or if that cannot be determined.
async fn probe(importer: &mut Importer, path: &str, kind: &NotImported) -> Result<(), Failure> {
    // For a stored source, the ledger reports everything that is left behind.
    let Some(from) = importer.source().client().cloned() else { return Ok(()) };

    let found = match from.send((kind.request)(path.to_owned())).await {
        Ok(answer) => (kind.found)(answer.data()),
        // Servers use any of these errors to say that they lack the feature.
        Err(error) if error.is_invalid() || error.is_missing() => Vec::new(),
        Err(error) if matches!(error.code(), Some(ErrorCode::Unsupported | ErrorCode::NotImplemented)) => {
            Vec::new()
        }
        Err(error) => {
            let Some(status) = error.status() else { return Err(error.into()) };
            importer.skip(format!(
                "{path}: it cannot be read (status {status}). If there are any: {}",
                kind.advice
            ));
            return Ok(());
        }
    };

    if !found.is_empty() {
        let more = if found.len() > NAMES_MAX {
            format!(" and {} more", found.len() - NAMES_MAX)
        } else {
            String::new()
        };
        importer.skip(format!(
            "{path} ({}{more}): {}",
            found[..found.len().min(NAMES_MAX)].join(", "),
            kind.advice
        ));
    }
    Ok(())
}
