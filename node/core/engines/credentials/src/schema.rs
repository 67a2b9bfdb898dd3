//! The fields that rotated secrets and static roles have in common.

use conclave_kernel::backend::schema::{Field, boolean, duration, integer, text};

pub const ROTATION: &[Field] = &[
    duration("rotation_period", "Time between rotations, at least 5s."),
    text("rotation_schedule", "In place of a period: five fields as in cron, in UTC."),
    duration("rotation_window", "How late a scheduled rotation may begin, at least 1h. Default: any time."),
    duration("grace_period", "How long the earlier credentials work. Default: until the next rotation."),
    boolean("confirmed_by_consumers", "They end as soon as all consumers report the new version."),
];

pub const REPORT: &[Field] = &[
    text("consumer", "A name for the consumer.").required(),
    integer("version", "The version that it has. With 0, it stops being a consumer.").required(),
];
