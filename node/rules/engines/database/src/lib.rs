//! The `database` engine: creates short-lived database users, each for one caller.
//!
//! ```text
//! EngineRecord [mount, "config", name]   a database, and how to log in there                (connection/)
//!              [mount, "retired", id]    a deleted connection, until its last user is gone
//!              [mount, "roles", name]    which users can be made, and how                   (role.rs)
//!              [mount, "static-roles", name]  a user whose password is replaced on schedule  (static_role/)
//!              [mount, "followers", name]     secrets that its credentials are written to    (conclave_credentials::followers)
//! ```
//!
//! A user is recorded before it is created (`conclave_kernel::lease::secret`). `creds/ROLE` (credentials.rs)
//! commits the intent, makes the leader run the role's statements, and returns the password together with the
//! lease. The lease keeps only a keyed hash of the password.

mod announcement;
mod connection;
mod credential;
mod credentials;
mod dialect;
mod event;
#[cfg(test)]
mod followers_tests;
mod mark;
mod own_names;
mod reconcile;
mod records;
mod role;
mod root_rotation;
mod statement;
mod static_role;
#[cfg(test)]
mod tests;

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{self, on, with_payload};
use conclave_kernel::backend::importable::Importable;
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::backend::{
    Class, Endpoint, Engine, Engines, Leases, NextRotation, RecordType, Schedule, StaticCredentials,
};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::detailed_list::DetailedQuery;
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::external_change::{ChangeResult, ExternalChange};
use conclave_kernel::finding::Finding;
use conclave_kernel::lease::foreign::{Adopted, ForeignLease};
use conclave_kernel::lease::secret::SecretLease;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Harm, Mount, MountTable, PlanOutcome, Request, View};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use serde_json::{Map, Value};

use crate::connection::owners;
use crate::dialect::PluginName;
use crate::static_role::{rotation, verification};

pub struct Database;

