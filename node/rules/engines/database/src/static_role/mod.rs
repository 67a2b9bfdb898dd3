//! `static-roles/NAME`: existing database users whose passwords the cluster rotates on a schedule.
//!
//! `static-creds/NAME` returns the current password; `rotation.rs` replaces it.

pub mod api;
pub mod event;
pub mod import;
pub mod object;
mod rivals;
pub mod rotation;
#[cfg(test)]
pub mod tests;
pub mod verification;

use conclave_api::database::LastRotation;
use conclave_credentials::schedule::Schedule;
use conclave_credentials::{followers, named};
use conclave_kernel::backend::StaticCredentials;
use conclave_kernel::detailed_list::{self, DetailedList};
use conclave_kernel::failing::{self, Work};
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, Stored, due, stored};
use conclave_proto::log::Txn;
use conclave_schema::input::bounded;
use conclave_schema::{OneOf, Payload, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use self::api::{Settings, StaticAccount, StaticRoleRequest, StaticRoleResponse};
use self::verification::Verification;
use crate::connection::{self, Account, Connection, owners};
use crate::credential::Credential;
use crate::{ROLE_RECORDS, STATIC_ROLE_RECORDS, role};

pub const AREA: &str = "static-roles";
/// Shortest rotation period, in seconds.
const PERIOD_S_MIN: u64 = 5;
const MS_PER_S: u64 = 1_000;
/// How far in the future a paused role's rotation is planned. Even a paused role needs a time, because responses always
/// contain one.
const PAUSE_MS: u64 = 100 * 365 * 24 * 60 * 60 * MS_PER_S;
/// How many past rotations are kept.
const ROTATIONS_KEPT: usize = 10;
/// Maximum size of an existing password that a request supplies, in bytes.
const PASSWORD_BYTES_MAX: usize = 1_024;

/// The settings of a static role, and the state of its rotation.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct StaticRole {
    pub db_name: String,
    pub username: String,
    /// A second user with the same privileges, or empty. The two users take turns, so that the previous
    /// password stays valid for a while.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub alternate_username: String,
    /// How long the previous of the two users can still log in after a rotation. 0 means until the next
    /// rotation.
    #[serde(default)]
    pub grace_period_s: u64,
    /// Whether the previous user's password is revoked as soon as all reporting consumers have the new
    /// password.
    #[serde(default)]
    pub confirmed_by_consumers: bool,
    pub rotation_statements: Vec<String>,
    #[serde(default)]
    pub credential: Credential,
    pub schedule: Schedule,
    /// Whether scheduled rotations are suspended until the role is given a schedule again. Stored since
    /// format 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// The account that callers receive, or `None` while the role is being created. The password is empty if
    /// the cluster does not know it.
    pub current: Option<Account>,
    /// Whether the role was created without a first rotation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_import_rotation: bool,
    #[serde(default)]
    pub rotation: rotation::State,
    #[serde(default)]
    pub verification: Verification,
    /// The times of the latest rotations, newest last, in Unix milliseconds of the cluster's time.
    #[serde(default)]
    pub rotated_ms: Vec<u64>,
    /// The time of the role's entry in the index of due work.
    pub due_ms: u64,
}

impl StaticRole {
    /// Returns the number by which consumers identify the current password. It grows with each rotation.
    pub fn version(&self) -> u64 {
        self.rotated_ms.last().copied().unwrap_or_default()
    }

    /// Returns the user and password that callers receive.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the role is still being created, or its password is not known yet.
    pub fn account(&self, name: &str) -> Result<&Account, Error> {
        match &self.current {
            None => Err(Error::unknown_item(format!("unknown role: {name}"))),
            Some(current) if current.password.is_empty() => Err(Error::invalid(format!(
                "the password of {name} is not known before its first rotation: write it to {AREA}/{name}, or use rotate-role/{name}"
            ))),
            Some(current) => Ok(current),
        }
    }

    /// Returns the time of the rotation that follows a rotation at `last_ms`.
    fn next_ms(&self, ctx: &Context<'_>, last_ms: u64) -> Result<u64, Error> {
        if self.is_paused { Ok(last_ms + PAUSE_MS) } else { self.schedule.next_ms(ctx, last_ms) }
    }

    /// Plans the next rotation by the present schedule.
    fn plan_rotation(&mut self, ctx: &Context<'_>) -> Result<(), Error> {
        let last_ms = self.rotated_ms.last().copied().unwrap_or(ctx.now_ms);
        self.rotation.planned_ms = self.next_ms(ctx, last_ms)?.max(ctx.now_ms);
        Ok(())
    }

