//! The fields and parameters of the method's requests.

use conclave_kernel::backend::schema::{Field, boolean, duration, ignored, integer, text, texts};

pub const LOGIN: &[Field] = &[text("name", "The role. Default: any that accepts the certificate.")];

pub const CONFIG: &[Field] = &[
    boolean("disable_binding", "Tokens can be renewed without the key that has logged in."),
    boolean(
        "enable_identity_alias_metadata",
        "The alias gets the metadata of the token, for policy templates.",
    ),
    ignored("enable_metadata_on_failures ocsp_cache_size role_cache_size"),
];

pub const ROLE: &[Field] = &[
    text("certificate", "Trusted authorities, or one client's certificate, in PEM. A new role needs it."),
    text("display_name", "The display name of tokens. Default: the role's name."),
    texts("allowed_common_names", "The common name must match one of these globs."),
    texts("allowed_dns_sans", "A DNS name must match one of these globs."),
    texts("allowed_email_sans", "An email address must match one of these globs."),
    texts("allowed_uri_sans", "A URI must match one of these globs."),
    texts("allowed_organizational_units", "An organizational unit must match one of these globs."),
    texts("allowed_names", "The common name, a DNS name or an email address must match one of these."),
    texts("required_extensions", "Extensions that the certificate must have, each as `OID:GLOB`."),
    texts("allowed_metadata_extensions", "OIDs of extensions whose values become metadata of the token."),
    boolean("ocsp_enabled", "Ask an OCSP responder whether the certificate is revoked."),
    text("ocsp_ca_certificates", "Further authorities for responders' signatures and TLS, in PEM."),
    texts("ocsp_servers_override", "URLs of responders, in place of those in the certificate."),
    boolean("ocsp_fail_open", "Accept the certificate if no responder gives a valid answer."),
    boolean("ocsp_query_all_servers", "All responders must confirm it, not only the first."),
    integer("lease", "Older name of `token_ttl`, in seconds."),
    texts("allowed_organizations", "An organization must match one of these globs."),
    duration("ocsp_this_update_max_age", "How old the `thisUpdate` of an answer may be. Default: any age."),
    ignored("name ocsp_max_retries"),
];

pub const CRL: &[Field] = &[text("crl", "One revocation list, in PEM.").required(), ignored("name url")];
