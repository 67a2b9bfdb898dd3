//! The table of the engine's paths.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, on, with_effects};
use conclave_kernel::backend::schema::PAGE;

use crate::{certificate, issuer, krl, otp, revocation, role, schema};

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("sign/{role}", "Sign a public key.", &[with_effects(Write, certificate::sign)])
        .fields(&[schema::PUBLIC_KEY, schema::CERTIFICATE])
        .shares_no_record(),
    Endpoint::new(
        "issue/{role}",
        "Issue a certificate and its key.",
        &[with_effects(Write, certificate::sign)],
    )
    .fields(&[schema::CERTIFICATE, schema::NEW_KEY])
    .shares_no_record(),
    Endpoint::new("revoke", "Revoke a certificate, or all of an entity.", &[on(Write, revocation::revoke)])
        .fields(&[schema::REVOCATION])
        .shares_no_record(),
    Endpoint::new("krl", "The revocation list for sshd.", &[on(Read, krl::read)]).open().raw_answer(),
    Endpoint::new("trust", "The keys of all issuers, and the revocation list.", &[on(Read, krl::read)]),
    Endpoint::new("certs", "List the certificates.", &[on(List, revocation::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "cert/{serial}",
        "Who got a certificate, and whether it is revoked.",
        &[on(Read, revocation::read)],
    ),
    Endpoint::new("creds/{role}", "Create a one-time password.", &[on(Write, otp::create)])
        .fields(&[schema::ADDRESS, schema::USERNAME])
        .shares_no_record(),
    Endpoint::new("verify", "Use a one-time password.", &[on(Write, otp::verify)])
        .fields(&[schema::OTP])
        .open()
        .shares_no_record(),
    Endpoint::new("lookup", "The roles for an address.", &[on(Write, otp::lookup)])
        .fields(&[schema::ADDRESS])
        .only_reads(),
    Endpoint::new("roles", "List the roles.", &[on(List, role::list)]).parameters(&[PAGE]),
    Endpoint::new(
        "roles/{role}",
        "Read, write or delete a role.",
        &[on(Read, role::read), on(Write, role::write), on(Delete, otp::delete_role)],
    )
    .fields(&[schema::ROLE]),
    Endpoint::new("public_key", "The key of the default issuer.", &[on(Read, issuer::read)])
        .open()
        .raw_answer(),
    Endpoint::new(
        "config/ca",
        "Read or create the default issuer, or delete all.",
        &[on(Read, issuer::read), with_effects(Write, issuer::create), on(Delete, issuer::delete)],
    )
    .fields(&[schema::ISSUER_NAME, schema::ISSUER, schema::NEW_KEY]),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[on(Read, issuer::read), on(Write, issuer::set_default)],
    )
    .fields(&[schema::DEFAULT_ISSUER]),
    Endpoint::new(
        "config/zeroaddress",
        "The roles whose passwords are for any address.",
        &[
            on(Read, otp::read_zero_address),
            on(Write, otp::write_zero_address),
            on(Delete, otp::delete_zero_address),
        ],
    )
    .fields(&[schema::ZERO_ADDRESS]),
    Endpoint::new("issuers", "List the issuers.", &[on(List, issuer::list)]).parameters(&[PAGE]),
    Endpoint::new("issuers/import", "Generate or import an issuer.", &[with_effects(Write, issuer::create)])
        .fields(&[schema::ISSUER_NAME, schema::ISSUER, schema::NEW_KEY]),
    Endpoint::new(
        "issuers/import/{issuer_name}",
        "The same, with a name.",
        &[with_effects(Write, issuer::create)],
    )
    .fields(&[schema::ISSUER_NAME, schema::ISSUER, schema::NEW_KEY]),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, rename or delete an issuer.",
        &[on(Read, issuer::read), on(Write, issuer::rename), on(Delete, issuer::delete)],
    )
    .fields(&[schema::ISSUER_NAME])
    .parameters(&[schema::ISSUER_IN_PATH]),
    Endpoint::new("issuer/{issuer_ref}/public_key", "The key of an issuer.", &[on(Read, issuer::read)])
        .parameters(&[schema::ISSUER_IN_PATH])
        .open()
        .raw_answer(),
];
