//! The stored fields of login methods. A restriction that this server lacks has no row on purpose, so that a
//! role which uses it is not imported.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use serde_json::{Value, json};

use super::fields::{
    Field, ZERO_TIME, converted, ignored, lists, renamed, same, seconds, to_list, to_seconds,
};
use crate::json::{lenient, text, texts};

/// The token settings of a role. Vault before 1.2 has only the names without `token_`. Later versions keep
/// the old names that a client has used, and return them too.
pub const TOKEN: &[Field] = &[
    converted("token_policies policies Policies", "token_policies", spelled_policies),
    converted("token_bound_cidrs bound_cidrs BoundCIDRs", "token_bound_cidrs", networks),
    converted("token_ttl ttl TTL", "token_ttl", to_seconds),
    converted("token_max_ttl max_ttl MaxTTL", "token_max_ttl", to_seconds),
    converted("token_period period Period", "token_period", to_seconds),
    renamed("token_num_uses num_uses", "token_num_uses"),
    seconds("token_explicit_max_ttl"),
    same("token_no_default_policy token_strictly_bind_ip alias_metadata"),
    converted("token_type", "", |kind| match kind.as_u64() {
        Some(0 | 3) => json!("default"),
        Some(1) => json!("service"),
        Some(2 | 4) => json!("batch"),
        _ => kind.clone(),
    }),
];
/// The old names of a role's token fields, which lack the prefix `token_`. Each comes with the spelling under
/// which some login methods store it.
pub const OLD_NAMES: [[&str; 2]; 6] = [
    ["policies", "Policies"],
    ["bound_cidrs", "BoundCIDRs"],
    ["ttl", "TTL"],
    ["max_ttl", "MaxTTL"],
    ["period", "Period"],
    ["num_uses", "num_uses"],
];

/// The settings with which Enterprise obtains and rotates a mount's own credentials.
pub const OWN_CREDENTIALS: &[Field] = &[
    ignored("rotation_schedule rotation_window rotation_period rotation_policy disable_automated_rotation"),
    ignored("identity_token_ttl identity_token_audience"),
];

pub const APPROLE: &[Field] = &[
    // For this field, the oldest name takes precedence, as in Vault.
    converted("bound_cidr_list_list bound_cidr_list secret_id_bound_cidrs", "secret_id_bound_cidrs", to_list),
    same("role_id bind_secret_id secret_id_num_uses"),
    seconds("secret_id_ttl"),
    ignored("hmac_key lower_case_role_name secret_id_prefix"),
];
pub const SECRET_ID: &[Field] = &[
    same("secret_id_accessor creation_time last_updated_time metadata cidr_list"),
    converted("expiration_time", "", time),
    renamed("secret_id_num_uses SecretIDNumUses", "secret_id_num_uses"),
    renamed("token_cidr_list", "token_bound_cidrs"),
    ignored("secret_id_ttl"),
];

pub const USER: &[Field] = &[
    converted("PasswordHash", "password_hash", |hash| {
        String::from_utf8_lossy(&BASE64.decode(text(hash)).unwrap_or_default()).into()
    }),
    renamed("Password", "password"),
];

pub const CERT_CONFIG: &[Field] = &[
    same("disable_binding enable_identity_alias_metadata ocsp_cache_size"),
    ignored("role_cache_size enable_metadata_on_failures"),
];
pub const CERT: &[Field] = &[
    renamed("Certificate", "certificate"),
    renamed("DisplayName", "display_name"),
    converted("AllowedNames", "allowed_names", to_list),
    converted("AllowedCommonNames", "allowed_common_names", to_list),
    converted("AllowedDNSSANs", "allowed_dns_sans", to_list),
    converted("AllowedEmailSANs", "allowed_email_sans", to_list),
    converted("AllowedURISANs", "allowed_uri_sans", to_list),
    converted("AllowedOrganizationalUnits", "allowed_organizational_units", to_list),
    converted("AllowedOrganizations", "allowed_organizations", to_list),
    converted("RequiredExtensions", "required_extensions", to_list),
    converted("AllowedMetadataExtensions", "allowed_metadata_extensions", to_list),
    renamed("OcspCaCertificates", "ocsp_ca_certificates"),
    renamed("OcspEnabled", "ocsp_enabled"),
    converted("OcspServersOverride", "ocsp_servers_override", to_list),
    renamed("OcspFailOpen", "ocsp_fail_open"),
    renamed("OcspQueryAllServers", "ocsp_query_all_servers"),
    converted("OcspThisUpdateMaxAge", "ocsp_this_update_max_age", to_seconds),
    ignored("Name OcspMaxRetries"),
];
pub const CRL: &[Field] = &[same("cdp serials")];

