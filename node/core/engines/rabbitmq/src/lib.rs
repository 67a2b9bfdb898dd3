//! `rabbitmq`: users of a message broker, made for one caller and a short time.
//!
//! ```text
//! EngineRecord [mount, "config", "connection"]    the broker, and how to log in there   (connection.rs)
//!              [mount, "retired", "connection"]   the same, for leases that a restored backup did not have
//!              [mount, "config", "lease"]         how long users last                   (lifetime.rs)
//!              [mount, "roles", name]             what users may do                     (role.rs)
//! ```
//!
//! As for databases, a user is recorded before they are made (credentials.rs). What the broker is asked stands in management.rs.

mod connection;
mod credentials;
mod lifetime;
mod management;
mod role;
#[cfg(test)]
mod tests;

use conclave_proto::log::Txn;
use conclave_kernel::backend::{Engine, Endpoint, Request};
use conclave_kernel::mount::Mount;
use conclave_credentials::named::record_key;
use conclave_kernel::restore::Earlier;
use conclave_kernel::error::Error;
use conclave_kernel::external_change::ExternalChange;
use conclave_kernel::lease::secret::SecretLease;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};
use conclave_kernel::context::Context;
use conclave_kernel::plan::PlanOutcome;

pub struct RabbitMq;

/// Its name, as leases keep it.
const NAME: &str = "rabbitmq";
/// The part of a mount that has its settings.
const CONFIG: &str = "config";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(&[Write], "config/connection", "Configure the broker, and verify its credentials."),
    Endpoint::new(&[Read, Write], "config/lease", "Configure how long users last."),
    Endpoint::new(&[List], "roles", "List the roles."),
    Endpoint::new(&[Read, Write, Delete], "roles/{name}", "Manage a role: what its users may do."),
    Endpoint::elsewhere(&[Read], "creds/{name}", "Create a user of the broker with a lease."),
];

impl Engine for RabbitMq {
    fn name(&self) -> &'static str {
        NAME
    }

    fn hands_out(&self, path: &str) -> bool {
        path.starts_with("creds/")
    }

    fn types(&self) -> &'static [&'static str] {
        &[NAME]
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    /// As in OpenBao, which does not distinguish `create` from `update` here.
    fn creates(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) -> Result<bool, Error> {
        Ok(false)
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let path = request.path.trim_end_matches('/');
        match (path.split_once('/').unwrap_or((path, "")), request.operation) {
            ((CONFIG, connection::NAME), Write) => connection::write(ctx, mount, request),
            ((CONFIG, lifetime::NAME), Read) => lifetime::read(ctx, mount).map(Into::into),
            ((CONFIG, lifetime::NAME), Write) => lifetime::write(ctx, mount, request.body).map(Into::into),
            ((role::AREA, ""), List) => role::list(ctx, mount, request.query).map(Into::into),
            ((CONFIG, connection::NAME | lifetime::NAME) | (role::AREA, ""), _) => Err(Error::Unsupported),
            ((role::AREA | credentials::AREA, name), _) if name.is_empty() || name.contains('/') => {
                Err(Error::NotFound)
            }
            ((role::AREA, name), Read) => role::read(ctx, mount, name).map(Into::into),
            ((role::AREA, name), Write) => role::write(ctx, mount, name, request.body).map(Into::into),
            ((role::AREA, name), Delete) => role::delete(ctx, mount, name).map(Into::into),
            ((credentials::AREA, name), Read) => credentials::create(ctx, mount, name, request),
            ((role::AREA | credentials::AREA, _), _) => Err(Error::Unsupported),
            _ => Err(Error::NotFound),
        }
    }

    fn revocation(
        &self,
        ctx: &mut Context<'_>,
        lease: &SecretLease,
    ) -> Result<Option<ExternalChange>, Error> {
        credentials::revocation(ctx, lease).map(Some)
    }

    /// Its users do not end by themselves.
    fn renewal(
        &self,
        _ctx: &mut Context<'_>,
        _lease: &SecretLease,
        _expires_ms: u64,
    ) -> Result<Option<ExternalChange>, Error> {
        Ok(None)
    }

    fn carry_over_mount(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        earlier: Earlier<'_>,
        mount_uuid: &str,
    ) -> Result<(), Error> {
        connection::carry_over(ctx, txn, earlier, mount_uuid)
    }

    fn carry_over_for(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        earlier: Earlier<'_>,
        lease: &SecretLease,
    ) -> Result<(), Error> {
        connection::carry_over_retired(ctx, txn, earlier, &lease.mount_uuid)
    }
}
