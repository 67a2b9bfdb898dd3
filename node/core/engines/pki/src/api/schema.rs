//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, Groups, boolean, choice, duration, ignored, integer, objects, secret, text, texts, time,
};

pub const ISSUE: Groups = &[NAMES, OTHER_NAMES, TIMES, LEAF, ROLE_LEAF, ANY_KEY, FORMAT, KEY_FORMAT];
pub const SIGN: Groups = &[CSR, NAMES, OTHER_NAMES, TIMES, LEAF, ROLE_LEAF, FORMAT];
pub const SIGN_VERBATIM: Groups = &[CSR, VERBATIM, SIGNER, OTHER_NAMES, TIMES, LEAF, USAGE, FORMAT];
pub const ROOT: Groups = &[
    NAMES,
    OTHER_NAMES,
    SUBJECT,
    TIMES,
    BACKDATING,
    ISSUER_NAME,
    NEW_KEY,
    KEY_NAME,
    OLD_KEY,
    USAGE,
    CONSTRAINTS,
    FORMAT,
    KEY_FORMAT,
];
pub const NEW_CSR: Groups =
    &[NAMES, OTHER_NAMES, SUBJECT, NEW_KEY, KEY_NAME, OLD_KEY, USAGE, REQUEST, FORMAT, KEY_FORMAT];
pub const SIGN_INTERMEDIATE: Groups =
    &[CSR, SIGNER, INTERMEDIATE, NAMES, OTHER_NAMES, SUBJECT, TIMES, BACKDATING, USAGE, CONSTRAINTS, FORMAT];

const NAMES: &[Field] = &[
    text("common_name", "The common name (CN) of the subject."),
    texts("alt_names", "Further host names and email addresses."),
    texts("ip_sans", "IP addresses, as alternative names."),
    texts("uri_sans", "URIs, as alternative names."),
    text("serial_number", "The attribute `serialNumber` of the subject, not the certificate's number."),
    boolean("exclude_cn_from_sans", "Do not repeat the common name among the alternative names."),
];

const OTHER_NAMES: &[Field] = &[texts("other_sans", "Other alternative names, each as `OID;UTF8:VALUE`.")];

pub const SUBJECT: &[Field] = &[
    texts("organization", "The subject's organization (O)."),
    texts("ou", "The subject's organizational unit (OU)."),
    texts("country", "The subject's country (C)."),
    texts("province", "The subject's state or province (ST)."),
    texts("locality", "The subject's town (L)."),
    texts("street_address", "The subject's street."),
    texts("postal_code", "The subject's postal code."),
];

const TIMES: &[Field] = &[
    duration("ttl", "Lifetime of the certificate. Default: the role's, or the mount's."),
    time("not_after", "When it ends, in place of `ttl`."),
    time("not_before", "When it begins. Default: a moment ago."),
];

pub const BACKDATING: &[Field] =
    &[duration("not_before_duration", "How far the beginning is dated back. Default: 30s.")];

pub const USAGE: &[Field] = &[
    texts("key_usage", "Key usages, such as `DigitalSignature`. Default: the usual ones."),
    texts("ext_key_usage", "Extended key usages, such as `ServerAuth`."),
    texts("ext_key_usage_oids", "Further extended key usages, as OIDs."),
    integer("signature_bits", "Size of the signature's hash: 256, 384 or 512. Default: what suits the key."),
    boolean("use_pss", "An RSA key signs with PSS."),
];

pub const FORMAT: &[Field] =
    &[choice("format", "pem der pem_bundle", "Encoding of the answer; `der` is in base64. Default: `pem`.")];

pub const KEY_FORMAT: &[Field] =
    &[text("private_key_format", "With `pkcs8`, a returned key is in PKCS#8, not in its type's own format.")];

const CSR: &[Field] =
    &[text("csr", "The certificate signing request, in PEM.").required(), ignored("private_key_format")];

const LEAF: &[Field] = &[boolean("remove_roots_from_chain", "Leave roots out of `ca_chain`.")];

const ROLE_LEAF: &[Field] = &[
    texts("user_ids", "The attributes `UID` of the subject."),
    // Only the path can overrule the role's issuer: policies are about paths.
    ignored("issuer_ref"),
];