pub const JWT_CONFIG: &[Field] = &[
    same("oidc_discovery_url oidc_discovery_ca_pem oidc_client_id oidc_client_secret oidc_response_mode"),
    same("oidc_response_types jwks_url jwks_ca_pem jwt_validation_pubkeys jwt_supported_algs bound_issuer"),
    same("jwks_pairs provider_config namespace_in_state"),
    converted("default_role", "", |name| text(name).to_lowercase().into()),
];
pub const JWT: &[Field] = &[
    // Roles from before browser logins have no type.
    converted("role_type", "", |kind| if text(kind).is_empty() { json!("jwt") } else { kind.clone() }),
    same(
        "bound_audiences bound_subject bound_claims bound_claims_type claim_mappings user_claim groups_claim",
    ),
    same(
        "user_claim_json_pointer oidc_scopes allowed_redirect_uris verbose_oidc_logging callback_mode poll_interval",
    ),
    seconds("expiration_leeway not_before_leeway clock_skew_leeway max_age"),
    ignored("oidc_disable_confirmation"),
];

pub const KUBERNETES_CONFIG: &[Field] = &[
    renamed("host", "kubernetes_host"),
    renamed("ca_cert", "kubernetes_ca_cert"),
    same("pem_keys token_reviewer_jwt issuer disable_local_ca_jwt use_annotations_as_alias_metadata"),
    converted("disable_iss_validation", "", false_unless_set),
];
pub const KUBERNETES: &[Field] =
    &[same("bound_service_account_names bound_service_account_namespaces audience alias_name_source")];

pub const AWS_CLIENT: &[Field] = &[
    same("access_key secret_key iam_endpoint sts_endpoint sts_region use_sts_region_from_client"),
    same("iam_server_id_header_value allowed_sts_header_values"),
    ignored("endpoint max_retries role_arn"),
];
pub const AWS_IDENTITY: &[Field] = &[
    same("iam_alias"),
    converted("iam_auth_metadata_handler", "iam_metadata", chosen_metadata),
    // The setting is imported only if it is an empty list. Terraform sets that value, and this server stores no
    // other.
    converted("ec2_auth_metadata_handler", "ec2_metadata", |handler| {
        if chosen_metadata(handler) == json!([]) { json!([]) } else { Value::Null }
    }),
    ignored("ec2_alias"),
];
pub const AWS: &[Field] = &[
    same("role_id auth_type"),
    converted("bound_iam_principal_arn_list bound_iam_principal_arn", "bound_iam_principal_arn", to_list),
    converted("bound_iam_principal_id_list bound_iam_principal_id", "bound_iam_principal_id", to_list),
    converted("resolve_aws_unique_ids", "", false_unless_set),
    ignored("hmac_key version"),
];

pub const GCP_CONFIG: &[Field] = &[
    converted(
        "iam_alias gce_alias",
        "",
        |alias| if alias == "role_id" { Value::Null } else { alias.clone() },
    ),
    converted("iam_auth_metadata_handler", "iam_metadata", chosen_metadata),
    converted("gce_auth_metadata_handler", "gce_metadata", chosen_metadata),
    ignored("api_custom_endpoint iam_custom_endpoint crm_custom_endpoint compute_custom_endpoint"),
    ignored("credentials service_account_email google_certs_endpoint"),
];
pub const GCP: &[Field] = &[
    renamed("role_type", "type"),
    same("role_id bound_service_accounts"),
    converted("bound_projects project_id", "bound_projects", to_list),
    converted("bound_zones bound_zone", "bound_zones", to_list),
    converted("bound_regions bound_region", "bound_regions", to_list),
    converted("allow_gce_inference", "", false_unless_set),
    seconds("max_jwt_exp"),
];

