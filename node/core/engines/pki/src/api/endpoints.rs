//! The table of the engine's paths. Those that need no token only read.

use conclave_kernel::Operation::{Delete, List, Patch, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, Handler, on, with_effects};
use conclave_kernel::backend::schema::PAGE;

use super::{
    authorities, certificates, config, crls, expiring, import, issue, issuers, keys, revoke, roles, schema,
};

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
    .fields(schema::ISSUE),
    issuing("sign/{role}", "Sign a CSR, by the issuer of the role.", &[on(Write, issue::sign)])
        .fields(schema::SIGN),
    issuing(
        "sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(schema::SIGN_VERBATIM),
    issuing(
        "sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(schema::SIGN_VERBATIM),
    issuing(
        "issuer/{issuer_ref}/issue/{role}",
        "Issue a certificate and its key, by this issuer.",
        &[with_effects(Write, issue::issue)],
    )
    .fields(schema::ISSUE),
    issuing("issuer/{issuer_ref}/sign/{role}", "Sign a CSR, by this issuer.", &[on(Write, issue::sign)])
        .fields(schema::SIGN),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(schema::SIGN_VERBATIM),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[on(Write, issue::sign_verbatim)],
    )
    .fields(schema::SIGN_VERBATIM),
    Endpoint::new("ocsp", "Ask for the status of a certificate.", &[on(Write, revoke::ocsp_by_post)])
        .open()
        .raw_answer()
        .raw_body("application/ocsp-request")
        .only_reads(),
    Endpoint::new("ocsp/{path}", "The same, with the request in base64.", &[on(Read, revoke::ocsp_by_get)])
        .open()
        .raw_answer(),
    Endpoint::new("revoke", "Revoke a certificate.", &[on(Write, revoke::revoke)])
        .fields(&[schema::REVOCATION])
        .shares_no_record(),
    Endpoint::new(
        "revoke-with-key",
        "Revoke a certificate, with its private key as the proof.",
        &[on(Write, revoke::revoke)],
    )
    .fields(&[schema::REVOCATION, schema::PRIVATE_KEY])
    .shares_no_record(),
    authority("ca", "The default issuer, in DER.").raw_answer(),
    authority("ca/pem", "The default issuer, in PEM.").raw_answer(),
    authority("cert/ca", "The default issuer, in JSON."),
    authority("cert/ca/raw", "The default issuer, in DER.").raw_answer(),
    authority("cert/ca/raw/pem", "The default issuer, in PEM.").raw_answer(),
    authority("ca_chain", "The chain of the default issuer, in PEM.").raw_answer(),
    authority("cert/ca_chain", "The chain of the default issuer, in JSON."),
    crl("crl", "The CRL of the default issuer, in DER.").raw_answer(),
    crl("crl/pem", "The CRL of the default issuer, in PEM.").raw_answer(),
    crl("crl/delta", "The delta CRL of the default issuer, in DER.").raw_answer(),
    crl("crl/delta/pem", "The delta CRL of the default issuer, in PEM.").raw_answer(),
    crl("cert/crl", "The CRL of the default issuer, in JSON."),
    crl("cert/crl/raw", "The CRL of the default issuer, in DER.").raw_answer(),
    crl("cert/crl/raw/pem", "The CRL of the default issuer, in PEM.").raw_answer(),
    crl("cert/delta-crl", "The delta CRL of the default issuer, in JSON."),
    crl("cert/delta-crl/raw", "The delta CRL of the default issuer, in DER.").raw_answer(),
    crl("cert/delta-crl/raw/pem", "The delta CRL of the default issuer, in PEM.").raw_answer(),
    crl("issuer/{issuer_ref}/crl", "The CRL of an issuer, in JSON."),
    crl("issuer/{issuer_ref}/crl/der", "The CRL of an issuer, in DER.").raw_answer(),
    crl("issuer/{issuer_ref}/crl/pem", "The CRL of an issuer, in PEM.").raw_answer(),
    crl("issuer/{issuer_ref}/crl/delta", "The delta CRL of an issuer, in JSON."),
    crl("issuer/{issuer_ref}/crl/delta/der", "The delta CRL of an issuer, in DER.").raw_answer(),
    crl("issuer/{issuer_ref}/crl/delta/pem", "The delta CRL of an issuer, in PEM.").raw_answer(),
    Endpoint::new("cert/crls", "The CRLs of all issuers, in JSON.", &[on(Read, crls::read_all)]).open(),
    Endpoint::new("crls/pem", "The CRLs of all issuers, in PEM.", &[on(Read, crls::read_all)])
        .open()
        .raw_answer(),
    Endpoint::new("crl/rotate", "Sign all CRLs again.", &[on(Read, crls::rotate)]),
    Endpoint::new("crl/rotate-delta", "Sign all delta CRLs again.", &[on(Read, crls::rotate)]),
    Endpoint::new(
        "cert/{serial}",
        "A certificate, with the time of its revocation.",
        &[on(Read, certificates::read)],
    )
    .parameters(&[schema::SERIAL_IN_PATH])
    .open(),
    Endpoint::new("cert/{serial}/raw", "A certificate, in DER.", &[on(Read, certificates::read)])
        .parameters(&[schema::SERIAL_IN_PATH])
        .open()
        .raw_answer(),
    Endpoint::new("cert/{serial}/raw/pem", "A certificate, in PEM.", &[on(Read, certificates::read)])
        .parameters(&[schema::SERIAL_IN_PATH])
        .open()
        .raw_answer(),
    Endpoint::new("certs", "List the stored certificates.", &[on(List, certificates::list)])
        .parameters(&[PAGE]),
    Endpoint::new("certs/revoked", "List the revoked certificates.", &[on(List, certificates::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "certs/detailed",
        "List the stored certificates with their names.",
        &[on(List, certificates::list_detailed)],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "expiring",
        "The certificates and issuers that end soon, and the roles that fail then.",
        &[on(Read, expiring::read)],
    )
    .parameters(&[schema::EXPIRING]),
    Endpoint::new("roles", "List the roles.", &[on(List, roles::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "roles/{name}",
        "Read, write or delete a role.",
        &[on(Read, roles::read), on(Write, roles::write), on(Patch, roles::write), on(Delete, roles::delete)],
    )
    .fields(&[schema::ROLE, schema::BACKDATING, schema::SUBJECT, schema::USAGE]),
    Endpoint::new(
        "root/generate/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(schema::ROOT)
    .parameters(&[schema::SOURCE_IN_PATH]),
    Endpoint::new(
        "root/rotate/{exported}",
        "Generate a root with the name next.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(schema::ROOT)
    .parameters(&[schema::SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/root/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root)],
    )
    .fields(schema::ROOT)
    .parameters(&[schema::SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/generate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(schema::NEW_CSR)
    .parameters(&[schema::SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/intermediate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(schema::NEW_CSR)
    .parameters(&[schema::SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/cross-sign",
        "Generate a CSR for a key that exists.",
        &[with_effects(Write, authorities::generate_intermediate)],
    )
    .fields(schema::NEW_CSR),
    Endpoint::new(
        "root/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[on(Write, authorities::sign_intermediate)],
    )
    .fields(schema::SIGN_INTERMEDIATE),
    Endpoint::new(
        "root/sign-self-issued",
        "Cross-sign another root.",
        &[on(Write, authorities::sign_self_issued)],
    )
    .fields(&[schema::SELF_ISSUED, schema::SIGNER])
    .sudo(&[Write]),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[on(Write, authorities::sign_intermediate)],
    )
    .fields(schema::SIGN_INTERMEDIATE),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-self-issued",
        "Cross-sign another root.",
        &[on(Write, authorities::sign_self_issued)],
    )
    .fields(&[schema::SELF_ISSUED, schema::SIGNER]),
    Endpoint::new("root", "Delete all issuers and keys.", &[on(Delete, issuers::delete_all)]).sudo(&[Delete]),
    Endpoint::new("root/replace", "Make the issuer next the default.", &[on(Write, config::write)])
        .fields(&[schema::REPLACEMENT]),
    Endpoint::new(
        "intermediate/set-signed",
        "Import the certificate of an intermediate, and its chain.",
        &[on(Write, import::import)],
    )
    .fields(&[schema::IMPORT]),
    Endpoint::new("issuers/import/cert", "Import issuers.", &[on(Write, import::import)])
        .fields(&[schema::IMPORT, schema::ISSUER_ID]),
    Endpoint::new("issuers/import/bundle", "Import issuers and keys.", &[on(Write, import::import)])
        .fields(&[schema::IMPORT]),
    Endpoint::new("config/ca", "Import issuers and keys.", &[on(Write, import::import)])
        .fields(&[schema::IMPORT]),
    Endpoint::new("issuers", "List the issuers.", &[on(List, issuers::list)]).parameters(&[PAGE]).open(),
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
    .fields(&[schema::ISSUER_NAME, schema::ISSUER, schema::URLS])
    .parameters(&[schema::ISSUER_IN_PATH]),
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
    .open()
    .raw_answer(),
    Endpoint::new(
        "issuer/{issuer_ref}/pem",
        "The certificate of an issuer, in PEM.",
        &[on(Read, issuers::read_public)],
    )
    .open()
    .raw_answer(),
    Endpoint::new("issuer/{issuer_ref}/revoke", "Revoke an issuer.", &[on(Write, issuers::revoke)])
        .no_fields(),
    Endpoint::new(
        "issuer/{issuer_ref}/resign-crls",
        "Join CRLs of the issuer into one.",
        &[on(Write, crls::resign)],
    )
    .fields(&[schema::CRLS, schema::CRL_HEADER])
    .only_reads(),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-revocation-list",
        "Sign a CRL with the given entries.",
        &[on(Write, crls::sign_list)],
    )
    .fields(&[schema::CRL_ENTRIES, schema::CRL_HEADER])
    .only_reads(),
    Endpoint::new("keys", "List the keys.", &[on(List, keys::list)]).parameters(&[PAGE]),
    Endpoint::new("keys/generate/{exported}", "Generate a key.", &[with_effects(Write, keys::generate)])
        .fields(&[schema::NEW_KEY, schema::KEY_NAME, schema::FORMAT, schema::KEY_FORMAT])
        .parameters(&[schema::EXPORT_IN_PATH]),
    Endpoint::new("keys/import", "Import a key.", &[on(Write, keys::import)])
        .fields(&[schema::KEY_IMPORT, schema::KEY_NAME]),
    Endpoint::new(
        "key/{key_ref}",
        "Read, rename or delete a key.",
        &[on(Read, keys::read), on(Write, keys::rename), on(Delete, keys::delete)],
    )
    .fields(&[schema::KEY_NAME])
    .parameters(&[schema::KEY_IN_PATH]),
    Endpoint::new(
        "config/urls",
        "The URLs that certificates have.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[schema::URLS, schema::TEMPLATING]),
    Endpoint::new(
        "config/cluster",
        "The addresses of the mount.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[schema::CLUSTER]),
    Endpoint::new(
        "config/crl",
        "The settings of CRLs and OCSP.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[schema::CRL_CONFIG]),
    Endpoint::new(
        "config/auto-tidy",
        "How long expired records are kept.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[schema::AUTO_TIDY, schema::TIDY]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[on(Read, config::read), on(Write, config::write)],
    )
    .fields(&[schema::DEFAULT, schema::FOLLOWS_LATEST]),
    Endpoint::new("config/keys", "The default key.", &[on(Read, config::read), on(Write, config::write)])
        .fields(&[schema::DEFAULT]),
    Endpoint::new("tidy", "Delete expired issuers. All else expires by itself.", &[on(Write, config::tidy)])
        .fields(&[schema::TIDY]),
    Endpoint::new("tidy-cancel", "Has no effect.", &[on(Write, config::cancel_tidy)]).no_fields(),
    Endpoint::new("tidy-status", "Says that tidying has finished.", &[on(Read, config::tidy_status)]),
];