/// The values of `plugin_name`, separated by spaces.
pub const PLUGINS: &str = PluginName::NAMES;
/// The engine's name, as stored in leases.
const NAME: &str = "database";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("config", "List the configured databases.", &[on(List, &connection::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "config/{name}",
        "Configure a database, and verify its credentials.",
        &[
            on(Read, &connection::read),
            with_payload(Write, &connection::write),
            on(Delete, &connection::delete),
        ],
    )
    .allow_unknown_fields(),
    Endpoint::new("reset/{name}", "Close all connections to a database.", &[on(Write, &connection::reset)])
        .at_leader(),
    Endpoint::new(
        "reload/{plugin_name}",
        "Close the connections to all databases of a plugin.",
        &[on(Write, &connection::reload)],
    ),
    Endpoint::new(
        "rotate-root/{name}",
        "Replace the password that the cluster itself logs in with.",
        &[on(Write, &root_rotation::rotate)],
    )
    .at_leader(),
    // Needs sudo because it reveals all users of a database, and drops some.
    Endpoint::new(
        "reconcile/{name}",
        "List the users that the cluster has made and no lease knows, and drop them.",
        &[with_payload(Write, &reconcile::reconcile)],
    )
    .at_leader()
    .sudo(&[Write]),
    Endpoint::new("roles", "List the roles.", &[on(List, &role::list)])
        .parameters(&[PAGE, DetailedQuery::FIELDS]),
    Endpoint::new(
        "roles/{name}",
        "Manage a role: how its users are created and revoked.",
        &[on(Read, &role::read), with_payload(Write, &role::write), on(Delete, &role::delete)],
    ),
    Endpoint::new("creds/{name}", "Create a database user with a lease.", &[on(Read, &credentials::create)])
        .at_leader()
        .returns_secret(),
    Endpoint::new("static-roles", "List the static roles.", &[on(List, &static_role::list)])
        .parameters(&[PAGE, DetailedQuery::FIELDS]),
    Endpoint::new(
        "static-roles/{name}",
        "Manage a static role: an existing user whose password is replaced on schedule.",
        &[
            on(Read, &static_role::read),
            with_payload(Write, &static_role::write),
            on(Delete, &static_role::delete),
        ],
    ),
    Endpoint::new(
        "static-creds/{name}",
        "Read the current password of a static role.",
        &[on(Read, &static_role::read_credentials)],
    )
    .returns_secret(),
    Endpoint::new(
        "rotate-role/{name}",
        "Replace the password of a static role now.",
        &[on(Write, &rotation::rotate)],
    )
    .at_leader(),
    Endpoint::new(
        "confirm-rotation/{name}",
        "Revoke the earlier of two credentials: all consumers have the new ones.",
        &[on(Write, &rotation::confirm)],
    ),
    Endpoint::new(
        "consumers/{name}",
        "Tell which version of a static role's password a consumer has.",
        &[with_payload(Write, &rotation::report)],
    ),
];

const RECORD_TYPES: &[RecordType] = &[
    CONNECTION_RECORDS,
    ROLE_RECORDS,
    STATIC_ROLE_RECORDS,
    conclave_credentials::followers::RECORDS,
    VERIFICATION_RECORDS,
    conclave_credentials::connection::RETIRED,
];

const CONNECTION_RECORDS: RecordType = RecordType::engine(
    &[connection::AREA],
    "database connections",
    Class::KeyMaterial(&connection::object::OBJECT, connection::object::merge),
)
.with_references(connection::object::references)
.with_ignored_ca(connection::tls::find_ignored_ca)
.even_if_exact();
const ROLE_RECORDS: RecordType =
    RecordType::engine(&[role::AREA], "database roles", Class::Configuration(&records::ROLE, Merge::Backup))
        .with_references(|ctx, mounts, source| records::references(ctx, mounts, source, role::AREA));
const STATIC_ROLE_RECORDS: RecordType = RecordType::engine(
    &[static_role::AREA],
    "static database roles",
    Class::KeyMaterial(&static_role::object::OBJECT, static_role::object::merge),
)
.with_references(|ctx, mounts, source| records::references(ctx, mounts, source, static_role::AREA))
.even_if_exact();
const VERIFICATION_RECORDS: RecordType =
    RecordType::engine(&["verification"], "plans to verify passwords", Class::Derived(Merge::Backup));

impl Engine for Database {
    fn name(&self) -> &'static str {
        NAME
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn imports(&self) -> &'static [Importable] {
        &[connection::import::ROW, static_role::import::ROW]
    }

    fn record_types(&self) -> &'static [RecordType] {
        RECORD_TYPES
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        records::CREDENTIAL_TYPES
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        let (record_type, name) = match path.split_once('/') {
            Some((connection::AREA, name)) => (&CONNECTION_RECORDS, name),
            Some((role::AREA, name)) => (&ROLE_RECORDS, name),
            Some((static_role::AREA, name)) => (&STATIC_ROLE_RECORDS, name),
            _ => return Ok(false),
        };
        Ok(ctx.view.stamp(&record_type.key(ctx.barrier, mount.uuid(), &[name]))?.is_none())
    }

    fn sudo_reason(&self, path: &str, body: &Map<String, Value>) -> Option<&'static str> {
        (path.starts_with("config/") && connection::names_key_file(body))
            .then_some("a connection_url that names a key file of the server's")
    }

    /// Deletes a retired connection that has no leases left. If there is none, schedules password checks for static
    /// roles: for those that an earlier release has stored, and after a promotion for all.
    fn next_batch(
        &self,
        ctx: &mut Context<'_>,
        _table: &MountTable,
        mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        if let Some(txn) = connection::clear_retired(ctx, mount)? {
            return Ok(Some(txn));
        }
        verification::plan_missing_checks(ctx, mount)
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let mut outcome = endpoint::route(ENDPOINTS, ctx, mount, request)?;
        if let PlanOutcome::Ready(plan) = &mut outcome {
            event::announce(ctx, mount, request, plan)?;
        }
        Ok(outcome)
    }

    fn findings(&self, ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
        owners::findings(ctx, table, mount)
    }

    fn harms_of_return(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        mount: &Mount,
    ) -> Result<Vec<Harm>, Error> {
        owners::harms_of_return(ctx, table, mount)
    }

    fn static_credentials(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        role: &str,
    ) -> Result<StaticCredentials, Error> {
        static_role::current_credentials(ctx, mount, role)
    }

    fn plan_static_role(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        role: &str,
        schedule: Option<&Value>,
        next: NextRotation,
    ) -> Result<Txn, Error> {
        static_role::rotation::plan(ctx, mount, role, schedule, next)
    }

    fn leases(&self) -> Option<&dyn Leases> {
        Some(self)
    }

    fn schedule(&self) -> Option<&dyn Schedule> {
        Some(self)
    }
}

impl Leases for Database {
    fn adopt(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
        foreign: &ForeignLease<'_>,
    ) -> Result<Adopted, Error> {
        credentials::adopt(ctx, txn, mount, foreign)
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

    fn keep_for_revocation(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        present: &dyn View,
        lease: &SecretLease,
    ) -> Result<(), Error> {
        credentials::keep_connection(ctx, txn, present, lease)
    }
}

impl Schedule for Database {
    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        _: Engines,
        entry: &Entry,
        mount_uuid: &str,
        name: &str,
        changed: Option<&ChangeResult>,
    ) -> Result<Step, Error> {
        rotation::fall_due(ctx, entry, mount_uuid, name, changed)
    }

    fn is_requested(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
        rotation::is_requested(ctx, mount_uuid, name)
    }

    fn is_check_due(&self, ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<bool, Error> {
        let role = static_role::load(ctx, mount_uuid, name)?;
        Ok(role.is_some_and(|role| verification::next_ms(&role.value) <= ctx.now_ms))
    }

    fn rotation_path(&self, _: &Context<'_>, mount: &Mount, name: &str) -> Result<String, Error> {
        Ok(format!("{}{}/{name}", mount.path(), static_role::AREA))
    }
}

/// The engines that this crate's tests mount.
#[cfg(test)]
const ENGINES: conclave_kernel::backend::Engines =
    conclave_kernel::backend::Engines(&[&Database, &conclave_kv::V1, &conclave_kv::V2]);
