//! Plans that change the mount table: enable, disable, tune and move a mount.
//!
//! Error messages name mount paths, as Vault's do: the caller sent them. They name nothing below a mount, except a
//! folder whose changes need approval.

use conclave_access::policy::Permit;
use conclave_access::token;
use conclave_api::system::{MountRequest, RemountRequest, RemountResponse, TuneRequest};
use conclave_kernel::backend::Engines;
use conclave_kernel::context::new_uuid;
use conclave_kernel::lease::secret;
use conclave_kernel::mount::auth::{AUTH_PREFIX, TOKEN_PATH, is_below};
use conclave_kernel::mount::record::{MountRecord, MoveRecord};
use conclave_kernel::mount::{MOVES_KEPT, system, with_slash};
use conclave_kernel::trash::Deletion;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::payload::Payload;
use conclave_schema::{Request, lenient};

use super::{auth, settings, trash};
use crate::quota;

/// Paths that belong to the server itself.
const RESERVED: [&str; 4] = ["auth/", "cubbyhole/", "identity/", "sys/"];
/// When a request tunes a built-in mount, the error names the first of these settings that the request has.
const TUNABLE: [&str; 4] = ["default_lease_ttl", "max_lease_ttl", "description", "options"];
pub const UPGRADE_WARNING: &str =
    "Upgrading mount from version 1 to version 2: all secrets stay available meanwhile.";
const MOVE_WARNING: &str = "The mount has been moved: no data was copied.";
const LEASES_END: &str = "The move revokes all leases of the mount, and applications lose those credentials. Enable a \
    second mount instead, and disable this one once its leases have ended";
const TOKENS_END: &str = "The move revokes all tokens from the mount's logins. Enable a second mount instead, and disable \
    this one once its tokens have ended";

#[derive(Request)]
pub struct AccessorRequest {
    /// The accessor that the mount had on another server.
    #[api(required, with = lenient::required_id)]
    accessor: String,
}

/// `POST sys/mounts/PATH`.
///
/// # Errors
/// [`Error::Invalid`]: bad fields, or the path is reserved or in use. [`Error::TooLarge`]: the table is full.
pub fn enable(
    context: &mut Context<'_>,
    engines: Engines,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, MountRequest>,
) -> Result<Plan, Error> {
    expect_operation(permit, Operation::Write)?;
    plan_engine(context, engines, table, path, payload, String::new())
}

/// `POST sys/import/mounts/PATH`: enables an engine, or below `auth/` a login method, with the `accessor` that it
/// had on another server. Policies and aliases name auth mounts by their accessors, so the route needs `sudo`.
///
/// # Errors
/// [`Error::Invalid`]: a mount has this accessor; and as [`enable`].
pub fn import(
    context: &mut Context<'_>,
    engines: Engines,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, (AccessorRequest, MountRequest)>,
) -> Result<Plan, Error> {
    expect_operation(permit, Operation::Write)?;
    let (accessor_field, mount_fields) = payload.split();
    let accessor = accessor_field.parse()?.accessor;
    if table.iter().chain(&table.built_in).chain([&table.token]).any(|mount| mount.accessor() == accessor) {
        return Err(Error::invalid("accessor is already in use"));
    }
    match path.strip_prefix(AUTH_PREFIX) {
        Some(path) => auth::plan_method(context, table, path, mount_fields, accessor),
        None => plan_engine(context, engines, table, path, mount_fields, accessor),
    }
}

/// Mounts an engine. If `accessor` is empty, one is generated.
fn plan_engine(
    context: &mut Context<'_>,
    engines: Engines,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, MountRequest>,
    accessor: String,
) -> Result<Plan, Error> {
    let path = mount_path(path)?;
    let request = payload.parse()?;
    let is_imported = !accessor.is_empty();
    let mut mount = new_record(context, &path, accessor, &request);
    let engine_type = request.r#type.as_str();
    mount.engine_type = match engine_type {
        "" => return Err(Error::invalid("backend type must be specified as a string")),
        "cubbyhole" | "identity" | "system" => {
            return Err(Error::invalid(format!("mount type of \"{engine_type}\" is not mountable")));
        }
        _ => engines.of_type(engine_type)?.configure(engine_type, &mut mount.options)?.to_owned(),
    };
    mount.has_short_lifetimes = mount.engine_type == "ssh" && !is_imported;
    settings::apply_to_new(table, &mut mount, &request.config, is_imported)?;

    if is_reserved(&path) {
        return Err(Error::invalid(format!("cannot mount \"{path}\"")));
    }
    if let Some(conflict) = table.conflict(&path) {
        return Err(Error::invalid(format!("path is already in use at {}", conflict.path())));
    }

    let kind = mount.engine_type.clone();
    Ok(Plan { txn: plan_insert(context, table, mount, &kind)?.0, reply: Reply::no_content() })
}

