//! The replies of `sys/mounts`, `sys/auth`, `sys/internal/ui/mounts` and `sys/remount/status`.

use std::collections::BTreeMap;

use conclave_api::system::{
    MigrationInfo, MigrationStatus, MountConfig, MountInfo, MountSettings, Mounts, RemountStatus,
    ServingMount, UserLockout,
};
use conclave_kernel::mount::auth::TOKEN_TYPE;
use conclave_kernel::mount::{AUTH_PREFIX, GENERIC_TYPE, RUNNING_VERSION, system, with_slash};
use conclave_kernel::{Error, Mount, MountTable, Reply};
use conclave_schema::{OneOf, Response};

#[derive(Response)]
pub struct TuneResponse {
    #[api(flatten)]
    settings: MountSettings,
    #[api(flatten)]
    lockout: Option<UserLockout>,
    description: String,
    #[api(omit_empty)]
    external_entropy_access: bool,
    #[api(omit_empty)]
    options: BTreeMap<String, String>,
}

/// `GET sys/mounts`.
pub fn list(table: &MountTable) -> Reply<Mounts> {
    Reply::of(&list_engines(table, |_| true))
}

/// The secrets engines that the caller may see; also the `secret` part of `sys/internal/ui/mounts`.
pub fn list_engines(table: &MountTable, visible: impl Fn(&Mount) -> bool) -> Mounts {
    table
        .iter()
        .filter(|mount| !mount.is_auth())
        .chain(&table.built_in)
        .filter(|mount| visible(mount))
        .map(|mount| (mount.path().to_owned(), describe(mount)))
        .collect()
}

/// Lists the auth mounts that the caller may see, by their paths below `auth/`. This is also the `auth` part
/// of `sys/internal/ui/mounts`.
pub fn list_auth(table: &MountTable, visible: impl Fn(&Mount) -> bool) -> Mounts {
    table
        .iter()
        .filter(|mount| mount.is_auth())
        .chain([&table.token])
        .filter(|mount| visible(mount))
        .map(|mount| (mount.own_path().to_owned(), describe(mount)))
        .collect()
}

/// `GET sys/mounts/PATH`.
pub fn read(table: &MountTable, path: &str) -> Result<Reply<MountInfo>, Error> {
    let Some(mount) = table.find_shown(path) else {
        return Err(Error::unknown_item(format!("No secret engine mount at {}", with_slash(path))));
    };
    Ok(Reply::of(&describe(mount)))
}

/// `GET sys/auth/PATH`.
pub fn read_auth(table: &MountTable, path: &str) -> Result<Reply<MountInfo>, Error> {
    let Some(mount) = table.find_shown(&format!("{AUTH_PREFIX}{path}")) else {
        return Err(Error::unknown_item(format!("No auth engine at {}", with_slash(path))));
    };
    Ok(Reply::of(&describe(mount)))
}

/// `GET sys/mounts/PATH/tune`.
pub fn read_tune(table: &MountTable, path: &str) -> Result<Reply<TuneResponse>, Error> {
    let Some(mount) = table.find_shown(path) else {
        return Err(Error::unknown_item(format!("cannot fetch sysview for path \"{}\"", with_slash(path))));
    };
    Ok(Reply::of(&TuneResponse {
        settings: MountSettings {
            default_lease_ttl: mount.effective_default_lease_s(),
            max_lease_ttl: mount.effective_max_lease_s(),
            ..settings(mount)
        },
        lockout: lockout(mount),
        description: mount.record.description.clone(),
        external_entropy_access: mount.record.external_entropy_access,
        options: mount.record.options.clone(),
    }))
}

/// `GET sys/internal/ui/mounts/PATH`, where the path may continue below the mount. Returns `None` if no
/// visible mount serves the path. The server then answers as if the caller were not allowed, so that they
/// learn nothing.
pub fn ui_mount(
    table: &MountTable,
    path: &str,
    visible: impl Fn(&Mount) -> bool,
) -> Option<Reply<ServingMount>> {
    let mount = table.resolve_shown(path).filter(|mount| visible(mount))?;
    Some(Reply::of(&ServingMount { mount: describe(mount), path: mount.own_path().to_owned() }))
}

/// `GET sys/remount/status/ID`. Only the most recent moves are remembered.
///
/// # Errors
/// [`Error::NotFound`]: no such move is known.
pub fn remount_status(table: &MountTable, id: &str) -> Result<Reply<RemountStatus>, Error> {
    let moved = table.moves.iter().find(|moved| moved.id == id).ok_or(Error::NotFound)?;
    let migration_info = MigrationInfo {
        source_mount: moved.source.clone(),
        target_mount: moved.target.clone(),
        status: MigrationStatus::Success.into(),
    };
    Ok(Reply::of(&RemountStatus { migration_id: moved.id.clone(), migration_info }))
}

fn describe(mount: &Mount) -> MountInfo {
    let record = &mount.record;
    // A built-in mount cannot be deprecated, and has no options of its own.
    let is_built_in = system::is_built_in(&record.path) || record.engine_type == TOKEN_TYPE;
    let is_supported = !is_built_in && record.engine_type != GENERIC_TYPE;
    MountInfo {
        accessor: record.accessor.clone(),
        config: MountConfig { settings: settings(mount), user_lockout_config: lockout(mount) },
        deprecation_status: is_supported.then(|| "supported".to_owned()),
        description: record.description.clone(),
        external_entropy_access: record.external_entropy_access,
        local: record.local,
        options: (!is_built_in || !record.options.is_empty()).then(|| record.options.clone()),
        plugin_version: String::new(),
        running_plugin_version: RUNNING_VERSION.to_owned(),
        running_sha256: String::new(),
        seal_wrap: record.seal_wrap,
        r#type: record.engine_type.clone(),
        uuid: record.uuid.clone(),
    }
}

fn settings(mount: &Mount) -> MountSettings {
    let record = &mount.record;
    MountSettings {
        default_lease_ttl: record.default_lease_s,
        max_lease_ttl: record.max_lease_s,
        force_no_cache: record.force_no_cache,
        listing_visibility: OneOf::from_text(&record.listing_visibility),
        token_type: mount.is_auth().then(|| OneOf::from_text(mount.token_type())),
        allowed_response_headers: record.allowed_response_headers.clone(),
        audit_non_hmac_request_keys: record.audit_non_hmac_request_keys.clone(),
        audit_non_hmac_response_keys: record.audit_non_hmac_response_keys.clone(),
        passthrough_request_headers: record.passthrough_request_headers.clone(),
    }
}

fn lockout(mount: &Mount) -> Option<UserLockout> {
    mount.record.lockout.map(|lockout| UserLockout {
        user_lockout_counter_reset_duration: lockout.counter_reset_s,
        user_lockout_disable: lockout.disabled,
        user_lockout_duration: lockout.duration_s,
        user_lockout_threshold: lockout.threshold,
    })
}
