//! The table of the engine's paths. Those that need no token only read.

use conclave_kernel::Operation::{Delete, List, Patch, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, Handler, on, with_effects};

use super::{authorities, certificates, config, crls, expiring, import, issue, issuers, keys, revoke, roles};
use crate::x509::constraints;

const NAMES: &str = "common_name alt_names ip_sans uri_sans other_sans serial_number exclude_cn_from_sans format \
    private_key_format";
const TIMES: &str = "ttl not_before not_after";
const LEAF: &str = "user_ids remove_roots_from_chain issuer_ref";
const KEY_TYPE: &str = "key_type key_bits";
const SUBJECT: &str =
    "country province locality street_address postal_code organization ou not_before_duration";
const USAGE: &str = "key_usage ext_key_usage ext_key_usage_oids signature_bits use_pss";
const ROLE: &str = "name backend issuer_ref ttl max_ttl not_before not_before_bound not_after not_after_bound \
    allow_any_name allow_localhost allowed_domains allowed_domains_template allow_bare_domains \
    allow_subdomains allow_glob_domains allow_globs_in_identity_templates allow_wildcard_certificates \
    allow_token_displayname enforce_hostnames allow_ip_sans allowed_ip_sans_cidr allowed_uri_sans \
    allowed_uri_sans_template allowed_other_sans allowed_serial_numbers allowed_user_ids cn_validations \
    require_cn use_csr_common_name use_csr_sans server_flag client_flag code_signing_flag \
    email_protection_flag policy_identifiers basic_constraints_valid_for_non_ca generate_lease no_store \
    serial_number_source";
const URLS: &str = "issuing_certificates crl_distribution_points delta_crl_distribution_points ocsp_servers";
const ISSUER: &str = "issuer_name manual_chain leaf_not_after_behavior usage revocation_signature_algorithm \
    enable_aia_url_templating disable_name_constraint_checks auto_renew";
const CRL: &str = "expiry disable ocsp_disable ocsp_expiry auto_rebuild auto_rebuild_grace_period enable_delta \
    delta_rebuild_interval allow_expired_cert_revocation";
const FOREIGN_CRL: &str = "crl_number delta_crl_base_number next_update format";
const TIDY: &str = "safety_buffer revoked_safety_buffer issuer_safety_buffer acme_account_safety_buffer page_size \
    pause_duration tidy_cert_store tidy_revoked_certs tidy_revocation_list tidy_expired_issuers \
    tidy_invalid_certs tidy_revoked_cert_issuer_associations tidy_move_legacy_ca_bundle tidy_acme";
const AUTO_TIDY: &str = "enabled interval_duration maintain_stored_certificate_counts \
    publish_stored_certificate_count_metrics";
const VERBATIM: &[&str] = &[NAMES, TIMES, LEAF, USAGE, "csr role basic_constraints_valid_for_non_ca"];
const ROOT: &[&str] = &[
    NAMES,
    TIMES,
    SUBJECT,
    USAGE,
    KEY_TYPE,
    constraints::FIELDS,
    "issuer_name key_name key_ref max_path_length",
];
const REQUEST: &[&str] = &[NAMES, TIMES, SUBJECT, USAGE, KEY_TYPE, "key_name key_ref add_basic_constraints"];
const INTERMEDIATE: &[&str] = &[
    NAMES,
    TIMES,
    SUBJECT,
    USAGE,
    constraints::FIELDS,
    "csr issuer_ref issuer_name max_path_length skid use_csr_values enforce_leaf_not_after_behavior auto_renew",
];

/// With `no_store` it writes nothing. Else its plan is committed as it is, so a certificate is signed only once.
const fn issuing(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers).only_reads().shares_no_record()
}

const fn authority(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[on(Read, certificates::read_authority)];
    Endpoint::new(pattern, summary, HANDLERS).open()
}

const fn crl(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[on(Read, crls::read)];
    Endpoint::new(pattern, summary, HANDLERS).open().headers(&[crls::IF_MODIFIED_SINCE])
}

