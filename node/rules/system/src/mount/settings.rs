//! The settings that a request can give when it enables or tunes a mount.

use conclave_api::system::{MountConfigRequest, TuneRequest};
use conclave_kernel::mount::auth::{TOKEN_PATH, is_below};
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::{Error, MountTable};

use super::auth;

/// Applies the `config` field of a new mount. An imported mount may have a default lifetime above the
/// cluster's maximum, because it was tuned so, or its server had a higher maximum.
pub(super) fn apply_to_new(
    table: &MountTable,
    mount: &mut MountRecord,
    config: &MountConfigRequest,
    is_imported: bool,
) -> Result<(), Error> {
    mount.default_lease_s = config.default_lease_ttl.get()?.unwrap_or_default();
    mount.max_lease_s = config.max_lease_ttl.get()?.unwrap_or_default();
    if mount.max_lease_s > 0 && mount.default_lease_s > mount.max_lease_s {
        return Err(Error::invalid("given default lease TTL greater than given max lease TTL"));
    }

    let max_s = table.defaults.effective_max_lease_s();
    if !is_imported && mount.max_lease_s == 0 && mount.default_lease_s > max_s {
        return Err(Error::invalid(format!(
            "given default lease TTL greater than system max lease TTL of {max_s}"
        )));
    }
    apply_plain(mount, config)
}

/// Applies a `tune` request, except for the options.
pub(super) fn apply_to_tuned(mount: &mut MountRecord, request: &TuneRequest) -> Result<(), Error> {
    let config = &request.config;
    let default_s = config.default_lease_ttl.get()?;
    let max_s = config.max_lease_ttl.get()?;
    if default_s.is_some() || max_s.is_some() {
        mount.default_lease_s = default_s.unwrap_or(mount.default_lease_s);
        mount.max_lease_s = max_s.unwrap_or(mount.max_lease_s);
        // Compare the default only with the mount's own maximum. If the mount has none, any default is accepted,
        // and the cluster's maximum caps it in use.
        let default_s = mount.default_lease_s;
        let max_s = mount.max_lease_s;
        if max_s > 0 && default_s > max_s {
            return Err(Error::invalid(format!(
                "backend max lease TTL of {max_s} would be less than backend default lease TTL of {default_s}"
            )));
        }
    }

    let is_token = mount.path == TOKEN_PATH;
    if config.token_type.is_some() && !is_below(&mount.path) {
        return Err(Error::invalid("'token_type' can only be modified on auth mounts"));
    }
    if config.token_type.is_some() && is_token {
        return Err(Error::invalid(
            "'token_type' cannot be set for auth/token/: set it when a token or a token role is created",
        ));
    }

    if let Some(lockout) = config.user_lockout_config.get()? {
        if !is_below(&mount.path) {
            return Err(Error::invalid("user_lockout_config can only be set on auth mounts"));
        }
        if is_token {
            return Err(Error::invalid("user_lockout_config cannot be set for auth/token/: it has no users"));
        }
        mount.lockout = Some(auth::lockout(mount.lockout.unwrap_or_default(), &lockout)?);
    }

    if let Some(description) = &request.description {
        mount.description.clone_from(description);
    }
    apply_plain(mount, config)
}

/// Applies the settings that enabling and tuning treat alike.
fn apply_plain(mount: &mut MountRecord, config: &MountConfigRequest) -> Result<(), Error> {
    if let Some(force_no_cache) = config.force_no_cache {
        mount.force_no_cache = force_no_cache;
    }
    if is_below(&mount.path)
        && let Some(kind) = &config.token_type
    {
        mount.token_type = auth::token_type(kind)?;
    }
    if let Some(visibility) = &config.listing_visibility {
        if visibility.known().is_none() && !visibility.is_empty() {
            return Err(Error::invalid("invalid listing_visibility: it must be \"hidden\" or \"unauth\""));
        }
        mount.listing_visibility = visibility.to_string();
    }
    for (given, list) in [
        (&config.audit_non_hmac_request_keys, &mut mount.audit_non_hmac_request_keys),
        (&config.audit_non_hmac_response_keys, &mut mount.audit_non_hmac_response_keys),
        (&config.passthrough_request_headers, &mut mount.passthrough_request_headers),
        (&config.allowed_response_headers, &mut mount.allowed_response_headers),
    ] {
        if let Some(given) = given {
            list.clone_from(given);
        }
    }
    Ok(())
}