/// Builds a mount's record with the settings that need no check. It has no type yet.
pub(super) fn new_record(
    context: &Context<'_>,
    path: &str,
    accessor: String,
    request: &MountRequest,
) -> MountRecord {
    MountRecord {
        path: path.to_owned(),
        accessor,
        created_ms: context.now_ms,
        description: request.description.clone(),
        options: request.options.clone(),
        local: request.local,
        seal_wrap: request.seal_wrap,
        external_entropy_access: request.external_entropy_access,
        ..MountRecord::default()
    }
}

/// Plans to put a new mount into the table, and returns its new uuid. The mount gets a new accessor if it has
/// none.
pub(super) fn plan_insert(
    context: &mut Context<'_>,
    table: &MountTable,
    mut mount: MountRecord,
    kind: &str,
) -> Result<(Txn, String), Error> {
    mount.uuid = new_uuid(context);
    if mount.accessor.is_empty() {
        let mut accessor = [0; 4];
        context.rng.fill_bytes(&mut accessor);
        mount.accessor = format!("{kind}_{}", hex::encode(accessor));
    }

    let uuid = mount.uuid.clone();
    let mut table = table.clone();
    let mount = table.mount_of(mount);
    table.mounts.insert(mount.path().to_owned(), mount);
    Ok((table.into_txn(context)?, uuid))
}

/// `DELETE sys/mounts/PATH`: everything in it is unreachable at once, and deleted by
/// [`super::housekeeping`] when it leaves the trash. It is no error if there is no mount.
///
/// # Errors
/// [`Error::Invalid`]: the path is reserved, or the data of too many disabled mounts is not deleted yet.
pub fn disable(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    deletion: &Deletion,
) -> Result<Plan, Error> {
    let path = mount_path(path)?;
    if is_reserved(&path) {
        return Err(Error::invalid(format!("cannot unmount \"{path}\"")));
    }
    drop_mount(context, permit, table, &path, deletion)
}

/// Removes a mount from the table; if it is an auth mount, revokes all tokens of its logins.
pub(super) fn drop_mount(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    deletion: &Deletion,
) -> Result<Plan, Error> {
    expect_operation(permit, Operation::Delete)?;
    let mut table = table.clone();
    let Some(mount) = table.mounts.remove(path) else { return Ok(Reply::no_content().into()) };
    mount.check_disposable()?;
    mount.check_no_approval(None, "the mount is disabled")?;

    let reply = trash::dispose(context, &mut table, &mount, deletion)?;
    let mut txn = table.into_txn(context)?;
    super::purged::forget(context, &mut txn, mount.uuid())?;
    if mount.is_auth() {
        // Tokens from logins at this mount are refused from here on.
        token::mount_root::delete(context, &mut txn, mount.token_root_id(), path)?;
    }
    secret::end_all_of(context, &mut txn, mount.uuid())?;
    Ok(Plan { txn, reply })
}

/// `POST sys/mounts/PATH/tune`. Setting option `version` to `2` starts the upgrade of a KV v1 mount.
///
/// # Errors
/// [`Error::Invalid`]: no such mount, or bad fields.
pub fn tune(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    path: &str,
    payload: Payload<'_, TuneRequest>,
) -> Result<Plan, Error> {
    expect_operation(permit, Operation::Write)?;
    let path = mount_path(path)?;
    if system::is_built_in(&path) {
        if payload.json().is_empty() {
            return Ok(Reply::no_content().into());
        }
        return Err(match TUNABLE.iter().find(|name| payload.json().contains_key(**name)) {
            Some(name) => Error::invalid(format!("cannot tune parameter {name} of {path}")),
            None => Error::invalid(format!("cannot tune {path}")),
        });
    }

    let mut table = table.clone();
    let found = if path == TOKEN_PATH { Some(&mut table.token) } else { table.mounts.get_mut(&path) };
    let Some(mount) = found else {
        return Err(Error::unknown_item(format!("tune of path \"{path}\" failed: no mount entry found")));
    };

    let before = mount.record.clone();
    let request = payload.parse()?;
    settings::apply_to_tuned(&mut mount.record, &request)?;
    let is_kv = mount.is_kv();
    for (name, value) in request.options {
        if name == "version" && is_kv {
            tune_version(mount, &value)?;
        } else if value.is_empty() {
            mount.record.options.remove(&name);
        } else {
            mount.record.options.insert(name, value);
        }
    }

    if mount.record == before {
        return Ok(Reply::no_content().into());
    }
    let mut reply = Reply::no_content();
    if mount.record.upgrading && !before.upgrading {
        mount.record.upgraded_ms = context.now_ms;
        reply.status = 200;
        reply.warnings.push(UPGRADE_WARNING.to_owned());
    }
    Ok(Plan { txn: table.into_txn(context)?, reply })
}

