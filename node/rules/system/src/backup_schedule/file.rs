//! The names of backup files. Old backups are found and deleted by their names, so a name says which cluster and
//! schedule the file belongs to.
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
    /// `cluster`: a prefix of the cluster's id that no other cluster's id has.
    pub fn new(file_prefix: &str, cluster: &str, schedule: &str) -> Self {
        Self { prefix: format!("{file_prefix}-"), suffix: format!("-{cluster}-{schedule}{SUFFIX}") }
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

    /// Returns when the backup in the file `name` began, in Unix seconds, or `None` if the file is not of
    /// this schedule.
    pub fn time_of(&self, name: &str) -> Option<i64> {
        let time = name.strip_circumfix(&self.prefix, &self.suffix)?;
        let parsed =
            DateTime::strptime(TIME_FORMAT, time).ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp();
        // Only the exact form that we write: the parser may be lenient.
        (parsed.strftime(TIME_FORMAT).to_string() == time).then(|| parsed.as_second())
    }

    /// Returns the files among `names` to delete, the oldest first. Of the files that are not newer than `newest`,
    /// the last `retain` are kept. Newer files are left to the retention of a later backup.
    pub fn surplus<'n>(
        &self,
        names: impl IntoIterator<Item = &'n str>,
        newest: &str,
        retain: usize,
    ) -> Vec<&'n str> {
        let newest = self.time_of(newest);
        let others = names.into_iter().filter_map(|name| Some((self.time_of(name)?, name)));
        let mut others: Vec<_> = others.filter(|(time, _)| Some(*time) < newest).collect();
        others.sort_unstable();
        let surplus = others.len().saturating_sub(retain.saturating_sub(1));
        others[..surplus].iter().map(|(_, name)| *name).collect()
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
        assert_eq!(series().time_of(&name), Some(1_798_051_500));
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

    #[test]
    fn the_oldest_go_and_nothing_that_is_newer() {
        let series = series();
        let names: Vec<String> = (0..5).map(|day| series.name_at(AT_MS + day * 86_400_000)).collect();
        let all = || names.iter().map(String::as_str).chain(["important.txt"]);
        let surplus = |newest: usize, retain| series.surplus(all(), &names[newest], retain);
        assert_eq!(surplus(4, 3), [&names[0], &names[1]]);
        assert_eq!(surplus(4, 5), Vec::<&str>::new());
        assert_eq!(surplus(4, 1), [&names[0], &names[1], &names[2], &names[3]]);
        assert_eq!(surplus(2, 2), [&names[0]]);
        assert_eq!(surplus(0, 1), Vec::<&str>::new());
        assert_eq!(series.surplus(all(), "important.txt", 1), Vec::<&str>::new());
    }
}
