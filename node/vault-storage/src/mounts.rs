//! The mount tables. Vault stores each as one entry; OpenBao has an entry for each mount where its storage has transactions.

use serde_json::Value;

use crate::Error;
use crate::entry::Entry;
use crate::namespaces::ROOT_ID;

/// Their keys, and whether they have login methods.
pub const TABLES: [(&str, bool); 4] =
    [("core/mounts", false), ("core/local-mounts", false), ("core/auth", true), ("core/local-auth", true)];

/// A secrets engine or login method.
#[derive(Debug, Clone, Default)]
pub struct Mount {
    pub is_auth: bool,
    /// Ends in a slash. That of a login method is without `auth/`.
    pub path: String,
    pub kind: String,
    pub uuid: String,
    pub accessor: String,
    pub backend_aware_uuid: String,
    /// Of its storage keys.
    pub prefix: String,
    /// As it is stored.
    pub entry: Value,
}

/// The mounts of one namespace in a table, or in an entry below it.
pub fn parse(stored: &Entry, is_auth: bool, namespace_id: &str) -> Result<Vec<Mount>, Error> {
    let mut json = stored.json()?;
    let entries = match json.get_mut("entries").map(Value::take) {
        Some(Value::Array(entries)) => entries,
        Some(Value::Null) => Vec::new(),
        _ => vec![json],
    };
    let mut mounts = Vec::new();
    for entry in entries {
        let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        let (path, mut kind, uuid) = (text("path"), text("type"), text("uuid"));
        if !path.ends_with('/') || kind.is_empty() || uuid.is_empty() {
            return Err(Error::of_entry(
                &stored.key,
                "has a mount without a path, type or UUID: use another copy",
            ));
        }
        if entry["namespace_id"].as_str().filter(|id| !id.is_empty()).unwrap_or(ROOT_ID) != namespace_id {
            continue;
        }
        // Before Vault 1.0, that was the type of all that its catalogue had, such as the login by Kubernetes.
        if let ("plugin", Some(name)) = (kind.as_str(), entry["config"]["plugin_name"].as_str()) {
            kind = name.to_owned();
        }
        let kind = kind.strip_prefix("ns_").unwrap_or(&kind).to_owned();
        let prefix = match (is_auth, kind.as_str()) {
            (false, "system") => "sys/".to_owned(),
            (true, "token") => "sys/token/".to_owned(),
            (false, _) => format!("logical/{uuid}/"),
            (true, _) => format!("auth/{uuid}/"),
        };
        let (accessor, backend_aware_uuid) = (text("accessor"), text("backend_aware_uuid"));
        mounts.push(Mount { is_auth, path, kind, uuid, accessor, backend_aware_uuid, prefix, entry });
    }
    Ok(mounts)
}
