//! The requests that enable, tune and move a mount.

use std::collections::BTreeMap;

use conclave_proto::duration;
use conclave_schema::field::{Field, text};
use conclave_schema::{Choice, Deferred, Invalid, Object, OneOf, Request, Value};

use crate::token::TokenKindSetting;

/// The options that an engine reads. Any other is only stored and shown.
const ENGINE_OPTIONS: &[Field] = &[text("version", "The version of a `kv` mount.")];

#[derive(Default, Request)]
#[api(client, ignored = "path plugin_name plugin_version")]
pub struct MountRequest {
    /// The secrets engine or login method, such as `kv-v2` or `userpass`.
    #[api(required)]
    pub r#type: String,
    /// What the mount is for.
    pub description: String,
    /// Settings as `tune` takes them, such as `default_lease_ttl` and `max_lease_ttl`.
    pub config: MountConfigRequest,
    /// Options of the engine, such as `version` for `kv`.
    #[api(members = ENGINE_OPTIONS)]
    pub options: BTreeMap<String, String>,
    /// Only stored and shown: there is no replication to other clusters.
    pub local: bool,
    /// Only stored and shown.
    pub seal_wrap: bool,
    /// Only stored and shown.
    pub external_entropy_access: bool,
}

#[derive(Default, Request)]
#[api(client, ignored = "path")]
pub struct TuneRequest {
    /// What the mount is for.
    pub description: Option<String>,
    /// Options of the engine, such as `version` for `kv`.
    #[api(members = ENGINE_OPTIONS)]
    pub options: BTreeMap<String, String>,
    #[api(flatten)]
    pub config: MountConfigRequest,
}

#[derive(Default, Request)]
#[api(client)]
#[api(
    ignored = "allowed_managed_keys delegated_auth_accessors identity_token_key plugin_name plugin_version \
                 trim_request_trailing_slashes"
)]
pub struct MountConfigRequest {
    /// The default lifetime of leases and tokens. 0 means the server's setting.
    #[api(duration, with = default_lease_s)]
    pub default_lease_ttl: Deferred<Option<u64>>,
    /// The longest lifetime of leases and tokens. 0 means the server's setting.
    #[api(duration, with = max_lease_s)]
    pub max_lease_ttl: Deferred<Option<u64>>,
    /// `unauth` lists the mount for clients without a token.
    pub listing_visibility: Option<OneOf<ListingVisibility>>,
    /// The type of tokens that logins get.
    pub token_type: Option<OneOf<TokenKindSetting>>,
    /// `lockout_threshold`, `lockout_duration`, `lockout_counter_reset_duration` and `lockout_disable`.
    ///
    /// Only `tune` reads it.
    pub user_lockout_config: Deferred<Option<UserLockoutRequest>>,
    /// Fields of requests that audit records show in clear.
    #[api(drop_blanks)]
    pub audit_non_hmac_request_keys: Option<Vec<String>>,
    /// Fields of responses that audit records show in clear.
    #[api(drop_blanks)]
    pub audit_non_hmac_response_keys: Option<Vec<String>>,
    /// Only stored and shown.
    #[api(drop_blanks)]
    pub allowed_response_headers: Option<Vec<String>>,
    /// Only stored and shown.
    #[api(drop_blanks)]
    pub passthrough_request_headers: Option<Vec<String>>,
    /// Only stored and shown.
    pub force_no_cache: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ListingVisibility {
    Hidden,
    /// The mount is listed for clients without a token too.
    Unauth,
}

#[derive(Clone, Request)]
#[api(client)]
pub struct UserLockoutRequest {
    /// How many wrong passwords lock a user out. Vault takes this number only as text.
    pub lockout_threshold: Deferred<Option<i64>>,
    #[api(duration)]
    pub lockout_duration: Deferred<Option<i64>>,
    #[api(duration)]
    pub lockout_counter_reset_duration: Deferred<Option<i64>>,
    pub lockout_disable: Option<bool>,
}

#[derive(Request)]
#[api(client)]
pub struct RemountRequest {
    /// The mount's path. The path of a login method begins with `auth/`.
    #[api(required)]
    pub from: String,
    /// The mount's new path.
    #[api(required)]
    pub to: String,
}

nested_request!(MountConfigRequest);
nested_request!(UserLockoutRequest);

fn default_lease_s(body: &Object, name: &str) -> Result<Deferred<Option<u64>>, Invalid> {
    lease_s(body.get(name), "unable to parse default TTL").map(Deferred::from)
}

fn max_lease_s(body: &Object, name: &str) -> Result<Deferred<Option<u64>>, Invalid> {
    lease_s(body.get(name), "unable to parse max TTL").map(Deferred::from)
}

/// Parses a TTL into seconds. `system` and 0 both mean the system's default.
fn lease_s(given: Option<&Value>, message: &str) -> Result<Option<u64>, Invalid> {
    let seconds = match given {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) if text.is_empty() => return Ok(None),
        Some(Value::String(text)) if text == "system" => 0,
        Some(value) => {
            duration::from_json_s(value).map_err(|error| Invalid::new(format!("{message}: {error}")))?
        }
    };
    u64::try_from(seconds).map(Some).map_err(|_| Invalid::new(format!("{message}: it is negative")))
}
