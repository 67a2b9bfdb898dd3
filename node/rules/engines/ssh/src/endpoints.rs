//! The table of the engine's paths.

use conclave_api::pki::{SshHost, SshIssuer, SshOtp, SshOtpRequest, SshSignRequest, SshSignedKey};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, legacy_on, with_effects};
use conclave_kernel::backend::schema::{Field, PAGE, text};
use conclave_schema::Either;
use conclave_schema::list::KeysWithInfo;

use crate::{certificate, issuer, krl, otp, revocation, role};

const ISSUER_IN_PATH: &[Field] = &[text("issuer_ref", "The issuer's name or ID, or `default`.")];

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "sign/{role}",
        "Sign a public key.",
        &[with_effects(Write, certificate::sign).returns::<SshSignedKey>()],
    )
    .fields(&[SshSignRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new(
        "issue/{role}",
        "Issue a certificate and its key.",
        &[with_effects(Write, certificate::issue).returns::<SshSignedKey>()],
    )
    .fields(&[certificate::IssueRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new(
        "revoke",
        "Revoke a certificate, or all of an entity.",
        &[legacy_on(Write, revocation::revoke).returns::<revocation::Revoked>()],
    )
    .fields(&[revocation::RevokeRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new("krl", "The revocation list for sshd.", &[legacy_on(Read, krl::read)]).open().raw_answer(),
    Endpoint::new(
        "trust",
        "The keys of all issuers, and the revocation list.",
        &[legacy_on(Read, krl::read).returns::<krl::Trust>()],
    ),
    Endpoint::new("certs", "List the certificates.", &[legacy_on(List, revocation::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "cert/{serial}",
        "Who got a certificate, and whether it is revoked.",
        &[legacy_on(Read, revocation::read).returns::<revocation::CertificateDetails>()],
    ),
    Endpoint::new(
        "creds/{role}",
        "Create a one-time password.",
        &[legacy_on(Write, otp::create).returns::<SshOtp>()],
    )
    .fields(&[SshOtpRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new(
        "verify",
        "Use a one-time password.",
        &[legacy_on(Write, otp::verify).returns::<Either<otp::VerifiedOtp, otp::Echo>>()],
    )
    .fields(&[otp::VerifyRequest::FIELDS])
    .open()
    .shares_no_record(),
    Endpoint::new(
        "lookup",
        "The roles for an address.",
        &[legacy_on(Write, otp::lookup).returns::<otp::RoleNames>()],
    )
    .fields(&[SshHost::FIELDS])
    .only_reads(),
    Endpoint::new(
        "roles",
        "List the roles.",
        &[legacy_on(List, role::list).returns::<KeysWithInfo<role::RoleInfo>>()],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "roles/{role}",
        "Read, write or delete a role.",
        &[
            legacy_on(Read, role::read).returns::<role::RoleDetails>(),
            legacy_on(Write, role::write),
            legacy_on(Delete, otp::delete_role),
        ],
    )
    .fields(&[role::RoleType::FIELDS, role::OtpRole::FIELDS, role::CaRole::FIELDS]),
    Endpoint::new("public_key", "The key of the default issuer.", &[legacy_on(Read, issuer::read)])
        .open()
        .raw_answer(),
    Endpoint::new(
        "config/ca",
        "Read or create the default issuer, or delete all.",
        &[
            legacy_on(Read, issuer::read).returns::<SshIssuer>(),
            with_effects(Write, issuer::create).returns::<SshIssuer>(),
            legacy_on(Delete, issuer::delete),
        ],
    )
    .fields(&[issuer::CreateRequest::FIELDS]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[
            legacy_on(Read, issuer::read).returns::<issuer::DefaultIssuer>(),
            legacy_on(Write, issuer::set_default).returns::<issuer::DefaultIssuer>(),
        ],
    )
    .fields(&[issuer::DefaultIssuer::FIELDS]),
    Endpoint::new(
        "config/zeroaddress",
        "The roles whose passwords are for any address.",
        &[
            legacy_on(Read, otp::read_zero_address).returns::<otp::RoleNames>(),
            legacy_on(Write, otp::write_zero_address),
            legacy_on(Delete, otp::delete_zero_address),
        ],
    )
    .fields(&[otp::ZeroAddressRequest::FIELDS]),
    Endpoint::new(
        "issuers",
        "List the issuers.",
        &[legacy_on(List, issuer::list).returns::<KeysWithInfo<issuer::IssuerInfo>>()],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "issuers/import",
        "Generate or import an issuer.",
        &[with_effects(Write, issuer::create).returns::<SshIssuer>()],
    )
    .fields(&[issuer::CreateRequest::FIELDS]),
    Endpoint::new(
        "issuers/import/{issuer_name}",
        "The same, with a name.",
        &[with_effects(Write, issuer::create).returns::<SshIssuer>()],
    )
    .fields(&[issuer::CreateRequest::FIELDS]),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, rename or delete an issuer.",
        &[
            legacy_on(Read, issuer::read).returns::<SshIssuer>(),
            legacy_on(Write, issuer::rename).returns::<SshIssuer>(),
            legacy_on(Delete, issuer::delete),
        ],
    )
    .fields(&[issuer::IssuerName::FIELDS])
    .parameters(&[ISSUER_IN_PATH]),
    Endpoint::new(
        "issuer/{issuer_ref}/public_key",
        "The key of an issuer.",
        &[legacy_on(Read, issuer::read)],
    )
    .parameters(&[ISSUER_IN_PATH])
    .open()
    .raw_answer(),
];
