//! The stored keys of login mounts: settings, roles and users.

use conclave_schema::Response;
use serde_json::{Map, Value, json};

use super::fields::{Field, translate};
use super::login_fields::{self as of, OLD_NAMES, OWN_CREDENTIALS, TOKEN};
use super::{Area, Class, Folder};
use crate::error::ImportError;
use crate::json::{is_empty, lenient, text};

pub const CEL: &str = "this server has no CEL roles: write ordinary roles for these logins";
pub const OTHER_ACCOUNTS: &str =
    "this server assumes no roles in other accounts: check the roles that name them";
pub const EC2: &str = "this server has no EC2 logins: give the instances IAM roles, and use auth_type=iam";

pub const AREA: Area = Area {
    types: &[
        "approle",
        "userpass",
        "cert",
        "jwt",
        "oidc",
        "kubernetes",
        "aws",
        "gcp",
        "azure",
        "ldap",
        "github",
    ],
    is_auth: true,
    read,
    list,
    classify,
};

/// The type of mount, the path in the API, the storage key, and the tables of its fields. Folders end in a
/// slash.
type Row = (&'static str, &'static str, &'static str, &'static [&'static [Field]]);

const ROWS: &[Row] = &[
    ("approle", "role/", "role/", &[of::APPROLE, TOKEN]),
    ("userpass", "users/", "user/", &[of::USER, TOKEN]),
    ("cert", "config", "config", &[of::CERT_CONFIG]),
    ("cert", "certs/", "cert/", &[of::CERT, TOKEN]),
    ("cert", "crls/", "crls/", &[of::CRL]),
    ("jwt", "config", "config", &[of::JWT_CONFIG]),
    ("jwt", "role/", "role/", &[of::JWT, TOKEN]),
    ("kubernetes", "config", "config", &[of::KUBERNETES_CONFIG]),
    ("kubernetes", "role/", "role/", &[of::KUBERNETES, TOKEN]),
    ("aws", "config/client", "config/client", &[of::AWS_CLIENT, OWN_CREDENTIALS]),
    ("aws", "config/identity", "config/identity", &[of::AWS_IDENTITY]),
    ("aws", "role/", "role/", &[of::AWS, TOKEN]),
    ("gcp", "config", "config", &[of::GCP_CONFIG, OWN_CREDENTIALS]),
    ("gcp", "role/", "role/", &[of::GCP, TOKEN]),
    ("azure", "config", "config", &[of::AZURE_CONFIG, OWN_CREDENTIALS]),
    ("azure", "role/", "role/", &[of::AZURE, TOKEN]),
    ("ldap", "config", "config", &[of::LDAP_CONFIG, OWN_CREDENTIALS, TOKEN]),
    ("ldap", "groups/", "group/", &[of::LDAP_GROUP]),
    ("ldap", "users/", "user/", &[of::LDAP_GROUP, of::LDAP_USER]),
    ("github", "config", "config", &[of::GITHUB_CONFIG, TOKEN]),
    ("github", "map/teams/", "struct/map/teams/", &[of::GITHUB_MAPPING]),
    ("github", "map/users/", "struct/map/users/", &[of::GITHUB_MAPPING]),
];

#[derive(Response)]
struct AwsRole {
    auth_type: String,
}

#[derive(Response)]
struct LdapConfig {
    #[api(rename = "CaseSensitiveNames")]
    is_case_sensitive: Option<bool>,
}

/// The settings of the MFA that old releases have below a login mount.
#[derive(Response)]
struct MfaConfig {
    #[api(rename = "type")]
    kind: Value,
}

fn rows(folder: &Folder) -> impl Iterator<Item = &'static Row> {
    let kind = if folder.kind == "oidc" { "jwt" } else { folder.kind.as_str() };
    ROWS.iter().filter(move |row| row.0 == kind)
}

/// Replaces the prefix `from` of `path` with `to`. `from` must be a folder above `path`, or all of `path`.
pub fn rebase(path: &str, from: &str, to: &str) -> Option<String> {
    let name = path.strip_prefix(from).filter(|name| name.is_empty() != from.ends_with('/'))?;
    Some(format!("{to}{name}"))
}

fn read(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    let found = rows(folder).find_map(|(_, api, key, tables)| Some((rebase(path, api, key)?, *tables)));
    let Some((key, tables)) = found else { return Ok(None) };
    let Some(stored) = folder.json(&key)? else { return Ok(None) };
    if folder.kind == "aws" && key.starts_with("role/") && lenient::<AwsRole>(&stored).auth_type != "iam" {
        return Err(ImportError::item(EC2));
    }

    let mut data = translate(&stored, tables).strict()?;
    // Vault also returns a token setting under its old name if a client has used that name.
    for [name, other] in OLD_NAMES {
        let is_used = !is_empty(&stored[name]) || !is_empty(&stored[other]);
        if is_used && let Some(value) = data.get(format!("token_{name}")).cloned() {
            data[name] = value;
        }
    }

    match (folder.kind.as_str(), path) {
        ("userpass", _) if data["password_hash"] != "" => data["password"] = Value::Null,
        // Skip the validation, because the provider need not be reachable from this cluster yet.
        ("jwt" | "oidc", "config") => data["skip_jwks_validation"] = true.into(),
        ("gcp", "config") if !is_empty(&data["iam_alias"]) => {
            return Err(ImportError::item(
                "this server names aliases by their role: set iam_alias=role_id there, and import again",
            ));
        }
        ("gcp", "config") => {
            let mut endpoints = Map::new();
            for service in ["api", "iam", "crm", "compute"] {
                let url = text(&stored[format!("{service}_custom_endpoint")]).trim_end_matches('/');
                if !url.is_empty() {
                    endpoints.insert(service.to_owned(), url.into());
                }
            }
            data["custom_endpoint"] = endpoints.into();
        }
        _ => {}
    }
    Ok(Some(data))
}

/// Lists the names at any depth, because LDAP's names may contain slashes.
fn list(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    let Some(row) = rows(folder).find(|row| row.1.strip_suffix('/') == Some(path)) else { return Ok(None) };
    let prefix = folder.key(row.2);
    let names = folder.store.keys(&prefix).map(|key| key.map(|key| key[prefix.len()..].to_owned()));
    let mut names = names.collect::<Result<Vec<_>, _>>()?;
    names.retain(|name| !is_unreachable(folder, name));
    Ok(Some(json!({ "keys": names })))
}

/// Whether this is an LDAP name with capitals that was stored before the mount began to ignore case. No login
/// finds such a name at the source, but at the target it would grant its policies again.
fn is_unreachable(folder: &Folder, name: &str) -> bool {
    folder.kind == "ldap"
        && name.contains(char::is_uppercase)
        && matches!(folder.record("config"), Ok(Some(LdapConfig { is_case_sensitive: Some(false) })))
}

/// Whether Duo is set up below the mount itself, and still applies. Vault 1.11 dropped that feature, but left
/// its storage keys.
pub fn has_own_mfa(folder: &Folder) -> Result<bool, ImportError> {
    if folder.record::<MfaConfig>("mfa_config")?.is_none_or(|config| is_empty(&config.kind)) {
        return Ok(false);
    }

    let numbers =
        |version: &String| version.split('.').map_while(|part| part.parse().ok()).collect::<Vec<u32>>();
    Ok(folder.store.root().list("core/versions/")?.iter().all(|version| numbers(version)[..] < [1, 11][..]))
}

fn classify(folder: &Folder, key: &str) -> Class {
    if is_unreachable(folder, key) {
        return Class::Needless("LDAP names with capitals, which no login finds there");
    }
    if let Some(path) = rows(folder).find_map(|(_, api, stored, _)| rebase(key, stored, api)) {
        return Class::Item(path);
    }

    let mut parts = key.split('/');
    match (folder.kind.as_str(), parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
        ("approle", "secret_id" | "secret_id_local", _) => Class::Needless("secret IDs of deleted roles"),
        ("approle", "salt" | "role_id" | "accessor" | "accessor_local", _) => {
            Class::Needless("indexes of AppRole, which this server builds itself")
        }
        ("aws", "config", "version" | "tidy") | ("aws" | "github", "salt", "") | ("azure", "wal", _) => {
            Class::Needless("the housekeeping of a login method")
        }
        ("aws", "config", "sts") => Class::Left(OTHER_ACCOUNTS),
        ("aws", "config", "certificate") | ("aws", "whitelist" | "blacklist", _) => Class::Left(EC2),
        ("jwt" | "oidc", "cel", _) => Class::Left(CEL),
        (_, "mfa_config" | "duo", _) if has_own_mfa(folder).unwrap_or(true) => Class::Left(
            "this server has no Duo, so the mount's logins are not imported: enforce TOTP here, turn Duo off \
             there, and import again",
        ),
        (_, "mfa_config" | "duo", _) => Class::Needless("settings of Duo that are no longer used there"),
        _ => Class::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use conclave_vault_storage::Store;

    use super::*;
    use crate::stored::StoredMount;

    fn folder(kind: &str, entries: &[(&str, &[u8])]) -> Folder {
        let [prefix, path, accessor, uuid] = Default::default();
        Folder {
            store: Store::from_entries(entries).unwrap(),
            kind: kind.to_owned(),
            prefix,
            path,
            accessor,
            uuid,
            entry: StoredMount::default(),
        }
    }

    fn translated(kind: &str, key: &str, stored: &Value) -> Result<Option<Value>, ImportError> {
        let folder = folder(kind, &[(key, stored.to_string().as_bytes())]);
        let Class::Item(path) = classify(&folder, key) else { panic!("{key} is unknown") };
        read(&folder, &path)
    }

    #[test]
    fn old_layouts_keep_their_meaning() {
        let limited = json!({ "Policies": ["B", "a"], "MaxTTL": 5_000_000_000_u64, "BoundCIDRs": ["10.0.0.1/32", "fd00::/32"] });
        for (kind, key, stored, name, expected) in [
            ("userpass", "user/a", limited.clone(), "token_policies", json!(["B", "a"])),
            ("userpass", "user/a", limited.clone(), "token_max_ttl", json!(5)),
            ("cert", "cert/a", limited, "token_bound_cidrs", json!(["10.0.0.1", "fd00::/32"])),
            (
                "approle",
                "role/a",
                json!({ "bound_cidr_list": "10.0.0.0/8" }),
                "secret_id_bound_cidrs",
                json!(["10.0.0.0/8"]),
            ),
            ("approle", "role/a", json!({ "token_type": "batch" }), "token_type", json!("batch")),
            ("approle", "role/a", json!({ "token_type": 2 }), "token_type", json!("batch")),
            ("oidc", "role/a", json!({}), "role_type", json!("jwt")),
            ("gcp", "role/a", json!({ "role_type": "iam" }), "allow_gce_inference", json!(false)),
            ("kubernetes", "config", json!({}), "disable_iss_validation", json!(false)),
            ("ldap", "config", json!({}), "case_sensitive_names", json!(true)),
            ("ldap", "user/a/b", json!({ "Groups": ["x", "y"] }), "groups", json!("x,y")),
        ] {
            assert_eq!(translated(kind, key, &stored).unwrap().unwrap()[name], expected, "{kind} {name}");
        }
    }

    #[test]
    fn a_restriction_that_this_server_lacks_keeps_its_role_out() {
        for (kind, stored, word) in [
            ("kubernetes", json!({ "bound_service_account_namespace_selector": "{}" }), "selector"),
            ("aws", json!({ "auth_type": "ec2" }), "EC2"),
            ("aws", json!({ "auth_type": "iam", "bound_vpc_id_list": ["v"] }), "bound_vpc_id"),
            ("gcp", json!({ "bound_labels": { "a": "b" } }), "bound_labels"),
            ("azure", json!({ "bound_locations": ["x"] }), "bound_locations"),
            ("jwt", json!({ "token_policies_template_claims": true }), "template_claims"),
            ("approle", json!({ "of_a_later_release": 1 }), "of_a_later_release"),
        ] {
            let refused = translated(kind, "role/a", &stored);
            assert!(
                matches!(refused, Err(ImportError::Item(cause)) if cause.to_string().contains(word)),
                "{word}"
            );
        }
    }

    #[test]
    fn an_ldap_group_that_no_login_finds_is_not_listed() {
        for (config, listed) in
            [("{}", json!(["Ops", "dev"])), (r#"{"CaseSensitiveNames":false}"#, json!(["dev"]))]
        {
            let entries = ["config", "group/Ops", "group/dev"].map(|key| (key, config.as_bytes()));
            assert_eq!(list(&folder("ldap", &entries), "groups").unwrap().unwrap()["keys"], listed);
        }
    }

    #[test]
    fn duo_below_a_mount_counts_until_vault_dropped_it() {
        for (version, counts) in [("core/versions/1.9.3", true), ("core/versions/1.11.0", false)] {
            let entries = [("mfa_config", r#"{"type":"duo"}"#.as_bytes()), (version, "{}".as_bytes())];
            assert_eq!(has_own_mfa(&folder("userpass", &entries)).unwrap(), counts);
        }
    }
}
