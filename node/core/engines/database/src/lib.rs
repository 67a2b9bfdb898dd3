//! `database`: users of databases, made for one caller and a short time.
//!
//! ```text
//! EngineRecord [mount, "config", name]   a database, and how to log in there                (connection.rs)
//!              [mount, "retired", id]    one that was deleted, until its last user is gone
//!              [mount, "roles", name]    which users can be made, and how                   (role.rs)
//!              [mount, "static-roles", name]  a user whose password is replaced on schedule  (static_role.rs)
//!              [mount, "followers", name]     secrets that its credentials are written to    (followers.rs)
//! ```
//!
//! A user is recorded before they are made (`lease/secret.rs`): `creds/ROLE` (credentials.rs) commits the intent, has the leader
//! run the role's statements, and hands the password out together with the lease. The password is stored nowhere.

mod connection;
mod credential;
mod credentials;
mod dialect;
mod event;
pub(super) mod followers;
mod mongodb;
mod mysql;
mod own_names;
mod postgresql;
mod reconcile;
mod redis;
mod role;
mod root_rotation;
mod rotation;
mod statement;
mod static_role;
#[cfg(test)]
mod tests;
mod verification;

use conclave_proto::log::Txn;
use conclave_kernel::backend::{Engine, Endpoint, Request};
use conclave_kernel::mount::{Mount, MountTable};
use conclave_credentials::named::record_key;
use conclave_kernel::restore::Earlier;
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::error::Error;
use conclave_kernel::external_change::{Changed, ExternalChange};
use conclave_kernel::fields;
use conclave_kernel::lease::secret::SecretLease;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::PlanOutcome;
use serde_json::{Map, Value};

pub struct Database;

/// Its name, as leases keep it.
const NAME: &str = "database";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(&[List], "config", "List the configured databases."),
    Endpoint::new(
        &[Read, Write, Delete],
        "config/{name}",
        "Configure a database, and verify its credentials.",
    ),
    Endpoint::elsewhere(&[Write], "reset/{name}", "Close all connections to a database."),
    Endpoint::elsewhere(
        &[Write],
        "rotate-root/{name}",
        "Replace the password that the cluster itself logs in with.",
    ),
    Endpoint::elsewhere(
        &[Write],
        "reconcile/{name}",
        "List the users that the cluster has made and no lease knows, and drop them.",
    ),
    Endpoint::new(&[List], "roles", "List the roles."),
    Endpoint::new(
        &[Read, Write, Delete],
        "roles/{name}",
        "Manage a role: how its users are created and revoked.",
    ),
    Endpoint::elsewhere(&[Read], "creds/{name}", "Create a database user with a lease."),
    Endpoint::new(&[List], "static-roles", "List the static roles."),
    Endpoint::new(
        &[Read, Write, Delete],
        "static-roles/{name}",
        "Manage a static role: an existing user whose password is replaced on schedule.",
    ),
    Endpoint::new(&[Read], "static-creds/{name}", "Read the current password of a static role."),
    Endpoint::elsewhere(&[Write], "rotate-role/{name}", "Replace the password of a static role now."),
    Endpoint::new(
        &[Write],
        "confirm-rotation/{name}",
        "End the earlier of two credentials: all consumers have the new ones.",
    ),
    Endpoint::new(
        &[Write],
        "consumers/{name}",
        "Tell which version of a static role's password a consumer has.",
    ),
];

