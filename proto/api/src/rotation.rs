//! The requests and responses that rotated secrets and static roles have in common.

use conclave_schema::{Request, Response};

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
