//! Enables and disables auth mounts, and checks the settings that only they have.

use conclave_access::policy::Permit;
use conclave_access::token::{Method, mount_root};
use conclave_api::system::{MountRequest, UserLockoutRequest};
use conclave_api::token::TokenKindSetting;
use conclave_kernel::context::new_uuid;
use conclave_kernel::mount::LockoutConfig;
use conclave_kernel::mount::auth::{AUTH_PREFIX, TOKEN_PATH, TOKEN_TYPE, is_below};
use conclave_kernel::trash::Deletion;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{OneOf, lenient};

use super::change::{drop_mount, expect_operation, mount_path, new_record, plan_insert};
use super::settings;

/// Maximum duration of a lockout, and of the time for which wrong passwords are counted: a year, in seconds.
const LOCKOUT_S_MAX: i64 = 366 * 24 * 3_600;
/// Maximum number of wrong passwords that a mount can allow.
const LOCKOUT_THRESHOLD_MAX: i64 = 1_000;

/// `POST sys/auth/PATH`.
///
/// # Errors
/// [`Error::Invalid`]: bad fields, or the path is in use. [`Error::TooLarge`]: the table is full.
pub fn enable_auth(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, MountRequest>,
) -> Result<Plan, Error> {
    expect_operation(permit, Operation::Write)?;
    plan_method(context, table, path, payload, String::new())
}

/// Mounts a login method. If `accessor` is empty, one is generated.
pub(super) fn plan_method(
    context: &mut Context<'_>,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, MountRequest>,
    accessor: String,
) -> Result<Plan, Error> {
    let path = mount_path(&format!("{AUTH_PREFIX}{path}"))?;
    let request = payload.parse()?;
    let is_imported = !accessor.is_empty();
    let mut mount = new_record(context, &path, accessor, &request);

    let method = match request.r#type.as_str() {
        "" => return Err(Error::invalid("backend type must be specified as a string")),
        TOKEN_TYPE => return Err(Error::invalid("token credential backend cannot be instantiated")),
        name => Method::named(name),
    };
    let method = method.ok_or_else(|| {
        Error::invalid(format!(
            "plugin not found in the catalog: the type must be one of {}",
            Method::names().join(", ")
        ))
    })?;
    mount.engine_type = method.name().to_owned();
    mount.has_short_lifetimes = method.has_short_lifetimes() && !is_imported;

    // Look at the raw body, because the field is refused even if it is `null`, which parsing would treat as absent.
    if payload
        .json()
        .get("config")
        .and_then(lenient::object_of)
        .is_some_and(|config| config.contains_key("user_lockout_config"))
    {
        return Err(Error::invalid(
            "user_lockout_config cannot be set here: tune the mount after it is enabled",
        ));
    }
    settings::apply_to_new(table, &mut mount, &request.config, is_imported)?;

    let conflict = if path.starts_with(TOKEN_PATH) { Some(&table.token) } else { table.conflict(&path) };
    if let Some(conflict) = conflict {
        return Err(Error::invalid(format!("path is already in use at {}", conflict.own_path())));
    }

    let (mut txn, uuid) = plan_insert(context, table, mount, &format!("auth_{}", method.name()))?;
    mount_root::put(context, &mut txn, &uuid)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// `DELETE sys/auth/PATH`: revokes all tokens of its logins at once. It is no error if there is no mount.
///
/// # Errors
/// [`Error::Invalid`]: the path is `token/`, or the data of too many disabled mounts is not deleted yet.
pub fn disable_auth(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    deletion: &Deletion,
) -> Result<Plan, Error> {
    let path = mount_path(&format!("{AUTH_PREFIX}{path}"))?;
    if path == TOKEN_PATH {
        return Err(Error::invalid("token credential backend cannot be disabled"));
    }
    drop_mount(context, permit, table, &path, deletion)
}

/// Checks that an auth mount may move from `from` to `to`. The caller checks for conflicts with other mounts.
///
/// # Errors
/// [`Error::Invalid`]: one of the paths is not allowed.
pub(super) fn check_move(table: &MountTable, from: &str, to: &str) -> Result<(), Error> {
    Err(Error::invalid(if !is_below(to) {
        format!("cannot remount auth mount to non-auth mount \"{to}\"")
    } else if from.starts_with(TOKEN_PATH) {
        format!("cannot remount \"{from}\"")
    } else if to.starts_with(TOKEN_PATH) {
        format!("cannot remount to destination \"{to}\"")
    } else if to == AUTH_PREFIX && table.find(from).is_some() {
        format!("path already in use at \"{TOKEN_PATH}\"")
    } else {
        return Ok(());
    }))
}

/// Revokes all tokens of a mount's logins by giving the mount a new root for its tokens. With the old root,
/// revoked tokens that are not deleted yet would become valid again.
pub(super) fn end_tokens(context: &mut Context<'_>, txn: &mut Txn, mount: &mut Mount) -> Result<(), Error> {
    mount_root::delete(context, txn, mount.token_root_id(), mount.path())?;
    mount.record.token_root_id = new_uuid(context);
    mount_root::put(context, txn, mount.token_root_id())
}

/// Checks the setting `token_type`, and returns its stored form, which is empty for the default.
pub(super) fn token_type(given: &OneOf<TokenKindSetting>) -> Result<String, Error> {
    match given.known_or(TokenKindSetting::DefaultService) {
        Some(TokenKindSetting::DefaultService) => Ok(String::new()),
        Some(setting) => Ok(setting.to_string()),
        None => Err(Error::invalid("invalid value for 'token_type'")),
    }
}

/// Returns the lockout settings with the changes that `given` asks for.
pub(super) fn lockout(mut config: LockoutConfig, given: &UserLockoutRequest) -> Result<LockoutConfig, Error> {
    if let Some(threshold) = given.lockout_threshold.get()? {
        config.threshold = check_range(threshold, LOCKOUT_THRESHOLD_MAX, "lockout_threshold")?;
    }
    if let Some(duration_s) = given.lockout_duration.get()? {
        config.duration_s = check_range(duration_s, LOCKOUT_S_MAX, "lockout_duration")?;
    }
    if let Some(reset_s) = given.lockout_counter_reset_duration.get()? {
        config.counter_reset_s = check_range(reset_s, LOCKOUT_S_MAX, "lockout_counter_reset_duration")?;
    }
    if let Some(disabled) = given.lockout_disable {
        config.disabled = disabled;
    }
    Ok(config)
}

fn check_range(value: i64, max: i64, name: &str) -> Result<u64, Error> {
    if !(0..=max).contains(&value) {
        return Err(Error::invalid(format!("{name} must be between 0 and {max}")));
    }
    Ok(value.unsigned_abs())
}