pub const ENDPOINTS: &[Endpoint] = &[
    issuing(
        "issue/{role}",
        "Issue a certificate and its key, by the issuer of the role.",
        &[with_effects(Write, issue::issue)],
    )
    .fields(&[NAMES, TIMES, LEAF, KEY_TYPE]),
    issuing("sign/{role}", "Sign a CSR, by the issuer of the role.", &[on(Write, issue::sign)])
        .fields(&[NAMES, TIMES, LEAF, "csr"]),
    issuing(
        "sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(VERBATIM),
    issuing(
        "sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(VERBATIM),
    issuing(
        "issuer/{issuer_ref}/issue/{role}",
        "Issue a certificate and its key, by this issuer.",
        &[with_effects(Write, issue::issue)],
    )
    .fields(&[NAMES, TIMES, LEAF, KEY_TYPE]),
    issuing("issuer/{issuer_ref}/sign/{role}", "Sign a CSR, by this issuer.", &[on(Write, issue::sign)])
        .fields(&[NAMES, TIMES, LEAF, "csr"]),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(VERBATIM),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(VERBATIM),
    Endpoint::new("ocsp", "Ask for the status of a certificate.", &[on(Write, revoke::ocsp_by_post)])
        .open()
        .raw_body()
        .only_reads(),
    Endpoint::new("ocsp/{path}", "The same, with the request in base64.", &[on(Read, revoke::ocsp_by_get)])
        .open(),
    Endpoint::new("revoke", "Revoke a certificate.", &[on(Write, revoke::revoke)])
        .fields(&["serial_number certificate"])
        .shares_no_record(),
    Endpoint::new(
        "revoke-with-key",
        "Revoke a certificate, with its private key as the proof.",
        &[on(Write, revoke::revoke)],
    )
    .fields(&["serial_number certificate private_key"])
    .shares_no_record(),
    authority("ca", "The default issuer, in DER."),
    authority("ca/pem", "The default issuer, in PEM."),
    authority("cert/ca", "The default issuer, in JSON."),
    authority("cert/ca/raw", "The default issuer, in DER."),
    authority("cert/ca/raw/pem", "The default issuer, in PEM."),
    authority("ca_chain", "The chain of the default issuer, in PEM."),
    authority("cert/ca_chain", "The chain of the default issuer, in JSON."),
    crl("crl", "The CRL of the default issuer, in DER."),
    crl("crl/pem", "The CRL of the default issuer, in PEM."),
    crl("crl/delta", "The delta CRL of the default issuer, in DER."),
    crl("crl/delta/pem", "The delta CRL of the default issuer, in PEM."),
    crl("cert/crl", "The CRL of the default issuer, in JSON."),
    crl("cert/crl/raw", "The CRL of the default issuer, in DER."),
    crl("cert/crl/raw/pem", "The CRL of the default issuer, in PEM."),
    crl("cert/delta-crl", "The delta CRL of the default issuer, in JSON."),
    crl("cert/delta-crl/raw", "The delta CRL of the default issuer, in DER."),
    crl("cert/delta-crl/raw/pem", "The delta CRL of the default issuer, in PEM."),
    crl("issuer/{issuer_ref}/crl", "The CRL of an issuer, in JSON."),
    crl("issuer/{issuer_ref}/crl/der", "The CRL of an issuer, in DER."),
    crl("issuer/{issuer_ref}/crl/pem", "The CRL of an issuer, in PEM."),
    crl("issuer/{issuer_ref}/crl/delta", "The delta CRL of an issuer, in JSON."),
    crl("issuer/{issuer_ref}/crl/delta/der", "The delta CRL of an issuer, in DER."),
    crl("issuer/{issuer_ref}/crl/delta/pem", "The delta CRL of an issuer, in PEM."),
    Endpoint::new("crl/rotate", "Sign all CRLs again.", &[on(Read, crls::rotate)]),
    Endpoint::new("crl/rotate-delta", "Sign all delta CRLs again.", &[on(Read, crls::rotate)]),
    Endpoint::new(
        "cert/{serial}",
        "A certificate, with the time of its revocation.",
        &[on(Read, certificates::read)],
    )
    .open(),
    Endpoint::new("cert/{serial}/raw", "A certificate, in DER.", &[on(Read, certificates::read)]).open(),
    Endpoint::new("cert/{serial}/raw/pem", "A certificate, in PEM.", &[on(Read, certificates::read)]).open(),
    Endpoint::new("certs", "List the stored certificates.", &[on(List, certificates::list)]),
    Endpoint::new("certs/revoked", "List the revoked certificates.", &[on(List, certificates::list)]),
    Endpoint::new(
        "certs/detailed",
        "List the stored certificates with their names.",
        &[on(List, certificates::list_detailed)],
    ),
    Endpoint::new(
        "expiring",
        "The certificates and issuers that end soon, and the roles that fail then.",
        &[on(Read, expiring::read)],
    ),
    Endpoint::new("roles", "List the roles.", &[on(List, roles::list)]),
    Endpoint::new(
        "roles/{name}",
        "Read, write or delete a role.",
        &[on(Read, roles::read), on(Write, roles::write), on(Patch, roles::write), on(Delete, roles::delete)],
    )
    .fields(&[ROLE, SUBJECT, USAGE, KEY_TYPE]),
    Endpoint::new(
        "root/generate/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(ROOT),
    Endpoint::new(
        "root/rotate/{exported}",
        "Generate a root with the name next.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(ROOT),
    Endpoint::new(
        "issuers/generate/root/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(ROOT),
    Endpoint::new(
        "intermediate/generate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(REQUEST),
    Endpoint::new(
        "issuers/generate/intermediate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(REQUEST),
    Endpoint::new(
        "intermediate/cross-sign",
        "Generate a CSR for a key that exists.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(REQUEST),
    Endpoint::new(
        "root/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[on(Write, authorities::sign_intermediate)],
    )
    .fields(INTERMEDIATE),
    Endpoint::new(
        "root/sign-self-issued",
        "Cross-sign another root.",
        &[on(Write, authorities::sign_self_issued)],
    )
    .fields(&["certificate issuer_ref require_matching_certificate_algorithms"])
    .sudo(&[Write]),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[on(Write, authorities::sign_intermediate)],
    )
    .fields(INTERMEDIATE),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-self-issued",
        "Cross-sign another root.",
        &[on(Write, authorities::sign_self_issued)],
    )
    .fields(&["certificate issuer_ref require_matching_certificate_algorithms"]),
    Endpoint::new("root", "Delete all issuers and keys.", &[on(Delete, issuers::delete_all)]).sudo(&[Delete]),
    Endpoint::new("root/replace", "Make the issuer next the default.", &[on(Write, config::write)])
        .fields(&["default"]),
    Endpoint::new(
        "intermediate/set-signed",
        "Import the certificate of an intermediate, and its chain.",
        &[on(Write, import::import)],
    )
    .fields(&["certificate pem_bundle"]),
    Endpoint::new("issuers/import/cert", "Import issuers.", &[on(Write, import::import)])
        .fields(&["certificate pem_bundle issuer_id"]),
    Endpoint::new("issuers/import/bundle", "Import issuers and keys.", &[on(Write, import::import)])
        .fields(&["certificate pem_bundle"]),
    Endpoint::new("config/ca", "Import issuers and keys.", &[on(Write, import::import)])
        .fields(&["certificate pem_bundle"]),
    Endpoint::new("issuers", "List the issuers.", &[on(List, issuers::list)]).open(),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, change or delete an issuer.",
        &[
            on(Read, issuers::read),
            on(Write, issuers::update),
            on(Patch, issuers::update),
            on(Delete, issuers::delete),
        ],
    )
    .fields(&[ISSUER, URLS]),
    Endpoint::new(
        "issuer/{issuer_ref}/json",
        "The certificate of an issuer, in JSON.",
        &[on(Read, issuers::read_public)],
    )
    .open(),
    Endpoint::new(
        "issuer/{issuer_ref}/der",
        "The certificate of an issuer, in DER.",
        &[on(Read, issuers::read_public)],
    )
    .open(),
    Endpoint::new(
        "issuer/{issuer_ref}/pem",
        "The certificate of an issuer, in PEM.",
        &[on(Read, issuers::read_public)],
    )
    .open(),
    Endpoint::new("issuer/{issuer_ref}/revoke", "Revoke an issuer.", &[on(Write, issuers::revoke)]),
    Endpoint::new(
        "issuer/{issuer_ref}/resign-crls",
        "Join CRLs of the issuer into one.",
        &[on(Write, crls::resign)],
    )
    .fields(&[FOREIGN_CRL, "crls"])
    .only_reads(),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-revocation-list",
        "Sign a CRL with the given entries.",
        &[on(Write, crls::sign_list)],
    )
    .fields(&[FOREIGN_CRL, "revoked_certs extensions"])
    .only_reads(),
    Endpoint::new("keys", "List the keys.", &[on(List, keys::list)]),
    Endpoint::new("keys/generate/{exported}", "Generate a key.", &[with_effects(Write, keys::generate)])
        .fields(&[KEY_TYPE, "key_name private_key_format"]),
    Endpoint::new("keys/import", "Import a key.", &[on(Write, keys::import)])
        .fields(&["key_name pem_bundle"]),
    Endpoint::new(
        "key/{key_ref}",
        "Read, rename or delete a key.",
        &[on(Read, keys::read), on(Write, keys::rename), on(Delete, keys::delete)],
    )
    .fields(&["key_name"]),
    Endpoint::new(
        "config/urls",
        "The URLs that certificates have.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[URLS, "enable_templating"]),
    Endpoint::new(
        "config/cluster",
        "The addresses of the mount.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&["path aia_path"]),
    Endpoint::new(
        "config/crl",
        "The settings of CRLs and OCSP.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[CRL]),
    Endpoint::new(
        "config/auto-tidy",
        "How long expired records are kept.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[TIDY, AUTO_TIDY]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&["default default_follows_latest_issuer"]),
    Endpoint::new("config/keys", "The default key.", &[on(Read, config::read), on(Write, config::write)])
        .fields(&["default"]),
    Endpoint::new("tidy", "Delete expired issuers. All else expires by itself.", &[on(Write, config::tidy)])
        .fields(&[TIDY]),
    Endpoint::new("tidy-cancel", "Has no effect.", &[on(Write, config::cancel_tidy)]),
    Endpoint::new("tidy-status", "Says that tidying has finished.", &[on(Read, config::tidy_status)]),
];