impl Engine for Database {
    fn name(&self) -> &'static str {
        NAME
    }

    fn hands_out(&self, path: &str) -> bool {
        path.starts_with("creds/") || path.starts_with("static-creds/")
    }

    fn types(&self) -> &'static [&'static str] {
        &[NAME]
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        let Some((area @ ("config" | "roles" | static_role::AREA), name)) = path.split_once('/') else {
            return Ok(false);
        };
        Ok(ctx.view.stamp(&record_key(ctx.barrier, mount.uuid(), area, name))?.is_none())
    }

    /// It tells of all users of a database, and drops some.
    fn needs_sudo(&self, _: Operation, path: &str) -> bool {
        path.starts_with("reconcile/")
    }

    fn needs_sudo_for(&self, path: &str, body: &Map<String, Value>) -> Option<&'static str> {
        (path.starts_with("config/") && connection::names_key_file(body))
            .then_some("a connection_url that names a key file of the server's")
    }

    fn since_format_for(&self, path: &str, body: &Map<String, Value>) -> Option<u32> {
        let is_on = |field| fields::boolean(body, field).ok().flatten();
        let is_newer = role::has_encoded_statements(body)
            || [is_on("skip_import_rotation"), is_on("skip_static_role_import_rotation")]
                .contains(&Some(true))
            || is_on("verify_password") == Some(false)
            || (path.starts_with("config/") && connection::has_newer_settings(body));
        is_newer.then_some(7)
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let path = request.path.trim_end_matches('/');
        let (area, name) = path.split_once('/').unwrap_or((path, ""));
        let outcome = match (area, name, request.operation) {
            ("config", "", List) => connection::list(ctx, mount, request.query).map(Into::into),
            ("roles", "", List) => role::list(ctx, mount, request.query).map(Into::into),
            (static_role::AREA, "", List) => static_role::list(ctx, mount, request.query).map(Into::into),
            ("config" | "roles" | static_role::AREA, "", _) => Err(Error::Unsupported),
            (_, name, _) if name.is_empty() || name.contains('/') => Err(Error::NotFound),
            ("config", _, Read) => connection::read(ctx, mount, name).map(Into::into),
            ("config", _, Write) => connection::write(ctx, mount, name, request),
            ("config", _, Delete) => connection::delete(ctx, mount, name).map(Into::into),
            ("reset", _, Write) => connection::reset(ctx, mount, name, request),
            ("rotate-root", _, Write) => root_rotation::rotate(ctx, mount, name, request.changed),
            ("reconcile", _, Write) => reconcile::reconcile(ctx, mount, name, request),
            ("roles", _, Read) => role::read(ctx, mount, name).map(Into::into),
            ("roles", _, Write) => role::write(ctx, mount, name, request.body).map(Into::into),
            ("roles", _, Delete) => role::delete(ctx, mount, name).map(Into::into),
            ("creds", _, Read) => credentials::create(ctx, mount, name, request),
            (static_role::AREA, _, Read) => static_role::read(ctx, mount, name).map(Into::into),
            (static_role::AREA, _, Write) => static_role::write(ctx, mount, name, request),
            (static_role::AREA, _, Delete) => static_role::delete(ctx, mount, name).map(Into::into),
            ("static-creds", _, Read) => static_role::read_credentials(ctx, mount, name).map(Into::into),
            ("rotate-role", _, Write) => rotation::rotate(ctx, mount, name, request.changed),
            ("confirm-rotation", _, Write) => rotation::confirm(ctx, mount, name).map(Into::into),
            ("consumers", _, Write) => rotation::report(ctx, mount, name, request).map(Into::into),
            _ if ENDPOINTS.iter().any(|known| known.pattern.split('/').next() == Some(area)) => {
                Err(Error::Unsupported)
            }
            _ => Err(Error::NotFound),
        };
        event::announced(ctx, mount, request, outcome?)
    }

    fn revocation(
        &self,
        ctx: &mut Context<'_>,
        lease: &SecretLease,
    ) -> Result<Option<ExternalChange>, Error> {
        credentials::revocation(ctx, lease).map(Some)
    }

    fn renewal(
        &self,
        ctx: &mut Context<'_>,
        lease: &SecretLease,
        expires_ms: u64,
    ) -> Result<Option<ExternalChange>, Error> {
        credentials::renewal(ctx, lease, expires_ms)
    }

    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        entry: &Entry,
        mount_uuid: &str,
        name: &str,
        changed: Option<&Changed>,
    ) -> Result<Step, Error> {
        rotation::fall_due(ctx, entry, mount_uuid, name, changed)
    }

    fn is_requested(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
        rotation::is_requested(ctx, mount_uuid, name)
    }

    fn rotation_path(&self, _: &Context<'_>, _: &Mount, name: &str) -> Result<String, Error> {
        Ok(format!("{}/{name}", static_role::AREA))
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

    fn carry_over_record(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        earlier: Earlier<'_>,
        mount_uuid: &str,
        name: &str,
    ) -> Result<(), Error> {
        static_role::carry_over(ctx, txn, earlier, mount_uuid, name)
    }

    fn carry_over_for(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        earlier: Earlier<'_>,
        lease: &SecretLease,
    ) -> Result<(), Error> {
        credentials::carry_over_connection(ctx, txn, earlier, lease)
    }

    /// Deletes databases that were kept for the users that they still had, and has the passwords of earlier releases' roles tried.
    fn next_piece(
        &self,
        ctx: &mut Context<'_>,
        _table: &MountTable,
        mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        match connection::clear_retired(ctx, mount)? {
            None => verification::plan_for_earlier(ctx, mount),
            piece => Ok(piece),
        }
    }
}
