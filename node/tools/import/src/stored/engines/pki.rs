//! PKI: roles and settings, and what each storage key of a mount is.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use serde_json::{Value, json};

use super::issuers::{BUNDLE, MIGRATED};
use super::item::{self, Answer};
use super::{acme, certificates};
use crate::json::{Texts, has_members, is_empty, lenient, object};
use crate::stored::fields::{Field, converted, ignored, lists, renamed, same, seconds, to_list, to_seconds};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area { types: &["pki"], is_auth: false, read, list: item::list_roles, classify };

/// Flags that are on by default in new roles. A role that was stored before a flag existed lacks it, and the
/// flag is then off.
const ON_BY_DEFAULT: &str = "allow_localhost enforce_hostnames allow_ip_sans server_flag client_flag use_csr_common_name use_csr_sans require_cn";

const ROLE: &[Field] = &[
    same(ON_BY_DEFAULT),
    same(
        "allowed_domains_template allow_globs_in_identity_templates allow_bare_domains allow_token_displayname \
         allow_subdomains allow_glob_domains allow_wildcard_certificates allow_any_name code_signing_flag \
         email_protection_flag serial_number_source key_type key_bits use_pss signature_bits no_store \
         cn_validations allowed_uri_sans_template basic_constraints_valid_for_non_ca not_before not_before_bound \
         not_after not_after_bound",
    ),
    lists(
        "country locality province street_address postal_code allowed_other_sans allowed_serial_numbers \
         allowed_user_ids allowed_uri_sans policy_identifiers ext_key_usage_oids",
    ),
    seconds("not_before_duration"),
    renamed("issuer", "issuer_ref"),
    // A role from before `generate_lease` existed always generates leases.
    converted("generate_lease", "generate_lease", |flag| json!(flag != false)),
    converted("allowed_ip_sans_cidr", "allowed_ip_sans_cidr", networks),
    converted("ttl_duration", "ttl", to_seconds),
    converted("max_ttl_duration", "max_ttl", to_seconds),
    converted("allowed_domains_list", "allowed_domains", to_list),
    converted("key_usage_list", "key_usage", to_list),
    converted("extended_key_usage_list", "ext_key_usage", to_list),
    converted("ou_list", "ou", to_list),
    converted("organization_list", "organization", to_list),
    // Vault upgrades these only when the role is used.
    converted("ttl", "ttl", item::parsed_seconds),
    converted("lease", "ttl", item::parsed_seconds),
    converted("max_ttl", "max_ttl", item::parsed_seconds),
    converted("lease_max", "max_ttl", item::parsed_seconds),
    converted("allowed_domains", "allowed_domains", to_list),
    converted("allowed_base_domain", "allowed_domains", to_list),
    renamed("allow_base_domain", "allow_bare_domains"),
    converted("key_usage", "key_usage", to_list),
    converted("ou", "ou", to_list),
    converted("organization", "organization", to_list),
    ignored("no_store_metadata"),
];
const URLS: &[Field] = &[
    lists("issuing_certificates crl_distribution_points delta_crl_distribution_points ocsp_servers"),
    same("enable_templating"),
];
const CRL: &[Field] = &[
    same("expiry disable ocsp_disable ocsp_expiry auto_rebuild auto_rebuild_grace_period enable_delta"),
    same("delta_rebuild_interval allow_expired_cert_revocation"),
    ignored("version max_crl_entries"),
];
const TIDY: &[Field] = &[
    same(
        "enabled page_size tidy_cert_store tidy_revoked_certs tidy_expired_issuers tidy_invalid_certs tidy_acme \
         tidy_revoked_cert_issuer_associations tidy_move_legacy_ca_bundle maintain_stored_certificate_counts \
         publish_stored_certificate_count_metrics",
    ),
    seconds("interval_duration"),
    converted("pause_duration", "pause_duration", item::to_duration_text),
    converted("safety_buffer", "safety_buffer", seconds_if_set),
    converted("revoked_safety_buffer", "revoked_safety_buffer", seconds_if_set),
    converted("safety_buffer", "revoked_safety_buffer", seconds_if_set),
    converted("issuer_safety_buffer", "issuer_safety_buffer", seconds_if_set),
    converted("acme_account_safety_buffer", "acme_account_safety_buffer", seconds_if_set),
    ignored(
        "min_startup_backoff_duration max_startup_backoff_duration tidy_revocation_queue tidy_cert_metadata \
         tidy_cross_cluster_revoked_certs tidy_cmpv2_nonce_store revocation_queue_safety_buffer",
    ),
];
const ACME: &[Field] = &[
    same("enabled allowed_roles allow_role_ext_key_usage default_directory_policy dns_resolver"),
    // The `=` is part of the name that Vault stores.
    renamed("allowed_issuers=", "allowed_issuers"),
    renamed("eab_policy_name", "eab_policy"),
    converted("max_ttl", "max_ttl", seconds_if_set),
    lists("challenge_permitted_ip_ranges challenge_excluded_ip_ranges"),
];
/// For each kind of settings: its storage key, its API path, and its fields.
const SETTINGS: [(&str, &str, &[Field]); 5] = [
    ("urls", "config/urls", URLS),
    ("config/cluster", "config/cluster", &[same("path aia_path")]),
    ("config/crl", "config/crl", CRL),
    ("config/auto-tidy", "config/auto-tidy", TIDY),
    ("config/acme", "config/acme", ACME),
];