fn tune_version(mount: &mut Mount, version: &str) -> Result<(), Error> {
    let versioned = mount.is_versioned();
    match (version, versioned) {
        ("2", true) => {}
        ("2", false) => mount.record.upgrading = true,
        ("1", false) => {}
        ("1", true) => return Err(Error::invalid("cannot downgrade mount from version 2")),
        _ => {
            return Err(Error::invalid(
                "invalid version provided: the version of a kv mount must be \"1\" or \"2\"",
            ));
        }
    }
    mount.record.options.insert("version".to_owned(), version.to_owned());
    Ok(())
}

/// `POST sys/remount` with `from` and `to`. The move is complete when the plan is applied. The response still
/// carries a `migration_id`, because clients pass it to [`super::remount_status`]. As in Vault, all tokens of
/// an auth mount's logins are revoked, because they and their leases name a path that no longer exists.
///
/// # Errors
/// [`Error::Invalid`]: no such mount, or the new path is reserved, in use, or too long for a quota
/// that goes with it.
pub fn remount(
    context: &mut Context<'_>,
    permit: &Permit,
    table: &MountTable,
    payload: Payload<'_, RemountRequest>,
) -> Result<Plan<RemountResponse>, Error> {
    expect_operation(permit, Operation::Write)?;
    let RemountRequest { from, to } = payload.parse()?;
    if from.is_empty() || to.is_empty() {
        return Err(Error::invalid("both 'from' and 'to' path must be specified as a string"));
    }

    let from = mount_path(&from)?;
    let to = mount_path(&to)?;
    if is_below(&from) {
        auth::check_move(table, &from, &to)?;
    } else if is_reserved(&from) {
        return Err(Error::invalid(format!("cannot remount \"{from}\"")));
    } else if is_reserved(&to) {
        return Err(Error::invalid(format!("cannot remount to destination {to}")));
    }

    let mut table = table.clone();
    let Some(mut mount) = table.mounts.get(&from).cloned() else {
        return Err(Error::unknown_item(format!("no matching mount at \"{from}\"")));
    };
    if let Some(conflict) = table.conflict(&to) {
        return Err(Error::invalid(format!("path already in use at \"{}\"", conflict.path())));
    }
    // A mount whose changes need approval must not move. Otherwise another mount with unapproved values could take
    // its path.
    mount.check_no_approval(None, "the mount is moved")?;

    // Tokens and leases end with the move, and quotas follow it.
    let mut more = Txn::default();
    let mut harms = Vec::new();
    if mount.is_auth() {
        if token::mount_root::has_tokens(context, mount.path())? {
            harms.push(Harm::new(HarmKind::BrokenCredentials, TOKENS_END));
        }
        auth::end_tokens(context, &mut more, &mut mount)?;
    } else {
        if secret::has_any(context.view, context.barrier, mount.uuid(), None)? {
            harms.push(Harm::new(HarmKind::BrokenCredentials, LEASES_END));
        }
        secret::end_all_of(context, &mut more, mount.uuid())?;
    }
    quota::plan_move(context, &mut more, &from, &to)?;

    table.mounts.remove(&from);
    mount.record.path.clone_from(&to);
    table.mounts.insert(to.clone(), mount);
    let id = new_uuid(context);
    let surplus = (table.moves.len() + 1).saturating_sub(MOVES_KEPT);
    table.moves.drain(..surplus);
    table.moves.push(MoveRecord { id: id.clone(), source: from, target: to });

    let warnings = vec![MOVE_WARNING.to_owned()];
    let reply = Reply { warnings, harms, ..Reply::of(&RemountResponse { migration_id: id }) };
    let mut txn = table.into_txn(context)?;
    txn.append(more);
    Ok(Plan { txn, reply })
}

pub(super) fn expect_operation(permit: &Permit, operation: Operation) -> Result<(), Error> {
    if permit.operation() == operation { Ok(()) } else { Err(Error::Denied) }
}

/// Checks a path to mount at, and returns it with its final slash.
pub(super) fn mount_path(path: &str) -> Result<String, Error> {
    let path = path.trim_suffix('/');
    SecretPath::parse(path).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(with_slash(path))
}

pub(super) fn is_reserved(path: &str) -> bool {
    RESERVED.iter().any(|reserved| path.starts_with(reserved))
}
