//! The table of the engine's endpoints. The endpoints that need no token only read.

use conclave_api::pki::{
    ExpiringRequest, ImportIssuersRequest, KeyName, NewCsrRequest, PkiCertificate, PkiCluster, PkiCsr,
    PkiDefaultIssuer, PkiExpiring, PkiIntermediate, PkiIssuer, PkiIssuerInfo, PkiLeaf, PkiPublicIssuer,
    PkiRoot, PkiUrls, RootRequest, SignIntermediateRequest,
};
use conclave_kernel::Operation::{Delete, List, Patch, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, Handler, legacy_on, with_effects};
use conclave_kernel::backend::schema::{Field, PAGE, choice, text};
use conclave_schema::Response;
use conclave_schema::list::KeysWithInfo;

use super::{authorities, certificates, config, crls, expiring, import, issue, issuers, keys, revoke, roles};
use crate::role::Role;
use crate::settings::{CrlSettings, TidyIssuers, TidySettings};

const ISSUER_IN_PATH: &[Field] = &[text("issuer_ref", "The issuer's name or ID, or `default`.")];

const KEY_IN_PATH: &[Field] = &[text("key_ref", "The key's name or ID, or `default`.")];

const SERIAL_IN_PATH: &[Field] = &[text("serial", "The serial number in hex, with colons or hyphens.")];

const SOURCE_IN_PATH: &[Field] = &[choice(
    "exported",
    "internal exported existing",
    "A new key, one that is also returned, or `key_ref`.",
)];

const EXPORT_IN_PATH: &[Field] =
    &[choice("exported", "internal exported", "Whether the private key is returned.")];

/// Declares an endpoint that issues certificates. It is marked `only_reads`, because with `no_store` it
/// writes nothing. Otherwise its plan is committed as it is, so a certificate is signed only once.
const fn issuing(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers).only_reads().shares_no_record()
}

const fn authority(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[legacy_on(Read, certificates::read_authority).returns::<PkiCertificate>()];
    Endpoint::new(pattern, summary, HANDLERS).open()
}

const fn raw_authority(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[legacy_on(Read, certificates::read_authority)];
    Endpoint::new(pattern, summary, HANDLERS).open().raw_answer()
}

const fn crl<T: Response>(pattern: &'static str, summary: &'static str) -> Endpoint {
    let handlers = const { &[legacy_on(Read, crls::read).returns::<T>()] };
    Endpoint::new(pattern, summary, handlers).open().headers(&[crls::IF_MODIFIED_SINCE])
}

const fn raw_crl(pattern: &'static str, summary: &'static str) -> Endpoint {
    const HANDLERS: &[Handler] = &[legacy_on(Read, crls::read)];
    Endpoint::new(pattern, summary, HANDLERS).open().headers(&[crls::IF_MODIFIED_SINCE]).raw_answer()
}