const ANY_KEY: &[Field] = &[
    choice("key_type", "rsa ec ed25519", "Type of the key, only for a role with the type `any`."),
    integer("key_bits", "Size of that key. Default: 2048 for RSA, 256 for EC."),
];

const VERBATIM: &[Field] = &[
    text("role", "A role to take issuer and lifetime from, unless the path names one."),
    boolean("basic_constraints_valid_for_non_ca", "Add basic constraints that say `CA:FALSE`."),
    ignored("common_name alt_names ip_sans uri_sans serial_number exclude_cn_from_sans user_ids"),
];

pub const SIGNER: &[Field] =
    &[text("issuer_ref", "The issuer, unless the path or a role names one. Default: `default`.")];

pub const NEW_KEY: &[Field] = &[
    choice("key_type", "rsa ec ed25519", "Type of a new key. Default: `rsa`."),
    integer("key_bits", "For RSA 2048 (default), 3072 or 4096; for EC 256 (default), 384 or 521."),
];

pub const KEY_NAME: &[Field] = &[text("key_name", "A name to use in place of the key's ID.")];

const OLD_KEY: &[Field] = &[text("key_ref", "The name or ID of an existing key. Default: `default`.")];

pub const ISSUER_NAME: &[Field] = &[text("issuer_name", "A name to use in place of the issuer's ID.")];

const CONSTRAINTS: &[Field] = &[
    integer("max_path_length", "Levels of authorities below it. Default: as many as its signer allows."),
    texts("permitted_dns_domains", "It may certify only host names in these domains."),
    texts("excluded_dns_domains", "It must not certify host names in these domains."),
    texts("permitted_ip_ranges", "It may certify only addresses in these networks."),
    texts("excluded_ip_ranges", "It must not certify addresses in these networks."),
    texts("permitted_email_addresses", "It may certify only these mailboxes or mail domains."),
    texts("excluded_email_addresses", "It must not certify these mailboxes or mail domains."),
    texts("permitted_uri_domains", "It may certify only URIs in these domains."),
    texts("excluded_uri_domains", "It must not certify URIs in these domains."),
];

const REQUEST: &[Field] = &[
    boolean("add_basic_constraints", "The CSR asks for `CA:TRUE`, which some signers need."),
    ignored("ttl not_before not_after not_before_duration"),
];

const INTERMEDIATE: &[Field] = &[
    boolean("use_csr_values", "Take subject, names and extensions from the CSR."),
    text("skid", "The subject key identifier, in hex. Default: derived from the key."),
    boolean("enforce_leaf_not_after_behavior", "Apply the issuer's `leaf_not_after_behavior` here too."),
    boolean("auto_renew", "The mount that imports it gets renewals by itself. Needs `sudo`."),
    ignored("issuer_name"),
];

pub const SELF_ISSUED: &[Field] = &[
    text("certificate", "The other root, in PEM.").required(),
    boolean("require_matching_certificate_algorithms", "Refuse it if its type of key is not the issuer's."),
];

pub const REVOCATION: &[Field] = &[
    text("serial_number", "The serial number in hex, with colons or hyphens."),
    text("certificate", "Or the certificate in PEM, also one that is not stored."),
];

pub const PRIVATE_KEY: &[Field] = &[secret("private_key", "The certificate's key, in PEM.").required()];

