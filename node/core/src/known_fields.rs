//! The fields that writes may have: those that are read here, and those that Vault or OpenBao know, which their clients send.
//!
//! A write with any other field gets a warning ([`crate::warnings`]). A path without a row takes any fields, as a KV v1 secret
//! does, or its handler judges them, as those of logins do. The first row that matches counts.

use conclave_kernel::backend::endpoint;

/// A path, and its fields in groups, with spaces between the names.
type Row = (&'static str, &'static [&'static str]);

/// The fields of one path.
#[derive(Debug, Clone, Copy)]
pub struct KnownFields(&'static [&'static str]);

impl KnownFields {
    /// Of a path below a mount of an engine or of a login method.
    pub fn below_mount(mount_type: &str, path: &str) -> Option<Self> {
        let found = rows_of(mount_type).iter().find(|(pattern, _)| endpoint::matches(pattern, path));
        found.map(|(_, groups)| Self(groups))
    }

    /// Of one of the server's routes, by its path as the API's description has it.
    pub fn of_route(template: &str) -> Option<Self> {
        ROUTES.iter().find(|(pattern, _)| *pattern == template).map(|(_, groups)| Self(groups))
    }

    /// The routes that have a row.
    pub fn routes() -> impl Iterator<Item = &'static str> {
        ROUTES.iter().map(|(pattern, _)| *pattern)
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.0.iter().flat_map(|group| group.split(' '))
    }

    pub fn has(self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }
}

fn rows_of(mount_type: &str) -> &'static [Row] {
    match mount_type {
        "approle" => APPROLE,
        "aws" => AWS,
        "cert" => CERT,
        "jwt" | "oidc" => JWT,
        "kubernetes" => KUBERNETES,
        "userpass" => USERPASS,
        "database" => DATABASE,
        "kv-v2" => KV_V2,
        "rabbitmq" => RABBITMQ,
        "totp" => TOTP,
        "transit" => TRANSIT,
        _ => &[],
    }
}

const TOKEN: &str = "token_bound_cidrs token_explicit_max_ttl token_max_ttl token_no_default_policy token_num_uses \
    token_period token_policies token_strictly_bind_ip token_ttl token_type policies alias_metadata";
const SCHEDULE: &str =
    "rotation_period rotation_schedule rotation_window rotation_policy disable_automated_rotation";
const CONSUMER: &str = "consumer version";

const APPROLE: &[Row] = &[
    (
        "role/{name}",
        &[
            TOKEN,
            "role_name role_id period bind_secret_id bound_cidr_list local_secret_ids secret_id_bound_cidrs \
             secret_id_num_uses secret_id_ttl",
        ],
    ),
    ("role/{name}/bind-secret-id", &["role_name bind_secret_id"]),
    ("role/{name}/bound-cidr-list", &["role_name bound_cidr_list"]),
    ("role/{name}/period", &["role_name period token_period"]),
    ("role/{name}/policies", &["role_name policies token_policies"]),
    ("role/{name}/role-id", &["role_name role_id"]),
    ("role/{name}/secret-id-bound-cidrs", &["role_name secret_id_bound_cidrs"]),
    ("role/{name}/secret-id-num-uses", &["role_name secret_id_num_uses"]),
    ("role/{name}/secret-id-ttl", &["role_name secret_id_ttl"]),
    ("role/{name}/token-bound-cidrs", &["role_name token_bound_cidrs"]),
    ("role/{name}/token-max-ttl", &["role_name token_max_ttl"]),
    ("role/{name}/token-num-uses", &["role_name token_num_uses"]),
    ("role/{name}/token-ttl", &["role_name token_ttl"]),
];

const AWS: &[Row] = &[
    (
        "config/client",
        &[
            SCHEDULE,
            "access_key secret_key allowed_sts_header_values endpoint iam_endpoint iam_server_id_header_value \
             identity_token_audience identity_token_ttl max_retries role_arn sts_endpoint sts_region \
             use_sts_region_from_client",
        ],
    ),
    ("config/identity", &["ec2_alias ec2_metadata iam_alias iam_metadata"]),
    (
        "role/{name}",
        &[
            TOKEN,
            "role ttl max_ttl period auth_type allow_instance_migration bound_account_id bound_ami_id \
             bound_ec2_instance_id bound_iam_instance_profile_arn bound_iam_principal_arn bound_iam_role_arn \
             bound_region bound_subnet_id bound_vpc_id disallow_reauthentication inferred_aws_region \
             inferred_entity_type resolve_aws_unique_ids role_tag",
        ],
    ),
];

