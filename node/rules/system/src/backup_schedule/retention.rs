//! Which backups are kept. A backup is known by the time at which it began, in Unix milliseconds.
//!
//! Every rule keeps young backups whatever their number, so that a burst of new backups after a mistake cannot push
//! out the last one from before it.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::time::DAY_MS;

/// The most backups that are kept for their youth, or because a schedule asks for that number.
pub const RETAIN_MAX: u32 = 10_000;
/// Without a number, all backups of so many intervals are kept, and the first of so many days and weeks.
const INTERVALS: u64 = 7;
const DAYS: usize = 7;
const WEEKS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub struct Retention {
    pub interval_ms: u64,
    /// The number of backups to keep, or `None` to keep them by age.
    pub count: Option<u32>,
}

impl Retention {
    /// Returns about how many backups there are in the long run.
    pub fn usual_count(self) -> u64 {
        self.count.map_or(INTERVALS + (DAYS + WEEKS) as u64, u64::from)
    }

    /// Returns those of `backups` that are no longer needed. Only days and weeks with a backup count, so that a
    /// long outage deletes no history.
    ///
    /// If there is room for only `fitting` backups, the oldest go too, down to the number that was asked for.
    pub fn surplus(self, backups: &BTreeSet<u64>, fitting: usize) -> BTreeSet<u64> {
        let Some(&newest) = backups.last() else { return BTreeSet::new() };
        let young_ms = self.interval_ms.saturating_mul(self.count.map_or(INTERVALS, u64::from));
        let newest_first = || backups.iter().rev().copied();
        let mut kept: BTreeSet<u64> =
            newest_first().take_while(|at| newest - at < young_ms).take(RETAIN_MAX as usize).collect();

        let count = self.count.unwrap_or(1) as usize;
        kept.extend(newest_first().take(count));
        if self.count.is_none() {
            for (period_ms, periods) in [(DAY_MS, DAYS), (7 * DAY_MS, WEEKS)] {
                // The oldest backup of a period comes last, and so replaces the others.
                let firsts: BTreeMap<u64, u64> = newest_first().map(|at| (at / period_ms, at)).collect();
                kept.extend(firsts.into_values().rev().take(periods));
            }
        }

        while kept.len() > fitting.max(count) {
            kept.pop_first();
        }
        backups - &kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = DAY_MS / 24;

    /// Makes a backup at each of `times`, deletes the surplus each time, and returns what is left.
    fn left(retention: Retention, fitting: usize, times: impl Iterator<Item = u64>) -> BTreeSet<u64> {
        let mut backups = BTreeSet::new();
        for at in times {
            backups.insert(at);
            backups = &backups - &retention.surplus(&backups, fitting);
        }
        backups
    }

    #[test]
    fn by_age_a_week_of_days_and_four_weeks_are_kept() {
        let daily = Retention { interval_ms: DAY_MS, count: None };
        let days: Vec<u64> =
            left(daily, usize::MAX, (0..70).map(|day| day * DAY_MS)).iter().map(|at| at / DAY_MS).collect();
        assert_eq!(days, [42, 49, 56, 63, 64, 65, 66, 67, 68, 69]);

        let hourly = Retention { interval_ms: HOUR_MS, count: None };
        let kept = left(hourly, usize::MAX, (0..70 * 24).map(|hour| hour * HOUR_MS));
        assert_eq!((kept.len(), kept.first()), (17, Some(&(42 * DAY_MS))));
    }

    #[test]
    fn a_burst_of_backups_deletes_no_history() {
        for count in [None, Some(7)] {
            let retention = Retention { interval_ms: DAY_MS, count };
            let burst = (1..100).map(|second| 6 * DAY_MS + second * 1_000);
            let kept = left(retention, usize::MAX, (0..7).map(|day| day * DAY_MS).chain(burst));
            assert_eq!(kept.len(), 106, "{count:?}");
        }
    }

    #[test]
    fn a_long_outage_deletes_no_more_than_one_backup() {
        for count in [None, Some(7)] {
            let retention = Retention { interval_ms: DAY_MS, count };
            let kept = left(retention, usize::MAX, (0..7).chain([500]).map(|day| day * DAY_MS));
            assert!(kept.len() >= 7, "{count:?}");
        }
    }

    #[test]
    fn a_number_is_kept_exactly_at_the_usual_pace_and_even_without_room() {
        let days = || (0..30).map(|day| day * DAY_MS);
        let three = Retention { interval_ms: DAY_MS, count: Some(3) };
        assert_eq!(left(three, usize::MAX, days()).len(), 3);
        assert_eq!(left(three, 1, days()).len(), 3);
        assert_eq!(left(Retention { count: None, ..three }, 2, days()), [28 * DAY_MS, 29 * DAY_MS].into());
    }
}