    /// Whether the user still has the password that it had before the role was created.
    fn lacks_first_rotation(&self) -> bool {
        self.skips_import_rotation && self.rotated_ms.len() <= 1 && !self.rotation.is_under_way()
    }

    /// Records the time of a rotation, and trims the history.
    pub fn note_rotation(&mut self, now_ms: u64) {
        self.rotated_ms.push(now_ms);
        let surplus = self.rotated_ms.len().saturating_sub(ROTATIONS_KEPT);
        self.rotated_ms.drain(..surplus);
    }

    /// Returns the role's settings, as a read shows them.
    fn settings(&self) -> Settings {
        Settings {
            db_name: self.db_name.clone(),
            username: self.username.clone(),
            alternate_username: self.alternate_username.clone(),
            grace_period: (!self.alternate_username.is_empty()).then_some(self.grace_period_s),
            rotation_statements: self.rotation_statements.clone(),
            schedule: self.schedule.to_response(),
            credential: self.credential.settings(),
            verify_password: self.verification.is_off.then_some(false),
            verification_period: self.verification.period_s,
            paused: self.is_paused,
            skip_import_rotation: self.skips_import_rotation,
            confirmed_by_consumers: self.confirmed_by_consumers,
        }
    }

    fn last_rotation(&self, ctx: &Context<'_>) -> LastRotation {
        LastRotation {
            last_vault_rotation: self.rotated_ms.last().map(|at_ms| agreed_time_text(ctx, *at_ms)),
            version: self.confirmed_by_consumers.then(|| self.version()),
        }
    }
}