pub const ROLE: &[Field] = &[
    text("issuer_ref", "The issuer that signs. Default: `default`."),
    duration("ttl", "Lifetime of a certificate whose request names none. Default: the mount's."),
    duration("max_ttl", "Limit of `ttl` in requests. Default: the mount's."),
    texts("allowed_domains", "Domains of the names. On their own they allow none."),
    boolean("allow_bare_domains", "Allow `allowed_domains` themselves."),
    boolean("allow_subdomains", "Allow the names below `allowed_domains`."),
    boolean("allow_glob_domains", "Read `*` in `allowed_domains` as any text."),
    boolean("allowed_domains_template", "Fill identity templates in `allowed_domains`."),
    boolean("allow_globs_in_identity_templates", "A filled value may have `*`."),
    boolean("allow_any_name", "Allow names in all domains."),
    boolean("allow_localhost", "Allow `localhost`. Default: true."),
    boolean("allow_wildcard_certificates", "Allow names such as `*.example.com`. Default: true."),
    boolean("enforce_hostnames", "Names must be well-formed host names. Default: true."),
    boolean("allow_ip_sans", "Allow IP addresses. Default: true."),
    texts("allowed_ip_sans_cidr", "Networks that they must be in. Default: any."),
    texts("allowed_uri_sans", "Allowed URIs, as globs."),
    boolean("allowed_uri_sans_template", "Fill identity templates in `allowed_uri_sans`."),
    texts("allowed_other_sans", "Allowed other names, each as `OID;UTF8:GLOB`, or `*`."),
    texts("allowed_serial_numbers", "Allowed values of the subject's `serialNumber`, as globs."),
    texts("allowed_user_ids", "Allowed values of the subject's `UID`, as globs."),
    boolean("require_cn", "Each certificate needs a common name. Default: true."),
    texts(
        "cn_validations",
        "What it may be: `hostname`, `email` (default: both), or `disabled` for any text.",
    ),
    boolean("use_csr_common_name", "Take the common name from a CSR. Default: true."),
    boolean("use_csr_sans", "Take the alternative names from a CSR. Default: true."),
    choice("serial_number_source", "json-csr json", "With `json`, `serialNumber` never comes from a CSR."),
    choice("key_type", "rsa ec ed25519 any", "Type of the certificates' keys. Default: `rsa`."),
    integer("key_bits", "Size of new keys, and the least in a CSR. Default: 2048 for RSA, 256 for EC."),
    boolean("server_flag", "Certificates are for TLS servers. Default: true."),
    boolean("client_flag", "Certificates are for TLS clients. Default: true."),
    boolean("code_signing_flag", "Certificates are for signing code."),
    boolean("email_protection_flag", "Certificates are for S/MIME."),
    texts("policy_identifiers", "Certificate policies, as OIDs."),
    boolean("basic_constraints_valid_for_non_ca", "Add basic constraints that say `CA:FALSE`."),
    time("not_before", "A fixed beginning for all certificates."),
    choice(
        "not_before_bound",
        "permit forbid duration",
        "Whether requests may set `not_before`; `duration`: within the backdating. Default: `permit`.",
    ),
    time("not_after", "A fixed end for all certificates."),
    text(
        "not_after_bound",
        "`not_after` in requests: `permit` (default), `forbid`, `ttl-limited` or a time.",
    ),
    boolean("generate_lease", "Each certificate gets a lease, whose revocation revokes it."),
    boolean("no_store", "Do not store certificates. To revoke one, it must then be sent."),
    ignored("name backend allow_token_displayname"),
];

pub const ISSUER: &[Field] = &[
    texts("manual_chain", "The issuers of its chain, itself first. Default: found automatically."),
    choice(
        "leaf_not_after_behavior",
        "err truncate permit always_enforce_err",
        "What to do with a certificate that would outlast the issuer. Default: `err`.",
    ),
    texts("usage", "Any of `issuing-certificates`, `crl-signing` and `ocsp-signing`. Default: all it can."),
    text("revocation_signature_algorithm", "For its CRLs, such as `SHA384WithRSA`. Default: by its key."),
    boolean("enable_aia_url_templating", "Fill templates in its own URLs, as `config/urls` can."),
    boolean("disable_name_constraint_checks", "Issue also for names that its chain forbids."),
    boolean("auto_renew", "Have it renewed by the mount that has signed it with `auto_renew`."),
];

pub const URLS: &[Field] = &[
    texts("issuing_certificates", "URLs of the issuer's certificate."),
    texts("crl_distribution_points", "URLs of the CRL."),
    texts("delta_crl_distribution_points", "URLs of the delta CRL."),
    texts("ocsp_servers", "URLs of the OCSP responder."),
];

pub const TEMPLATING: &[Field] = &[boolean(
    "enable_templating",
    "Fill in `{{issuer_id}}`, `{{cluster_path}}` and `{{cluster_aia_path}}`.",
)];

pub const CLUSTER: &[Field] = &[
    text("path", "The URL at which clients reach this mount. ACME needs it."),
    text("aia_path", "Another URL of it for certificates and CRLs, usually without TLS."),
];

pub const IMPORT: &[Field] = &[
    secret("pem_bundle", "Certificates in PEM, and unencrypted keys where the path imports keys."),
    text("certificate", "Or certificates only, in PEM."),
];

pub const ISSUER_ID: &[Field] = &[text("issuer_id", "The UUID that a single issuer had on another server.")];

