//! The table of the engine's endpoints, apart from those in `acme/endpoints.rs`. In this table, the endpoints that need
//! no token only read.

use conclave_api::pki::ExpiringRequest;
use conclave_kernel::Operation::{Delete, List, Patch, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, Handler, on, with_payload};
use conclave_kernel::backend::schema::{Field, PAGE, choice, text};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::word_search::SearchRequest;
use conclave_schema::Choice;

use super::authorities::KeySource;
use super::{
    authorities, certificates, config, crls, expiring, import, issue, issuers, keys, revoke, roles, search,
};

const ISSUER_IN_PATH: &[Field] = &[text("issuer_ref", "The issuer's name or ID, or `default`.")];

const KEY_IN_PATH: &[Field] = &[text("key_ref", "The key's name or ID, or `default`.")];

const SERIAL_IN_PATH: &[Field] = &[text("serial", "The serial number in hex, with colons or hyphens.")];

const SOURCE_IN_PATH: &[Field] =
    &[choice("exported", KeySource::NAMES, "A new key, one that is also returned, or `key_ref`.")];

const EXPORT_IN_PATH: &[Field] =
    &[choice("exported", "internal exported", "Whether the private key is returned.")];

/// Declares an endpoint that issues certificates. It is marked `only_reads`, because with `no_store` it writes
/// nothing. If it does write, the server commits that plan instead of running the handler a second time, so a
/// certificate is signed only once.
const fn issuing(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers).only_reads().shares_no_record()
}

/// Declares an endpoint that needs no token and responds with a file instead of JSON.
const fn public_file(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers).open().raw_answer()
}

/// Declares an endpoint that serves one CRL without a token.
const fn crl(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers).open().headers(&[crls::IF_MODIFIED_SINCE])
}

const fn default_crl_file(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[on(Read, &crls::read_default_raw)];
    crl(pattern, summary, HANDLERS).raw_answer()
}

const fn issuer_crl_file(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[on(Read, &crls::read_raw)];
    crl(pattern, summary, HANDLERS).raw_answer()
}