pub const AZURE_CONFIG: &[Field] = &[
    same("tenant_id resource environment client_id"),
    ignored(
        "client_secret client_secret_key_id new_client_secret new_client_secret_created new_client_secret_key_id",
    ),
    ignored("new_client_secret_expiration_date root_password_ttl root_password_expiration_date"),
    ignored("max_retries max_retry_delay retry_delay"),
];
pub const AZURE: &[Field] = &[lists(
    "bound_service_principal_ids bound_group_ids bound_resource_groups bound_subscription_ids bound_scale_sets",
)];

pub const LDAP_CONFIG: &[Field] = &[
    same(
        "url userdn userattr userfilter upndomain username_as_alias discoverdn binddn bindpass deny_null_bind",
    ),
    same(
        "groupdn groupfilter groupattr anonymous_group_search use_token_groups dereference_aliases max_page_size",
    ),
    same(
        "certificate insecure_tls starttls tls_min_version tls_max_version request_timeout connection_timeout",
    ),
    converted("CaseSensitiveNames", "case_sensitive_names", true_unless_set),
    converted("use_pre111_group_cn_behavior", "", true_unless_set),
    renamed("ClientTLSCert", "client_tls_cert"),
    renamed("ClientTLSKey", "client_tls_key"),
    renamed("EnableSamaccountnameLogin", "enable_samaccountname_login"),
    ignored("schema password_policy rotation_url"),
];
pub const LDAP_GROUP: &[Field] = &[converted("Policies", "policies", policies)];
pub const LDAP_USER: &[Field] = &[converted("Groups", "groups", |groups| {
    Vec::from_iter(BTreeSet::from_iter(texts(groups).filter(|name| !name.is_empty()))).join(",").into()
})];

pub const GITHUB_CONFIG: &[Field] = &[same("organization organization_id base_url")];
pub const GITHUB_MAPPING: &[Field] = &[same("value"), ignored("key")];

/// Returns a sorted list of policy names in their original case. It is for the items whose policy names this
/// server does not change to lower case.
pub fn spelled_policies(stored: &Value) -> Value {
    BTreeSet::from_iter(texts(&to_list(stored)).map(str::trim).filter(|name| !name.is_empty()))
        .into_iter()
        .collect()
}

/// Returns a sorted list of policy names in lower case, as this server returns them. Vault changes them to
/// lower case only at a login.
pub fn policies(stored: &Value) -> Value {
    let list = to_list(stored);
    let names = texts(&list).map(|name| name.trim().to_lowercase()).filter(|name| !name.is_empty());
    BTreeSet::from_iter(names).into_iter().collect()
}

/// Returns networks as this server returns them: a single address has no prefix length.
fn networks(stored: &Value) -> Value {
    let mut list = to_list(stored);
    for network in list.as_array_mut().into_iter().flatten() {
        let full_length = if text(network).contains(':') { "/128" } else { "/32" };
        if let Some(address) = text(network).strip_suffix(full_length) {
            *network = address.into();
        }
    }
    list
}

/// Converts Go's zero time to null.
pub fn time(stored: &Value) -> Value {
    if stored == ZERO_TIME { Value::Null } else { stored.clone() }
}

/// The choice of metadata that a cloud's login method gives to aliases and tokens.
#[derive(Response)]
struct MetadataHandler {
    auth_metadata: Value,
}

fn chosen_metadata(handler: &Value) -> Value {
    lenient::<MetadataHandler>(handler).auth_metadata
}

/// Treats an absent setting as false. This is needed where a request's default differs from what absence in
/// storage means.
fn false_unless_set(stored: &Value) -> Value {
    stored.as_bool().unwrap_or(false).into()
}

fn true_unless_set(stored: &Value) -> Value {
    stored.as_bool().unwrap_or(true).into()
}