pub const KEY_IMPORT: &[Field] = &[secret("pem_bundle", "One unencrypted private key, in PEM.").required()];

pub const DEFAULT: &[Field] = &[text("default", "The name or ID of the new default.").required()];

pub const REPLACEMENT: &[Field] = &[text("default", "The issuer's name or ID. Default: `next`.")];

pub const FOLLOWS_LATEST: &[Field] =
    &[boolean("default_follows_latest_issuer", "Each new issuer with a key becomes the default.")];

pub const CRL_CONFIG: &[Field] = &[
    duration("expiry", "Lifetime of a CRL. Default: 72h."),
    boolean("disable", "Publish no revocations in CRLs."),
    boolean("ocsp_disable", "Turn the OCSP responder off."),
    duration("ocsp_expiry", "Lifetime of an OCSP answer; with 0 it names none. Default: 12h."),
    boolean("auto_rebuild", "A revocation does not wait for its CRL. CRLs are renewed in any case."),
    duration("auto_rebuild_grace_period", "How long before its end a CRL is renewed. Default: 12h."),
    boolean("enable_delta", "Publish delta CRLs. Needs `auto_rebuild`."),
    duration(
        "delta_rebuild_interval",
        "Must be shorter than `expiry`, and has no other effect. Default: 15m.",
    ),
    boolean("allow_expired_cert_revocation", "Expired certificates can be revoked too."),
];

pub const CRL_HEADER: &[Field] = &[
    integer("crl_number", "The number of the new CRL."),
    integer("delta_crl_base_number", "Makes it a delta of the CRL with this number."),
    duration("next_update", "Its lifetime. Default: 72h."),
    choice("format", "pem der", "Its encoding; `der` is in base64. Default: `pem`."),
];

pub const CRLS: &[Field] = &[texts("crls", "CRLs that the issuer has signed, each in PEM.")];

pub const CRL_ENTRIES: &[Field] = &[
    objects("revoked_certs", "Entries with `serial_number`, `revocation_time` and perhaps `extensions`."),
    objects("extensions", "Extensions of the CRL, with `id`, `critical`, and `value` as DER in base64."),
];

pub const TIDY: &[Field] = &[
    boolean("tidy_expired_issuers", "Delete issuers that have expired."),
    duration("issuer_safety_buffer", "How long they are kept after their end. Default: 365 days."),
    ignored("safety_buffer revoked_safety_buffer acme_account_safety_buffer tidy_acme page_size"),
    ignored("pause_duration tidy_cert_store tidy_revoked_certs tidy_revocation_list tidy_invalid_certs"),
    ignored("tidy_revoked_cert_issuer_associations tidy_move_legacy_ca_bundle"),
];

pub const AUTO_TIDY: &[Field] = &[
    boolean("enabled", "Let `tidy_expired_issuers` act by itself. Default: true."),
    duration("safety_buffer", "How long certificates are kept after their end. Default: 72h."),
    duration("revoked_safety_buffer", "How long revocations are kept after that end. Default: 72h."),
    boolean("tidy_acme", "Delete ACME accounts that are no longer used."),
    duration("acme_account_safety_buffer", "How long they are kept first. Default: 30 days."),
    ignored("interval_duration maintain_stored_certificate_counts publish_stored_certificate_count_metrics"),
];

pub const EXPIRING: &[Field] = &[
    duration("within", "How far to look ahead. Default: 30 days."),
    boolean("include_replaced", "Also certificates for whose names there is a later one."),
    text("after", "The value of `next` in the previous answer."),
    integer("limit", "Certificates in one answer, up to 50000. Default: 1000."),
];

pub const ISSUER_IN_PATH: &[Field] = &[text("issuer_ref", "The issuer's name or ID, or `default`.")];

pub const KEY_IN_PATH: &[Field] = &[text("key_ref", "The key's name or ID, or `default`.")];

pub const SERIAL_IN_PATH: &[Field] = &[text("serial", "The serial number in hex, with colons or hyphens.")];

pub const SOURCE_IN_PATH: &[Field] = &[choice(
    "exported",
    "internal exported existing",
    "A new key, one that is also returned, or `key_ref`.",
)];

pub const EXPORT_IN_PATH: &[Field] =
    &[choice("exported", "internal exported", "Whether the private key is returned.")];