pub const ENDPOINTS: &[Endpoint] = &[
    issuing(
        "issue/{role}",
        "Issue a certificate and its key, by the issuer of the role.",
        &[with_payload(Write, &issue::issue)],
    ),
    issuing("sign/{role}", "Sign a CSR, by the issuer of the role.", &[with_payload(Write, &issue::sign)]),
    issuing(
        "sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[with_payload(Write, &issue::sign_verbatim)],
    ),
    issuing(
        "sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[with_payload(Write, &issue::sign_verbatim)],
    ),
    issuing(
        "issuer/{issuer_ref}/issue/{role}",
        "Issue a certificate and its key, by this issuer.",
        &[with_payload(Write, &issue::issue)],
    ),
    issuing(
        "issuer/{issuer_ref}/sign/{role}",
        "Sign a CSR, by this issuer.",
        &[with_payload(Write, &issue::sign)],
    ),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[with_payload(Write, &issue::sign_verbatim)],
    ),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[with_payload(Write, &issue::sign_verbatim)],
    ),
    Endpoint::new("ocsp", "Ask for the status of a certificate.", &[on(Write, &revoke::ocsp_by_post)])
        .open()
        .raw_answer()
        .raw_body("application/ocsp-request")
        .only_reads(),
    Endpoint::new("ocsp/{path}", "The same, with the request in base64.", &[on(Read, &revoke::ocsp_by_get)])
        .open()
        .raw_answer(),
    Endpoint::new("revoke", "Revoke a certificate.", &[with_payload(Write, &revoke::revoke)])
        .shares_no_record(),
    Endpoint::new(
        "revoke-with-key",
        "Revoke a certificate, with its private key as the proof.",
        &[with_payload(Write, &revoke::revoke_with_key)],
    )
    .shares_no_record(),
    public_file("ca", "The default issuer, in DER.", &[on(Read, &certificates::read_ca_der)]),
    public_file("ca/pem", "The default issuer, in PEM.", &[on(Read, &certificates::read_ca_pem)]),
    Endpoint::new("cert/ca", "The default issuer, in JSON.", &[on(Read, &certificates::read_ca)]).open(),
    public_file("cert/ca/raw", "The default issuer, in DER.", &[on(Read, &certificates::read_ca_der)]),
    public_file("cert/ca/raw/pem", "The default issuer, in PEM.", &[on(Read, &certificates::read_ca_pem)]),
    public_file(
        "ca_chain",
        "The chain of the default issuer, in PEM.",
        &[on(Read, &certificates::read_ca_chain_pem)],
    ),
    Endpoint::new(
        "cert/ca_chain",
        "The chain of the default issuer, in JSON.",
        &[on(Read, &certificates::read_ca_chain)],
    )
    .open(),
    default_crl_file("crl", "The CRL of the default issuer, in DER."),
    default_crl_file("crl/pem", "The CRL of the default issuer, in PEM."),
    default_crl_file("crl/delta", "The delta CRL of the default issuer, in DER."),
    default_crl_file("crl/delta/pem", "The delta CRL of the default issuer, in PEM."),
    crl("cert/crl", "The CRL of the default issuer, in JSON.", &[on(Read, &crls::read_default)]),
    default_crl_file("cert/crl/raw", "The CRL of the default issuer, in DER."),
    default_crl_file("cert/crl/raw/pem", "The CRL of the default issuer, in PEM."),
    crl("cert/delta-crl", "The delta CRL of the default issuer, in JSON.", &[on(Read, &crls::read_default)]),
    default_crl_file("cert/delta-crl/raw", "The delta CRL of the default issuer, in DER."),
    default_crl_file("cert/delta-crl/raw/pem", "The delta CRL of the default issuer, in PEM."),
    crl("issuer/{issuer_ref}/crl", "The CRL of an issuer, in JSON.", &[on(Read, &crls::read)]),
    issuer_crl_file("issuer/{issuer_ref}/crl/der", "The CRL of an issuer, in DER."),
    issuer_crl_file("issuer/{issuer_ref}/crl/pem", "The CRL of an issuer, in PEM."),
    crl("issuer/{issuer_ref}/crl/delta", "The delta CRL of an issuer, in JSON.", &[on(Read, &crls::read)]),
    issuer_crl_file("issuer/{issuer_ref}/crl/delta/der", "The delta CRL of an issuer, in DER."),
    issuer_crl_file("issuer/{issuer_ref}/crl/delta/pem", "The delta CRL of an issuer, in PEM."),
    Endpoint::new("cert/crls", "The CRLs of all issuers, in JSON.", &[on(Read, &crls::read_all)]).open(),
    public_file("crls/pem", "The CRLs of all issuers, in PEM.", &[on(Read, &crls::read_all_raw)]),
    Endpoint::new("crl/rotate", "Sign all CRLs again.", &[on(Read, &crls::rotate)]),
    Endpoint::new("crl/rotate-delta", "Sign all delta CRLs again.", &[on(Read, &crls::rotate)]),
    Endpoint::new(
        "cert/{serial}",
        "A certificate, with the time of its revocation.",
        &[on(Read, &certificates::read)],
    )
    .parameters(&[SERIAL_IN_PATH])
    .open(),
    public_file("cert/{serial}/raw", "A certificate, in DER.", &[on(Read, &certificates::read_der)])
        .parameters(&[SERIAL_IN_PATH]),
    public_file("cert/{serial}/raw/pem", "A certificate, in PEM.", &[on(Read, &certificates::read_pem)])
        .parameters(&[SERIAL_IN_PATH]),
    Endpoint::new("certs", "List the stored certificates.", &[on(List, &certificates::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "certs/revoked",
        "List the revoked certificates.",
        &[on(List, &certificates::list_revoked)],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "certs/detailed",
        "List the stored certificates with their names.",
        &[on(List, &certificates::list_detailed)],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "certs/search",
        "Find stored certificates by name, serial number, role or requester, the newest first.",
        &[on(Read, &search::read)],
    )
    .parameters(&[search::StateFilter::FIELDS, SearchRequest::FIELDS, PageRequest::FIELDS]),
    Endpoint::new(
        "expiring",
        "The certificates and issuers that expire soon, and the roles that fail then.",
        &[on(Read, &expiring::read)],
    )
    .parameters(&[ExpiringRequest::FIELDS]),
    Endpoint::new("roles", "List the roles.", &[on(List, &roles::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "roles/{name}",
        "Read, write or delete a role.",
        &[
            on(Read, &roles::read),
            with_payload(Write, &roles::write),
            with_payload(Patch, &roles::write),
            on(Delete, &roles::delete),
        ],
    ),
    Endpoint::new(
        "root/generate/{exported}",
        "Generate a root.",
        &[with_payload(Write, &authorities::generate_root)],
    )
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "root/rotate/{exported}",
        "Generate a root with the name next.",
        &[with_payload(Write, &authorities::generate_root)],
    )
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/root/{exported}",
        "Generate a root.",
        &[with_payload(Write, &authorities::generate_root)],
    )
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/generate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_payload(Write, &authorities::generate_intermediate)],
    )
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/intermediate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_payload(Write, &authorities::generate_intermediate)],
    )
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/cross-sign",
        "Generate a CSR for a key that exists.",
        &[with_payload(Write, &authorities::generate_intermediate)],
    ),
    Endpoint::new(
        "root/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[with_payload(Write, &authorities::sign_intermediate)],
    ),
    Endpoint::new(
        "root/sign-self-issued",
        "Cross-sign another root.",
        &[with_payload(Write, &authorities::sign_self_issued)],
    )
    .sudo(&[Write]),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[with_payload(Write, &authorities::sign_intermediate)],
    ),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-self-issued",
        "Cross-sign another root.",
        &[with_payload(Write, &authorities::sign_self_issued)],
    ),
    Endpoint::new("root", "Delete all issuers and keys.", &[on(Delete, &issuers::delete_all)])
        .sudo(&[Delete]),
    Endpoint::new(
        "root/replace",
        "Make the issuer next the default.",
        &[with_payload(Write, &config::replace_root)],
    ),
    Endpoint::new(
        "intermediate/set-signed",
        "Import the certificate of an intermediate, and its chain.",
        &[with_payload(Write, &import::import)],
    ),
    Endpoint::new("issuers/import/cert", "Import issuers.", &[with_payload(Write, &import::import_with_id)]),
    Endpoint::new(
        "issuers/import/bundle",
        "Import issuers and keys.",
        &[with_payload(Write, &import::import)],
    ),
    Endpoint::new("config/ca", "Import issuers and keys.", &[with_payload(Write, &import::import)]),
    Endpoint::new("issuers", "List the issuers.", &[on(List, &issuers::list)]).parameters(&[PAGE]).open(),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, change or delete an issuer.",
        &[
            on(Read, &issuers::read),
            with_payload(Write, &issuers::update),
            with_payload(Patch, &issuers::update),
            on(Delete, &issuers::delete),
        ],
    )
    .parameters(&[ISSUER_IN_PATH]),
    Endpoint::new(
        "issuer/{issuer_ref}/json",
        "The certificate of an issuer, in JSON.",
        &[on(Read, &issuers::read_public)],
    )
    .open(),
    public_file(
        "issuer/{issuer_ref}/der",
        "The certificate of an issuer, in DER.",
        &[on(Read, &issuers::read_der)],
    ),
    public_file(
        "issuer/{issuer_ref}/pem",
        "The certificate of an issuer, in PEM.",
        &[on(Read, &issuers::read_pem)],
    ),
    Endpoint::new("issuer/{issuer_ref}/revoke", "Revoke an issuer.", &[on(Write, &issuers::revoke)]),
    Endpoint::new(
        "issuer/{issuer_ref}/resign-crls",
        "Join CRLs of the issuer into one.",
        &[with_payload(Write, &crls::resign)],
    )
    .only_reads(),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-revocation-list",
        "Sign a CRL with the given entries.",
        &[with_payload(Write, &crls::sign_list)],
    )
    .only_reads(),
    Endpoint::new("keys", "List the keys.", &[on(List, &keys::list)]).parameters(&[PAGE]),
    Endpoint::new("keys/generate/{exported}", "Generate a key.", &[with_payload(Write, &keys::generate)])
        .parameters(&[EXPORT_IN_PATH]),
    Endpoint::new("keys/import", "Import a key.", &[with_payload(Write, &keys::import)]),
    Endpoint::new(
        "key/{key_ref}",
        "Read, rename or delete a key.",
        &[on(Read, &keys::read), with_payload(Write, &keys::rename), on(Delete, &keys::delete)],
    )
    .parameters(&[KEY_IN_PATH]),
    Endpoint::new(
        "config/urls",
        "The URLs that certificates have.",
        &[on(Read, &config::read_urls), with_payload(Write, &config::write_urls)],
    ),
    Endpoint::new(
        "config/cluster",
        "The addresses of the mount.",
        &[on(Read, &config::read_cluster), with_payload(Write, &config::write_cluster)],
    ),
    Endpoint::new(
        "config/crl",
        "The settings of CRLs and OCSP.",
        &[on(Read, &config::read_crl), with_payload(Write, &config::write_crl)],
    ),
    Endpoint::new(
        "config/auto-tidy",
        "How long expired records are kept.",
        &[on(Read, &config::read_auto_tidy), with_payload(Write, &config::write_auto_tidy)],
    ),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[on(Read, &config::read_default_issuer), with_payload(Write, &config::write_default_issuer)],
    ),
    Endpoint::new(
        "config/keys",
        "The default key.",
        &[on(Read, &config::read_default_key), with_payload(Write, &config::write_default_key)],
    ),
    Endpoint::new(
        "tidy",
        "Delete expired issuers. All else expires by itself.",
        &[with_payload(Write, &config::tidy)],
    ),
    Endpoint::new("tidy-cancel", "Has no effect.", &[on(Write, &config::cancel_tidy)]),
    Endpoint::new("tidy-status", "Says that tidying has finished.", &[on(Read, &config::tidy_status)]),
];