/// Go's `net.IPNet`.
#[derive(Response)]
struct Network {
    #[api(rename = "IP")]
    address: String,
    /// The bytes of the mask, in Base64.
    #[api(rename = "Mask")]
    mask: String,
}

#[derive(Response)]
struct CommonNameRules {
    cn_validations: Texts,
}

#[derive(Response)]
struct CrlLifetimes {
    expiry: String,
    ocsp_expiry: String,
}

/// Converts nanoseconds to seconds. 0 stands for the default, and becomes null.
fn seconds_if_set(ns: &Value) -> Value {
    if ns.as_u64() > Some(0) { to_seconds(ns) } else { Value::Null }
}

/// Converts a list of Go's `net.IPNet` to CIDR notation. A network without a mask stays as it is, so that the
/// target refuses it instead of reading it as `/0`.
fn networks(stored: &Value) -> Value {
    let to_cidr = |stored: &Value| {
        let network: Network = lenient(stored);
        match BASE64.decode(&network.mask) {
            Ok(mask) if !mask.is_empty() => {
                let prefix_length: u32 = mask.iter().map(|byte| byte.count_ones()).sum();
                json!(format!("{}/{prefix_length}", network.address))
            }
            _ => stored.clone(),
        }
    };
    stored.as_array().into_iter().flatten().map(to_cidr).collect()
}

fn read(folder: &Folder, path: &str) -> Answer {
    if let Some((key, _, table)) = SETTINGS.iter().find(|(_, own, _)| *own == path) {
        return item::read(folder, key, table);
    }

    let Some(name) = path.strip_prefix("roles/") else { return Ok(None) };
    let Some(mut role) = item::read(folder, &format!("role/{name}"), ROLE)? else { return Ok(None) };
    for flag in ON_BY_DEFAULT.split(' ') {
        role[flag] = json!(role[flag] == true);
    }
    if lenient::<CommonNameRules>(&role).cn_validations.is_empty() {
        role["cn_validations"] = json!(["email", "hostname"]);
    }
    Ok(Some(role))
}

/// Whether the target's `config/NAME` looks as if nobody had written it.
pub fn is_default(name: &str, here: &Value) -> bool {
    match name {
        "acme" => has_members(
            here,
            &json!({ "enabled": false, "allowed_roles": ["*"], "eab_policy": "not-required" }),
        ),
        "crl" => {
            let CrlLifetimes { expiry, ocsp_expiry } = lenient(here);
            expiry == "72h" && ocsp_expiry == "12h" && object(here).values().all(|value| value != true)
        }
        "auto-tidy" => has_members(
            here,
            &json!({ "enabled": true, "safety_buffer": certificates::SAFETY_BUFFER_S, "tidy_expired_issuers": false }),
        ),
        _ => object(here).values().all(is_empty),
    }
}

fn classify(folder: &Folder, key: &str) -> Class {
    if let Some((_, path, _)) = SETTINGS.iter().find(|(own, ..)| *own == key) {
        return Class::Item((*path).to_owned());
    }
    match key.split_once('/').unwrap_or((key, "")) {
        ("certs" | "revoked", serial) if certificates::has_ended(folder, serial) => certificates::EXPIRED,
        ("certs" | "revoked", serial) => Class::Item(format!("cert/{serial}")),
        ("acme", rest) => acme::classify(folder, rest),
        ("crl" | "delta-crl" | "crls" | "unified-crls" | "delta-wal" | "unified-delta-wal", _) => {
            Class::Needless("CRLs are signed again here")
        }
        ("cel", _) => Class::Left("this server has no CEL roles: write ordinary roles instead"),
        ("config", "auto-tidy-last-run") => Class::Needless("certificates expire by themselves here"),
        ("config", "issuers" | "keys") => Class::Item("issuers".to_owned()),
        _ if key == BUNDLE && matches!(folder.get(MIGRATED), Ok(None)) => Class::Item("issuers".to_owned()),
        _ if [BUNDLE, MIGRATED, "config/ca_bundle.bak", "ca"].contains(&key) => {
            Class::Needless("an earlier layout of the issuers")
        }
        _ => item::classify_by_place(
            key,
            &[("role/", "roles/"), ("config/key/", "key/"), ("config/issuer/", "issuer/")],
        ),
    }
}
