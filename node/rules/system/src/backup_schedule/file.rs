//! The names of backup files. A name says when the backup began, and which cluster and schedule it belongs to.
//!
//! An example is `vault-snapshot-20261223T184500Z-1a2b3c4d-offsite.snap`.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".snap";

/// The common part of the names of a schedule's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Series {
    prefix: String,
    /// The part of the name that follows the time.
    suffix: String,
}

impl Series {
    pub fn new(file_prefix: &str, cluster_id: &str, schedule: &str) -> Self {
        Self { prefix: format!("{file_prefix}-"), suffix: format!("-{cluster_id:.8}-{schedule}{SUFFIX}") }
    }

    /// The prefix of the schedule's file names; other schedules' files may have it, too.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The name of the file for a backup that began at this time, in Unix milliseconds.
    pub fn name_at(&self, at_ms: u64) -> String {
        let at = i64::try_from(at_ms).ok().and_then(|at_ms| Timestamp::from_millisecond(at_ms).ok());
        format!("{}{}{}", self.prefix, at.unwrap_or_default().strftime(TIME_FORMAT), self.suffix)
    }

    /// Returns the second in which the backup in the file `name` began, in Unix milliseconds, or `None` if the file
    /// is not of this schedule.
    pub fn time_of(&self, name: &str) -> Option<u64> {
        let time = name.strip_circumfix(&self.prefix, &self.suffix)?;
        let parsed =
            DateTime::strptime(TIME_FORMAT, time).ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp();
        // Only the exact form that we write: the parser may be lenient.
        let is_exact = parsed.strftime(TIME_FORMAT).to_string() == time;
        u64::try_from(parsed.as_millisecond()).ok().filter(|_| is_exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_MS: u64 = 1_798_051_500_123;

    fn series() -> Series {
        Series::new("vault-snapshot", "1a2b3c4d", "nightly")
    }

    #[test]
    fn a_name_tells_the_time_and_whose_it_is() {
        let name = series().name_at(AT_MS);
        assert_eq!(name, "vault-snapshot-20261223T184500Z-1a2b3c4d-nightly.snap");
        assert_eq!(series().time_of(&name), Some(1_798_051_500_000));
    }

    #[test]
    fn retention_knows_its_own_files() {
        let own = series().name_at(AT_MS);
        for other in [
            Series::new("vault-snapshot", "1a2b3c4d", "hourly").name_at(AT_MS),
            Series::new("vault-snapshot", "1a2b3c4d", "not-nightly").name_at(AT_MS),
            Series::new("vault-snapshot", "ffffffff", "nightly").name_at(AT_MS),
            Series::new("vault", "1a2b3c4d", "nightly").name_at(AT_MS),
            Series::new("vault-snapshot-x", "1a2b3c4d", "nightly").name_at(AT_MS),
            format!("{own}.part"),
            own.replace("2026", " 2026"),
            own.replace("1223T", "1323T"),
            own.replace("Z-", "-"),
            "vault-snapshot-1603898241699731000.snap".to_owned(),
            String::new(),
        ] {
            assert_eq!(series().time_of(&other), None, "{other}");
        }
    }
}
