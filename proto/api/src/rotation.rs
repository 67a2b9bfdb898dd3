//! The requests and responses that rotated secrets and static roles have in common, and those of rotated keys.

use conclave_schema::{Choice, OneOf, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The route that lists rotated keys. The path of a secret or a folder follows.
pub const ROTATIONS_PATH: &str = "sys/rotations";

const CONSUMER_BYTES_MAX: usize = 128;

#[derive(Request)]
pub struct ScheduleRequest {
    /// Time between rotations, at least 5s.
    #[api(duration)]
    pub rotation_period: Option<u64>,
    /// A schedule to use instead of a period: five fields as in cron, in UTC.
    pub rotation_schedule: Option<String>,
    /// How late a scheduled rotation may begin, at least 1h. Default: any time.
    #[api(duration)]
    pub rotation_window: Option<u64>,
    /// How long the earlier credentials work. Default: until the next rotation.
    #[api(duration)]
    pub grace_period: Option<u64>,
    /// Retire the earlier credentials as soon as all consumers report the new version.
    pub confirmed_by_consumers: Option<bool>,
}

#[derive(Default, Response)]
pub struct RotationSchedule {
    /// The time between rotations, in seconds.
    #[api(omit_empty)]
    pub rotation_period: Option<u64>,
    /// Five fields as in cron, in UTC.
    #[api(omit_empty)]
    pub rotation_schedule: Option<String>,
    /// How late a scheduled rotation may begin, in seconds.
    #[api(omit_empty)]
    pub rotation_window: Option<u64>,
}

#[derive(Request)]
#[api(client)]
pub struct ConsumerReport {
    /// A name for the consumer.
    #[api(required, bytes_max = CONSUMER_BYTES_MAX)]
    pub consumer: String,
    /// The version that the consumer uses. With 0, it stops being a consumer.
    #[api(required)]
    pub version: Option<u64>,
}

/// What gives a key its new values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum KeyRotator {
    Random,
    Webhook,
    #[api(rename = "openai")]
    OpenAi,
    #[api(rename = "openrouter")]
    OpenRouter,
    Cloudflare,
}

/// The field `rotation` of a change with the action `rotate`. A setting that is left out keeps its value.
#[derive(Clone, Default, Request, Serialize, Deserialize)]
#[api(client)]
pub struct KeyRotationSettings {
    /// What gives the key its new values. Required at first, and with an address or an account.
    pub rotator: Option<OneOf<KeyRotator>>,
    /// The webhook's address.
    pub url: Option<String>,
    /// The key that signs the webhook's requests: `whsec_` followed by 24 to 64 bytes in base64.
    pub secret_key: Option<Zeroizing<String>>,
    /// OpenAI's project, OpenRouter's workspace or Cloudflare's account.
    pub account: Option<String>,
    /// Another address of the provider.
    pub api_url: Option<String>,
    /// The provider's key that creates and deletes keys. It is never shown again.
    pub admin_key: Option<Zeroizing<String>>,
    /// Time between rotations. With 0, the key is rotated only on request.
    #[api(duration)]
    pub rotation_period: Option<u64>,
    /// How long an old value stays valid at least. Default: a day, or half of a shorter period.
    #[api(duration)]
    pub grace_period: Option<u64>,
}

#[derive(Response)]
pub struct KeyRotationList {
    pub rotations: Vec<KeyRotation>,
}

/// The rotation of one key, without any value.
#[derive(Response)]
pub struct KeyRotation {
    /// The secret's path, as `kv get` takes it.
    pub path: String,
    pub key: String,
    pub rotator: OneOf<KeyRotator>,
    /// The host of the webhook or the provider.
    pub host: String,
    pub state: OneOf<KeyRotationState>,
    /// The time between rotations, in seconds. 0 means only on request.
    pub rotation_period: u64,
    /// How long an old value stays valid at least, in seconds.
    pub grace_period: u64,
    pub last_rotation: Option<String>,
    pub next_rotation: Option<String>,
    /// How many values the rotation has put into use.
    pub rotation_count: u64,
    /// The earliest time at which an old value is revoked. Null if none is valid.
    pub previous_ends: Option<String>,
    /// Why an old value is still valid after its grace period.
    pub waits_for: Vec<String>,
    /// When a value that Conclave had not made was replaced. It stays valid until a person revokes it.
    pub unrevoked_since: Option<String>,
    pub failure: Option<String>,
    /// The number of attempts that have failed.
    pub failure_count: u32,
    pub set_up_by: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum KeyRotationState {
    Idle,
    Rotating,
    /// An old value is still valid.
    Retiring,
    Failing,
    /// The rotation ends when its old values are revoked.
    Stopped,
    /// The key is missing. Unless it comes back, its values are revoked, and the rotation ends.
    Removed,
    /// The cluster may be a copy, and changes no other system until it is activated.
    Held,
}
