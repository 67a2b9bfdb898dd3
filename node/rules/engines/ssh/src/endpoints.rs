//! The table of the engine's paths.

use conclave_api::pki::{SshHost, SshIssuer, SshOtp, SshOtpRequest, SshSignRequest, SshSignedKey};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, on, with_effects};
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
        &[on(Write, revocation::revoke).returns::<revocation::Revoked>()],
    )
    .fields(&[revocation::RevokeRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new("krl", "The revocation list for sshd.", &[on(Read, krl::read)]).open().raw_answer(),
    Endpoint::new(
        "trust",
        "The keys of all issuers, and the revocation list.",
        &[on(Read, krl::read).returns::<krl::Trust>()],
    ),
    Endpoint::new("certs", "List the certificates.", &[on(List, revocation::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "cert/{serial}",
        "Who got a certificate, and whether it is revoked.",
        &[on(Read, revocation::read).returns::<revocation::CertificateDetails>()],
    ),
    Endpoint::new(
        "creds/{role}",
        "Create a one-time password.",
        &[on(Write, otp::create).returns::<SshOtp>()],
    )
    .fields(&[SshOtpRequest::FIELDS])
    .shares_no_record(),
    Endpoint::new(
        "verify",
        "Use a one-time password.",
        &[on(Write, otp::verify).returns::<Either<otp::VerifiedOtp, otp::Echo>>()],
    )
    .fields(&[otp::VerifyRequest::FIELDS])
    .open()
    .shares_no_record(),
    Endpoint::new(
        "lookup",
        "The roles for an address.",
        &[on(Write, otp::lookup).returns::<otp::RoleNames>()],
    )
    .fields(&[SshHost::FIELDS])
    .only_reads(),
    Endpoint::new(
        "roles",
        "List the roles.",
        &[on(List, role::list).returns::<KeysWithInfo<role::RoleInfo>>()],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "roles/{role}",
        "Read, write or delete a role.",
        &[
            on(Read, role::read).returns::<role::RoleDetails>(),
            on(Write, role::write),
            on(Delete, otp::delete_role),
        ],
    )
    .fields(&[role::RoleType::FIELDS, role::OtpRole::FIELDS, role::CaRole::FIELDS]),
    Endpoint::new("public_key", "The key of the default issuer.", &[on(Read, issuer::read)])
        .open()
        .raw_answer(),
    Endpoint::new(
        "config/ca",
        "Read or create the default issuer, or delete all.",
        &[
            on(Read, issuer::read).returns::<SshIssuer>(),
            with_effects(Write, issuer::create).returns::<SshIssuer>(),
            on(Delete, issuer::delete),
        ],
    )
    .fields(&[issuer::CreateRequest::FIELDS]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[
            on(Read, issuer::read).returns::<issuer::DefaultIssuer>(),
            on(Write, issuer::set_default).returns::<issuer::DefaultIssuer>(),
        ],
    )
    .fields(&[issuer::DefaultIssuer::FIELDS]),
    Endpoint::new(
        "config/zeroaddress",
        "The roles whose passwords are for any address.",
        &[
            on(Read, otp::read_zero_address).returns::<otp::RoleNames>(),
            on(Write, otp::write_zero_address),
            on(Delete, otp::delete_zero_address),
        ],
    )
    .fields(&[otp::ZeroAddressRequest::FIELDS]),
    Endpoint::new(
        "issuers",
        "List the issuers.",
        &[on(List, issuer::list).returns::<KeysWithInfo<issuer::IssuerInfo>>()],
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
            on(Read, issuer::read).returns::<SshIssuer>(),
            on(Write, issuer::rename).returns::<SshIssuer>(),
            on(Delete, issuer::delete),
        ],
    )
    .fields(&[issuer::IssuerName::FIELDS])
    .parameters(&[ISSUER_IN_PATH]),
    Endpoint::new("issuer/{issuer_ref}/public_key", "The key of an issuer.", &[on(Read, issuer::read)])
        .parameters(&[ISSUER_IN_PATH])
        .open()
        .raw_answer(),
];
