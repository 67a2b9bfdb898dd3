//! AWS: the root key, roles and lease settings.

use conclave_schema::Response;
use serde_json::json;

use super::item::{self, Answer, Items};
use crate::error::ImportError;
use crate::json::texts;
use crate::stored::fields::{Field, converted, ignored, lists, same, seconds};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area { types: &["aws"], is_auth: false, read, list: item::list_roles, classify };

const ROOT: &[Field] = &[
    same("access_key secret_key region iam_endpoint sts_endpoint sts_region max_retries username_template"),
    // These settings are passed on so that the target refuses the configuration. If they were dropped, the
    // mount would act with other rights than at the source.
    same("role_arn identity_token_audience"),
    ignored("identity_token_ttl disable_automated_rotation"),
];
const ROLE: &[Field] = &[
    converted("credential_types", "credential_type", |types| json!(Vec::from_iter(texts(types)).join(","))),
    same("policy_document user_path permissions_boundary_arn external_id mfa_serial_number"),
    lists("policy_arns role_arns iam_groups"),
    converted("iam_tags", "iam_tags", item::to_map),
    converted("session_tags", "session_tags", item::to_map),
    seconds("default_sts_ttl max_sts_ttl"),
    ignored("version"),
];
const LEASE: &[Field] = &[
    converted("Lease", "lease", item::to_duration_text),
    converted("LeaseMax", "lease_max", item::to_duration_text),
];
/// The remedy for a role in the old form, which is not imported. For such a role, the request's path decides
/// the kind of credentials. So a policy that allows only `sts/` would grant more at the target.
const OLD_ROLE: &str = "a role in the form of Vault 0.10: write it here with one credential_type";

#[derive(Response)]
struct RoleForm {
    /// Whether Vault has converted the role from the old form.
    prohibit_flexible_cred_path: bool,
}

fn read(folder: &Folder, path: &str) -> Answer {
    match path.strip_prefix("roles/").map(|name| format!("role/{name}")) {
        Some(key)
            if folder.record::<RoleForm>(&key)?.is_some_and(|role| role.prohibit_flexible_cred_path) =>
        {
            Err(ImportError::item(OLD_ROLE))
        }
        Some(key) => item::read(folder, &key, ROLE),
        None if path == "config/lease" => item::read(folder, path, LEASE),
        None => Ok(None),
    }
}

fn classify(_: &Folder, key: &str) -> Class {
    match key.split('/').next() {
        Some("policy") => Class::Left(OLD_ROLE),
        Some("static-roles" | "static-creds") => Class::Left(
            "this server has no static roles for AWS: keep the key in KV, or use a role of type iam_user",
        ),
        Some("wal") => Class::Left(
            "a user was being created, and has no lease: let the old server delete it, and take a later snapshot",
        ),
        _ => item::classify_by_place(
            key,
            &[("role/", "roles/"), ("config/root", "config/root"), ("config/lease", "config/lease")],
        ),
    }
}

pub fn connection(folder: &Folder) -> Items {
    item::only_connection(folder, "config/root", ROOT)
}
