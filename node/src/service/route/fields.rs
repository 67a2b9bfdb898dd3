//! The fields that writes to the server's own routes may have. A route without a row takes any, or its handler checks them.

use std::collections::HashMap;
use std::sync::LazyLock;

use conclave_kernel::known_fields::KnownFields;
use conclave_keys::tools::{HASH_FIELDS, RANDOM_FIELDS};

use super::{Route, routes};

impl Route {
    pub fn known_fields(&self) -> Option<KnownFields> {
        static BY_PATTERN: LazyLock<HashMap<&str, KnownFields>> = LazyLock::new(|| {
            let row = |route: &Route| {
                let (_, groups) = FIELDS.iter().find(|(template, _)| *template == route.template())?;
                Some((route.pattern, KnownFields(groups)))
            };
            routes().filter_map(row).collect()
        });
        BY_PATTERN.get(self.pattern).copied()
    }
}

const ENTITY: &[&str] = &["id name metadata policies disabled external_id scim_client_id"];
const ENTITY_ALIAS: &[&str] =
    &["id name mount_accessor canonical_id entity_id custom_metadata external_id issuer"];
const GROUP: &[&str] = &["id name type metadata policies member_entity_ids member_group_ids scim_client_id"];
const GROUP_ALIAS: &[&str] = &["id name mount_accessor canonical_id"];
const TOTP_METHOD: &[&str] =
    &["method_id method_name algorithm digits enable_self_enrollment issuer key_size \
    max_validation_attempts period qr_size skew"];
const MOUNT: &[&str] = &[
    "path type description config options local seal_wrap external_entropy_access plugin_name plugin_version",
];
const TUNE: &[&str] = &[
    "path description options default_lease_ttl max_lease_ttl listing_visibility token_type \
    user_lockout_config audit_non_hmac_request_keys audit_non_hmac_response_keys allowed_response_headers \
    passthrough_request_headers allowed_managed_keys delegated_auth_accessors force_no_cache identity_token_key \
    plugin_version trim_request_trailing_slashes",
];
const POLICY: &[&str] =
    &["name policy rules cas cas_required expiration ttl allow_slashes_in_identity_templates \
    allow_wildcards_in_identity_templates"];
const RENEWAL: &[&str] = &["lease_id url_lease_id increment"];
const TRANSFER: &[&str] = &["to recursive folder_only dry_run after"];
const KEY_ROTATION: &[&str] = &["enabled interval max_operations"];

