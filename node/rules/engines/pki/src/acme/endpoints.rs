//! The table of the ACME server's paths. As in Vault, there is a directory for the mount, for each role, for each issuer, and
//! for each role with each issuer.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{Endpoint, Handler, on, with_payload};
use conclave_kernel::backend::schema::PAGE;

use super::exchange::{self, HEADERS, serve};
use super::{accounts, admin, certificates, orders};

/// Declares an endpoint for ACME clients, which have no token. Its requests are decided after a read index,
/// like reads, because the client's previous step may have gone to another node.
const fn open(pattern: &'static str, summary: &'static str, handlers: &'static [Handler]) -> Endpoint {
    Endpoint::new(pattern, summary, handlers)
        .open()
        .raw_body("application/jose+json")
        .headers(HEADERS)
        .only_reads()
        .shares_no_record()
}

/// Declares one endpoint of the directory at `$prefix`.
macro_rules! row {
    ($prefix:literal $path:literal, $($operation:ident)+, $handle:path, $summary:literal) => {
        open(
            concat!($prefix, "acme/", $path),
            $summary,
            &[$(on($operation, &|ctx, mount, request| serve(ctx, mount, request, $handle))),+],
        )
    };
}

/// Declares all endpoints of the directory at `$prefix`.
macro_rules! directory {
    ($prefix:literal) => {
        &[
            row!($prefix "directory", Read Write, exchange::directory, "ACME: the URLs of the server."),
            row!($prefix "new-nonce", Read Write, exchange::new_nonce, "ACME: get a nonce.").raw_answer(),
            row!($prefix "new-account", Write, accounts::create, "ACME: create or find an account."),
            row!($prefix "account/{kid}", Write, accounts::update, "ACME: read, change or deactivate an account."),
            row!($prefix "key-change", Write, accounts::change_key, "ACME: change the key of an account."),
            row!($prefix "new-order", Write, orders::create, "ACME: order a certificate."),
            row!($prefix "orders", Write, orders::list, "ACME: list the orders of an account."),
            row!($prefix "order/{order_id}", Write, orders::read, "ACME: read an order."),
            row!($prefix "order/{order_id}/finalize", Write, certificates::finalize, "ACME: send the CSR of an order."),
            row!($prefix "order/{order_id}/cert", Write, certificates::download, "ACME: download a certificate.").raw_answer(),
            row!($prefix "authorization/{auth_id}", Write, orders::authorization, "ACME: read or deactivate an authorization."),
            row!($prefix "challenge/{auth_id}/{challenge_type}", Write, orders::challenge, "ACME: read or answer a challenge."),
            row!($prefix "revoke-cert", Write, certificates::revoke, "ACME: revoke a certificate.").raw_answer(),
            row!($prefix "renewal-info/{cert_id}", Read, certificates::renewal_info, "ACME: when to renew a certificate."),
            Endpoint::new(
                concat!($prefix, "acme/new-eab"),
                "Generate a key with which one ACME account is created in this directory.",
                &[on(Write, &admin::create_binding)],
            )
            .shares_no_record(),
        ]
    };
}

pub const TABLES: [&[Endpoint]; 5] = [
    &[
        Endpoint::new(
            "config/acme",
            "The settings of the ACME server.",
            &[on(Read, &admin::read_settings), with_payload(Write, &admin::write_settings)],
        ),
        Endpoint::new("eab", "List the unused keys for ACME accounts.", &[on(List, &admin::list_bindings)])
            .parameters(&[PAGE]),
        Endpoint::new(
            "eab/{key_id}",
            "Delete an unused key for an ACME account.",
            &[on(Delete, &admin::delete_binding)],
        ),
        Endpoint::new(
            "acme/mgmt/account/keyid",
            "List the ACME accounts.",
            &[on(List, &admin::list_accounts)],
        )
        .parameters(&[PAGE]),
        Endpoint::new(
            "acme/mgmt/account/keyid/{keyid}",
            "Read an ACME account with its orders, or revoke it.",
            &[on(Read, &admin::read_account), with_payload(Write, &admin::write_account)],
        ),
    ],
    directory!(""),
    directory!("roles/{role}/"),
    directory!("issuer/{issuer_ref}/"),
    directory!("issuer/{issuer_ref}/roles/{role}/"),
];
