//! The settings that a request can give when it enables or tunes a mount.

use std::collections::BTreeMap;

use conclave_kernel::mount::auth::{TOKEN_PATH, is_below};
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::{Error, MountTable, fields};
use conclave_proto::duration;
use serde_json::{Map, Value};

use super::auth;

/// Applies the `config` field of a new mount.
pub(super) fn apply_to_new(
    table: &MountTable,
    mount: &mut MountRecord,
    config: &Map<String, Value>,
) -> Result<(), Error> {
    if let Some(seconds) = lease_s(config, "default_lease_ttl", "unable to parse default TTL")? {
        mount.default_lease_s = seconds;
    }
    if let Some(seconds) = lease_s(config, "max_lease_ttl", "unable to parse max TTL")? {
        mount.max_lease_s = seconds;
    }
    if mount.max_lease_s > 0 && mount.default_lease_s > mount.max_lease_s {
        return Err(Error::invalid("given default lease TTL greater than given max lease TTL"));
    }
    let max_s = table.defaults.effective_max_lease_s();
    if mount.max_lease_s == 0 && mount.default_lease_s > max_s {
        return Err(Error::invalid(format!(
            "given default lease TTL greater than system max lease TTL of {max_s}"
        )));
    }
    apply_plain(mount, config)
}

/// Applies a `tune` request, except for the options.
pub(super) fn apply_to_tuned(mount: &mut MountRecord, body: &Map<String, Value>) -> Result<(), Error> {
    let default_s = lease_s(body, "default_lease_ttl", "unable to parse default TTL")?;
    let max_s = lease_s(body, "max_lease_ttl", "unable to parse max TTL")?;
    if default_s.is_some() || max_s.is_some() {
        mount.default_lease_s = default_s.unwrap_or(mount.default_lease_s);
        mount.max_lease_s = max_s.unwrap_or(mount.max_lease_s);
        // Without a limit of its own, the system limit applies, whatever the request asks for.
        let (default_s, max_s) = (mount.default_lease_s, mount.max_lease_s);
        if max_s > 0 && default_s > max_s {
            return Err(Error::invalid(format!(
                "backend max lease TTL of {max_s} would be less than backend default lease TTL of {default_s}"
            )));
        }
    }
    let is_token = mount.path == TOKEN_PATH;
    if body.contains_key("token_type") && !is_below(&mount.path) {
        return Err(Error::invalid("'token_type' can only be modified on auth mounts"));
    }
    if body.contains_key("token_type") && is_token {
        return Err(Error::invalid(
            "'token_type' cannot be set for auth/token/: set it when a token or a token role is created",
        ));
    }
    if let Some(lockout) = fields::object(body, "user_lockout_config")? {
        if !is_below(&mount.path) {
            return Err(Error::invalid("user_lockout_config can only be set on auth mounts"));
        }
        if is_token {
            return Err(Error::invalid("user_lockout_config cannot be set for auth/token/: it has no users"));
        }
        mount.lockout = Some(auth::lockout(mount.lockout.unwrap_or_default(), lockout)?);
    }
    if let Some(description) = fields::text(body, "description")? {
        mount.description = description;
    }
    apply_plain(mount, body)
}

/// The settings that are the same in both.
fn apply_plain(mount: &mut MountRecord, given: &Map<String, Value>) -> Result<(), Error> {
    if let Some(force_no_cache) = fields::boolean(given, "force_no_cache")? {
        mount.force_no_cache = force_no_cache;
    }
    if let Some(kind) = fields::text(given, "token_type")?.filter(|_| is_below(&mount.path)) {
        mount.token_type = auth::token_type(&kind)?;
    }
    if let Some(visibility) = fields::text(given, "listing_visibility")? {
        if !matches!(visibility.as_str(), "" | "hidden" | "unauth") {
            return Err(Error::invalid("invalid listing_visibility: it must be \"hidden\" or \"unauth\""));
        }
        mount.listing_visibility = visibility;
    }
    for (name, list) in [
        ("audit_non_hmac_request_keys", &mut mount.audit_non_hmac_request_keys),
        ("audit_non_hmac_response_keys", &mut mount.audit_non_hmac_response_keys),
        ("passthrough_request_headers", &mut mount.passthrough_request_headers),
        ("allowed_response_headers", &mut mount.allowed_response_headers),
    ] {
        if let Some(given) = fields::texts(given, name)? {
            *list = given;
        }
    }
    Ok(())
}

/// Options as texts, given as an object or as `name=text`; numbers count as their digits.
pub(super) fn options(body: &Map<String, Value>) -> Result<BTreeMap<String, String>, Error> {
    Ok(fields::pairs(body, "options")?.unwrap_or_default())
}

/// Seconds; `system` and 0 both mean the system's.
fn lease_s(given: &Map<String, Value>, name: &str, message: &str) -> Result<Option<u64>, Error> {
    let seconds = match given.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) if text.is_empty() => return Ok(None),
        Some(Value::String(text)) if text == "system" => 0,
        Some(value) => {
            duration::from_json_s(value).map_err(|error| Error::invalid(format!("{message}: {error}")))?
        }
    };
    u64::try_from(seconds).map(Some).map_err(|_| Error::invalid(format!("{message}: it is negative")))
}
