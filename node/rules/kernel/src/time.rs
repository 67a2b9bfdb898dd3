//! Formats times for responses, and parses those of requests.

use crate::context::Context;

pub const DAY_MS: u64 = 86_400_000;

/// Formats a time as Go does: RFC 3339 in UTC, with as many decimals as it needs.
pub fn time_text(unix_ms: u64) -> String {
    i64::try_from(unix_ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or(jiff::Timestamp::MAX)
        .to_string()
}

/// Parses a time in RFC 3339 into Unix milliseconds. A time before 1970 becomes 0.
pub fn parse_time(text: &str) -> Option<u64> {
    let time: jiff::Timestamp = text.parse().ok()?;
    Some(u64::try_from(time.as_millisecond()).unwrap_or_default())
}

/// Converts a moment of the cluster's time to the wall-clock time that other systems go by, and formats it.
pub fn agreed_time_text(ctx: &Context<'_>, unix_ms: u64) -> String {
    time_text(unix_ms.saturating_add(ctx.agreed_ms).saturating_sub(ctx.now_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_printed_as_go_prints_them() {
        assert_eq!(time_text(0), "1970-01-01T00:00:00Z");
        assert_eq!(time_text(1_700_000_000_000), "2023-11-14T22:13:20Z");
        assert_eq!(time_text(1_700_000_000_120), "2023-11-14T22:13:20.12Z");
        assert_eq!(time_text(1_700_000_000_007), "2023-11-14T22:13:20.007Z");
        assert!(time_text(u64::MAX).starts_with("9999-12-3"));
    }
}