const CERT: &[Row] = &[
    (
        "certs/{name}",
        &[
            TOKEN,
            "name ttl max_ttl lease period bound_cidrs certificate display_name allowed_common_names \
             allowed_dns_sans allowed_email_sans allowed_metadata_extensions allowed_names \
             allowed_organizational_units allowed_organizations allowed_uri_sans required_extensions \
             ocsp_ca_certificates ocsp_enabled ocsp_fail_open ocsp_max_retries ocsp_query_all_servers \
             ocsp_servers_override ocsp_this_update_max_age",
        ],
    ),
    (
        "config",
        &[
            "disable_binding enable_identity_alias_metadata enable_metadata_on_failures ocsp_cache_size role_cache_size",
        ],
    ),
    ("crls/{name}", &["name crl url"]),
];

const JWT: &[Row] = &[
    (
        "config",
        &[
            "bound_issuer default_role jwks_ca_pem jwks_pairs jwks_url jwt_supported_algs jwt_validation_pubkeys \
           namespace_in_state oidc_client_id oidc_client_secret oidc_discovery_ca_pem oidc_discovery_url \
           oidc_response_mode oidc_response_types override_allowed_server_names provider_config \
           skip_jwks_validation unsupported_critical_cert_extensions",
        ],
    ),
    (
        "role/{name}",
        &[
            TOKEN,
            "name ttl max_ttl period num_uses bound_cidrs allowed_redirect_uris bound_audiences bound_claims \
             bound_claims_type bound_subject callback_mode claim_mappings clock_skew_leeway expiration_leeway \
             groups_claim max_age not_before_leeway oidc_disable_confirmation oidc_scopes poll_interval role_type \
             token_policies_template_claims user_claim user_claim_json_pointer verbose_oidc_logging",
        ],
    ),
];

const KUBERNETES: &[Row] = &[
    (
        "config",
        &[
            "disable_iss_validation disable_local_ca_jwt disable_token_review issuer jwks_url kubernetes_ca_cert \
           kubernetes_host pem_keys token_reviewer_jwt use_annotations_as_alias_metadata",
        ],
    ),
    (
        "role/{name}",
        &[
            TOKEN,
            "name ttl max_ttl period num_uses bound_cidrs alias_name_source audience bound_service_account_names \
             bound_service_account_namespace_selector bound_service_account_namespaces",
        ],
    ),
];

const USERPASS: &[Row] = &[
    ("users/{name}", &[TOKEN, "username password password_hash ttl max_ttl bound_cidrs"]),
    ("users/{name}/password", &["username password password_hash"]),
    ("users/{name}/policies", &["username policies token_policies"]),
];

const DATABASE: &[Row] = &[
    (
        "roles/{name}",
        &[
            "name db_name creation_statements revocation_statements rollback_statements renew_statements default_ttl \
           max_ttl credential_type credential_config",
        ],
    ),
    (
        "static-roles/{name}",
        &[
            SCHEDULE,
            "name db_name username password self_managed_password skip_import_rotation rotation_statements \
             credential_type credential_config alternate_username grace_period confirmed_by_consumers \
             verify_password verification_period",
        ],
    ),
    ("reconcile/{name}", &["revoke"]),
    ("consumers/{name}", &[CONSUMER]),
];

const KV_SETTINGS: &str = "cas_required delete_version_after max_versions metadata_cas_required";
const KV_V2: &[Row] = &[
    ("config", &[KV_SETTINGS]),
    ("metadata/{path}", &[KV_SETTINGS, "path custom_metadata metadata_cas"]),
    ("consumers/{path}", &[CONSUMER]),
];

const RABBITMQ: &[Row] = &[
    (
        "config/connection",
        &["connection_uri username password password_policy username_template verify_connection tls_ca"],
    ),
    ("config/lease", &["ttl max_ttl"]),
    ("roles/{name}", &["name tags vhosts vhost_topics"]),
];

const TOTP: &[Row] = &[(
    "keys/{name}",
    &["name account_name algorithm digits exported generate issuer key key_size period qr_size skew url"],
)];

const CIPHER: &str = "name context batch_input nonce key_version";
const PADDED: &str = "associated_data padding_scheme partial_failure_response_code";
const SIGNED: &str = "input batch_input name key_version algorithm urlalgorithm";
const SIGNATURE: &str =
    "context hash_algorithm marshaling_algorithm prehashed salt_length signature_algorithm signature_context";