pub const ENDPOINTS: &[Endpoint] = &[
    issuing(
        "issue/{role}",
        "Issue a certificate and its key, by the issuer of the role.",
        &[with_effects(Write, issue::issue).returns::<PkiLeaf>()],
    )
    .fields(&[issue::IssueRequest::FIELDS]),
    issuing(
        "sign/{role}",
        "Sign a CSR, by the issuer of the role.",
        &[legacy_on(Write, issue::sign).returns::<PkiLeaf>()],
    )
    .fields(&[issue::SignRequest::FIELDS]),
    issuing(
        "sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[legacy_on(Write, issue::sign_verbatim).returns::<PkiLeaf>()],
    )
    .fields(&[issue::VerbatimRequest::FIELDS]),
    issuing(
        "sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[legacy_on(Write, issue::sign_verbatim).returns::<PkiLeaf>()],
    )
    .fields(&[issue::VerbatimRequest::FIELDS]),
    issuing(
        "issuer/{issuer_ref}/issue/{role}",
        "Issue a certificate and its key, by this issuer.",
        &[with_effects(Write, issue::issue).returns::<PkiLeaf>()],
    )
    .fields(&[issue::IssueRequest::FIELDS]),
    issuing(
        "issuer/{issuer_ref}/sign/{role}",
        "Sign a CSR, by this issuer.",
        &[legacy_on(Write, issue::sign).returns::<PkiLeaf>()],
    )
    .fields(&[issue::SignRequest::FIELDS]),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim",
        "Sign a CSR with all its names and extensions.",
        &[legacy_on(Write, issue::sign_verbatim).returns::<PkiLeaf>()],
    )
    .fields(&[issue::VerbatimRequest::FIELDS]),
    issuing(
        "issuer/{issuer_ref}/sign-verbatim/{role}",
        "Sign a CSR as it is, with the lifetime of a role.",
        &[legacy_on(Write, issue::sign_verbatim).returns::<PkiLeaf>()],
    )
    .fields(&[issue::VerbatimRequest::FIELDS]),
    Endpoint::new("ocsp", "Ask for the status of a certificate.", &[legacy_on(Write, revoke::ocsp_by_post)])
        .open()
        .raw_answer()
        .raw_body("application/ocsp-request")
        .only_reads(),
    Endpoint::new(
        "ocsp/{path}",
        "The same, with the request in base64.",
        &[legacy_on(Read, revoke::ocsp_by_get)],
    )
    .open()
    .raw_answer(),
    Endpoint::new(
        "revoke",
        "Revoke a certificate.",
        &[legacy_on(Write, revoke::revoke).returns::<revoke::Revoked>()],
    )
    .fields(&[revoke::RevokeRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new(
        "revoke-with-key",
        "Revoke a certificate, with its private key as the proof.",
        &[legacy_on(Write, revoke::revoke).returns::<revoke::Revoked>()],
    )
    .fields(&[revoke::RevokeRequest::FIELDS, revoke::KeyProof::FIELDS])
    .shares_no_record(),
    raw_authority("ca", "The default issuer, in DER."),
    raw_authority("ca/pem", "The default issuer, in PEM."),
    authority("cert/ca", "The default issuer, in JSON."),
    raw_authority("cert/ca/raw", "The default issuer, in DER."),
    raw_authority("cert/ca/raw/pem", "The default issuer, in PEM."),
    raw_authority("ca_chain", "The chain of the default issuer, in PEM."),
    authority("cert/ca_chain", "The chain of the default issuer, in JSON."),
    raw_crl("crl", "The CRL of the default issuer, in DER."),
    raw_crl("crl/pem", "The CRL of the default issuer, in PEM."),
    raw_crl("crl/delta", "The delta CRL of the default issuer, in DER."),
    raw_crl("crl/delta/pem", "The delta CRL of the default issuer, in PEM."),
    crl::<PkiCertificate>("cert/crl", "The CRL of the default issuer, in JSON."),
    raw_crl("cert/crl/raw", "The CRL of the default issuer, in DER."),
    raw_crl("cert/crl/raw/pem", "The CRL of the default issuer, in PEM."),
    crl::<PkiCertificate>("cert/delta-crl", "The delta CRL of the default issuer, in JSON."),
    raw_crl("cert/delta-crl/raw", "The delta CRL of the default issuer, in DER."),
    raw_crl("cert/delta-crl/raw/pem", "The delta CRL of the default issuer, in PEM."),
    crl::<crls::EncodedCrl>("issuer/{issuer_ref}/crl", "The CRL of an issuer, in JSON."),
    raw_crl("issuer/{issuer_ref}/crl/der", "The CRL of an issuer, in DER."),
    raw_crl("issuer/{issuer_ref}/crl/pem", "The CRL of an issuer, in PEM."),
    crl::<crls::EncodedCrl>("issuer/{issuer_ref}/crl/delta", "The delta CRL of an issuer, in JSON."),
    raw_crl("issuer/{issuer_ref}/crl/delta/der", "The delta CRL of an issuer, in DER."),
    raw_crl("issuer/{issuer_ref}/crl/delta/pem", "The delta CRL of an issuer, in PEM."),
    Endpoint::new(
        "cert/crls",
        "The CRLs of all issuers, in JSON.",
        &[legacy_on(Read, crls::read_all).returns::<crls::EncodedCrl>()],
    )
    .open(),
    Endpoint::new("crls/pem", "The CRLs of all issuers, in PEM.", &[legacy_on(Read, crls::read_all)])
        .open()
        .raw_answer(),
    Endpoint::new(
        "crl/rotate",
        "Sign all CRLs again.",
        &[legacy_on(Read, crls::rotate).returns::<crls::CrlRotation>()],
    ),
    Endpoint::new(
        "crl/rotate-delta",
        "Sign all delta CRLs again.",
        &[legacy_on(Read, crls::rotate).returns::<crls::CrlRotation>()],
    ),
    Endpoint::new(
        "cert/{serial}",
        "A certificate, with the time of its revocation.",
        &[legacy_on(Read, certificates::read).returns::<PkiCertificate>()],
    )
    .parameters(&[SERIAL_IN_PATH])
    .open(),
    Endpoint::new("cert/{serial}/raw", "A certificate, in DER.", &[legacy_on(Read, certificates::read)])
        .parameters(&[SERIAL_IN_PATH])
        .open()
        .raw_answer(),
    Endpoint::new("cert/{serial}/raw/pem", "A certificate, in PEM.", &[legacy_on(Read, certificates::read)])
        .parameters(&[SERIAL_IN_PATH])
        .open()
        .raw_answer(),
    Endpoint::new("certs", "List the stored certificates.", &[legacy_on(List, certificates::list)])
        .parameters(&[PAGE]),
    Endpoint::new("certs/revoked", "List the revoked certificates.", &[legacy_on(List, certificates::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "certs/detailed",
        "List the stored certificates with their names.",
        &[legacy_on(List, certificates::list_detailed)
            .returns::<KeysWithInfo<certificates::CertificateInfo>>()],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "expiring",
        "The certificates and issuers that expire soon, and the roles that fail then.",
        &[legacy_on(Read, expiring::read).returns::<PkiExpiring>()],
    )
    .parameters(&[ExpiringRequest::FIELDS]),
    Endpoint::new("roles", "List the roles.", &[legacy_on(List, roles::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "roles/{name}",
        "Read, write or delete a role.",
        &[
            legacy_on(Read, roles::read).returns::<Role>(),
            legacy_on(Write, roles::write).returns::<Role>(),
            legacy_on(Patch, roles::write).returns::<Role>(),
            legacy_on(Delete, roles::delete),
        ],
    )
    .fields(&[Role::FIELDS]),
    Endpoint::new(
        "root/generate/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root).returns::<PkiRoot>()],
    )
    .fields(&[RootRequest::FIELDS])
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "root/rotate/{exported}",
        "Generate a root with the name next.",
        &[with_effects(Write, authorities::generate_root).returns::<PkiRoot>()],
    )
    .fields(&[RootRequest::FIELDS])
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/root/{exported}",
        "Generate a root.",
        &[with_effects(Write, authorities::generate_root).returns::<PkiRoot>()],
    )
    .fields(&[RootRequest::FIELDS])
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/generate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate).returns::<PkiCsr>()],
    )
    .fields(&[NewCsrRequest::FIELDS])
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "issuers/generate/intermediate/{exported}",
        "Generate the CSR of an intermediate.",
        &[with_effects(Write, authorities::generate_intermediate).returns::<PkiCsr>()],
    )
    .fields(&[NewCsrRequest::FIELDS])
    .parameters(&[SOURCE_IN_PATH]),
    Endpoint::new(
        "intermediate/cross-sign",
        "Generate a CSR for a key that exists.",
        &[with_effects(Write, authorities::generate_intermediate).returns::<PkiCsr>()],
    )
    .fields(&[NewCsrRequest::FIELDS]),
    Endpoint::new(
        "root/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[legacy_on(Write, authorities::sign_intermediate).returns::<PkiIntermediate>()],
    )
    .fields(&[SignIntermediateRequest::FIELDS]),
    Endpoint::new(
        "root/sign-self-issued",
        "Cross-sign another root.",
        &[legacy_on(Write, authorities::sign_self_issued).returns::<authorities::CrossSigned>()],
    )
    .fields(&[authorities::SelfIssuedRequest::FIELDS])
    .sudo(&[Write]),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-intermediate",
        "Sign the CSR of an intermediate.",
        &[legacy_on(Write, authorities::sign_intermediate).returns::<PkiIntermediate>()],
    )
    .fields(&[SignIntermediateRequest::FIELDS]),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-self-issued",
        "Cross-sign another root.",
        &[legacy_on(Write, authorities::sign_self_issued).returns::<authorities::CrossSigned>()],
    )
    .fields(&[authorities::SelfIssuedRequest::FIELDS]),
    Endpoint::new("root", "Delete all issuers and keys.", &[legacy_on(Delete, issuers::delete_all)])
        .sudo(&[Delete]),
    Endpoint::new(
        "root/replace",
        "Make the issuer next the default.",
        &[legacy_on(Write, config::write).returns::<PkiDefaultIssuer>()],
    )
    .fields(&[config::Replacement::FIELDS, config::FollowsLatest::FIELDS]),
    Endpoint::new(
        "intermediate/set-signed",
        "Import the certificate of an intermediate, and its chain.",
        &[legacy_on(Write, import::import).returns::<import::ImportedIssuers>()],
    )
    .fields(&[ImportIssuersRequest::FIELDS]),
    Endpoint::new(
        "issuers/import/cert",
        "Import issuers.",
        &[legacy_on(Write, import::import).returns::<import::ImportedIssuers>()],
    )
    .fields(&[ImportIssuersRequest::FIELDS, import::IssuerId::FIELDS]),
    Endpoint::new(
        "issuers/import/bundle",
        "Import issuers and keys.",
        &[legacy_on(Write, import::import).returns::<import::ImportedIssuers>()],
    )
    .fields(&[ImportIssuersRequest::FIELDS]),
    Endpoint::new(
        "config/ca",
        "Import issuers and keys.",
        &[legacy_on(Write, import::import).returns::<import::ImportedIssuers>()],
    )
    .fields(&[ImportIssuersRequest::FIELDS]),
    Endpoint::new(
        "issuers",
        "List the issuers.",
        &[legacy_on(List, issuers::list).returns::<KeysWithInfo<PkiIssuerInfo>>()],
    )
    .parameters(&[PAGE])
    .open(),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, change or delete an issuer.",
        &[
            legacy_on(Read, issuers::read).returns::<PkiIssuer>(),
            legacy_on(Write, issuers::update).returns::<PkiIssuer>(),
            legacy_on(Patch, issuers::update).returns::<PkiIssuer>(),
            legacy_on(Delete, issuers::delete),
        ],
    )
    .fields(&[issuers::Settings::FIELDS])
    .parameters(&[ISSUER_IN_PATH]),
    Endpoint::new(
        "issuer/{issuer_ref}/json",
        "The certificate of an issuer, in JSON.",
        &[legacy_on(Read, issuers::read_public).returns::<PkiPublicIssuer>()],
    )
    .open(),
    Endpoint::new(
        "issuer/{issuer_ref}/der",
        "The certificate of an issuer, in DER.",
        &[legacy_on(Read, issuers::read_public)],
    )
    .open()
    .raw_answer(),
    Endpoint::new(
        "issuer/{issuer_ref}/pem",
        "The certificate of an issuer, in PEM.",
        &[legacy_on(Read, issuers::read_public)],
    )
    .open()
    .raw_answer(),
    Endpoint::new(
        "issuer/{issuer_ref}/revoke",
        "Revoke an issuer.",
        &[legacy_on(Write, issuers::revoke).returns::<PkiIssuer>()],
    )
    .no_fields(),
    Endpoint::new(
        "issuer/{issuer_ref}/resign-crls",
        "Join CRLs of the issuer into one.",
        &[legacy_on(Write, crls::resign).returns::<crls::EncodedCrl>()],
    )
    .fields(&[crls::ResignRequest::FIELDS])
    .only_reads(),
    Endpoint::new(
        "issuer/{issuer_ref}/sign-revocation-list",
        "Sign a CRL with the given entries.",
        &[legacy_on(Write, crls::sign_list).returns::<crls::EncodedCrl>()],
    )
    .fields(&[crls::SignListRequest::FIELDS])
    .only_reads(),
    Endpoint::new(
        "keys",
        "List the keys.",
        &[legacy_on(List, keys::list).returns::<KeysWithInfo<keys::KeyInfo>>()],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "keys/generate/{exported}",
        "Generate a key.",
        &[with_effects(Write, keys::generate).returns::<keys::KeyDetails>()],
    )
    .fields(&[keys::GenerateRequest::FIELDS])
    .parameters(&[EXPORT_IN_PATH]),
    Endpoint::new(
        "keys/import",
        "Import a key.",
        &[legacy_on(Write, keys::import).returns::<keys::KeyDetails>()],
    )
    .fields(&[keys::ImportRequest::FIELDS]),
    Endpoint::new(
        "key/{key_ref}",
        "Read, rename or delete a key.",
        &[
            legacy_on(Read, keys::read).returns::<keys::KeyDetails>(),
            legacy_on(Write, keys::rename).returns::<keys::KeyDetails>(),
            legacy_on(Delete, keys::delete),
        ],
    )
    .fields(&[KeyName::FIELDS])
    .parameters(&[KEY_IN_PATH]),
    Endpoint::new(
        "config/urls",
        "The URLs that certificates have.",
        &[
            legacy_on(Read, config::read).returns::<PkiUrls>(),
            legacy_on(Write, config::write).returns::<PkiUrls>(),
        ],
    )
    .fields(&[PkiUrls::FIELDS]),
    Endpoint::new(
        "config/cluster",
        "The addresses of the mount.",
        &[
            legacy_on(Read, config::read).returns::<PkiCluster>(),
            legacy_on(Write, config::write).returns::<PkiCluster>(),
        ],
    )
    .fields(&[PkiCluster::FIELDS]),
    Endpoint::new(
        "config/crl",
        "The settings of CRLs and OCSP.",
        &[
            legacy_on(Read, config::read).returns::<CrlSettings>(),
            legacy_on(Write, config::write).returns::<CrlSettings>(),
        ],
    )
    .fields(&[CrlSettings::FIELDS]),
    Endpoint::new(
        "config/auto-tidy",
        "How long expired records are kept.",
        &[
            legacy_on(Read, config::read).returns::<TidySettings>(),
            legacy_on(Write, config::write).returns::<TidySettings>(),
        ],
    )
    .fields(&[TidySettings::FIELDS]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[
            legacy_on(Read, config::read).returns::<PkiDefaultIssuer>(),
            legacy_on(Write, config::write).returns::<PkiDefaultIssuer>(),
        ],
    )
    .fields(&[config::NewDefault::FIELDS, config::FollowsLatest::FIELDS]),
    Endpoint::new(
        "config/keys",
        "The default key.",
        &[
            legacy_on(Read, config::read).returns::<config::DefaultKey>(),
            legacy_on(Write, config::write).returns::<config::DefaultKey>(),
        ],
    )
    .fields(&[config::NewDefault::FIELDS]),
    Endpoint::new(
        "tidy",
        "Delete expired issuers. All else expires by itself.",
        &[legacy_on(Write, config::tidy)],
    )
    .fields(&[TidyIssuers::FIELDS]),
    Endpoint::new("tidy-cancel", "Has no effect.", &[legacy_on(Write, config::cancel_tidy)]).no_fields(),
    Endpoint::new(
        "tidy-status",
        "Says that tidying has finished.",
        &[legacy_on(Read, config::tidy_status).returns::<config::TidyStatus>()],
    ),
];
