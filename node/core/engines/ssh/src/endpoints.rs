//! The table of the engine's paths.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, on, with_effects};

use crate::{certificate, issuer, krl, otp, revocation, role};

const CERTIFICATE: &str = "cert_type valid_principals ttl key_id critical_options extensions";
const KEY_TYPE: &str = "key_type key_bits";
const ISSUER: &[&str] = &[KEY_TYPE, "generate_signing_key private_key public_key issuer_name set_default"];
const ROLE: &str = "key_type default_user allowed_users cidr_list exclude_cidr_list port issuer_ref algorithm_signer ttl \
                    max_ttl not_before_duration allow_user_certificates allow_host_certificates default_user_template \
                    allowed_users_template allowed_domains allowed_domains_template allow_bare_domains allow_subdomains \
                    allow_empty_principals allow_commas_in_identity_templates allow_wildcards_in_identity_templates \
                    allowed_critical_options default_critical_options allowed_extensions default_extensions \
                    default_extensions_template allow_user_key_ids key_id_format allowed_user_key_lengths";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("sign/{role}", "Sign a public key.", &[with_effects(Write, certificate::sign)])
        .fields(&[CERTIFICATE, "public_key"])
        .shares_no_record(),
    Endpoint::new(
        "issue/{role}",
        "Issue a certificate and its key.",
        &[with_effects(Write, certificate::sign)],
    )
    .fields(&[CERTIFICATE, KEY_TYPE])
    .shares_no_record(),
    Endpoint::new("revoke", "Revoke a certificate, or all of an entity.", &[on(Write, revocation::revoke)])
        .fields(&["serial_number signed_key entity_id"])
        .shares_no_record(),
    Endpoint::new("krl", "The revocation list for sshd.", &[on(Read, krl::read)]).open(),
    Endpoint::new("trust", "The keys of all issuers, and the revocation list.", &[on(Read, krl::read)]),
    Endpoint::new("certs", "List the certificates.", &[on(List, revocation::list)]),
    Endpoint::new(
        "cert/{serial}",
        "Who got a certificate, and whether it is revoked.",
        &[on(Read, revocation::read)],
    ),
    Endpoint::new("creds/{role}", "Create a one-time password.", &[on(Write, otp::create)])
        .fields(&["ip username"])
        .shares_no_record(),
    Endpoint::new("verify", "Use a one-time password.", &[on(Write, otp::verify)])
        .fields(&["otp"])
        .open()
        .shares_no_record(),
    Endpoint::new("lookup", "The roles for an address.", &[on(Write, otp::lookup)])
        .fields(&["ip"])
        .only_reads(),
    Endpoint::new("roles", "List the roles.", &[on(List, role::list)]),
    Endpoint::new(
        "roles/{role}",
        "Read, write or delete a role.",
        &[on(Read, role::read), on(Write, role::write), on(Delete, otp::delete_role)],
    )
    .fields(&[ROLE]),
    Endpoint::new("public_key", "The key of the default issuer.", &[on(Read, issuer::read)]).open(),
    Endpoint::new(
        "config/ca",
        "Read or create the default issuer, or delete all.",
        &[on(Read, issuer::read), with_effects(Write, issuer::create), on(Delete, issuer::delete)],
    )
    .fields(ISSUER),
    Endpoint::new(
        "config/issuers",
        "The default issuer.",
        &[on(Read, issuer::read), on(Write, issuer::set_default)],
    )
    .fields(&["default"]),
    Endpoint::new(
        "config/zeroaddress",
        "The roles whose passwords are for any address.",
        &[
            on(Read, otp::read_zero_address),
            on(Write, otp::write_zero_address),
            on(Delete, otp::delete_zero_address),
        ],
    )
    .fields(&["roles"]),
    Endpoint::new("issuers", "List the issuers.", &[on(List, issuer::list)]),
    Endpoint::new("issuers/import", "Generate or import an issuer.", &[with_effects(Write, issuer::create)])
        .fields(ISSUER),
    Endpoint::new(
        "issuers/import/{issuer_name}",
        "The same, with a name.",
        &[with_effects(Write, issuer::create)],
    )
    .fields(ISSUER),
    Endpoint::new(
        "issuer/{issuer_ref}",
        "Read, rename or delete an issuer.",
        &[on(Read, issuer::read), on(Write, issuer::rename), on(Delete, issuer::delete)],
    )
    .fields(&["issuer_name"]),
    Endpoint::new("issuer/{issuer_ref}/public_key", "The key of an issuer.", &[on(Read, issuer::read)])
        .open(),
];