const KEY: &str = "name allow_plaintext_backup auto_rotate_period exportable";
const RANDOM: &str = "bytes format source drbg urlbytes";
const HASH: &str = "input algorithm format urlalgorithm";
const TRANSIT: &[Row] = &[
    ("encrypt/{name}", &["plaintext", CIPHER, PADDED, "type convergent_encryption iv"]),
    ("decrypt/{name}", &["ciphertext", CIPHER, PADDED]),
    ("sign/{path}", &[SIGNED, SIGNATURE]),
    ("verify/{path}", &["signature hmac", SIGNED, SIGNATURE, "cmac mac_length"]),
    ("hmac/{path}", &[SIGNED]),
    ("rewrap/{name}", &["ciphertext", CIPHER, PADDED, "decrypt_padding_scheme encrypt_padding_scheme"]),
    ("datakey/{path}", &["bits plaintext", CIPHER, PADDED]),
    ("hash/{path}", &[HASH]),
    ("random/{path}", &[RANDOM]),
    (
        "keys/{name}",
        &[
            KEY,
            "type context convergent_encryption derived key_size external_key_ref hybrid_key_type_ec \
             hybrid_key_type_pqc managed_key_id managed_key_name parameter_set",
        ],
    ),
    ("keys/{name}/config", &[KEY, "deletion_allowed min_decryption_version min_encryption_version"]),
    ("keys/{name}/csr", &["name csr version"]),
    (
        "keys/{name}/import",
        &[
            KEY,
            "type allow_rotation ciphertext context convergent_encryption derived hash_function public_key",
        ],
    ),
    ("keys/{name}/import_version", &["name ciphertext hash_function public_key version"]),
    ("keys/{name}/set-certificate", &["name certificate_chain version"]),
    ("keys/{name}/trim", &["name min_available_version"]),
    ("cache-config", &["size"]),
    ("config/keys", &["disable_upsert"]),
    ("restore/{path}", &["name backup force"]),
];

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
const KEY_ROTATION: &[&str] = &["enabled interval max_operations"];

const ROUTES: &[Row] = &[
    ("auth/token/renew", &["token increment"]),
    ("auth/token/renew-self", &["token increment"]),
    ("auth/token/renew-accessor", &["accessor increment"]),
    (
        "auth/token/roles/{id}",
        &["role_name allowed_entity_aliases allowed_policies allowed_policies_glob disallowed_policies \
           disallowed_policies_glob bound_cidrs explicit_max_ttl orphan path_suffix period renewable \
           token_bound_cidrs token_explicit_max_ttl token_no_default_policy token_num_uses token_period token_type"],
    ),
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
    ("sys/auth/{path}", MOUNT),
    ("sys/auth/{path}/tune", TUNE),
    ("sys/mounts/{path}", MOUNT),
    ("sys/mounts/{path}/tune", TUNE),
    ("sys/cluster/join-token", &["ttl replace"]),
    ("sys/config/auditing/request-headers/{name}", &["header hmac"]),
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
    ("sys/tools/hash", &[HASH]),
    ("sys/tools/hash/{path}", &[HASH]),
    ("sys/tools/random", &[RANDOM]),
    ("sys/tools/random/{path}", &[RANDOM]),
];

#[cfg(test)]
mod tests {
    use conclave_access::method::Method;
    use conclave_kernel::backend::engine::ENGINES;
    use conclave_kernel::operation::Operation;

    use super::*;

    #[test]
    fn each_row_is_of_a_path_that_takes_writes() {
        let methods = Method::ALL.into_iter().map(|method| (method.name(), method.endpoints()));
        let engines = ENGINES.iter().map(|engine| (engine.name(), engine.endpoints()));
        let mut types = 0;
        for (name, endpoints) in methods.chain(engines) {
            types += usize::from(!rows_of(name).is_empty());
            for (pattern, groups) in rows_of(name) {
                let writes = |path: &String| endpoint::lists(endpoints, Operation::Write, path);
                let examples = ["x", "x/y"].map(|rest| endpoint::example(&pattern.replace("{path}", rest)));
                assert!(examples.iter().any(writes), "{name}: {pattern}");
                assert!(KnownFields(groups).names().all(conclave_kernel::fields::is_name), "{name}: {pattern}");
            }
        }
        assert_eq!(types, 12);
    }
}