/// By [`Route::template`].
const FIELDS: &[(&str, &[&str])] = &[
    ("auth/token/renew", &["token increment"]),
    ("auth/token/renew-self", &["token increment"]),
    ("auth/token/renew-accessor", &["accessor increment"]),
    (
        "auth/token/roles/{id}",
        &["role_name allowed_entity_aliases allowed_policies allowed_policies_glob disallowed_policies \
           disallowed_policies_glob bound_cidrs explicit_max_ttl orphan path_suffix period renewable \
           token_bound_cidrs token_explicit_max_ttl token_no_default_policy token_num_uses token_period token_type"],
    ),
    ("auth/token/revoke-matching", &["user role entity mount after"]),
    ("identity/offboard/{path}", &["dry_run mount after limit"]),
    ("sys/seals/add", &["name"]),
    ("sys/seals/remove", &["name"]),
    ("sys/policies/dry-run/{path}", &["policy after limit"]),
    ("identity/entity", ENTITY),
    ("identity/entity/id/{id}", ENTITY),
    ("identity/entity/name/{path}", ENTITY),
    ("identity/entity/merge", &["from_entity_ids to_entity_id force conflicting_alias_ids_to_keep"]),
    ("identity/entity-alias", ENTITY_ALIAS),
    ("identity/entity-alias/id/{id}", ENTITY_ALIAS),
    ("identity/group", GROUP),
    ("identity/group/id/{id}", GROUP),
    ("identity/group/name/{path}", GROUP),
    ("identity/group-alias", GROUP_ALIAS),
    ("identity/group-alias/id/{id}", GROUP_ALIAS),
    ("identity/mfa/method/totp", TOTP_METHOD),
    ("identity/mfa/method/totp/{id}", TOTP_METHOD),
    (
        "identity/mfa/login-enforcement/{id}",
        &[
            "name mfa_method_ids auth_method_accessors auth_method_types identity_entity_ids identity_group_ids",
        ],
    ),
    ("identity/oidc/config", &["issuer"]),
    ("identity/oidc/assignment/{name}", &["name entity_ids group_ids"]),
    (
        "identity/oidc/client/{name}",
        &["name key client_type redirect_uris assignments access_token_ttl id_token_ttl authorization_code \
           client_credentials"],
    ),
    ("identity/oidc/key/{name}", &["name algorithm allowed_client_ids rotation_period verification_ttl"]),
    ("identity/oidc/key/{path}/rotate", &["name verification_ttl"]),
    ("identity/oidc/provider/{name}", &["name issuer allowed_client_ids scopes_supported"]),
    ("identity/oidc/role/{name}", &["name key client_id template ttl"]),
    ("identity/oidc/scope/{name}", &["name description template"]),
    ("sys/alerts/silences/{name}", &["name rule accessor entity_id path comment ttl"]),
    ("sys/audit-query", &["paths versions by operation since refused reads summary limit"]),
    ("sys/auth/{path}", MOUNT),
    ("sys/auth/{path}/tune", TUNE),
    ("sys/mounts/{path}", MOUNT),
    ("sys/mounts/{path}/tune", TUNE),
    ("sys/access-keys", &["entity role policies ttl bound_cidrs description public_key use_own_token"]),
    ("sys/cluster/join-token", &["ttl replace"]),
    ("sys/config/auditing/request-headers/{name}", &["header hmac"]),
    (
        "sys/config/cloud-apis",
        &["aws_account_id aws_region aws_mount aws_regions aws_web_identity_mount azure_mount \
        azure_approle_mount"],
    ),
    ("sys/config/cors", &["allowed_origins allowed_headers allow_credentials enable enabled"]),
    ("sys/hold", &["mounts reason"]),
    ("sys/leases/renew", RENEWAL),
    ("sys/leases/renew/{path}", RENEWAL),
    ("sys/policies/acl/{path}", POLICY),
    ("sys/policy/{path}", POLICY),
    ("sys/policies/password/{path}", &["name policy entropy_source"]),
    (
        "sys/quotas/config",
        &["enable_rate_limit_audit_logging enable_rate_limit_response_headers rate_limit_exempt_paths \
           absolute_rate_limit_exempt_paths"],
    ),
    (
        "sys/quotas/rate-limit/{name}",
        &["name type path role inheritable rate interval block_interval group_by secondary_rate"],
    ),
    ("sys/quotas/lease-count/{name}", &["name type path role inheritable max_leases"]),
    ("sys/rotate/config", KEY_ROTATION),
    ("sys/rotate/keyring/config", KEY_ROTATION),
    (
        "sys/storage/raft/autopilot/configuration",
        &[
            "cleanup_dead_servers dead_server_last_contact_threshold last_contact_threshold max_trailing_logs \
            min_quorum server_stabilization_time disable_upgrade_migration",
        ],
    ),
    ("sys/secrets/copy/{path}", TRANSFER),
    ("sys/secrets/move/{path}", TRANSFER),
    ("sys/secrets/find-value", &["value path after limit"]),
    ("sys/trash/config", &["retention"]),
    ("sys/trash/restore/{path}", &["to recursive id dry_run after"]),
    ("sys/trash/purge/{path}", &["recursive id dry_run after"]),
    ("sys/tools/hash", &[HASH_FIELDS]),
    ("sys/tools/hash/{path}", &[HASH_FIELDS]),
    ("sys/tools/random", &[RANDOM_FIELDS]),
    ("sys/tools/random/{path}", &[RANDOM_FIELDS]),
];

#[cfg(test)]
mod tests {
    use conclave_kernel::Operation;

    use super::*;

    #[test]
    fn each_row_of_known_fields_is_of_a_route_that_takes_writes() {
        let writes = routes().filter(|route| route.operations().contains(&Operation::Write));
        let templates: Vec<String> = writes.map(Route::template).collect();
        for (template, _) in FIELDS {
            assert!(templates.iter().any(|known| known == template), "{template}");
        }
    }
}