pub fn key(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Vec<u8> {
    STATIC_ROLE_RECORDS.key(ctx.barrier, mount_uuid, &[name])
}

pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<StaticRole>>, Error> {
    stored::load(ctx.view, ctx.barrier, &key(ctx, mount_uuid, name), 0)
}

#[derive(Response)]
pub struct StaticRoleSummary {
    /// When the password is rotated next.
    next_rotation: String,
    /// Why the last rotation has failed. Null if it has not.
    failure: Option<String>,
}

pub fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<DetailedList<StaticRoleSummary>>, Error> {
    let ctx = &*ctx;
    let names = named::names(ctx, mount, &STATIC_ROLE_RECORDS)?;
    detailed_list::respond(ctx, request, (mount, AREA), names, |name| {
        Ok(load(ctx, mount.uuid(), name)?.map(|role| StaticRoleSummary {
            next_rotation: agreed_time_text(ctx, role.value.rotation.planned_ms),
            failure: role.value.rotation.failure.map(|failure| failure.message),
        }))
    })
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<StaticRoleResponse>, Error> {
    let name = request.param("name");
    let role = load(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?.value;
    let data = StaticRoleResponse {
        settings: role.settings(),
        last_rotation: role.last_rotation(ctx),
        next_rotation: agreed_time_text(ctx, role.rotation.planned_ms),
        rotations: role.rotated_ms.iter().map(|at_ms| agreed_time_text(ctx, *at_ms)).collect(),
        consumers: role.confirmed_by_consumers.then(|| role.rotation.consumers.versions()),
        password_failure: role.verification.failure.map(|failure| failure.message),
        failures: role.rotation.failure.as_ref().map(|failure| failure.times),
        failure: role.rotation.failure.map(|failure| failure.message),
    };
    Ok(Reply::of(&data))
}

/// Responds with the current username and password.
pub fn read_credentials(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<StaticAccount>, Error> {
    let name = request.param("name");
    let unknown = || Error::unknown_item(format!("unknown role: {name}"));
    let found = load(ctx, mount.uuid(), name)?.ok_or_else(unknown)?;
    verification::check_after_promotion(ctx, mount, name, &found)?;
    let role = found.value;
    let current = role.account(name)?;
    connection::for_role(ctx, mount, &role.db_name, name)?;
    let warnings = Vec::from_iter(rivals::check_password(ctx, mount, name, &role)?);

    let left_ms = role.rotation.planned_ms.saturating_sub(ctx.now_ms);
    let data = StaticAccount {
        username: current.username.clone(),
        secrets: role.credential.secrets(current.password.clone()),
        ttl: left_ms.div_ceil(MS_PER_S),
        schedule: role.schedule.to_response(),
        last_rotation: role.last_rotation(ctx),
    };
    Ok(Reply { warnings, ..Reply::of(&data) })
}

/// Creates a static role, or changes its settings. A new role's password is rotated at once, unless the
/// request or the connection says to skip that.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, StaticRoleRequest>,
) -> Result<PlanOutcome, Error> {
    let name = request.param("name");
    if let Some(changed) = request.changed() {
        return rotation::finish(ctx, mount, name, changed);
    }

    named::check_name(name)?;
    let mut txn = role::require_free(ctx, mount, &ROLE_RECORDS, name)?;
    let before = load(ctx, mount.uuid(), name)?;
    let revision = before.as_ref().map_or(0, |before| before.revision);
    let mut role = before.map(|before| before.value).unwrap_or_default();
    let given = payload.parse()?;
    configure(&mut role, &given, payload.json())?;
    role.plan_rotation(ctx)?;
    let connection = load_allowed_connection(ctx, mount, name, &role)?;

    if !verification::is_on(&role) {
        role.verification.clear_failure(ctx.barrier, &mut txn, mount.uuid(), name);
    }
    role.verification.plan(ctx.now_ms);
    if revision == 0 {
        owners::claim_users(ctx, &mut txn, mount, name, &role.users())?;
        role.rotation.sole_owner_ms = ctx.now_ms;
        role.verification.is_required = true;
        let skips = given.skip_import_rotation.get()?;
        role.skips_import_rotation = skips.unwrap_or(connection.skips_import_rotation);
    }

    // A new role begins with a rotation, and the request waits for its result.
    if role.current.is_none() && !role.skips_import_rotation {
        let stored = Stored { revision, expires_at_ms: 0, value: role };
        return rotation::begin_for_request(ctx, mount, name, stored, txn, Vec::new());
    }

    // Until the first rotation, a request may supply the password that the user already has.
    let mut reply = Reply::no_content();
    let password = bounded(given.password.get()?, "password", PASSWORD_BYTES_MAX)?;
    let changes_account =
        role.current.as_ref().is_none_or(|current| !password.is_empty() && current.password != password);
    if changes_account && role.lacks_first_rotation() {
        if !password.is_empty() && !matches!(role.credential, Credential::Password { .. }) {
            return Err(Error::invalid("password is for credential_type=password"));
        }
        role.current = Some(Account { username: role.username.clone(), password });
        role.rotated_ms = vec![ctx.now_ms];
        role.verification.clear_failure(ctx.barrier, &mut txn, mount.uuid(), name);
        followers::wake(ctx, &mut txn, mount.uuid(), name)?;
    } else if changes_account {
        // This is only a warning, because the request that created the role, with its password, may be sent again at
        // any time.
        reply.status = 200;
        reply.warnings.push(
            "password is ignored: the cluster has rotated the password since the role was created."
                .to_owned(),
        );
    }

    let due_ms = rotation::next_due_ms(&role);
    put(ctx, &mut txn, mount.uuid(), name, Stored { revision, expires_at_ms: 0, value: role }, due_ms)?;
    Ok(Plan { txn, reply }.into())
}

/// Loads the role's connection, and checks that the role may use it.
fn load_allowed_connection(
    ctx: &Context<'_>,
    mount: &Mount,
    name: &str,
    role: &StaticRole,
) -> Result<Connection, Error> {
    let connection = connection::for_role(ctx, mount, &role.db_name, name)?;
    role.credential.check_supported_by(&connection)?;

    let cluster_user = connection.username();
    if [&role.username, &role.alternate_username]
        .into_iter()
        .any(|user| !user.is_empty() && *user == cluster_user)
    {
        return Err(Error::invalid(format!(
            "the cluster itself logs in as {cluster_user:?}: replace that password with rotate-root/{}",
            role.db_name
        )));
    }
    Ok(connection)
}

/// Updates a role's settings from a request. Omitted settings keep their values.
fn configure(
    role: &mut StaticRole,
    given: &StaticRoleRequest,
    body: &Map<String, Value>,
) -> Result<(), Error> {
    let is_new = role.username.is_empty();
    // The database and the users cannot change once the role exists.
    if let Some(db_name) = given.db_name.clone() {
        if !is_new && db_name != role.db_name {
            return Err(Error::invalid("cannot update the database of a static account"));
        }
        role.db_name = db_name;
    }
    if role.db_name.is_empty() {
        return Err(Error::invalid("database name is a required field"));
    }
    for (field, given, kept) in [
        ("username", &given.username, &mut role.username),
        ("alternate_username", &given.alternate_username, &mut role.alternate_username),
    ] {
        match given {
            Some(given) if !is_new && given != kept => {
                return Err(Error::invalid(format!("cannot update static account {field}")));
            }
            Some(given) => kept.clone_from(given),
            None => {}
        }
    }
    if role.username.is_empty() {
        return Err(Error::invalid("username is a required field to create a static account"));
    }
    if role.username == role.alternate_username {
        return Err(Error::invalid("alternate_username must be another user"));
    }

    role.schedule.update(&given.schedule, is_new)?;
    // A request that contains a schedule field ends the pause, even if the field is `null`.
    if body.contains_key("rotation_period") || body.contains_key("rotation_schedule") {
        role.is_paused = false;
    }
    if let Schedule::Period { seconds } = role.schedule
        && seconds < PERIOD_S_MIN
    {
        return Err(Error::invalid(format!("rotation_period must be {PERIOD_S_MIN} seconds or more")));
    }

    if let Some(statements) = &given.rotation_statements {
        role.rotation_statements.clone_from(statements);
    }
    role.grace_period_s = given.schedule.grace_period.unwrap_or(role.grace_period_s);
    role.confirmed_by_consumers =
        given.schedule.confirmed_by_consumers.unwrap_or(role.confirmed_by_consumers);
    if role.confirmed_by_consumers && role.alternate_username.is_empty() {
        return Err(Error::invalid(
            "confirmed_by_consumers needs an alternate_username: a single user cannot have two valid passwords",
        ));
    }
    role.verification.configure(given)?;

    let earlier_kind = role.credential.kind();
    // The type is read as for a dynamic role, so that `client_certificate` gets its own error below.
    let kind = OneOf::from_text(given.credential_type.as_str());
    role.credential.configure(&kind, given.credential_config.clone())?;
    if !is_new && role.credential.kind() != earlier_kind {
        return Err(Error::invalid("credential_type cannot be changed: make another static role"));
    }
    match role.credential {
        Credential::ClientCertificate(_) => {
            Err(Error::invalid("credential_type must be password or rsa_private_key"))
        }
        Credential::RsaPrivateKey { .. } if !role.alternate_username.is_empty() => {
            Err(Error::invalid("alternate_username is for passwords"))
        }
        _ => role.credential.check_statements("rotation_statements", &role.rotation_statements),
    }
}

/// Deletes a static role. The user stays in the database, and keeps the last password.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(Plan { txn: plan_deletion(ctx, mount, request.param("name"))?, reply: Reply::no_content() })
}

/// Returns a transaction that deletes a role, and its entries in the indexes of due and failing work.
fn plan_deletion(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    if let Some(mut found) = load(ctx, mount.uuid(), name)? {
        let key = key(ctx, mount.uuid(), name);
        txn.require(key.clone(), found.revision);
        txn.delete(key);
        found.value.rotation.clear_failure(ctx.barrier, &mut txn, mount.uuid(), name);
        found.value.verification.clear_failure(ctx.barrier, &mut txn, mount.uuid(), name);
        txn.delete(due::key(ctx.barrier, found.value.due_ms, &rotation::item(mount.uuid(), name)));
    }
    Ok(txn)
}

/// Stores a role, and makes it fall due at `due_ms`. Also lists the role's failures, and adds the event for
/// the change.
pub fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    name: &str,
    Stored { revision, value: mut role, .. }: Stored<StaticRole>,
    due_ms: u64,
) -> Result<(), Error> {
    let key = key(ctx, mount_uuid, name);
    let item = rotation::item(mount_uuid, name);
    txn.require(key.clone(), revision);
    if revision != 0 && role.due_ms != due_ms {
        txn.delete(due::key(ctx.barrier, role.due_ms, &item));
    }
    role.due_ms = due_ms;

    for (work, failure) in
        [(Work::Rotation, &role.rotation.failure), (Work::Password, &role.verification.failure)]
    {
        if let Some(failure) = failure {
            failing::list(ctx, txn, work, &format!("{mount_uuid}/{name}"), failure)?;
        }
    }

    event::announce_rotation(ctx, txn, mount_uuid, name, &role)?;
    stored::put(ctx, txn, &key, name, &role, 0)?;
    due::put(ctx, txn, due_ms, &item)
}

/// Returns the role's current credentials, for a secret that follows the role.
///
/// # Errors
/// [`Error::Invalid`], [`Error::Refused`]: there is no such role, or its database does not allow it any more.
pub fn current_credentials(ctx: &Context<'_>, mount: &Mount, role: &str) -> Result<StaticCredentials, Error> {
    let unknown = || Error::unknown_item(format!("there is no static role {role}"));
    let found = load(ctx, mount.uuid(), role)?.ok_or_else(unknown)?;
    if found.value.current.is_none() {
        return Err(unknown());
    }
    let current = found.value.account(role)?.clone();
    connection::for_role(ctx, mount, &found.value.db_name, role)?;

    Ok(StaticCredentials {
        key: key(ctx, mount.uuid(), role),
        revision: found.revision,
        username: current.username,
        password: current.password,
        made_ms: found.value.rotated_ms.last().copied().unwrap_or_default(),
        next_ms: found.value.rotation.planned_ms,
        schedule: json!(found.value.schedule),
        is_paused: found.value.is_paused,
    })
}
